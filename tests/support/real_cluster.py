"""Clusters of real server processes, kvcore's or nats-server's, behind one interface.

    with cluster("nats-server", 3) as servers:
        servers.pause("n2")          SIGSTOP; resume("n2") is SIGCONT
        servers.kill("n1")           SIGKILL; start("n1") restarts it on its store
        servers.cli("stream", "report")
        servers.ask("n3", "STREAM.INFO.S")

Both kinds get the same configuration file: cluster name, routes, tags, an account for the
application and one for the system. The user `app`, also used by clients without a name, belongs
to the first, `sys` to the second.
"""

import json
import os
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from kvcore.cluster.programs import can_place_replicas, free_ports
from tests.support import servers
from tests.support.raw_client import RawClient
from tests.support.require import program
from tests.support.wait import HANG_S, eventually

_CONFIG = """
http: "127.0.0.1:{http}"
server_tags: [{tags}]
{accounts}
no_auth_user: app
jetstream {{ store_dir: "%STORE%" }}
cluster {{
  name: kvc
  listen: "127.0.0.1:{peers}"
  routes: [{routes}]
  {route_login}
}}
"""
_TWO_ACCOUNTS = """
accounts {
  APP { jetstream: enabled, users: [{user: app, password: app}] }
  $SYS { users: [{user: sys, password: sys}] }
}"""
_ROUTE_LOGIN = "authorization { user: peer, password: peer }"
_ONE_ACCOUNT = """
authorization { users: [{user: app, password: app}, {user: sys, password: sys}] }"""


class ConfiguredCluster:
    """Servers n1, n2, …, initially stopped. Changes to `configs` and `flags` apply at `start`."""

    def __init__(
        self,
        kind: str,
        directory: Path,
        size: int,
        tags: Sequence[str] = (),
        flags: Sequence[str] = (),
    ) -> None:
        self.kind, self.directory, self.flags = kind, directory, flags
        self.names = [f"n{number}" for number in range(1, size + 1)]
        self.running: dict[str, servers.ServerUnderTest] = {}
        self.ports, self.http, peer_ports = (
            dict(zip(self.names, free_ports(size), strict=True)) for _ in range(3)
        )
        self.configs = {
            name: _CONFIG.format(
                http=self.http[name],
                peers=peer_ports[name],
                routes=", ".join(f'"nats://127.0.0.1:{port}"' for port in peer_ports.values()),
                tags=", ".join(f'"{tag}"' for tag in (f"host:{name}", *tags)),
                route_login="" if kind == "nats-server" else _ROUTE_LOGIN,
                accounts=_TWO_ACCOUNTS if kind == "nats-server" else _ONE_ACCOUNT,
            )
            for name in self.names
        }

    def url(self, name: str, user: str = "app") -> str:
        return f"nats://{user}:{user}@127.0.0.1:{self.ports[name]}"

    def start(self, *names: str, argv: Sequence[str] | None = None) -> None:
        """Start servers and wait until each accepts clients."""
        for name in names:
            self.running[name] = servers.start(
                self.kind,
                self.directory / name,
                *self.flags,
                argv=argv,
                config=self.configs[name],
                name=name,
                port=self.ports[name],
            )

    def kill(self, *names: str) -> None:
        """Send SIGKILL and wait for the servers to exit."""
        for name in names:
            self.running.pop(name).kill()

    def stop(self, *names: str) -> None:
        """Send SIGTERM and wait for the servers to exit."""
        for name in names:
            self.running.pop(name).stop()

    def pause(self, *names: str) -> None:
        """Send SIGSTOP. Links stay open, but the servers neither read nor write."""
        for name in names:
            self.running[name].freeze()

    def resume(self, *names: str) -> None:
        """Send SIGCONT."""
        for name in names:
            self.running[name].resume()

    def end(self) -> None:
        """Kill all servers, including paused ones."""
        self.kill(*self.running)

    def report(self, name: str, path: str) -> dict:
        """Return the parsed response of a monitoring endpoint, such as `jsz?raft=1`."""
        with urllib.request.urlopen(
            f"http://127.0.0.1:{self.http[name]}/{path}", timeout=HANG_S
        ) as response:
            return json.loads(response.read())

    def leader(self) -> str:
        """Return the running meta leader, or "" if there is none."""
        active = [name for name, server in self.running.items() if not server.paused]
        for name in active:
            with suppress(OSError):
                leader = self.report(name, "jsz").get("meta_cluster", {}).get("leader", "")
                if leader in active:
                    return leader
        return ""

    def settled(self, within: float = HANG_S) -> str:
        """Wait for a running meta leader and return its name."""
        return eventually(self.leader, within, "a meta leader")

    def ask(
        self,
        name: str,
        endpoint: str,
        body: object = None,
        *,
        user: str = "app",
        within: float = 10.0,
        prefix: str = "$JS.API.",
    ) -> dict | None:
        """Return server `name`'s parsed reply, `{"status": …}` if empty, or None on timeout."""
        options = {"verbose": False, "pedantic": False, "headers": True, "no_responders": True}
        options |= {"user": user, "pass": user, "protocol": 1}
        with RawClient(self.ports[name], json.dumps(options)) as client:
            try:
                reply = client.request(
                    prefix + endpoint, b"" if body is None else body, within=within
                )
            except (TimeoutError, ConnectionError):
                return None
        if reply.payload:
            return json.loads(reply.payload)
        return {"status": reply.header.partition(b"\r\n")[0].decode()}

    def cli(
        self, *args: str, at: str = "", user: str = "app", check: bool = True
    ) -> subprocess.CompletedProcess[str]:
        """Run the nats CLI against server `at`, or any server by default."""
        named = [at] if at else self.names
        url = ",".join(self.url(name, user) for name in named)
        process = subprocess.run(
            [program("nats"), "--server", url, "--no-context", *args],
            capture_output=True,
            text=True,
            timeout=HANG_S,
            check=False,
            env={**os.environ, "NO_COLOR": "1", "COLUMNS": "200"},
        )
        assert not check or process.returncode == 0, (args, process.stdout, process.stderr)
        return process


@contextmanager
def cluster(
    kind: str = "nats-server", size: int = 3, tags: Sequence[str] = (), flags: Sequence[str] = ()
) -> Iterator[ConfiguredCluster]:
    """Run a cluster with an elected meta leader during a `with` block."""
    with tempfile.TemporaryDirectory(prefix="kvcore-cluster-") as directory:
        instance = ConfiguredCluster(kind, Path(directory), size, tags, flags)
        try:
            instance.start(*instance.names)
            instance.settled()
            if kind == "nats-server":
                _wait_for_all_peers(instance)
            yield instance
        finally:
            instance.end()


def _wait_for_all_peers(instance: ConfiguredCluster) -> None:
    """Wait until every server can hold a replica. An election needs only a majority."""

    def have_all_joined() -> bool:
        meta = instance.report(instance.settled(), "jsz")["meta_cluster"]
        return len(meta.get("replicas", [])) == len(instance.names) - 1

    eventually(have_all_joined, what="all servers in the meta group")
    eventually(lambda: can_place_replicas(instance.url("n1")), what="all status reports")
