"""Simulated partitions of a five-server cluster, for lesson 06 and its checks."""

import asyncio
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, cast

import nats.errors
import nats.js.errors
from msgspec.structs import replace
from nats.js.errors import NoStreamResponseError
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster, run_isolated
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.diagrams.group_diagrams import group_logs
from kvcore.limits import SECOND_NS, SIMULATION_START_NS, Nanos
from kvcore.sim.faults.operations import BucketEntry, History
from kvcore.structs import FrozenStruct
from kvcore.trace import Trace
from kvcore.verify.history import HistoryViolation, check_history
from kvcore.viz.figure import Picture
from kvcore.viz.serverlogs import ServerLog, server_logs

BUCKET, KEY, GROUP = "flags", "c", "KV_flags"
SERVERS_COUNT = 5
HISTORY = 64
ACKED, ERROR, UNKNOWN = "acked", "error", "unknown"
_RETRY_SECONDS = 0.1
_MAX_ATTEMPTS = 100
_ACK = re.compile(r'"seq": *(\d+)')
Rule = Callable[[tuple[int, ...], Any, int, int], int]


class PartitionScenario:
    """A bucket with five replicas, and the history of its clients' operations."""

    def __init__(self, cluster: BaseCluster) -> None:
        assert isinstance(cluster, SimulatedCluster)
        self.cluster = cluster
        self.history = History()

    @classmethod
    async def open(cls, cluster: BaseCluster) -> "PartitionScenario":
        """Create the bucket with an initial value and n1 as its leader."""
        scenario = cls(cluster)
        js = (await cluster.connect()).jetstream(timeout=5)
        kv = await js.create_key_value(
            bucket=BUCKET, replicas=SERVERS_COUNT, history=HISTORY, direct=True
        )
        await scenario.put(kv, "maker", b"red")
        await cluster.move_leader(BUCKET, "n1")
        return scenario

    @property
    def now(self) -> Nanos:
        """The virtual time in nanoseconds."""
        return self.cluster.simulation.now

    async def connect(self, server: str, *, timeout: float = 1.0) -> KeyValue:
        """Open the bucket through one server, with a request timeout in seconds."""
        client = await self.cluster.connect(server=server)
        return await client.jetstream(timeout=timeout).key_value(BUCKET)

    async def put(self, kv: KeyValue, client: str, value: bytes, *, key: str = KEY) -> str:
        """Run and record a put. Return "acked", "error" (not stored) or "unknown"."""
        number = self.history.begin(client, "put", key, value, 0, self.now)
        try:
            revision = await kv.put(key, value)
        except (NoStreamResponseError, nats.js.errors.APIError) as error:
            self.history.refused(number, self.now, type(error).__name__)
            return ERROR
        except nats.errors.TimeoutError as error:
            self.history.unknown(number, type(error).__name__)
            return UNKNOWN
        self.history.ok(number, self.now, revision)
        return ACKED

    async def read_log(self) -> list[BucketEntry]:
        """Return the bucket's entries, oldest first. Heal the partition before calling this."""
        kv = await self.connect("n5", timeout=5)
        entries = []
        for key in await keys_of(kv):
            for entry in await entries_of(kv, key):
                value, operation = entry.value or b"", entry.operation or ""
                entries.append(BucketEntry(entry.revision or 0, key, value, operation))
        return sorted(entries, key=lambda entry: entry.revision)


async def entries_of(kv: KeyValue, key: str) -> list[KeyValue.Entry]:
    """Return a key's history, oldest first, retrying until the read succeeds.

    The list is empty if the key was never written.
    """
    while True:
        try:
            return list(await kv.history(key))
        except nats.js.errors.NoKeysError:
            return []
        except nats.errors.Error:
            await asyncio.sleep(_RETRY_SECONDS)


async def keys_of(kv: KeyValue) -> list[str]:
    """Return the bucket's sorted keys, retrying until the read succeeds."""
    while True:
        try:
            return sorted(await kv.keys())
        except nats.errors.Error:
            await asyncio.sleep(_RETRY_SECONDS)


