"""Convert a simulation's trace to player events. `recording.py` defines their format.

Example:
    >>> reader = EventReader(simulation)
    >>> part = reader.read()  # all events so far; later calls return only new ones
    >>> whole_run = reader.recording.part()
"""

import re
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import Any

from kvcore.limits import PLAYED_RECORDS_COUNT, SECOND_NS, Nanos
from kvcore.player.bucket import CommittedBucket
from kvcore.player.call_text import describe
from kvcore.player.message_text import (
    GAVE_UP,
    describe_read_check,
    describe_request,
    describe_rpc,
    describe_timeout,
)
from kvcore.player.recording import PlayerEvent, Recording, RecordingOffset
from kvcore.player.state import StatePatch, prune_state, state_after
from kvcore.sim.network.client_traffic import ClientTraffic, WatchDelivery
from kvcore.sim.network.exchange_recorder import Exchange
from kvcore.sim.simulation import Simulation
from kvcore.sim.tracing.peer_messages import MessageReader
from kvcore.sim.tracing.traced_replica import STATUS_AFTER, TracedReplica
from kvcore.trace import Field, Trace, read_int
from kvcore.viz.replay import sides_of

_MICROSECOND_NS = 1000
_REJECTED = "✗ "  # prefix of a committed entry whose write was rejected
CALL_KINDS = ("request", "answer", "answered", "closed")  # event kinds of client calls
VOTE_REJECTED = "refused VoteReply"  # event kind of a vote rejected for a new reason
_WRITE = re.compile(r"\$KV\.([^.]+)\.(.+)")
_READ = re.compile(r"\$JS\.API\.(STREAM\.MSG|DIRECT)\.GET\.KV_")


