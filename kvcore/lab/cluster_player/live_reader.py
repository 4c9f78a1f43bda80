"""Convert observations of real servers to player state and events.

Real servers have no trace. `kvcore/cluster/observer.py` polls them a few times per second, and each
difference between two observations becomes an event. Shorter-lived states are missed; client calls
are captured separately.

The page receives the current state and the newest events, in the format of `recording.py`. Past
states are not kept, so it cannot rewind.

A bucket's log shows Raft entries if the servers report them. Otherwise, as with a single replica,
it shows revisions, which have no term.
"""

import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Mapping
from typing import Any

from msgspec import Struct
from nats.aio.client import Client

from kvcore.cluster.client_trace import TrafficListener
from kvcore.cluster.observer import Bucket, MonitorReply, Observation, Observer, get_server_name
from kvcore.cluster.remote import RealCluster
from kvcore.cluster.replicas import INTERNAL_CLIENT
from kvcore.playback.call_text import describe
from kvcore.playback.message_text import GAVE_UP, describe_request, describe_timeout
from kvcore.playback.recording import PlayerEvent
from kvcore.playback.state import PlayerState
from kvcore.sim.client_traffic import ClientTraffic
from kvcore.sim.exchange_recorder import Exchange
from kvcore.sim.views import META

NO_TERM = -1  # marks an entry whose term is unknown
_FIRST_POLL_SECONDS = 10.0
_EVENTS_COUNT = 60  # only the newest are kept
_ENTRIES_COUNT = 50  # per log
_TEXTS_COUNT = 200  # per group
_CALLS_COUNT = 50  # per poll; older calls are dropped
_KINDS = {"NOOP": "no-op", "MEMBERS": "members", "COMMAND": "command"}
# A server that remains a candidate has no majority, so it is stuck in pre-vote.
_ROLES = {"LEADER": "leader", "FOLLOWER": "follower", "CANDIDATE": "pre-candidate"}


class LiveReader:
    """A reader that follows a cluster of real servers until it is closed.

    `listeners` are called on the observer's thread with each update, and with None at the end.
    """

    def __init__(self, cluster: RealCluster) -> None:
        self.cluster = cluster
        self.listeners: list[Callable[[dict[str, Any] | None], None]] = []
        self._began = time.monotonic_ns()
        self._lock = threading.Lock()
        self._state: PlayerState = {"machines": {}, "groups": {}}
        self._texts: dict[str, dict[str, str]] = {}
        self._events = deque([PlayerEvent(0, "start", "The player is open")], _EVENTS_COUNT)
        self.calls = LiveCalls(self._to_micros)
        cluster.listen(self.calls.create_listener)
        Observer(cluster, self._on_observation).first.wait(_FIRST_POLL_SECONDS)

    def _to_micros(self, moment: int) -> int:
        return (moment - self._began) // 1000

    def _on_observation(self, observation: Observation | None) -> None:
        if observation is None:
            self._notify(None)
            return
        with self._lock:
            before = self._state
            self._state = build_state(observation, before, self.cluster.cut_from)
            self._texts = update_labels(observation, self._texts)
            calls = self.calls.read()
            self._state |= {"clients": self.calls.clients, "operations": self.calls.operations}
            at = self._to_micros(time.monotonic_ns())
            events = [PlayerEvent(at, *change) for change in diff_states(before, self._state)]
            self._events.extend(sorted([*calls, *events], key=lambda event: event.at))
        if events or calls or before != self._state:
            self._notify(self.part())

    def _notify(self, part: dict[str, Any] | None) -> None:
        for listener in list(self.listeners):
            listener(part)

    @property
    def state(self) -> PlayerState:
        """The most recently observed cluster state."""
        return self._state

    @property
    def group(self) -> str:
        """The Raft group of the bucket with the most events, or else the meta group."""
        groups = self._state.get("groups", {})
        counts = Counter(e.group for e in self._events if e.group in groups and e.group != META)
        buckets = [*(name for name, _ in counts.most_common(1)), *sorted(groups.keys() - {META})]
        return buckets[0] if buckets else META

    def part(self, group: str = "") -> dict[str, Any]:
        """Return a full update for the page, with `group` selected."""
        with self._lock:
            shown = group or self.group
            begin = [PlayerEvent(0, "state", group=shown, change=self._state)]
            begin += [PlayerEvent(0, "group", group=name) for name in self._state.get("groups", {})]
            return {
                "servers": list(self._state.get("machines", {})),
                "seed": 0,
                "begin": 0,
                "end": self._to_micros(time.monotonic_ns()),
                "group": shown,
                "start": 0,
                "events": [event.as_json() for event in [*begin, *self._events]],
                "beatsStart": 0,
                "beats": [],
                "timers": {},
                "texts": self._texts,
            }


