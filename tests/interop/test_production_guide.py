"""Run every command in docs/production.md unchanged.

kvcore plays the laptop, and a nats-server cluster plays production. Two more nats-servers, joined
by a leaf node connection, play two regions.
"""

import asyncio
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import nats
import pytest
from nats.js.errors import BadRequestError

from kvcore.cluster.programs import free_ports
from tests.support import real_cluster, servers
from tests.support.require import program
from tests.support.wait import HANG_S

pytestmark = pytest.mark.nats

PAGE = (Path(__file__).parents[2] / "docs" / "production.md").read_text(encoding="utf-8")

_HUB = """
jetstream {{ store_dir: "%STORE%", domain: hub }}
leafnodes {{ listen: "127.0.0.1:{way}" }}
"""
_EU = """
jetstream {{ store_dir: "%STORE%", domain: eu }}
leafnodes {{ remotes: [ {{ url: "nats://127.0.0.1:{way}" }} ] }}
"""


def sections() -> dict[str, list[str]]:
    """The shell commands below each heading."""
    found = {}
    for part in PAGE.split("\n## ")[1:]:
        blocks = re.findall(r"^```sh\n(.*?)^```", part, flags=re.DOTALL | re.MULTILINE)
        if blocks:
            found[part.splitlines()[0]] = blocks
    return found


class Shell:
    """A shell with its own working directory, and variables such as `$PROD` set."""

    def __init__(self, folder: Path, **urls: str) -> None:
        path = [Path(sys.executable).parent, Path(program("nats")).parent]
        self._folder = folder
        self._env = {**os.environ, **urls, "NO_COLOR": "1", "HOME": str(folder)}
        self._env["PATH"] = os.pathsep.join([*map(str, path), os.environ["PATH"]])

    def run(self, text: str) -> str:
        done = self.type(text)
        assert done.returncode == 0, (text, done.stdout, done.stderr)
        return done.stdout

    def type(self, text: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["bash", "-euc", text],
            cwd=self._folder,
            env=self._env,
            capture_output=True,
            text=True,
            timeout=HANG_S,
            check=False,
        )


@pytest.fixture(scope="module")
def shell(tmp_path_factory) -> Iterator[Shell]:
    folder = tmp_path_factory.mktemp("growing")
    laptop = servers.start("kvcore", folder / "laptop")
    try:
        with real_cluster.cluster("nats-server", tags=["ssd"]) as production:
            urls = ",".join(production.url(name) for name in production.names)
            made = Shell(folder, LAPTOP=laptop.url, PROD=urls)
            for line in (
                "kv add config --history 5",
                *(
                    "kv put config colour red",
                    "kv put config colour blue",
                    "kv del config -f colour",
                ),
                "kv put config colour green",
            ):
                made.run(f'nats -s "$LAPTOP" {line}')
            yield made
    finally:
        laptop.kill()


def settings(shell: Shell, stream: str) -> dict:
    return json.loads(shell.run(f'nats -s "$PROD" stream info -j {stream}'))


def test_migration_placement_backup_and_restore_commands(shell, tmp_path):
    below = sections()
    for block in below["Migrate a bucket"]:
        shell.run(block)
    moved = settings(shell, "KV_config")
    assert moved["config"]["num_replicas"] == 3
    assert moved["state"]["last_seq"] == 4
    for block in below["Decide before the first write"]:
        shell.run(block)
    placed = settings(shell, "KV_orders")
    assert placed["config"]["placement"]["tags"] == ["ssd"]
    assert len(placed["cluster"]["replicas"]) == 2
    (block,) = below["Monitoring and backups"]
    scratch = servers.start("kvcore", tmp_path)
    try:
        shell.run(f"SCRATCH={scratch.url}\n{block}")
        for url in (scratch.url, '"$PROD"'):
            assert shell.run(f"nats -s {url} kv get config colour --raw") == "green"
    finally:
        scratch.kill()


@pytest.mark.parametrize("server", ["$LAPTOP", "$PROD"])
def test_advice_on_buckets_that_another_tool_created(shell, server):
    async def main():
        async with await nats.connect(shell.run(f"printf {server}").split(",")) as client:
            js = client.jetstream(timeout=HANG_S)
            shell.run(f"nats -s {server} kv add by-cli")
            with pytest.raises(BadRequestError) as raised:
                await js.create_key_value(bucket="by-cli")
            assert f"`create_key_value` fails with error {raised.value.err_code}" in PAGE
            await js.key_value("by-cli")
            await js.create_key_value(bucket="by-app")
            assert "10052" in shell.type(f"nats -s {server} kv edit by-app --history 9").stderr
            shell.run(f"kvcore kv edit by-app --history 9 --server {server}")
            await js.create_key_value(bucket="by-app", history=9)

    asyncio.run(main())


@pytest.mark.repeat
def test_cross_region_mirror_forwards_puts_to_origin(tmp_path):
    (way,) = free_ports(1)
    hub = servers.start("nats-server", tmp_path / "hub", config=_HUB.format(way=way), name="hub")
    try:
        far = servers.start("nats-server", tmp_path / "eu", config=_EU.format(way=way), name="eu")
        try:
            shell = Shell(tmp_path, HUB=hub.url, EU=far.url)
            for block in sections()["Another region"]:
                shell.run(block)
            assert shell.run('nats -s "$HUB" kv get flags dark-mode --raw') == "off"
            hub.kill()
            shell.run('nats -s "$EU" kv get flags dark-mode --raw')
            with pytest.raises(AssertionError, match="no response from stream"):
                shell.run('nats -s "$EU" --timeout 2s kv put flags dark-mode on')
        finally:
            far.kill()
    finally:
        hub.kill()