class EventReader:
    """An incremental reader that builds a `Recording` from a simulation's trace.

    Events before `since` are folded into the initial state. By default the recording covers the
    newest 13,000 trace records, which is less than 1 MB of events.
    """

    def __init__(self, simulation: Simulation, since: Nanos = 0, group: str = "") -> None:
        self._simulation = simulation
        self._since = since or simulation.records.start_of(PLAYED_RECORDS_COUNT)
        self._began = simulation.now - simulation.elapsed
        self._mark = (0, 0)
        self._replicas: dict[tuple[str, str], TracedReplica] = {}
        self._buckets = defaultdict[str, CommittedBucket](CommittedBucket)  # by group
        self._commits: dict[str, PlayerEvent] = {}  # the latest, by group
        self._starts: dict[str, PlayerEvent] = {}  # the latest, by server
        policies = [host.sync_policy for host in simulation.hosts.values()]
        self._disk_suffix = " on disk" if set(policies) == {"always"} else ""
        self._in_flight: dict[tuple[str, str, Field], list[PlayerEvent]] = {}
        self._beats: dict[tuple[str, str, Field], int] = {}  # offsets into `recording.beats`
        self._messages = MessageReader()
        # The latest vote request and rejection, by (group, sender, receiver).
        self._vote_requests: dict[tuple[str, str, str], Mapping[str, Field]] = {}
        self._rejections: dict[tuple[str, str, str], str] = {}
        self._repeated: dict[int, str] = {}  # texts of retries, shown only if they are delivered
        self._earliest = 0  # the time of the first event that this `read` changes
        self._first_beat = 0
        self._calls = _CallReader(self.microseconds)
        self.recording = Recording(tuple(simulation.hosts), simulation.seed, group=group)
        if since:
            self.recording.shown = self.microseconds(since)

    def read(self) -> dict[str, Any]:
        """Add new events to the recording, and return the part that changed."""
        recording, records = self.recording, self._simulation.records
        offset = RecordingOffset(
            timers={
                (group, name): len(times)
                for group, servers in recording.timers.items()
                for name, times in servers.items()
            },
            texts={group: dict(texts) for group, texts in recording.texts.items()},
        )
        self._earliest, self._first_beat = recording.end, len(recording.beats)
        traffic = self._simulation.loop.network.traffic
        calls = self._calls.read(traffic, self._simulation.closed_clients())
        is_first = self._mark == (0, 0)
        for record in records.newer_than(self._mark, beats_since=self._since):
            self._handle_record(record)
        self._mark = records.newest
        recording.events += calls
        recording.events.sort(key=lambda event: event.at)
        if is_first and self._since:
            self._fold_early_events()
        recording.end = self.microseconds(self._simulation.now)
        earliest = min([self._earliest, *(event.at for event in calls)])
        offset.event = bisect_left(recording.events, earliest, key=lambda event: event.at)
        offset.beat = self._first_beat
        return recording.part(offset)

    def _fold_early_events(self) -> None:
        """Fold the events before `since` into the recording's initial state."""
        recording, begin = self.recording, self.microseconds(self._since)
        index = bisect_left(recording.events, begin, key=lambda event: event.at)
        recording.state = prune_state(
            state_after(event.change for event in recording.events[:index])
        )
        recording.begin = begin
        del recording.events[:index]

    def forked(self, simulation: Simulation, at: int) -> "EventReader":
        """Return a reader for a simulation that was forked from this one at `at` microseconds.

        Earlier client calls are copied, because a rewound simulation replays only their bytes.
        """
        reader = EventReader(simulation, self._since, self.recording.group)
        reader.recording.shown = None
        calls = [
            event for event in self.recording.events if event.kind in CALL_KINDS and event.at <= at
        ]
        reader.recording.events += calls
        sections = ("clients", "operations")  # carried over from the initial state
        before = {
            name: self.recording.state[name] for name in sections if name in self.recording.state
        }
        reader.recording.events.insert(
            0, PlayerEvent(self.recording.begin, "before", change=before)
        )
        reader._calls = self._calls.forked(reader.microseconds)
        return reader

    def microseconds(self, moment: Nanos) -> int:
        """Convert a timestamp to microseconds since the simulation started."""
        return (moment - self._began) // _MICROSECOND_NS

    def _add_event(self, record: Trace, kind: str, text: str = "", **options: Any) -> PlayerEvent:
        group = str(record.fields.get("group") or "")
        event = PlayerEvent(self.microseconds(record.time), kind, text, group, **options)
        self.recording.events.append(event)
        return event

    def _handle_record(self, record: Trace) -> None:
        match record.kind:
            case "peer-send":
                self._on_send(record)
            case "peer-receive" | "peer-lost":
                self._on_delivery(record)
            case kind if kind in STATUS_AFTER:
                self._on_server_status(record)
            case "partition" | "cut" | "heal":
                self._on_network_change(record)
            case "deadline" if record.time >= self._since - SECOND_NS:
                group = self.recording.timers.setdefault(str(record.fields["group"]), {})
                until = self.microseconds(read_int(record.fields, "at"))
                group.setdefault(record.server, []).extend((self.microseconds(record.time), until))
            case "sync":
                self._on_sync(record)
            case "role" | "vote" | "append" | "truncate" | "commit" | "step-down":
                self._on_raft_record(record)
            case "entry" | "effect" | "reset" | "removal":
                self._on_detail(record)
            case "swap":
                rules = str(record.fields["rules"]).replace(" ", ", ")
                self._add_event(record, "rule", f"{record.server} switches rules: {rules}")
            case "election-timeout":
                text = "has not heard from a leader: its election timer expired"
                if leader := record.fields.get("disconnected"):
                    text = f"campaigns early: its connection to the leader, {leader}, has closed"
                self._add_event(record, "timeout", f"{record.server} {text}")

    # Machines and the network.

    def _on_server_status(self, record: Trace) -> None:
        name = record.server
        state = STATUS_AFTER[record.kind]
        descriptions = {
            "crash": f"{name} crashes; what it wrote stays on its disk",
            "refused": f"{name} refuses to start with the data on its disk",
            "shut-down": f"{name} shuts down",
            "power-cut": f"{name} loses power; what it had not synced may be lost",
            "pause": f"{name} is paused; its connections stay open",
            "resume": f"{name} resumes",
            "start": f"{name} starts",
        }
        change: dict[str, Any] = {"machines": {name: {"state": state}}}
        kind = "start" if state == "up" else "fault"
        event = self._add_event(record, kind, descriptions[record.kind], change=change)
        if record.kind == "start":
            self._starts[name] = event
            groups = [group for group, server in self._replicas if server == name]
            for group in groups:
                self._replicas[group, name].apply(record)
            # Its disk may lack a replica. `_on_reset` restores the roles of those that it opens.
            change["groups"] = {
                group: {"replicas": {name: {"role": None, "votes": None}}} for group in groups
            }

    def _on_network_change(self, record: Trace) -> None:
        fields = record.fields
        if record.kind == "heal":
            change: StatePatch = {"partition": None, "cuts": None}
            self._add_event(record, "heal", "The network is healed", change=change)
            return
        if record.kind == "cut":
            sender, to = str(fields["sender"]), str(fields["to"])
            text = f"Messages from {sender} to {to} are now dropped"
            self._add_event(record, "fault", text, change={"cuts": {sender: {to: True}}})
            return
        sides = sides_of(record)
        text = "Network partition: " + " ‖ ".join(" ".join(side) for side in sides)
        pairs: dict[str, Any] = {
            name: {other: True for others in sides if others is not side for other in others}
            for side in sides
            for name in side
        }
        # An earlier partition ends: its pairs are deleted first.
        self._add_event(record, "fault", "", change={"partition": None})
        self._add_event(record, "fault", text, change={"partition": pairs})

    # Consensus.

    def _get_replica(self, group: str, server: str) -> TracedReplica:
        return self._replicas.setdefault((group, server), TracedReplica())

    def _on_raft_record(self, record: Trace) -> None:
        group, name, fields = str(record.fields["group"]), record.server, record.fields
        replica = self._get_replica(group, name)
        match record.kind:
            case "role":
                self._on_role_change(record, replica)
            case "step-down":
                self._add_event(record, "role", f"{name} steps down: {fields.get('reason')}")
            case "vote":
                term, to = read_int(fields, "term"), str(fields["to"])
                replica.apply(record)
                whom = "itself" if to == name else to
                replicas: dict[str, Any] = {name: {"vote": to, "term": term}}
                replicas.setdefault(to, {})["votes"] = {name: True}
                change = {"groups": {group: {"replicas": replicas}}}
                self._add_event(
                    record, "vote", f"{name} votes for {whom} in term {term}", change=change
                )
            case "append":
                self._on_append(record, replica)
            case "truncate":
                self._on_truncate(record, replica)
            case "commit":
                self._on_commit(record, replica)

    def _build_patch(self, record: Trace, fields: StatePatch) -> StatePatch:
        group = str(record.fields["group"])
        return {"groups": {group: {"replicas": {record.server: fields}}}}

    def _on_role_change(self, record: Trace, replica: TracedReplica) -> None:
        name, role, term = (
            record.server,
            str(record.fields["role"]),
            read_int(record.fields, "term"),
        )
        is_new_term = term > replica.term
        is_notable = role != "follower" or replica.role != "follower"
        replica.apply(record)
        descriptions = {
            "leader": f"{name} becomes leader in term {term}: a majority voted for it",
            "candidate": f"{name} starts an election in term {term}",
            "pre-candidate": f"{name} starts a pre-vote to see whether it could win",
            "follower": f"{name} is a follower again, in term {term}",
        }
        change: dict[str, Any] = {"role": role, "term": term}
        if role != "leader":
            change["votes"] = None
        if is_new_term:
            change["vote"] = None
        if is_new_term or role == "leader":
            change["refusals"] = None
        kind = "election" if role == "leader" else "role"
        self._add_event(
            record,
            kind,
            descriptions[role] if is_notable else "",
            change=self._build_patch(record, change),
        )

    def _on_append(self, record: Trace, replica: TracedReplica) -> None:
        fields, group = record.fields, str(record.fields["group"])
        first, last, term = (read_int(fields, name) for name in ("first", "last", "term"))
        entries = dict.fromkeys(range(first, last + 1), term)
        replica.apply(record)
        change = {"log": {str(index): term for index in entries}, "last": last}
        event = self._add_event(
            record,
            "append",
            f"{record.server} appends {_format_range(first, last)}",
            change=self._build_patch(record, change),
        )
        if first == last:
            text = self.recording.texts.get(group, {}).get(f"{first}.{term}", "")
            event.text = f"{event.text} {text}".rstrip()

    def _on_truncate(self, record: Trace, replica: TracedReplica) -> None:
        group, start = str(record.fields["group"]), read_int(record.fields, "from")
        removed = {index: term for index, term in replica.log.items() if index >= start}
        status = "it was committed, but" if start <= replica.commit else "never committed, and"
        replica.apply(record)
        change, labels = _describe_loss(removed, self.recording.texts.get(group, {}))
        change |= {"last": replica.last, "synced": replica.synced, "commit": replica.commit}
        text = f"{record.server} truncates {labels}: {status} the leader doesn't have it"
        self._add_event(record, "loss", text, change=self._build_patch(record, change))

    def _on_commit(self, record: Trace, replica: TracedReplica) -> None:
        group, index = str(record.fields["group"]), read_int(record.fields, "index")
        term = replica.log.get(index, 0)
        label = self.recording.texts.get(group, {}).get(f"{index}.{term}", "")
        replica.apply(record)
        change = self._build_patch(record, {"commit": index})
        if self._buckets[group].effects.get(index, {}).get("term") == term:
            text = f"{record.server} learns that #{index} is committed"
            self._add_event(record, "learn", text, change=change)
        elif (index, label) == (1, "members"):
            text = f"{record.server} begins its log with the list of members"
            self._add_event(record, "learn", text, change=change)
        else:
            text = f"#{index} {label} is committed{self._explain_commit(group, index, term)}"
            self._commits[group] = self._add_event(record, "commit", text, change=change)

    def _explain_commit(self, group: str, index: int, term: int) -> str:
        """Explain why an entry is committed; a learner's rule may commit without a majority."""
        replicas = {
            name: replica
            for (group_name, name), replica in self._replicas.items()
            if group_name == group
        }
        if len(replicas) == 1:
            return ": there is only one replica"
        holders = [name for name, replica in replicas.items() if replica.log.get(index) == term]
        if 2 * len(holders) > len(replicas):
            synced = [name for name in holders if replicas[name].synced >= index]
            return (
                f": a majority has it{self._disk_suffix if 2 * len(synced) > len(replicas) else ''}"
            )
        return f", though only {' and '.join(holders)} {'has' if len(holders) == 1 else 'have'} it"

    def _on_sync(self, record: Trace) -> None:
        changed = {}
        for (group, server), replica in self._replicas.items():
            if server == record.server and replica.synced != replica.last:
                replica.apply(record)
                changed[group] = {"replicas": {server: {"synced": replica.last}}}
        if changed:
            self._add_event(record, "sync", change={"groups": changed})

    # Details: the contents of logs and buckets.

    def _on_detail(self, record: Trace) -> None:
        group, fields = str(record.fields["group"]), record.fields
        texts = self.recording.texts.setdefault(group, {})
        entry_id = f"{fields.get('index')}.{fields.get('term')}"
        match record.kind:
            case "entry" if texts.get(entry_id) != f"{_REJECTED}{fields['text']}":
                texts[entry_id] = str(fields["text"])
            case "effect" if self._buckets[group].effects.get(read_int(fields, "index")) != fields:
                self._on_effect(record, group)
                if fields.get("rejected"):
                    texts[entry_id] = _REJECTED + texts.get(entry_id, "").removeprefix(_REJECTED)
            case "reset":
                self._on_reset(record, group)
            case "removal":
                self._replicas.pop((group, record.server), None)
                change = {"replicas": {record.server: None}, "values": self._revert_lost(group)}
                text = f"{record.server} deletes its replica"
                self._add_event(record, "role", text, change={"groups": {group: change}})

    def _on_effect(self, record: Trace, group: str) -> None:
        if not (values := self._buckets[group].apply(record.fields)):
            return
        event = self._commits.get(group)  # stepping to a commit should show its values
        if event is None or event.at != self.microseconds(record.time):
            event = self._add_event(record, "apply", change={"groups": {group: {}}})
        event.change["groups"][group].setdefault("values", {}).update(values)

    def _on_reset(self, record: Trace, group: str) -> None:
        name, cause = record.server, record.fields["cause"]
        replica = self._get_replica(group, name)
        before = dict(replica.log)
        replica.apply(record)
        lost = {index: term for index, term in before.items() if replica.log.get(index) != term}
        change, labels = _describe_loss(lost, self.recording.texts[group])
        added = sorted(replica.log.items() - before.items())
        change["log"] |= {str(index): term for index, term in added}
        change |= {"last": replica.last, "synced": replica.synced, "commit": replica.commit}
        if cause == "start":
            kind = "loss" if lost else "learn"
            text = f"{name} restarts without {labels}: not on its disk" if lost else ""
            self._restore_role(record, group)
        else:
            change["truncated"] = None
            action = "discards its log" if cause == "wipe" else "installs a snapshot"
            kind, text = "learn", f"{name} {action} to catch up with the leader"
        patch = {"replicas": {name: change}, "values": self._revert_lost(group)}
        self._add_event(record, kind, text, change={"groups": {group: patch}})

    def _restore_role(self, record: Trace, group: str) -> None:
        start = self._starts.get(record.server)
        if start and start.at == self.microseconds(record.time) and group in start.change["groups"]:
            start.change["groups"][group]["replicas"][record.server]["role"] = "follower"

    def _revert_lost(self, group: str) -> dict[str, Field]:
        """Undo committed entries that are no longer in any log, and return the changed values."""
        ends = [replica.last for (name, _), replica in self._replicas.items() if name == group]
        return self._buckets[group].revert(max(ends, default=0) + 1)

    # Messages between servers.

    def _on_send(self, record: Trace) -> None:
        message = self._messages.begin(record)
        fields, group, to, chunk = message.fields, message.group, message.receiver, message.chunk
        if not message.rpc:
            self._on_forward(record, chunk)
            return
        if message.is_heartbeat:
            if chunk not in self._beats:
                self._beats[chunk] = len(self.recording.beats)
                servers = self.recording.servers
                endpoints = servers.index(record.server), servers.index(to)
                self.recording.beats += [self.microseconds(record.time), None, *endpoints]
            return
        label, text = describe_rpc(record.server, to, fields, self._disk_suffix)
        if message.is_empty:
            label, text = describe_read_check(record.server, to, fields)
        kind, change, repeated = str(fields["rpc"]), {}, ""
        if kind == "RequestVote":
            before = self._vote_requests.get((group, record.server, to), {})
            self._vote_requests[group, record.server, to] = fields
            if all(before.get(name) == fields[name] for name in ("term", "pre", "last_index")):
                text, repeated = "", text  # hide a partitioned server's endless retries
        elif kind == "VoteReply" and not fields["ok"]:
            reason = self._explain_rejected_vote(group, record.server, to, read_int(fields, "term"))
            text += f", because {reason}" if reason else ""
            if self._rejections.get((group, record.server, to)) != text:  # a new reason
                self._rejections[group, record.server, to] = text
                kind = VOTE_REJECTED
            refusals = {to: {"refusals": {record.server: reason or "no"}}}
            change = {"groups": {group: {"replicas": refusals}}}
        event = self._add_event(
            record, kind, text, change=change, sender=record.server, receiver=to, label=label
        )
        if repeated:
            self._repeated[id(event)] = repeated
        self._in_flight.setdefault(chunk, []).append(event)

    def _explain_rejected_vote(self, group: str, voter: str, candidate: str, term: int) -> str:
        """Infer from the voter's log and vote why it rejected a vote request."""
        request = self._vote_requests.get((group, candidate, voter))
        if request is None:
            return ""
        replica = self._get_replica(group, voter)
        own = replica.log.get(replica.last, 0), replica.last
        other = read_int(request, "last_term"), read_int(request, "last_index")
        if own[0] >= (asked := read_int(request, "term")):
            return f"the request is out of date: a leader was already elected in term {asked}"
        if own > other and own[0] == other[0]:
            return f"the log of {candidate} lacks {_format_range(other[1] + 1, own[1])}"
        if own > other:
            return f"its log ends in term {own[0]}, and that of {candidate} in term {other[0]}"
        if term > read_int(request, "term"):
            return f"it is already in term {term}"
        if replica.term == term and replica.voted_for not in ("", candidate):
            return f"it voted for {replica.voted_for} in term {term}"
        return "it still hears from a leader"

    def _on_forward(self, record: Trace, chunk: tuple[str, str, Field]) -> None:
        """Add an event for a request forwarded to the leader, or for its reply."""
        subject, to = str(record.fields.get("subject", "")), str(record.fields["to"])
        if record.fields.get("frame") != "message":
            return
        if subject in self._calls.clients:
            client, label = self._calls.clients[subject], "reply"
            text = f"{record.server} forwards the reply for {client} to {to}"
        elif write := _WRITE.fullmatch(subject):
            label = f"put {write[2]}"
            text = f"{record.server} forwards the put of {write[2]} to {to}"
            if self._get_replica(f"KV_{write[1]}", record.server).role == "leader":
                text += f" too: it doesn't know yet that {to} is no longer the leader"
        elif _READ.match(subject):
            label, text = "read", f"{record.server} forwards the read to {to}"
        else:
            return
        event = self._add_event(
            record, "passed", text, sender=record.server, receiver=to, label=label
        )
        self._in_flight.setdefault(chunk, []).append(event)

    def _on_delivery(self, record: Trace) -> None:
        messages = self._messages.finish(record)
        if not messages:
            return
        chunk, is_lost = messages[0].chunk, messages[0].is_lost
        offset = self._beats.pop(chunk, None)
        if offset is not None:
            self.recording.beats[offset + 1] = -1 if is_lost else self.microseconds(record.time)
            self._first_beat = min(self._first_beat, offset)
        for event in self._in_flight.pop(chunk, []):
            event.until, event.is_lost = self.microseconds(record.time), is_lost
            text = self._repeated.pop(id(event), "")
            if not is_lost:  # a delivered retry gets a reply, so show it
                event.text = event.text or text
            self._earliest = min(self._earliest, event.at)