# Building the state.


def build_state(
    observation: Observation, before: PlayerState, cut_from: Callable[[str], Any]
) -> PlayerState:
    """Build the player state from an observation; unresponsive servers keep their last state."""
    state: PlayerState = {
        "machines": {name: {"state": status} for name, status in observation.servers.items()}
    }
    cuts = {name: dict.fromkeys(cut_from(name), True) for name in observation.servers}
    if any(cuts.values()):
        state["partition"] = cuts
    known = before.get("groups", {})
    groups = _build_groups(observation, known)
    for name, bucket in observation.buckets.items():
        if name not in groups:
            old = known.get(name, {}).get("replicas", {})
            groups[name] = {"replicas": _infer_replicas(bucket, observation.servers) or old}
        groups[name]["values"] = _collect_values(bucket)
    return state | {"groups": groups or known}


def _build_groups(observation: Observation, known: Mapping[str, Any]) -> dict[str, Any]:
    """Build the state of the Raft groups that servers describe in `/raftz` reports."""
    silent = observation.servers.keys() - observation.groups.keys()
    groups: dict[str, Any] = {}
    for name in dict.fromkeys(
        [*known, *(name for reports in observation.groups.values() for name in reports)]
    ):
        old = {
            server: replica
            for server, replica in known.get(name, {}).get("replicas", {}).items()
            if "vote" in replica
        }
        replicas = {server: old[server] for server in old if server in silent}
        for server, reports in observation.groups.items():
            if name in reports:
                replicas[server] = _build_replica(reports[name], old.get(server, {}))
        if replicas:
            _count_votes(replicas)
            ordered = {server: replicas[server] for server in sorted(replicas)}
            groups[name] = {**known.get(name, {}), "replicas": ordered}  # keep its values
    return groups


def _build_replica(report: MonitorReply, old: Mapping[str, Any]) -> dict[str, Any]:
    """Build a replica's state from its server's report and its previous state."""
    new = {index: entry["term"] for index, entry in report.get("entries", {}).items()}
    first = min(map(int, new), default=0)
    log, truncated = {}, dict(old.get("truncated", {}))
    for index, term in old.get("log", {}).items():
        if int(index) < first and int(index) <= old["commit"]:
            log[index] = term
        elif int(index) >= first and new.get(index) != term:
            truncated[index] = term
    return {
        "role": _ROLES[report["state"]],
        "term": report["term"],
        "vote": report["voted_for"],
        "last": report["pindex"],
        "commit": report["committed"],
        "synced": report["pindex"],
        "log": dict(list((log | new).items())[-_ENTRIES_COUNT:]),
        "truncated": truncated,
    }


def _count_votes(replicas: Mapping[str, dict[str, Any]]) -> None:
    for name, replica in replicas.items():
        if replica["role"] == "leader":
            term = replica["term"]
            votes = [n for n, e in replicas.items() if (e["vote"], e["term"]) == (name, term)]
            replica["votes"] = dict.fromkeys(votes, True)


def _infer_replicas(bucket: Bucket, servers: Mapping[str, str]) -> dict[str, Any]:
    """Build a bucket's replica states from its leader's stream info."""
    last = bucket.state["last_seq"]
    log = {str(message.revision): NO_TERM for message in _sort_by_revision(bucket)}
    caught_up = {"log": log, **dict.fromkeys(("last", "commit", "synced"), last)}
    leader = bucket.cluster.get("leader") or (next(iter(servers)) if len(servers) == 1 else "")
    replicas: dict[str, Any] = {leader: {"role": "leader", **caught_up}} if leader else {}
    for peer in bucket.cluster.get("replicas") or ():
        lag = 0 if peer.get("current") else peer.get("lag", 0)
        replicas[peer["name"]] = {"role": "follower", **({"lag": lag} if lag else caught_up)}
    return {name: replicas[name] for name in sorted(replicas)}


def _sort_by_revision(bucket: Bucket) -> list[Any]:
    return sorted(bucket.messages, key=lambda message: message.revision)