class RuleTrial(FrozenStruct):
    """The violations and events from one simulation of a commit rule."""

    seed: int
    put_outcome: str  # the outcome of the put at the isolated leader
    violations: tuple[HistoryViolation, ...]
    events: tuple[str, ...]
    logs: tuple[ServerLog, ...]

    @property
    def has_lost_writes(self) -> bool:
        """Whether an acknowledged write was lost."""
        return any(violation.kind == "lost" for violation in self.violations)

    def draw(self) -> Picture:
        """Draw the servers' final logs, including the entries that they truncated."""
        return server_logs(self.logs, title="The logs after the partition healed")

    def lines(self) -> list[str]:
        """Return the result and the events as printable lines."""
        if not self.has_lost_writes:
            return [
                f"seed {self.seed}: no data lost (put at the isolated leader: {self.put_outcome})"
            ]
        lost = next(violation for violation in self.violations if violation.kind == "lost")
        details = [str(replace(lost, text=lost.text.partition(": BucketEntry")[0]))]
        return [
            f"seed {self.seed}: an acked write was lost",
            *details,
            "what happened:",
            *self.events,
        ]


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
    put_outcome = await scenario.put(ann, "ann", b"green")
    for number in range(_MAX_ATTEMPTS):
        if await scenario.put(bo, "bo", f"blue{number}".encode()) == ACKED:
            break
        await asyncio.sleep(_RETRY_SECONDS)
    await cluster.heal()
    await asyncio.sleep(1)
    events = tuple(_describe_events(scenario, began))
    violations = tuple(check_history(scenario.history, await scenario.read_log(), kept=HISTORY))
    return RuleTrial(seed, put_outcome, violations, events, group_logs(scenario.cluster, BUCKET))


def heal_first(*first: str, seed: int = 1) -> str:
    """Return the key's final value when the servers in `first` reconnect before the rest.

    After red is acked, the cluster splits into n1 n2 | n3 | n4 n5, and a put of green at n1 times
    out. Without server names, all five reconnect at once.
    """
    color: str = run_isolated(
        lambda cluster: _run_partial_heal(cluster, first), seed=seed, servers=SERVERS_COUNT
    )
    return color


async def _run_partial_heal(cluster: BaseCluster, first: tuple[str, ...]) -> str:
    scenario = await PartitionScenario.open(cluster)
    ann = await scenario.connect("n1")
    await cluster.partition(["n1", "n2"], ["n3"], ["n4", "n5"])
    await scenario.put(ann, "ann", b"green")
    if first:
        await cluster.partition(first)
        await asyncio.sleep(2)
    await cluster.heal()
    await asyncio.sleep(1)
    return (await scenario.read_log())[-1].value.decode()


def _describe_events(scenario: PartitionScenario, since: Nanos) -> Iterator[str]:
    """Describe the bucket's trace events, on the same clock as the history checker's output."""
    logs = group_logs(scenario.cluster, BUCKET)
    texts = {
        (log.name, entry.term, entry.index): entry.text
        for log in logs
        for entry in (*log.entries, *log.truncated)
    }
    for record in scenario.cluster.simulation.records:
        if since <= record.time and record.fields.get("group", GROUP) == GROUP:
            text = _describe_event(record, texts)
            if text:
                yield f"  {(record.time - SIMULATION_START_NS) / SECOND_NS:7.4f} s  {text}"


def _describe_event(record: Trace, texts: Mapping[tuple[str, int, int], str]) -> str:
    """Describe a trace event, or return an empty string if it is irrelevant."""
    fields, text = record.fields, str(record.fields.get("text", ""))
    match record.kind:
        case "swap":
            return f"{record.server} swaps in a rule: {fields['rules']}"
        case "partition":
            return f"partition: {fields['groups']}"
        case "heal":
            return "the partition heals"
        case "append" if record.server in ("n1", "n4"):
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
            return f"{record.server} acks revision {ack[1]}"
        case _:
            return ""
