"""Explain why a run of a learner's class failed, independently of the schedule that was running."""

from collections.abc import Collection, Iterable, Iterator
from traceback import walk_tb

from kvcore.custom_code import CustomCodeError
from kvcore.lab.authoring import Rejected
from kvcore.lab.checks.check_diagrams import defer_states
from kvcore.raft.custom import AppendEntries, AppendReply, CustomRaft, Entry, RequestVote
from kvcore.raft.messages import Message
from kvcore.verify import invariants
from kvcore.verify.harness_server import ServerStep
from kvcore.verify.invariants import InvariantViolated
from kvcore.verify.raft_harness import LivelockError, NotElectedError, RaftHarness
from kvcourse.exercises.build3_replication.failure_picture import defer_failure
from kvcourse.exercises.build3_replication.parts import FixedLeader

PEER_CLASSES = ("SmallRaft", "Reference")
INVARIANTS = {
    invariants.ELECTION_SAFETY: "at most one leader per term",
    invariants.LEADER_COMPLETENESS: "every later leader has all committed entries",
    invariants.LEADER_APPEND_ONLY: "a leader never removes or replaces its own entries",
    invariants.LOG_MATCHING: "logs that share an entry are identical up to it",
    invariants.STATE_MACHINE_SAFETY: "all servers commit the same entry at each index",
    "Commit Quorum": "an entry is committed only once a majority has stored it",
}
_ERROR_HINTS = {  # by the error's kind
    "endless_output": "repeats_ready_output",
    "invalid_deadline": "timer_not_reset",
    invariants.ELECTION_SAFETY: "elects_two_leaders",
}
# The hints of failures that an earlier mistake can cause. That mistake explains them better.
SYMPTOM_HINTS = {
    *("accepts_log_gap", "commits_before_log_check", "fails_to_backtrack"),
    *("commits_unverified_entries", "follower_never_commits", "never_commits", "never_resends"),
    *("never_counts_votes", "never_replicates", "rejects_equal_log", "replicas_never_converge"),
    *("commits_on_minority", "answer", "endless", "unexplained", "violates_interface"),
}


def describe_invariant(error: Exception) -> str:
    """Return the requirement that an invariant violation breaks."""
    return INVARIANTS.get(_get_kind(error), "Raft stays safe, and no server stops")


def _get_kind(error: Exception) -> str:
    if isinstance(error, InvariantViolated):
        return error.name
    return error.kind if isinstance(error, CustomCodeError) else ""


def find_stopped_server(error: Exception) -> CustomRaft | None:
    """Return the server in which an error was raised, if any."""
    owners = (frame.f_locals.get("self") for frame, _ in walk_tb(error.__traceback__))
    return next((owner for owner in owners if isinstance(owner, CustomRaft)), None)


def explain_error(error: Exception, group: RaftHarness | None, hints: Collection[str]) -> Rejected:
    """Convert a harness error to a rejection, with one of `hints` if it is known to fit."""
    text = str(error)
    kind = _get_kind(error)
    server = find_stopped_server(error)
    name = server.state.server if server else ""
    received = group.handling if group else None
    keys = [_ERROR_HINTS.get(kind, "")]
    if server and isinstance(received, AppendEntries):
        keys += _list_follower_hints(kind, server, received)
    if group and kind == "negative_previous_index":
        keys.append(_choose_low_index_hint(group.steps))
    hint = next((key for key in keys if key in hints), "")
    match error:
        case InvariantViolated():
            return Rejected(text, describe_invariant(error), hint=hint or "unexplained")
        case NotElectedError():
            return Rejected(text, "it wins the election", hint="unexplained")
        case LivelockError():
            return Rejected(text, "the message exchange terminates", hint="endless")
    if not isinstance(error, CustomCodeError):
        return Rejected(text, "a request or its reply", hint="unexplained")
    if group and server and type(server.consensus).__name__ in PEER_CLASSES:
        lines = [line for line in group.trace if line.startswith(f"{name} receives from ")]
        observed = f"{(lines or group.trace)[-1]}; it cannot process that message"
        return Rejected(observed, "a valid message", hint="answer")
    observed = f"your server{name and ' '}{name} has stopped: {text}"
    if kind == "exception":
        return Rejected(observed, "no exception", hint="error")
    required = "behavior that the interface allows"
    return Rejected(observed, required, hint=hint or "violates_interface")


def _list_follower_hints(kind: str, follower: CustomRaft, received: AppendEntries) -> list[str]:
    """Return the hint keys that fit an error which a follower raised while appending."""
    log, previous = follower.state.log, received.previous_index
    if kind == "log_gap" and previous > log.last_index:
        return ["accepts_log_gap"]
    if kind == "commit_beyond_log" and received.commit > log.last_index:
        if log.term(previous) != received.previous_term:
            return ["commits_before_log_check"]
        if previous + len(received.entries) <= log.last_index:
            return ["commits_beyond_log", "commits_unverified_entries"]
    return []


