"""Helpers for the experiments of build 3."""

import nats.errors
import nats.js.errors
from nats.js.kv import KeyValue

from kvcore.lab.checks.feedback import print_message
from kvcore.lab.diagrams.raft_logs import logs
from kvcore.verify.raft_harness import RaftHarness
from kvcore.viz import show
from kvcourse.exercises.build3_replication.reference import Reference
from kvcourse.exercises.build3_replication.run_schedule import describe_unstored_logs


class NaiveReplication(Reference):
    """Asynchronous replication: the leader acks before any follower has the entry."""

    def propose(self, command: bytes) -> int:
        """Append the command and commit it immediately. This is the deliberate bug."""
        index = super().propose(command)
        self.commit = index
        return index


def print_trace(group: RaftHarness) -> None:
    """Print the events since the previous call, and draw each server's log."""
    print_message("\n".join([*group.trace, *describe_unstored_logs(group)]))
    show(logs(group))
    group.trace.clear()


async def put(kv: KeyValue, value: str) -> str:
    """Put the key `price`, and return "acked", or "not acked" on an error or timeout."""
    try:
        await kv.put("price", value.encode())
    except (nats.errors.Error, nats.js.errors.Error):
        return "not acked"
    return "acked"
