"""Tests for compaction and disk-full recovery, with a real server on a 12 MB file system.

Mounting the file system requires root, which CI has.
"""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import nats
import pytest
from nats.js.errors import APIError
from nats.js.kv import KeyValue

from kvcore.limits import MIB
from kvcore.storage.base import Batch
from tests.support.require import require, skip_or_fail
from tests.support.servers import running
from tests.support.wait import HANG_S, eventually

pytestmark = pytest.mark.slow

KEYS = 45
VALUE = os.urandom(100_000)


@pytest.fixture
def disk(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Path]:
    """Mount an empty file system. The test parameter is its size in MB (default: 12)."""
    size = getattr(request, "param", 12)
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={size}m", "tmpfs", str(tmp_path)],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    if mounted.returncode:
        skip_or_fail("mount", f"needs a file system to fill: {mounted.stderr.strip()}")
    yield tmp_path
    subprocess.run(["umount", "-l", str(tmp_path)], check=True)


def fill(disk: Path) -> None:
    """Use up all free space with an unrelated file."""
    with suppress(OSError), (disk / "other").open("ab", buffering=0) as file:
        while file.write(bytes(4096)):
            pass


async def fill_until_rejected(kv: KeyValue, disk: Path) -> APIError:
    """Fill the disk until a put is rejected, refilling the space that compaction frees."""
    async with asyncio.timeout(HANG_S):
        while True:
            fill(disk)
            try:
                await kv.put("k0", VALUE)
            except APIError as error:
                return error


async def put_until_accepted(kv: KeyValue) -> None:
    """Retry a put until it is accepted."""
    async with asyncio.timeout(HANG_S):
        while True:
            try:
                await kv.put("again", VALUE)
            except APIError:
                await asyncio.sleep(0.01)
            else:
                return


def test_repeated_overwrites_do_not_fill_disk(disk: Path) -> None:
    async def overwrite(url: str) -> None:
        async with await nats.connect(url) as client:
            kv = await client.jetstream().create_key_value(bucket="b")
            for number in range(20 * KEYS):
                await kv.put(f"k{number % KEYS}", VALUE)

    with running("kvcore", store=disk / "store") as server:
        asyncio.run(overwrite(server.url))
        assert server.process.poll() is None


@pytest.mark.parametrize("way", ["free space", "purge", "restart"])
def test_full_disk_rejects_writes_serves_reads_and_recovers(disk: Path, way: str) -> None:
    async def hit_full_disk(url: str) -> None:
        async with await nats.connect(url) as client:
            kv = await client.jetstream().create_key_value(bucket="b")
            for number in range(KEYS):
                await kv.put(f"k{number}", VALUE)
            error = await fill_until_rejected(kv, disk)
            assert (error.err_code, error.description) == (10077, "no space left on device")
            assert (await kv.get("k7")).value == VALUE
            if way == "free space":
                (disk / "other").unlink()
                await put_until_accepted(kv)
            elif way == "purge":
                await client.jetstream().purge_stream("KV_b")
                await put_until_accepted(kv)

    async def recover_after_restart(url: str) -> None:
        async with await nats.connect(url) as client:
            kv = await client.jetstream().key_value("b")
            assert (await kv.get("k7")).value == VALUE
            await client.jetstream().purge_stream("KV_b")
            await put_until_accepted(kv)

    with running("kvcore", store=disk / "store") as server:
        asyncio.run(hit_full_disk(server.url))
        assert server.process.poll() is None
        # Not always full: there may be room for something smaller than the message.
        assert server.wait_for("disk: status (nearly )?full")
    if way == "restart":
        with running("kvcore", store=disk / "store") as server:
            asyncio.run(recover_after_restart(server.url))


@pytest.mark.parametrize("disk", [100], indirect=True)
def test_rocksdb_compacts_on_full_disk_and_reclaims_deleted_space(disk: Path) -> None:
    require("rocksdb")
    from kvcore.storage.rocks import Rocks

    store = Rocks(disk / "store")
    for number in range(1500):
        if store.available_bytes() > 2 * len(VALUE):
            store.write(Batch([(b"%04d" % number, VALUE)]))
            store.sync()
    assert "No space left" not in (disk / "store" / "db" / "LOG").read_text()
    store.write(Batch([], [(b"", b"~")]))
    eventually(lambda: store.available_bytes() > 50 * MIB, what="room for other buckets")
    store.close()
