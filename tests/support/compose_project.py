"""Run a Compose file from docker/ for a test, and clean up afterward."""

import asyncio
import os
import secrets
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import nats
from nats.errors import Error as NatsError

from kvcore.cluster.docker.engine import connect
from tests.support.docker_engine import compose
from tests.support.require import ROOT
from tests.support.wait import HANG_S, eventually


@dataclass(frozen=True)
class ComposeProject:
    """A compose file of docker/ with a project name and environment of its own."""

    file: str
    name: str
    env: dict[str, str]

    def do(self, *args: str) -> str:
        command = [*compose(), "-p", self.name, "-f", str(ROOT / "docker" / self.file), *args]
        process = subprocess.run(command, env=self.env, capture_output=True, text=True, check=False)
        assert process.returncode == 0, process.stdout[-6000:] + process.stderr[-2000:]
        return process.stdout

    def healthy(self, count: int) -> None:
        """Wait until `count` containers are running and healthy."""
        eventually(lambda: self._health() == ["healthy"] * count, pause=0.5)  # each poll is costly

    def _health(self) -> list[str]:
        client = connect()
        try:
            running = client.containers.list(filters=self._project_filter())
            return [
                container.attrs["State"].get("Health", {}).get("Status") for container in running
            ]
        finally:
            client.close()

    def left(self) -> list[str]:
        """Return the names of the project's remaining containers, networks and volumes."""
        label_filter = self._project_filter()
        client = connect()
        try:
            resources = client.containers.list(all=True, filters=label_filter)
            resources += client.networks.list(filters=label_filter) + client.volumes.list(
                filters=label_filter
            )
            return [resource.name for resource in resources]
        finally:
            client.close()

    def _project_filter(self) -> dict[str, str]:
        return {"label": f"com.docker.compose.project={self.name}"}


@contextmanager
def compose_project(
    file: str, home: Path, variables: Mapping[str, str]
) -> Iterator[ComposeProject]:
    """Yield a project that is not started yet. On exit, stop it and remove its volumes."""
    inherited = {name: os.environ[name] for name in ("PATH", "DOCKER_HOST") if name in os.environ}
    env = {**inherited, "HOME": str(home), "DOCKER_BUILDKIT": "0", **variables}
    project = ComposeProject(file, f"kvcore{secrets.token_hex(4)}", env)
    try:
        yield project
    finally:
        project.do("down", "-v", "-t", "1")
        assert project.left() == []


async def check_failover(project: ComposeProject, urls: Mapping[str, str]) -> None:
    """Check that a bucket stays writable and readable after its leader is killed."""
    eventually(lambda: all(map(sends_info, urls.values())))
    first = await nats.connect(next(iter(urls.values())), allow_reconnect=False)
    kv = await create_bucket(first)
    before = await put(kv, b"1")
    leader = (await first.jetstream().stream_info("KV_b")).cluster.leader
    await first.close()
    other = next(name for name in urls if name != leader)
    client = await nats.connect(urls[other], allow_reconnect=False)
    kv = await client.jetstream(timeout=2.0).key_value("b")
    await asyncio.to_thread(project.do, "kill", leader)
    assert await put(kv, b"2") > before
    assert (await kv.get("k")).value == b"2"
    await client.close()


def sends_info(url: str) -> bool:
    """Return whether a server sends INFO. Docker accepts connections before the server is up."""
    host, _, port = url.rpartition("@")[2].partition(":")
    try:
        with socket.create_connection((host, int(port)), 5) as connection:
            return connection.recv(5) == b"INFO "
    except OSError:
        return False


async def create_bucket(client: nats.NATS):
    """Create a bucket with three replicas, retrying until the cluster has a leader."""
    async with asyncio.timeout(HANG_S):
        while True:
            with suppress(NatsError):
                js = client.jetstream(timeout=2.0)
                return await js.create_key_value(bucket="b", replicas=3)
            await asyncio.sleep(0.1)


async def put(kv, value: bytes) -> int:
    async with asyncio.timeout(HANG_S):
        while True:
            with suppress(NatsError):
                return await kv.put("k", value)
            await asyncio.sleep(0.1)
