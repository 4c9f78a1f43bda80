"""Record the Raft trace events from which consensus diagrams are drawn.

A replicated group records role changes, votes, appends, truncations, commits, applied entries and
election deadlines. The events are derived from each `Ready` and from state changes. Reasons
can't be derived, so Raft reports them as it decides (`DecisionReporter`).

The simulator also collects details (`DetailedSink`), so that the player has to infer nothing: each
entry's text and effect, replaced logs, the voters, the reasons for refusals, candidates' deadlines,
and the events of single voters.
"""

from itertools import groupby
from typing import Protocol

from kvcore.jetstream.commands import Copy, Publish
from kvcore.jetstream.stream.outcome import CommandRejected, Outcome
from kvcore.limits import Nanos
from kvcore.node.consensus.entry_text import describe_entry, describe_key, describe_value
from kvcore.raft.core import Raft
from kvcore.raft.entry import Entry
from kvcore.raft.log import Log
from kvcore.raft.state import Ready, Role, State
from kvcore.trace import Field


class EventRecorder(Protocol):
    """A callback that receives a trace event's kind and fields."""

    def __call__(self, kind: str, /, **fields: Field) -> None:
        """Record or discard one trace event."""


def ignore_event(_kind: str, /, **_fields: Field) -> None:
    """Discard a trace event. Used when tracing is disabled."""


_MIN_TRACED_VOTERS = 2  # a single voter always leads, and commits whatever it writes


class GroupTrace:
    """Records changes in one group's Raft state as trace events."""

    def __init__(self, record_event: EventRecorder, record_detail: EventRecorder) -> None:
        self._record_event = self._record_in_trace = record_event
        self._record_detail = record_detail
        self.has_details = record_detail is not ignore_event
        self._is_enabled = record_event is not ignore_event
        self._role: Role | None = None
        self._term = 0
        self._vote = (0, "")
        self._commit = 0
        self._deadline: Nanos | None = None
        self._voters: tuple[str, ...] = ()
        self._storage: dict[str, Field] = {}
        self._reasons: dict[str, dict[str, Field]] = {}  # by decision, since `_record_role`

    def record_start(self, raft: Raft, state: State, *, is_in_memory: bool) -> None:
        """Record the state from which a replica starts, and listen to its decisions."""
        self._storage = {"in_memory": True} if is_in_memory else {}
        # Only the first entry of a new group is in the log before it is written.
        self.record_reset("start", state.log, state.commit, is_new=state.written < state.last_index)
        if self._is_enabled:
            raft.report_decisions(self._on_decision)

    def _on_decision(self, decision: str, /, **fields: Field) -> None:
        if decision == "refusal":
            self._record_detail(decision, **fields)
        else:
            self._reasons[decision] = fields

    def _select_recorder(self, raft: Raft) -> bool:
        """Direct a single voter's events to the details; return whether events are recorded."""
        is_replicated = len(raft.members.voters) >= _MIN_TRACED_VOTERS
        if is_replicated and self._record_event is not self._record_in_trace:
            self._role, self._commit = None, 0  # the trace has missed these
        self._record_event = self._record_in_trace if is_replicated else self._record_detail
        return self._record_event is not ignore_event

    def record_reset(self, cause: str, log: Log, commit: int, **fields: Field) -> None:
        """Record that the whole log was replaced; `cause` is "start", "wipe" or "snapshot"."""
        if self.has_details:
            terms = " ".join(str(entry.term) for entry in log.entries)
            self._record_detail(
                "reset", cause=cause, first=log.first, terms=terms, commit=commit, **fields
            )

    def record_removal(self) -> None:
        """Record that this server no longer has a replica of the group."""
        self._record_detail("removal")

    def record_effect(self, entry: Entry, command: object, outcome: object) -> None:
        """Record the messages that an applied entry stored and removed."""
        fields: dict[str, Field] = {}
        if isinstance(outcome, Outcome):
            if outcome.removed:
                fields["removed"] = " ".join(map(str, outcome.removed))
            if outcome.stored and isinstance(command, Publish | Copy):
                key, value = describe_key(outcome.subject), describe_value(command)
                fields |= {"revision": outcome.stored, "key": key, "value": value}
            elif isinstance(command, Publish) or isinstance(outcome.result, CommandRejected):
                fields["rejected"] = True
        self._record_detail("effect", index=entry.index, term=entry.term, **fields)

    def _record_appends(self, entries: tuple[Entry, ...]) -> None:
        for entry in entries if self.has_details else ():
            text = describe_entry(entry)
            self._record_detail("entry", index=entry.index, term=entry.term, text=text)
        for term, run in groupby(entries, key=lambda entry: entry.term):
            indices = [entry.index for entry in run]
            self._record_event("append", first=indices[0], last=indices[-1], term=term)

    def record_ready(self, ready: Ready, raft: Raft) -> None:
        """Record the trace events of a `Ready` before it is processed."""
        if not self._is_enabled or not self._select_recorder(raft):
            return

        record_event, term = self._record_event, raft.term
        self._record_role(raft)
        hard = ready.hard
        if hard is not None and hard.voted_for and (hard.term, hard.voted_for) != self._vote:
            self._vote = hard.term, hard.voted_for
            record_event("vote", term=hard.term, to=hard.voted_for)

        if ready.truncate_from is not None:
            record_event("truncate", **{"from": ready.truncate_from, "term": term})
            # A swapped-in rule can commit entries that are truncated later.
            self._commit = min(self._commit, ready.truncate_from - 1)
        if ready.wipe:
            self._commit = 0
            self.record_reset("wipe", Log(), 0)
        self._record_appends(ready.entries)

        if raft.commit > self._commit:
            self._commit = raft.commit
            record_event("commit", index=raft.commit)
        if ready.committed:
            record_event("apply", index=ready.committed[-1].index)
        if ready.chunk is not None and ready.chunk.is_done:
            record_event("snapshot-installed", index=ready.chunk.last_index)

    def _record_role(self, raft: Raft) -> None:
        role, term = raft.role, raft.term
        reasons, self._reasons = self._reasons, {}
        if raft.members.voters != self._voters:
            self._voters = raft.members.voters
            self._record_detail("voters", names=" ".join(self._voters))
        if (role, term) == (self._role, self._term):
            return

        if role in {Role.PRE_CANDIDATE, Role.CANDIDATE} and self._role is Role.FOLLOWER:
            cause = reasons.get("campaign", {})
            if cause.get("reason") == "timer":
                del cause["reason"]
                self._record_event("election-timeout", term=term, **cause)
            else:
                self._record_event("campaign", term=term, **cause)

        if self._role is None:  # the log as recovered at startup
            self._record_event("log", last=raft.last_index, commit=raft.commit, **self._storage)
        if self._role is Role.LEADER:
            self._record_event("step-down", **reasons.get("step-down", {}))
        self._role, self._term = role, term
        self._record_event("role", role=role.value, term=term)

    def record_state(self, raft: Raft) -> None:
        """Record changes that produce no `Ready`: step-downs and election timer resets."""
        if not self._is_enabled or not self._select_recorder(raft):
            return
        self._record_role(raft)
        if raft.role is Role.LEADER:
            return

        is_follower = raft.role is Role.FOLLOWER
        deadline = raft.deadline() if is_follower else raft.election_deadline()
        if deadline is not None and deadline != self._deadline:
            self._deadline = deadline
            record = self._record_event if is_follower else self._record_detail
            record("deadline", at=deadline)
