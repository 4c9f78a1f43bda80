"""Draw the servers of a failed run as the verdict describes them."""

from bisect import insort
from collections import Counter
from functools import partial

from msgspec.structs import replace

from kvcore.lab.checks.check_diagrams import DeferredDiagram
from kvcore.lab.diagrams.raft_logs import convert_entry, read_harness
from kvcore.raft.custom import Entry, RequestVote
from kvcore.verify.raft_harness import RaftHarness
from kvcore.viz.figure import Picture
from kvcore.viz.serverlogs import LogEntry, Pointers, ServerLog, server_logs
from kvcourse.exercises.build3_replication.parts import RaftMemberBase


def defer_failure(group: RaftHarness, stopped: str = "", hint: str = "") -> DeferredDiagram | None:
    """Return a diagram of the learner's own attributes, which may differ from the stored state.

    It omits the servers that the schedule speaks for, whose state doesn't match their messages,
    except for a candidate that has just asked for a vote. `stopped` names the server that an error
    has stopped, if any, and `hint` is the verdict's.
    """
    if not all(_is_drawable(group.consensus(name)) for name in group.names):
        return None
    if hint == "match_index_decreases":
        return partial(_draw_match_indexes, group)
    return partial(_draw_failure, group, stopped, hint == "commit_index_decreases")


def _is_drawable(own: object) -> bool:
    if not isinstance(own, RaftMemberBase):
        return True
    log, term, commit = (getattr(own, name, None) for name in ("log", "term", "commit"))
    is_log = isinstance(log, list) and all(isinstance(entry, Entry) for entry in log)
    return is_log and isinstance(term, int) and isinstance(commit, int)


def _draw_match_indexes(group: RaftHarness) -> Picture:
    leader = group.consensus(group.names[0])
    match, nexts = leader.match, leader.next
    drawable = [name for name in match if type(match[name]) is type(nexts.get(name)) is int]
    pointers = [Pointers(name, match[name], nexts[name]) for name in drawable]
    return server_logs(read_harness(group), pointers=pointers, title=f"match is {match}")


def _draw_failure(group: RaftHarness, stopped: str, is_commit_lowered: bool) -> Picture:
    rows, title = [], "The stored logs when the check failed"
    sent = (message for step in group.steps for _, message in step.sent)
    campaigns = {(each.sender, each.term) for each in sent if isinstance(each, RequestVote)}
    for row in read_harness(group):
        own = group.consensus(row.name)
        if row.name in group.scripted_senders:
            continue
        if isinstance(own, RaftMemberBase):
            # `commit` starts at 0, although entry 1 is committed from the start.
            commit = own.commit if is_commit_lowered else max(own.commit, row.commit)
            vote = row.vote or (f"voted_for: {own.voted_for}" if own.voted_for else "")
            # The harness recognizes a candidate by its own vote, which the learner may have omitted.
            is_campaigning = not own.leader and (row.name, own.term) in campaigns
            role = "candidate" if is_campaigning else row.role
            own_row = replace(row, term=own.term, commit=commit, vote=vote, role=role)
            rows.append(_show_own_log(own_row, own.log))
            title = "The servers when the check failed"
        else:
            rows.append(row)
    rows = [replace(row, status="stopped") if row.name == stopped else row for row in rows]
    request = group.steps[-1].received if group.steps else None
    if isinstance(request, RequestVote) and request.sender in group.scripted_senders:
        insort(rows, _show_request(request), key=lambda row: row.name)
    if hidden := ", ".join(sorted(group.scripted_senders - {row.name for row in rows})):
        title += f" (scripted, so not shown: {hidden})"
    return server_logs(rows, title=title, is_whole_group=not group.scripted_senders)


def _show_request(request: RequestVote) -> ServerLog:
    """Return a scripted candidate's row. Its request describes only the end of its log."""
    last = LogEntry(request.last_index, request.last_term, "last entry")
    entries = (last,) if last.index else ()
    return ServerLog(request.sender, entries, role="candidate", term=request.term)


def _show_own_log(row: ServerLog, log: list[Entry]) -> ServerLog:
    counts = Counter(sorted(map(convert_entry, log), key=lambda entry: entry.index))
    entries = [replace(e, text=f"{n} × {e.text}") if n > 1 else e for e, n in counts.items()]
    faults = {
        "duplicate entries": len(entries) < len(log),
        "gap in log": any(entry.index > len(entries) for entry in entries),
        f"commit={row.commit}": row.commit > len(entries),  # its line stops at the last entry
    }
    status = next((fault for fault, is_present in faults.items() if is_present), "")
    if removed := tuple(entry for entry in row.entries if entry not in counts):
        row = replace(row, truncated=removed, removal_label="removed from self.log")
    return replace(row, entries=tuple(entries), status=status)
