"""Tests for the three servers in compose.yaml.

They use the image that `Cluster.docker` builds. `test_compose_end_to_end.py` covers JupyterLab and
compose.nats.yaml.
"""

import asyncio
import re
import socket
from pathlib import Path

import pytest

from kvcore.cluster.docker import images
from kvcore.cluster.docker.engine import connect
from kvcore.cluster.programs import free_ports
from tests.support.compose_project import check_failover, compose_project

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("containers")]  # one engine for all

SERVERS = ("n1", "n2", "n3")


def test_compose_cluster_requires_password_and_survives_server_failure(tmp_path: Path) -> None:
    client = connect()
    try:
        tag = images.ensure_image(client, "kvcore", report=lambda line: None)
        client.images.get(tag).tag("kvcore", "compose")
    finally:
        client.close()
    ports = {f"N{at + 1}_PORT": str(port) for at, port in enumerate(free_ports(3))}
    with compose_project("compose.yaml", tmp_path, ports) as project:
        project.do("up", "-d", "--no-build", *SERVERS)
        project.healthy(3)
        url_match = re.search(r"NATS_URL=(\S+)", project.do("logs", "secret"))
        assert url_match is not None
        urls = dict(zip(SERVERS, url_match[1].split(","), strict=True))
        assert b"Authorization Violation" in connect_without_password(urls["n1"])
        asyncio.run(check_failover(project, urls))


def connect_without_password(url: str) -> bytes:
    host, _, port = url.rpartition("@")[2].partition(":")
    with socket.create_connection((host, int(port)), 10) as connection:
        connection.sendall(b"CONNECT {}\r\nPING\r\n")
        return b"".join(iter(lambda: connection.recv(4096), b""))