def update_labels(
    observation: Observation, before: Mapping[str, dict[str, str]]
) -> dict[str, dict[str, str]]:
    """Return updated log entry labels, by group and "index.term"."""
    labels = {name: dict(texts) for name, texts in before.items()}
    for name, bucket in observation.buckets.items():
        labels[name] = labels.get(name, {}) | {
            f"{message.revision}.{NO_TERM}": _format_entry(message.key, message.value)
            for message in bucket.messages
        }
    for reports in observation.groups.values():
        for name, report in reports.items():
            labels[name] = labels.get(name, {}) | {
                f"{index}.{entry['term']}": _KINDS[entry["kind"]]
                for index, entry in report.get("entries", {}).items()
            }
    return {name: dict(list(texts.items())[-_TEXTS_COUNT:]) for name, texts in labels.items()}


def _format_entry(key: str, value: str | None) -> str:
    return f"{key} ✕" if value is None else f"{key}={value}"


def _collect_values(bucket: Bucket) -> dict[str, str]:
    """Return a bucket's values by key; unread ones are "", because the page only counts them."""
    read = {message.key: message.value for message in bucket.messages}
    return {key: read.get(key, "") or "" for key in bucket.keys if read.get(key, "") is not None}


# Comparing states.


def diff_states(old: PlayerState, new: PlayerState) -> list[tuple[str, str, str]]:
    """Return a (kind, text, group) event for each difference between two states."""
    events = _diff_servers(old.get("machines", {}), new["machines"])
    if new.get("partition") != old.get("partition"):
        events.append(_describe_network(new))
    for name, group in new["groups"].items():
        before = old.get("groups", {}).get(name, {})
        group_events = _diff_replicas(before.get("replicas", {}), group["replicas"])
        group_events += _diff_values(before.get("values"), group.get("values", {}))
        events += [(kind, text, name) for kind, text in group_events]
    return events


def _diff_servers(old: Mapping[str, Any], new: Mapping[str, Any]) -> list[tuple[str, str, str]]:
    events = []
    for name, machine in new.items():
        before, state = old.get(name, machine)["state"], machine["state"]
        descriptions = {
            "crashed": "is down; what it had synced is on its disk",
            "paused": "is paused; its connections stay open",
            "unreachable": "is unreachable",
            "up": "resumes" if before == "paused" else "is up again",
        }
        if state != before:
            kind = "start" if state == "up" else "fault"
            events.append((kind, f"{name} {descriptions.get(state, f'is {state}')}", ""))
    return events


def _describe_network(state: PlayerState) -> tuple[str, str, str]:
    if "partition" not in state:
        return "heal", "The network is healed", ""
    sides: dict[tuple[str, ...], None] = {}
    for name, others in state["partition"].items():
        sides[tuple(peer for peer in state["machines"] if peer == name or peer not in others)] = (
            None
        )
    return "fault", "Network partition: " + " ‖ ".join(" ".join(side) for side in sides), ""


def _diff_replicas(old: Mapping[str, Any], new: Mapping[str, Any]) -> list[tuple[str, str]]:
    events = []
    for name, replica in new.items():
        before = old.get(name, {})
        term = f" in term {replica['term']}" if "term" in replica else ""
        role = replica["role"], replica.get("term")
        if role != (before.get("role"), before.get("term")):
            if role[0] == "leader":
                events.append(("election", f"{name} becomes leader{term}"))
            elif role[0] == "pre-candidate" != before.get("role"):
                events.append(("role", f"{name} has no leader and starts a pre-vote"))
            elif before.get("role", "follower") != "follower":
                events.append(("role", f"{name} is a follower again{term}"))
        truncated = replica.get("truncated", {}).keys() - before.get("truncated", {}).keys()
        if truncated and before:
            text = ", ".join(f"#{index}" for index in sorted(truncated, key=int))
            events.append(("loss", f"{name} truncates {text}: never committed"))
    last, known = (max((e.get("commit", 0) for e in s.values()), default=0) for s in (new, old))
    if known and last > known:
        subject = f"#{last} is" if last == known + 1 else f"#{known + 1} to #{last} are"
        events.append(("commit", f"{subject} committed"))
    return events


def _diff_values(old: Mapping[str, str] | None, new: Mapping[str, str]) -> list[tuple[str, str]]:
    if old is None:
        return []
    events = [("stored", f"{key} is {new[key]} now") for key in new if old.get(key) != new[key]]
    return events + [("stored", f"{key} is deleted") for key in old if key not in new]