def _choose_low_index_hint(steps: Iterable[ServerStep]) -> str:
    replies = [step.received for step in steps if isinstance(step.received, AppendReply)]
    was_rejected = not all(reply.is_success for reply in replies)
    return "backtracks_too_far" if was_rejected else "sends_first_entry"


def find_duplicate_entries(group: RaftHarness) -> Rejected | None:
    """Return a rejection for a `self.log` that has an entry twice. The stored log hides that."""
    for name in group.names:
        log = getattr(group.consensus(name), "log", None)
        if not isinstance(log, list | tuple):
            continue
        entries = [each for each in log if isinstance(each, Entry)]
        if len(set(entries)) < len(entries):
            observed = f"{name}'s log has the entries {[entry.index for entry in entries]}"
            return Rejected(
                observed,
                "each entry once",
                hint="appends_duplicates",
                trace=group.trace,
                diagram=defer_failure(group),
            )
    return None


def find_wrong_message(group: RaftHarness, hints: Collection[str]) -> Rejected | None:
    """Return a rejection for the first message of the learner's class that is provably wrong."""
    for position, step in enumerate(group.steps):
        name = step.after.server
        consensus = group.consensus(name)
        if type(consensus).__name__ in PEER_CLASSES:
            continue
        for _, message in step.sent:
            hint, mistakes = "wrong_message", _list_mistakes(step, message)
            # In Build 3, no follower compares terms, so resending entry 1 is harmless.
            is_first_sent = isinstance(message, AppendEntries) and message.previous_index == 0
            if is_first_sent and not isinstance(consensus, FixedLeader):
                required = "at least 1: every server starts with entry 1, so it is never sent"
                mistakes = iter([("an AppendEntries with previous_index=0", required)])
                hint = _choose_low_index_hint(group.steps[: position + 1])
            for observed, required in mistakes:
                return Rejected(
                    f"{name} sends {observed}",
                    required,
                    hint=hint if hint in hints else "wrong_message",
                    trace=group.trace[: step.trace_length],
                    diagram=defer_states([step.after], f"Server {name} when it sent that message"),
                )
    return None


def _list_mistakes(step: ServerStep, message: Message) -> Iterator[tuple[str, str]]:
    """Yield what was observed and required for each field that contradicts the sender's log."""
    log = step.after.log
    match message, step.received:
        case RequestVote(last_index=index, last_term=term), _:
            if (index, term) != (log.last_index, log.last_term):
                observed = f"a RequestVote with last_index={index} and last_term={term}"
                yield observed, f"its last entry: {log.last_index}, of term {log.last_term}"
        case AppendEntries(previous_index=previous, entries=entries), _:
            observed = f"an AppendEntries with previous_index={previous}"
            if entries and (first := entries[0].index) != previous + 1:
                yield f"{observed} and entries from {first}", "entries directly after that index"
            if 0 < previous <= log.last_index and message.previous_term != log.term(previous):
                required = f"previous_term={log.term(previous)}, the term of its entry {previous}"
                yield f"{observed} and previous_term={message.previous_term}", required
        case AppendReply(), AppendEntries() as request if request.term == step.after.hard.term:
            yield from _list_reply_mistakes(step, request, message)


def _list_reply_mistakes(
    step: ServerStep, request: AppendEntries, reply: AppendReply
) -> Iterator[tuple[str, str]]:
    log, previous = step.after.log, request.previous_index
    last = previous + len(request.entries)
    kind = "an ack" if reply.is_success else "a rejection"
    observed = f"{kind} with index={reply.index} for a message with previous_index={previous}"
    observed += f" and entries up to {last}" if request.entries else " and no entries"
    if not reply.is_success:
        if step.before.log.term(previous) == request.previous_term:
            yield observed, f"an ack: both logs have entry {previous} of term {log.term(previous)}"
        elif reply.index >= previous > log.last_index:
            yield observed, f"an index below {previous}: its log ends at {log.last_index}"
    elif previous > log.last_index:
        yield observed, f"a rejection: its log ends at {log.last_index}"
    elif last > log.last_index:
        yield observed, f"it appends the entries first: its log ends at {log.last_index}"
    elif not last <= reply.index <= log.last_index:
        yield observed, f"index={last}"
    elif step.after.commit > max(step.before.commit, request.commit):
        observed = (
            f"an ack and commits entry {step.after.commit}, which the leader hasn't committed"
        )
        yield observed, f"it commits no further than the message's commit, {request.commit}"
