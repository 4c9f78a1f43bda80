"""Tests for the commands' arguments at their extremes."""

import io
import re
import sys
from random import Random

import pytest

from kvcore.cli import limits
from kvcore.cli.app import app
from kvcore.cli.arguments import read_confirmation, redact_error

FAULT = "crash any at 1 for 1"


@pytest.mark.parametrize(
    ("args", "cause"),
    [
        (["sim", "--faults", "crash any at 1e+300 for 1"], "120 seconds"),
        (["sim", "--faults", "crash any at 1 for 1e+999"], "120 seconds"),
        (["sim", "--faults", ",".join(["stall-disks any at 1 for 60"] * 2)], "120 seconds"),
        (["sim", "--faults", ",".join([FAULT] * 101)], "100 faults"),
        (["sim", "--faults", FAULT + "1" * 100_000], "200 characters"),
        (["sim", "--faults", "app-kill any at 1 for 1"], "needs an application"),
        (["copy", "--from", ":" * 100_000, "--to", "x", "b"], "16,384 characters"),
        (["cluster", "up", "--port", "65536"], "65535"),
        (["grade", ".", "--time-limit", "86401"], "86400"),
        (["@" * 100_000], "No such command"),
    ],
)
def test_argument_past_its_limit_is_refused(args, cause, capsys):
    assert app(args) in (1, 2)
    error = capsys.readouterr().err
    assert cause in re.sub(r"\x1b\[[\d;]*m", "", error)
    assert len(error) < limits.MAX_ERROR_CHARACTERS


@pytest.mark.skipif(sys.platform == "win32", reason="it guesses other users' home folders")
def test_unknown_home_folder_is_refused(capsys):
    assert app(["lab", "~no-such-user/work", "--copy-only"]) == 2
    assert "~no-such-user/work" in capsys.readouterr().err


def test_shortened_error_never_reveals_a_password():
    rng = Random(1)
    for _ in range(300):
        password = "Secret%2F" * rng.randint(1, 60)
        url = f"{rng.choice(['nats://', ''])}ann:{password}@host:4222"
        message = redact_error("word " * rng.randint(330, 410) + f"{url} end")
        assert "Sec" not in message
        assert len(message) <= limits.MAX_ERROR_CHARACTERS + 2


def test_prompt_reads_a_bounded_answer(monkeypatch):
    answer = io.BytesIO(b"\xff" * 100_000)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(answer, encoding="utf-8"))
    assert not read_confirmation()
    assert answer.tell() == limits.MAX_ANSWER_BYTES