# The calls of this notebook's clients.


class _ClientSide(Struct, eq=False):
    """The client side of a connection, in the form that `ClientTraffic` expects."""

    client: str = ""  # the name that it connected with
    server: str = ""
    process: str = ""  # only simulated applications have one


class LiveCalls:
    """A tracker of the notebook's clients and their latest calls, in the format of `state.py`."""

    def __init__(self, to_micros: Callable[[int], int]) -> None:
        self._to_micros = to_micros
        self._traffic = ClientTraffic()
        self._real: list[Client] = []
        self._named: dict[str, Client] = {}
        self._pending: dict[int, Exchange] = {}
        self._count = 0
        self.clients: dict[str, dict[str, str]] = {}
        self.operations: dict[str, dict[str, str]] = {}

    def create_listener(self, client: Client) -> TrafficListener:
        """Return a callback that records a client's traffic."""
        end = _ClientSide()
        self._real.append(client)
        self._traffic.watch_timeouts(client, time.monotonic_ns)

        def listener(kind: str, data: bytes) -> None:
            end.client = _get_client_name(client)
            end.server = get_server_name(client)
            now = time.monotonic_ns()
            self._traffic.store(end, kind == "receive", now, now, data)

        return listener

    def get_client(self, name: str) -> Client:
        """Return the client with this name; raise ValueError if it is closed."""
        if name not in self._named:
            raise ValueError(f"the client {name} is closed")
        return self._named[name]

    def read(self) -> list[PlayerEvent]:
        """Return the request and reply events since the previous call."""
        exchanges = self._traffic.exchanges()
        new = exchanges[-_CALLS_COUNT:]
        exchanges.clear()  # otherwise they accumulate for the cluster's lifetime
        events = [event for exchange in new for event in self._on_request(exchange)]
        for number, exchange in list(self._pending.items()):
            if (timeout := self._traffic.find_timeout(exchange)) is not None:
                del self._pending[number]
                self._set_result(number, GAVE_UP)
                text = describe_timeout(exchange)
                events.append(PlayerEvent(self._to_micros(timeout), "answered", text))
            elif exchange.received is not None:
                del self._pending[number]
                events.append(self._on_reply(number, exchange))
        self._prune()
        return events

    def _on_request(self, exchange: Exchange) -> list[PlayerEvent]:
        if not (text := describe_request(exchange)):
            return []
        self._count += 1
        self._pending[self._count] = exchange
        call = {"client": exchange.client, "text": text, "outcome": "unknown", "answer": ""}
        self.operations = self.operations | {str(self._count): call}
        return [
            PlayerEvent(
                self._to_micros(exchange.sent),
                "request",
                f"{exchange.client} {text}, through {exchange.server}",
            )
        ]

    def _set_result(self, number: int, result: dict[str, str]) -> None:
        call = self.operations.get(str(number), {}) | result
        self.operations = self.operations | {str(number): call}

    def _on_reply(self, number: int, exchange: Exchange) -> PlayerEvent:
        call = describe(exchange)
        answer = "done" if call.answer == "a reply" else call.answer
        self._set_result(number, {"outcome": call.outcome, "answer": answer})
        assert exchange.received is not None
        return PlayerEvent(
            self._to_micros(exchange.received),
            "answered",
            f"{exchange.client} receives the reply: {answer}",
        )

    def _prune(self) -> None:
        """Drop closed clients, and keep only the last two calls of the others."""
        for client in [client for client in self._real if client.is_closed]:
            self._real.remove(client)  # in place: another thread may add one meanwhile
        named = {
            self._traffic.name_of(client) or _get_client_name(client): client
            for client in self._real
        }
        self._named = {
            name: client for name, client in named.items() if name not in ("", INTERNAL_CLIENT)
        }
        self.clients = {
            name: {"server": get_server_name(client)} for name, client in self._named.items()
        }
        kept: dict[str, dict[str, str]] = {}
        for name in self.clients:
            own = [item for item in self.operations.items() if item[1]["client"] == name]
            kept |= dict(own[-2:])
        self.operations = kept
        self._pending = {
            number: call for number, call in self._pending.items() if str(number) in kept
        }


def _get_client_name(client: Client) -> str:
    return str(client.options.get("name") or "")