class _CallReader:
    """A reader that converts client requests, replies and watch updates to player events."""

    def __init__(self, to_micros: Callable[[Nanos], int], first: int = 0) -> None:
        self._to_micros = to_micros
        self._first = first  # the number of the first call
        self._pending: dict[int, Exchange] = {}
        self.clients: dict[str, str] = {}  # client names, by reply subject
        self._calls: dict[str, list[str]] = {}  # the numbers of a client's calls
        self._abandoned: set[int] = set()  # the numbers of pending calls that timed out
        self._last_timeouts: dict[str, Nanos] = {}  # by client
        self._exchange_count = 0
        self._send_times: list[Nanos] = []  # when each call began
        self._delivery_count = 0

    def forked(self, to_micros: Callable[[Nanos], int]) -> "_CallReader":
        """Return a reader for a forked simulation that continues the call numbering."""
        return _CallReader(to_micros, self._first + self._exchange_count)

    def read(self, traffic: ClientTraffic, closed: Mapping[str, Nanos]) -> list[PlayerEvent]:
        """Return the new events; `closed` maps client names to the times they closed."""
        exchanges, deliveries = traffic.exchanges(), traffic.deliveries()
        events: list[PlayerEvent] = []
        for index in range(self._exchange_count, len(exchanges)):
            self._send_times.append(exchanges[index].sent)
            timeout = traffic.find_timeout(exchanges[index])
            events += self._on_request(self._first + index, exchanges[index], timeout)
        self._exchange_count = len(exchanges)
        for number, exchange in list(self._pending.items()):
            timeout = traffic.find_timeout(exchange)
            if timeout is not None and number not in self._abandoned:
                self._abandoned.add(number)
                if str(number) in self._calls.get(exchange.client, ()):  # unless it has closed
                    events.append(self._on_timeout(number, exchange, timeout))
            if exchange.received is not None:
                del self._pending[number]
                events += self._on_reply(number, exchange)
        events += [
            self._on_watch_update(delivery) for delivery in deliveries[self._delivery_count :]
        ]
        for name in [name for name in closed if name in self._calls]:
            calls = dict.fromkeys(self._calls.pop(name))
            change = {"clients": {name: None}, "operations": calls}
            # A client that lost its connection closes only after its calls have timed out.
            at = max(closed[name], self._last_timeouts.get(name, 0))
            events.append(PlayerEvent(self._to_micros(at), "closed", change=change))
        # At equal times, a reply comes before the client's next request.
        return sorted(events, key=lambda event: (event.at, event.kind == "request"))

    def _on_timeout(self, number: int, exchange: Exchange, at: Nanos) -> PlayerEvent:
        self._last_timeouts[exchange.client] = max(at, self._last_timeouts.get(exchange.client, 0))
        change = _build_call_patch(number, exchange, GAVE_UP)
        text = describe_timeout(exchange)
        return PlayerEvent(self._to_micros(at), "answered", text, change=change)

    def _on_request(
        self, number: int, exchange: Exchange, timeout: Nanos | None
    ) -> list[PlayerEvent]:
        if not (text := describe_request(exchange)):
            return []
        is_late = timeout is not None and timeout <= exchange.sent
        result = GAVE_UP if is_late else {"outcome": "unknown", "answer": ""}
        change = _build_call_patch(number, exchange, result)
        suffix = ": it has given up, but the request was still in its buffer" if is_late else ""
        self._pending[number] = exchange
        self._calls.setdefault(exchange.client, []).append(str(number))
        self.clients[exchange.reply_to] = exchange.client
        request = PlayerEvent(
            self._to_micros(exchange.sent),
            "request",
            f"{exchange.client} {text}, through {exchange.server}{suffix}",
            change=change,
            sender=exchange.client,
            receiver=exchange.server,
            label=text.partition(" ")[2] or text,
            until=self._to_micros(exchange.sent if exchange.arrived is None else exchange.arrived),
            is_lost=exchange.arrived is None,
        )
        return [request]

    def _on_watch_update(self, delivery: WatchDelivery) -> PlayerEvent:
        """Build a watch update's event, numbered to sort between the surrounding calls."""
        self._delivery_count += 1
        call = self._first + max(0, bisect_right(self._send_times, delivery.sent) - 1)
        number, key = f"{call}.{self._delivery_count:07}", delivery.subject.split(".", 2)[-1]
        self._calls.setdefault(delivery.client, []).append(number)
        is_tombstone, is_lost = b"KV-Operation" in delivery.headers, delivery.received is None
        label = (
            f"{key} ✕" if is_tombstone else f"{key}={delivery.payload.decode('utf-8', 'replace')}"
        )
        operation = {"client": delivery.client, "text": f"receives {label}", "outcome": "ok"}
        operation["answer"] = f"revision {delivery.revision}"
        change = {
            "clients": {delivery.client: {"server": delivery.server}},
            "operations": {number: operation},
        }
        return PlayerEvent(
            self._to_micros(delivery.sent),
            "answer",
            f"{delivery.server} notifies watcher {delivery.client}: {label}, {operation['answer']}",
            change={} if is_lost else change,
            sender=delivery.server,
            receiver=delivery.client,
            label=label,
            until=self._to_micros(delivery.received or delivery.sent),
            is_lost=is_lost,
        )

    def _on_reply(self, number: int, exchange: Exchange) -> list[PlayerEvent]:
        call = describe(exchange)
        assert exchange.answered is not None
        assert exchange.received is not None
        answer = {
            "a reply": "done",
            "rejected, 503": "rejected, no responders",
        }.get(call.answer, call.answer)
        change = {"operations": {str(number): {"outcome": call.outcome, "answer": answer}}}
        received = f"{exchange.client} receives the reply: {answer}"
        if number in self._abandoned:
            change, received = {}, f"{exchange.client} ignores the reply: it has already given up"
        reply_event = PlayerEvent(
            self._to_micros(exchange.answered),
            "answer",
            f"{exchange.server} replies to {exchange.client}: {answer}",
            sender=exchange.server,
            receiver=exchange.client,
            label=answer,
            until=self._to_micros(exchange.received),
        )
        return [
            reply_event,
            PlayerEvent(self._to_micros(exchange.received), "answered", received, change=change),
        ]


def _build_call_patch(number: int, exchange: Exchange, result: Mapping[str, str]) -> StatePatch:
    operation = {"client": exchange.client, "text": describe_request(exchange), **result}
    return {
        "clients": {exchange.client: {"server": exchange.server}},
        "operations": {str(number): operation},
    }


def _describe_loss(
    removed: Mapping[int, int], texts: Mapping[str, str]
) -> tuple[dict[str, Any], str]:
    """Return the change that removes entries (terms by index) from a log, and their labels."""
    terms = {str(index): term for index, term in removed.items()}
    labels = (f"#{index} {texts.get(f'{index}.{term}', '')}" for index, term in removed.items())
    return {"log": dict.fromkeys(terms), "truncated": terms}, ", ".join(map(str.rstrip, labels))


def _format_range(first: int, last: int) -> str:
    return f"#{first}" if first == last else f"#{first} to #{last}"
