"""Diagrams of the run on which a check failed.

Each `defer_*` function returns a verdict's `diagram`, which draws nothing until it is called.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import pairwise
from typing import TypeAlias, cast

from msgspec.structs import astuple, replace

from kvcore.cluster import BaseCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.dataframes import decode_text
from kvcore.lab.checks.feedback import clip
from kvcore.lab.diagrams.messages import place_call
from kvcore.lab.diagrams.raft_logs import convert_state, logs
from kvcore.limits import SECOND_NS
from kvcore.player.call_text import describe
from kvcore.raft.state import State
from kvcore.sim.network.exchange_recorder import Exchange
from kvcore.sim.tracing.kv_protocol import parse_reply, parse_request
from kvcore.verify.model_checker import Counterexample
from kvcore.verify.raft_harness import RaftHarness
from kvcore.viz.figure import Picture
from kvcore.viz.logstrip import StripEntry, StripOperation, log_strip
from kvcore.viz.serverlogs import server_logs
from kvcore.viz.spacetime import TimelineCall, call_diagram

DeferredDiagram: TypeAlias = Callable[[], Picture]

_MAX_REQUESTS = 9  # more labels would overlap
_MAX_ENTRIES = 42
_KEY_CHARACTERS = 10


def defer_interleaving(
    exchanges: Sequence[Exchange], *, label_keys: bool = False
) -> DeferredDiagram | None:
    """Return a space-time diagram of the requests, or None if there are none or too many.

    Retries at the end may be left out. With `label_keys`, each request is labeled with its key
    instead of its value.
    """
    shown = exchanges[:_MAX_REQUESTS]
    if not shown or set(map(describe, exchanges)) != set(map(describe, shown)):
        return None
    start = min(exchange.sent for exchange in shown)
    calls = [place_call(exchange, start) for exchange in shown]
    if label_keys:
        calls = list(map(_label_with_key, calls, shown))
    lanes = sorted({call.client for call in calls}) + sorted({call.server for call in calls})
    part = f": the first {len(shown)} requests" if len(shown) < len(exchanges) else ""
    return partial(call_diagram, lanes, calls, title=f"The failing interleaving{part}")


def _label_with_key(call: TimelineCall, exchange: Exchange) -> TimelineCall:
    request = parse_request(exchange.subject, exchange.headers, exchange.payload)
    if request is None:
        return call
    is_deleted = parse_reply(exchange.answer_headers, exchange.answer).is_tombstone
    mark = " ✗" if call.outcome == "failed" or is_deleted else ""
    return replace(call, label=f"{request.op} {clip(request.key_label, _KEY_CHARACTERS)}{mark}")


def defer_writes(
    cluster: BaseCluster, key: str, ttl_seconds: float = math.inf
) -> DeferredDiagram | None:
    """Return a strip of the writes to `key` so far, or None if they are not all known."""
    simulation = cast("SimulatedCluster", cluster).simulation
    writes, times = [], []
    for exchange in sorted(simulation.requests(), key=lambda exchange: exchange.answered or 0):
        request = parse_request(exchange.subject, exchange.headers, exchange.payload)
        if request is None or request.op == "get" or request.key != key:
            continue
        if exchange.answered is None:
            return None  # the write may have been stored, so a strip without it would mislead
        reply = parse_reply(exchange.answer_headers, exchange.answer)
        if reply.outcome == "ok":
            writes.append(build_strip_entry(reply.revision, key, request.value, request.op))
            times.append(exchange.answered)
    for index, (stored, replaced) in enumerate(pairwise([*times, simulation.now])):
        if replaced - stored >= ttl_seconds * SECOND_NS:
            writes[index] = replace(writes[index], state="removed", reason="expired")
    return defer_strip(writes, f"The writes to {key!r} in the failing run") if writes else None


class _ValueEntry(StripEntry):
    """An entry whose label omits the key, to leave room for the value."""

    @property
    def label(self) -> str:
        return (self.value or "(empty)") if self.operation == "put" else "✕"


def defer_strip(entries: Iterable[StripEntry], title: str) -> DeferredDiagram:
    """Return a log strip. If all entries have the same key, its boxes show only their values."""
    shown = list(entries)
    if len({entry.key for entry in shown}) == 1:
        shown = [_ValueEntry(*astuple(entry)) for entry in shown]
    return partial(log_strip, shown, title=title, boxes=_MAX_ENTRIES)


def build_strip_entry(
    revision: int | None,
    key: str,
    value: bytes | None,
    operation: str | None = None,
    *,
    is_removed: bool = False,
) -> StripEntry:
    """Convert a write for a log strip. `operation` is a method name or a KV-Operation header."""
    tombstones = {"DEL": "delete", "delete": "delete", "PURGE": "purge", "purge": "purge"}
    kind = cast("StripOperation", tombstones.get(operation or "", "put"))
    entry = StripEntry(revision or 0, key, decode_text(value or b""), kind)
    return replace(entry, state="removed") if is_removed else entry


def defer_logs(group: RaftHarness) -> DeferredDiagram:
    """Return a diagram of the roles and logs of a group's servers."""
    return partial(logs, group, title="The servers at the end of the failing run")


def defer_states(states: Iterable[State], title: str) -> DeferredDiagram:
    """Return a diagram of some servers at an earlier moment of the run."""
    rows = [convert_state(state) for state in states]
    return partial(server_logs, rows, title=title, is_whole_group=False)


def defer_violation(counterexample: Counterexample) -> DeferredDiagram | None:
    """Return a diagram of the state that violates a safety property, if one was reached."""
    first, term = counterexample.first_leader  # It may have restarted since.
    rows = [
        replace(row, status=f"led term {term}")
        if row.name == first and row.role != "leader"
        else row
        for row in map(convert_state, counterexample.states)
    ]
    return partial(server_logs, rows, title=f"{counterexample.name} is violated") if rows else None
