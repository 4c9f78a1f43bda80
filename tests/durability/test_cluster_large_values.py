"""Tests for concurrent large writes to a cluster of three server processes."""

import asyncio
import os

import pytest

from kvcore.lab import Cluster
from tests.support.real_cluster import cluster
from tests.support.require import require

pytestmark = pytest.mark.serial  # a write fails if other load triggers an election

VALUES = 60
VALUE_BYTES = 1_000_000
FILE_BYTES = 100_000_000


@pytest.mark.slow
def test_concurrent_megabyte_puts_are_all_acked():
    async def scenario() -> None:
        value = os.urandom(VALUE_BYTES)
        async with Cluster.processes(3) as servers:
            js = (await servers.connect()).jetstream(timeout=60)
            kv = await js.create_key_value(bucket="b", replicas=3)
            puts = (kv.put(f"k{number}", value) for number in range(VALUES))
            revisions = await asyncio.gather(*puts)
            assert sorted(revisions) == list(range(1, VALUES + 1))

    asyncio.run(scenario())


@pytest.mark.nats
def test_replicated_object_store_round_trips_100_mb_file(tmp_path):
    require("go")
    (tmp_path / "file").write_bytes(os.urandom(FILE_BYTES))
    with cluster("kvcore") as servers:
        servers.settled()
        servers.cli("object", "add", "b", "--replicas=3")
        servers.cli("--timeout=60s", "object", "put", "b", str(tmp_path / "file"), "--no-progress")
        servers.cli("object", "get", "b", str(tmp_path / "file"), "-O", str(tmp_path / "copy"))
        assert (tmp_path / "copy").read_bytes() == (tmp_path / "file").read_bytes()
