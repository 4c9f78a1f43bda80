"""Expected outcomes of the predictions in lesson 09, and a helper that drops a connection."""

import asyncio
from collections.abc import Sequence
from typing import TypeAlias

from nats.aio.client import Client

from kvcore.cluster.remote import RealCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.predictions import ExpectedOutcome

ReceivedRevisions: TypeAlias = Sequence[int | None]  # Revisions; None ends the initial data.


def _describe_initial_data(received: ReceivedRevisions) -> str:
    """Classify the deliveries of revisions 1 to 5, of which 4 and 5 are the latest per key."""
    initial = [revision for revision in received if revision is not None and revision <= 5]
    if initial == [4, 5]:
        return "the latest per key, then each write"
    return "every write to its keys" if initial else "only writes after it started"


def _describe_reconnect(received: ReceivedRevisions) -> str:
    revisions = [revision for revision in received if revision is not None]
    if set(revisions) != set(range(1, 21)):
        return f"about {len(revisions)}"
    return "20, none twice" if len(revisions) == 20 else "20, and some twice"


def _describe_skipped_values(received: ReceivedRevisions) -> str:
    """Classify the deliveries to a watcher that was disconnected for writes 3 to 12."""
    revisions = [revision for revision in received if revision is not None]
    if revisions == [1, 2, 9, 12]:
        return "#1, #2, and the latest per key"
    return {12: "all 12", 3: "#1, #2 and #12"}.get(len(revisions), f"{revisions}")


def _describe_updates_only(received: ReceivedRevisions) -> str:
    return "all the old values, as if they were new" if received else "nothing: nothing is new"


OUTCOMES = {
    "09.first": ExpectedOutcome("the latest per key, then each write", _describe_initial_data),
    "09.empty": ExpectedOutcome("None, immediately", lambda first: f"{first}, immediately"),
    "09.cut": ExpectedOutcome("20, none twice", _describe_reconnect),
    "09.skip": ExpectedOutcome("#1, #2, and the latest per key", _describe_skipped_values),
    "09.freeze": ExpectedOutcome("all the old values, as if they were new", _describe_updates_only),
}


async def drop_on_delivery(
    cluster: SimulatedCluster | RealCluster, client: Client, bucket: str
) -> None:
    """Drop the client's connection while the bucket's next message is in flight to a watcher."""
    trace_offset = len(cluster.trace_text())
    while f"MSG $KV.{bucket}" not in cluster.trace_text()[trace_offset:]:
        await asyncio.sleep(0.0001)
    await cluster.disconnect(client)
