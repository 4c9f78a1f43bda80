"""Network partitions between containers, for both kvcore and nats-server.

The scenario isolates a bucket's leader together with one client. The client stays connected, but
its puts time out and are then rejected. The majority keeps acknowledging writes, and no
acknowledged write is missing after the partition heals. The transcript omits timings, so that the
two servers can be compared.

An image whose leader commits without a quorum shows that the scenario detects lost writes.
"""

import asyncio
import io
import tarfile
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from nats.errors import Error as NatsError
from nats.errors import NoRespondersError
from nats.errors import TimeoutError as NatsTimeoutError
from nats.js.errors import APIError, NoStreamResponseError

from kvcore.cluster import BaseCluster
from kvcore.cluster.docker import images
from kvcore.cluster.docker.engine import connect
from kvcore.lab import Cluster
from tests.support.require import require
from tests.support.wait import HANG_S

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("containers")]  # one engine for all

BUCKET = "live"
MINORITY_PUTS = 40
BUGGY_IMAGE = "kvcore-no-quorum:tests"


@dataclass
class PartitionTranscript:
    """What the client saw, and which values were acked."""

    lines: list[str] = field(default_factory=list)
    acked: dict[bytes, int] = field(default_factory=dict)

    def record(self, line: str) -> None:
        if not self.lines or self.lines[-1] != line:
            self.lines.append(line)


async def put(kv, value: bytes, transcript: PartitionTranscript) -> str:
    """Put a value and return the outcome: `acked`, `timed out` or `refused`."""
    try:
        transcript.acked[value] = await kv.put("k", value)
    except NatsTimeoutError:
        return "timed out"
    except (NoStreamResponseError, NoRespondersError, APIError):
        return "refused"
    return "acked"


async def until(condition: Callable[[], Awaitable[bool]], what: str) -> None:
    async with asyncio.timeout(HANG_S):
        while not await condition():
            await asyncio.sleep(0.05)


async def run_scenario(cluster: BaseCluster, *, cut: bool = True) -> PartitionTranscript:
    """Run the partition scenario. With `cut=False`, skip the partition."""
    transcript = PartitionTranscript()
    first = await cluster.connect()
    await first.jetstream().create_key_value(bucket=BUCKET, replicas=3, history=64)
    leader = await wait_for_leader(cluster)
    at = {handle.name: handle.url for handle in cluster.servers}
    other = next(name for name in at if name != leader)
    lone = await cluster.connect(servers=[at[leader]], allow_reconnect=False)
    lone_kv = await lone.jetstream(timeout=1.0 if cut else HANG_S).key_value(BUCKET)
    rest = await cluster.connect(servers=[at[other]], allow_reconnect=False)
    rest_kv = await rest.jetstream(timeout=1.0).key_value(BUCKET)

    async def leader_acks() -> bool:
        return await put(lone_kv, b"before", transcript) == "acked"

    await until(leader_acks, "the leader acks")
    transcript.record("before: a put at the leader is acked")
    if cut:
        await cluster.partition([leader], [name for name in at if name != leader])
        transcript.record("the leader is cut off")
    for number in range(MINORITY_PUTS):
        outcome = await put(lone_kv, b"minority %d" % number, transcript)
        if outcome != "timed out":  # the number of timeouts varies
            transcript.record(f"at the old leader: a put is {outcome}")
        await lone.flush(HANG_S)  # its server answers the PING, or this raises
        if outcome == "refused":
            break
    else:
        transcript.record("at the old leader: never refused")

    async def majority_acks() -> bool:
        return await put(rest_kv, b"majority", transcript) == "acked"

    await until(majority_acks, "the majority acks")
    transcript.record("at the majority: a put is acked")
    await cluster.heal()
    transcript.record("the network is whole again")

    async def healed_acks() -> bool:
        return await put(lone_kv, b"after", transcript) == "acked"

    await until(healed_acks, "the old leader's client is served again")
    transcript.record("at the old leader: a put is acked")

    async def replicas_are_current() -> bool:
        """nats-server may read the history from any replica, and one of them has to catch up."""
        with suppress(NatsError, RuntimeError):
            return all(each.is_current and not each.lag for each in await cluster.replicas(BUCKET))
        return False

    await until(replicas_are_current, "every replica is current")
    history: dict[int, bytes] = {}

    async def history_is_read() -> bool:
        """Try to read the history. This creates a consumer, which requires a meta leader."""
        with suppress(NatsTimeoutError, APIError):
            history.update({each.revision: each.value for each in await rest_kv.history("k")})
        return bool(history)

    await until(history_is_read, "the history is read")
    lost = [value for value, revision in transcript.acked.items() if history.get(revision) != value]
    transcript.record(f"acked and not there: {len(lost)}")
    return transcript


async def wait_for_leader(cluster: BaseCluster) -> str:
    async def found() -> bool:
        return await cluster.leader(BUCKET) != ""

    await until(found, "the bucket has a leader")
    return await cluster.leader(BUCKET)


def run_on_image(image: str, *, cut: bool = True) -> PartitionTranscript:
    async def main() -> PartitionTranscript:
        async with Cluster.docker(3, image=image) as cluster:
            return await run_scenario(cluster, cut=cut)

    return asyncio.run(main())


EXPECTED = [
    "before: a put at the leader is acked",
    "the leader is cut off",
    "at the old leader: a put is refused",
    "at the majority: a put is acked",
    "the network is whole again",
    "at the old leader: a put is acked",
    "acked and not there: 0",
]


def test_isolated_leader_rejects_writes_while_majority_continues() -> None:
    assert run_on_image("kvcore").lines == EXPECTED


def test_every_put_is_acked_without_partition() -> None:
    transcript = run_on_image("kvcore", cut=False)
    assert len(transcript.acked) == MINORITY_PUTS + 3
    assert transcript.lines[1:3] == [
        "at the old leader: a put is acked",
        "at the old leader: never refused",
    ]
    assert transcript.lines[-1] == "acked and not there: 0"


def test_detects_commit_without_quorum() -> None:
    client = connect()
    try:
        build_buggy_image(client)
    finally:
        client.close()
    transcript = run_on_image(BUGGY_IMAGE)
    assert "at the old leader: a put is acked" in transcript.lines[:4]
    assert transcript.lines[-1] != "acked and not there: 0"


def build_buggy_image(client) -> None:
    """Build a kvcore image with `no_quorum.py` as its entry point."""
    base = images.ensure_image(client, "kvcore", report=lambda line: None)
    served = '["python3", "/opt/no_quorum.py", "-a", "0.0.0.0", "-sd", "/data"]'
    recipe = f"FROM {base}\nCOPY no_quorum.py /opt/no_quorum.py\nENTRYPOINT {served}\n".encode()
    context = io.BytesIO()
    with tarfile.open(fileobj=context, mode="w") as tar:
        entry = tarfile.TarInfo("Dockerfile")
        entry.size = len(recipe)
        tar.addfile(entry, io.BytesIO(recipe))
        tar.add(Path(__file__).with_name("no_quorum.py"), "no_quorum.py")
    context.seek(0)
    client.images.build(fileobj=context, custom_context=True, tag=BUGGY_IMAGE, rm=True)


@pytest.mark.repeat
def test_nats_server_behaves_the_same_under_partition() -> None:
    require("go")
    assert run_on_image("nats").lines == EXPECTED
