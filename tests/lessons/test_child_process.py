"""The demonstration that servers exit with their kernel, and its control case."""

import os

import pytest

from kvcourse.exercises.lesson00_start import child_process
from kvcourse.exercises.lesson00_start.child_process import SecondPython, is_running

pytestmark = pytest.mark.slow

ORPHAN = child_process.PROGRAM.replace("cluster.members[0].pid", "plain.pid")


def test_server_exits_with_killed_parent_but_plain_child_survives():
    other = SecondPython()
    directory = other._directory.name
    assert repr(other) == "second Python: running · its server: running · a plain child: running"
    other.kill()
    assert repr(other) == "second Python: gone · its server: gone · a plain child: running"
    assert not os.path.exists(directory)
    assert is_running(int(other.pids.split(",")[2]))
    other.clean_up()
    assert repr(other) == "second Python: gone · its server: gone · a plain child: gone"


def test_orphan_is_reported_as_running(monkeypatch):
    monkeypatch.setattr(child_process, "PROGRAM", ORPHAN)
    monkeypatch.setattr(child_process, "_EXIT_TIMEOUT_SECONDS", 0.2)
    other = SecondPython()
    try:
        other.kill()
        assert "its server: running" in repr(other)
    finally:
        other.clean_up()


def test_invalid_pid_is_not_running():
    assert not is_running(0)
    assert is_running(os.getpid())
