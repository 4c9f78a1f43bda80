"""A container whose port was taken just before it started gets another. The engine is a mock."""

import asyncio
from contextlib import closing
from itertools import count, islice
from unittest.mock import Mock

import pytest

from kvcore.cluster.docker import containers

APIError = pytest.importorskip("docker.errors").APIError

TAKEN = [
    "Bind for 127.0.0.1:1 failed: port is already allocated",
    "failed to bind host port 127.0.0.1:1/tcp: address already in use",
    "Error starting userland proxy: listen tcp4 127.0.0.1:1: bind: address already in use",
    "Ports are not available: listen tcp 127.0.0.1:1: bind: An attempt was made to access a socket",
    "ports are not available: exposing port TCP 127.0.0.1:1: bind: Only one usage of each socket",
]


@pytest.fixture
def start(monkeypatch):
    """Return the `start` method of every container. Ports are numbered from 1."""
    ports, engine = count(1), Mock()
    monkeypatch.setattr(containers, "engine", Mock(connect=lambda: engine, __name__="engine"))
    monkeypatch.setattr(containers, "images", Mock())
    monkeypatch.setattr(containers, "CleanupProcess", Mock())
    monkeypatch.setattr(containers, "free_ports", lambda number: list(islice(ports, number)))
    monkeypatch.setattr(containers.DockerCluster, "_wait", Mock())
    return engine.containers.create.return_value.start


@pytest.mark.parametrize("message", TAKEN)
def test_new_and_added_servers_move_to_other_ports(start, message):
    taken = APIError(message)
    start.side_effect = [taken, None, None, taken, None]
    with closing(containers.DockerCluster(2)) as cluster:
        asyncio.run(cluster.add_server())
        assert cluster._ports == {"n1": 3, "n2": 4, "n3": 6}


@pytest.mark.parametrize(("message", "attempts"), [(TAKEN[0], 3), ("no space left on device", 1)])
def test_other_and_lasting_errors_are_raised(start, message, attempts):
    start.side_effect = APIError(message)
    with pytest.raises(APIError, match=message):
        containers.DockerCluster(1)
    assert start.call_count == attempts
