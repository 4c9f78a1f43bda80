"""Port allocation for servers that have not started yet."""

import socket

import pytest

from kvcore.cluster import programs


def test_ports_are_unique_and_below_ephemeral_range():
    given = [port for _ in range(5) for port in programs.free_ports(3)]
    assert len(set(given)) == 15
    with socket.create_server(("127.0.0.1", 0)) as handed_out:
        assert max(given) < handed_out.getsockname()[1]


def test_skips_ports_that_are_in_use_or_reserved_by_another_process(monkeypatch):
    in_use, reserved = programs.free_ports(2)
    monkeypatch.setattr(programs, "_shuffle_ports", lambda: iter([in_use, reserved]))
    with socket.create_server(("127.0.0.1", in_use)), pytest.raises(OSError, match="cannot find"):
        programs.free_ports(1)
