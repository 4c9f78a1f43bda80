"""Run a commit rule in an isolated leader, and look for acknowledged writes that were lost."""

import asyncio
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, cast

from kvcore.cluster import BaseCluster, run_isolated
from kvcore.lab.diagrams.raft_logs import group_logs
from kvcore.limits import SECOND_NS, SIMULATION_START_NS, Nanos
from kvcore.structs import FrozenStruct
from kvcore.trace import Trace
from kvcore.verify.history import HistoryViolation, check_history
from kvcore.viz.figure import Picture
from kvcore.viz.serverlogs import ServerLog, server_logs
from kvcourse.exercises.lesson06_partitions.scenarios import (
    ACKED,
    BUCKET,
    GROUP,
    HISTORY,
    SERVERS_COUNT,
    PartitionScenario,
)

_RETRY_SECONDS = 0.1
_MAX_ATTEMPTS = 100
_ACK = re.compile(r'"seq": *(\d+)')
Rule = Callable[[tuple[int, ...], Any, int, int], int]


class RuleTrial(FrozenStruct):
    """The violations and events from one simulation of a commit rule."""

    seed: int
    put_outcome: str  # the outcome of the put at the isolated leader
    violations: tuple[HistoryViolation, ...]
    events: tuple[str, ...]
    logs: tuple[ServerLog, ...]

    @property
    def loss(self) -> str:
        """The first acknowledged write that was lost, or "" if there is none."""
        texts = (violation.text for violation in self.violations if violation.kind == "lost")
        return next(texts, "").partition(": BucketEntry")[0]

    def draw(self) -> Picture:
        """Draw the servers' final logs, including the entries that they truncated."""
        return server_logs(self.logs, title="The logs after the partition healed")

    def lines(self) -> list[str]:
        """Return the events in order, and then the result."""
        result = self.loss or f"no data lost (put at the isolated leader: {self.put_outcome})"
        return [f"seed {self.seed}:", *self.events, f"in the end: {result}"]


def try_rule(rule: Rule, seed: int = 1) -> RuleTrial:
    """Isolate a leader that commits by `rule`, put on both sides, heal and check for loss."""
    return run_isolated(
        lambda cluster: _run_rule_trial(cluster, rule, seed), seed=seed, servers=SERVERS_COUNT
    )


async def _run_rule_trial(cluster: BaseCluster, rule: Rule, seed: int) -> RuleTrial:
    scenario = await PartitionScenario.open(cluster)
    ann, bo = await scenario.connect("n1"), await scenario.connect("n4")
    began = scenario.now
    cluster.swap("n1", advance_commit=rule)
    await cluster.partition(["n1"])
    put_outcome = await scenario.put(ann, "ann", b"11")
    for number in range(_MAX_ATTEMPTS):
        if await scenario.put(bo, "bo", str(20 + number).encode()) == ACKED:
            break
        await asyncio.sleep(_RETRY_SECONDS)
    await cluster.heal()
    await asyncio.sleep(1)
    logs = group_logs(scenario.cluster, BUCKET)  # before `read_log` adds its consumer's entries
    events = tuple(_describe_events(scenario, logs, began))
    violations = tuple(check_history(scenario.history, await scenario.read_log(), kept=HISTORY))
    return RuleTrial(seed, put_outcome, violations, events, logs)


def _describe_events(
    scenario: PartitionScenario, logs: Sequence[ServerLog], since: Nanos
) -> Iterator[str]:
    """Describe the bucket's trace events, in order."""
    leaders = {"n1", *(log.name for log in logs if log.role == "leader")}
    texts = {
        (log.name, entry.term, entry.index): entry.text
        for log in logs
        for entry in (*log.entries, *log.truncated)
    }
    for record in scenario.cluster.simulation.records:
        if since <= record.time and record.fields.get("group", GROUP) == GROUP:
            text = _describe_event(record, texts, leaders)
            if text:
                yield f"  {(record.time - SIMULATION_START_NS) / SECOND_NS:7.4f} s  {text}"


def _describe_event(
    record: Trace, texts: Mapping[tuple[str, int, int], str], leaders: set[str]
) -> str:
    """Describe a trace event, or return an empty string if it is irrelevant."""
    fields, text = record.fields, str(record.fields.get("text", ""))
    match record.kind:
        case "swap":
            return f"{record.server} swaps in a rule: {fields['rules']}"
        case "partition":
            return f"partition: {fields['groups']}"
        case "heal":
            return "the partition heals"
        case "append" if record.server in leaders:
            first, last, term = (cast("int", fields[name]) for name in ("first", "last", "term"))
            entries = ", ".join(
                texts.get((record.server, term, index), "") for index in range(first, last + 1)
            )
            action = "rebuilds its replica, appends" if first == 1 else "appends"
            index_range = f"index {last}" if first == last else f"indices {first} to {last}"
            return f"{record.server} {action} {entries}, term {term}, at {index_range}"
        case "role" if fields["role"] == "leader":
            return f"{record.server} leads term {fields['term']}"
        case "truncate":
            return f"{record.server} truncates its log from index {fields['from']}"
        case "send" if (ack := _ACK.search(text)) and GROUP in text:
            action = "acks" if record.server in leaders else "forwards the leader's ack of"
            return f"{record.server} {action} revision {ack[1]}"
        case _:
            return ""
