"""Run shell commands for notebooks, and mask the output that varies between runs.

The command goes to a shell, with `NATS_URL` set to the cluster and `nats` on its PATH: the official
CLI if it is installed (PATH, Go's bin directory, the checkout's `.tools/bin`), else kvcore's own
commands under the same name. The configuration directory is empty, so a learner's own contexts have
no effect.

Dates, ages, round-trip times, server IDs, generated names, ports and URL credentials are masked,
preserving table widths. The rest is unchanged: interleaved stdout and stderr, and any nonzero exit
code. Commands run without a TTY.
"""

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from kvcore import executables
from kvcore.cluster import programs

TIMEOUT_SECONDS = 60.0

_DURATION = r"(?:\d+(?:\.\d+)?(?:ns|µs|ms)|\d+\.\d+s)"
_MASKS: tuple[tuple[re.Pattern[str], Callable[[re.Match[str]], str]], ...] = (
    (re.compile(r"\b\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?"), lambda _m: "YYYY-MM-DD hh:mm:ss"),
    (
        re.compile(r"\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)"),
        lambda _m: "YYYY-MM-DDThh:mm:ssZ",
    ),
    # Durations: in a table cell, padded to the cell's width, and then anywhere else.
    (re.compile(rf"│ (?:{_DURATION}|\d+s) +│"), lambda m: "│ " + "…".ljust(len(m[0]) - 4) + " │"),
    (re.compile(rf"\b{_DURATION}(?!\w)"), lambda _m: "…"),
    (re.compile(r"\bN[A-Z2-7]{55}\b"), lambda _m: "<server id>"),
    (re.compile(r"\b(?=\w*\d)(?=\w*[a-z])(?=\w*[A-Z])[0-9A-Za-z]{22}\b"), lambda _m: "<id>"),
    (re.compile(r"\b(127\.0\.0\.1|localhost|\[::1\]):\d+"), lambda m: f"{m[1]}:<port>"),
    (re.compile(r"(?<=://)[^\s/@]+@"), lambda _m: "…@"),  # a user and a password
)


def mask_output(text: str) -> str:
    """Replace times, IDs, ports and credentials with fixed placeholders."""
    for pattern, replacement in _MASKS:
        text = pattern.sub(replacement, text)
    return text


def run(command: str, url: str) -> str:
    """Run a command and return its unmasked output, followed by any nonzero exit code."""
    result = _run(command, url, errors=subprocess.STDOUT)
    text = result.stdout.decode("utf-8", "replace")
    if result.returncode != 0:
        text += f"(exit code {result.returncode})\n"
    return text


def output(command: str, url: str) -> bytes:
    """Run a command and return its raw standard output; raise RuntimeError if it fails."""
    result = _run(command, url, errors=subprocess.PIPE)
    if result.returncode != 0:
        raise RuntimeError(f"{command}: {result.stderr.decode('utf-8', 'replace').strip()}")
    return result.stdout


def _run(command: str, url: str, errors: int) -> subprocess.CompletedProcess[bytes]:
    with _prepare_environment(url) as environment:
        return subprocess.run(  # noqa: S602 - the learner's own command line
            command,
            shell=True,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )


def official_cli() -> str | None:
    """Return the path of the official `nats` CLI, or None if it is not installed."""
    return next(
        (path for path in executables.find_executables("nats") if not path.startswith(sys.prefix)),
        None,
    )


@contextmanager
def _prepare_environment(url: str) -> Iterator[dict[str, str]]:
    with tempfile.TemporaryDirectory(prefix="kvcore-cli-") as home:
        alias = Path(home) / "nats"
        cli = official_cli()
        if cli is not None:
            alias.symlink_to(cli)
        else:
            program = f'"{sys.executable}" -P -m kvcore.cli.main nats'
            alias.write_text(f'#!/bin/sh\nexec {program} "$@"\n', encoding="utf-8")
            alias.chmod(0o700)
        base = programs.environment()
        yield {name: value for name, value in base.items() if not name.startswith("NATS_")} | {
            "NATS_URL": url,
            "PATH": os.pathsep.join([home, os.environ.get("PATH", os.defpath)]),
            "HOME": home,
            "XDG_CONFIG_HOME": home,
            "NO_COLOR": "1",
            "TERM": "dumb",
            "TZ": "UTC",
        }
