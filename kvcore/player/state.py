"""The player's cluster state, a JSON tree that is built by applying events.

    machines    {"n1": {"state": "up"}}
    clients     {"app": {"server": "n1"}}
    processes   {"app1": {"state": "paused", "isPartitioned": true}}    simulated applications
    operations  {"4": {"client": "app", "text": "puts a=1", "outcome": "ok",
                 "answer": "stored as revision 1",
                 "shortAnswer": "acked, rev 1"}}    like "shortText", optional, for the card
    partition   {"n1": {"n2": true}}            nothing passes between these two
    cuts        {"n1": {"n2": true}}            what n1 sends to n2 is lost
    groups      {"KV_config": {"replicas": {"n1": {"role": "leader", "term": 2, "vote": "n1",
                 "votes": {"n1": true}, "refusals": {"n3": "it has no log yet"},
                 "voters": 3, "last": 5, "commit": 4, "synced": 5,
                 "log": {"5": 2},               the term of each entry, by its index
                 "truncated": {"5": 1}}},
                 "revisions": {"4.2": 1},       by the index and term of the entry
                 "values": {"color": "red"}, "valuesFrom": "n1"}}

Each event carries a JSON merge patch (RFC 7396): objects are merged, and null deletes. The frontend
only applies patches and draws; all interpretation happens in Python.
"""

from collections.abc import Iterable, Mapping
from typing import Any, TypeAlias

from kvcore.viz.figure import Table

_MAX_ENTRIES = 50  # per log; the player displays about 20
_MAX_CALLS = 2  # per client

StatePatch: TypeAlias = Mapping[str, Any]
PlayerState: TypeAlias = dict[str, Any]


def apply(state: PlayerState, change: StatePatch) -> None:
    """Apply a JSON merge patch to a state in place."""
    for name, value in change.items():
        if value is None:
            state.pop(name, None)
        elif isinstance(value, Mapping):
            apply(state.setdefault(name, {}), value)
        else:
            state[name] = value


def state_after(changes: Iterable[StatePatch], begin: PlayerState | None = None) -> PlayerState:
    """Return the result of applying patches to a copy of `begin`, or to an empty state."""
    state: PlayerState = {}
    apply(state, begin or {})
    for change in changes:
        apply(state, change)
    return state


def prune_state(state: PlayerState) -> PlayerState:
    """Drop log entries and client calls that are too old to display, and return the state."""
    for group in state.get("groups", {}).values():
        for part in (group, *group.get("replicas", {}).values()):
            for name in [name for name in ("log", "truncated", "revisions") if name in part]:
                part[name] = dict(list(part[name].items())[-_MAX_ENTRIES:])
    calls: dict[str, list[str]] = {}
    for number, call in state.get("operations", {}).items():
        calls.setdefault(call["client"], []).append(number)
    for numbers in calls.values():
        for number in numbers[:-_MAX_CALLS]:
            del state["operations"][number]
    return state


def build_table(state: PlayerState, group: str) -> Table:
    """Build a table of a Raft group's replicas, with one row per server."""
    replicas = state.get("groups", {}).get(group, {}).get("replicas", {})
    rows = []
    for name, machine in state.get("machines", {}).items():
        replica = replicas.get(name, {})
        rows.append(
            (
                name,
                machine["state"],
                replica.get("role", "") if machine["state"] in ("up", "paused") else "",
                str(replica.get("term", "")),
                str(replica.get("last", "")),
                str(replica.get("commit", "")),
            )
        )
    return Table(("server", "state", "role", "term", "last index", "commit index"), tuple(rows))
