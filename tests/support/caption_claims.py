"""Check what the player's captions claim against the servers' sampled states (`observed_run`)."""

import re

from kvcore.raft.state import Role
from tests.support.observed_run import GROUP


class Moment:
    """The Raft states of the running replicas at an event, and the history before it."""

    def __init__(self):
        self.running = {}
        self.latest = {}  # also those of servers that are down
        self.before = {}  # `latest` before this instant
        self.restarted = set()  # at this instant
        self.committed = set()  # index and term
        self.leader_terms = {}  # the last term in which each server led
        # A log's end is its last term and index. Earlier ends are kept because a refusal is sent
        # after an fsync, when the logs may have changed.
        self.highest_ends = {}
        self.campaign_ends = {}

    def advance(self, hosts):
        running = {name: raft for name, (_, raft, _, _) in hosts.items() if raft is not None}
        for name, raft in running.items():
            if raft is not self.running.get(name):
                entries = (entry for entry in raft.log.entries if entry.index <= raft.commit)
                self.committed.update((entry.index, entry.term) for entry in entries)
            end = raft.log.last_term, raft.log.last_index
            self.highest_ends[name] = max(end, self.highest_ends.get(name, end))
            if raft.role in (Role.PRE_CANDIDATE, Role.CANDIDATE):
                self.campaign_ends[name] = end
            if raft.role is Role.LEADER:
                self.leader_terms[name] = raft.hard.term
        self.restarted = running.keys() - self.running.keys()
        self.running = running
        self.before = self.latest
        self.latest = self.latest | running

    def has_majority(self, leader, index):
        state = self.latest[leader]
        logs = [self.latest[name].log for name in state.members.voters if name in self.latest]
        holders = [log for log in logs if log.term(index) == state.log.term(index)]
        return len(holders) >= state.members.majority

    def was_committed(self, name, index):
        return (index, self.before[name].log.term(index)) in self.committed


# Each check receives the `Moment` and its pattern's groups, with digits as integers.
CLAIMS = {
    r"(\w+) creates its replica": lambda m, name: m.latest[name].last_index == 1,
    r"(\w+) learns that #(\d+) is": lambda m, name, index: (
        name not in m.restarted and m.latest[name].commit >= index
    ),
    r"(\w+) commits #(\d+).*: a majority has it": Moment.has_majority,
    r"(\w+) commits #(\d+).*, though only": lambda m, name, index: not m.has_majority(name, index),
    r"(\w+) commits .*: there is only one replica": lambda m, name: m.latest[name].is_alone,
    r"(\w+) truncates [^#]*#(\d+).*: it was (?:not|never) committed": lambda m, name, index: (
        not m.was_committed(name, index)
    ),
    r"(\w+) becomes leader .* of (\d+) votes": lambda m, name, count: (
        len(m.latest[name].members.voters) == count
    ),
    r"(\w+) steps down .* higher term": lambda m, name: (
        m.latest[name].hard.term > m.leader_terms[name]
    ),
    # The states don't show who answered, so only rule out that the leader was removed.
    r"(\w+) steps down .* no majority": lambda m, name: name in m.latest[name].members.voters,
    r"(\w+) refuses .*: its log was newer than (\w+)'s.*": lambda m, name, other: (
        m.highest_ends[name] > m.campaign_ends[other]
    ),
    r"(\w+) (?:refuses|rejects) .*: it is already in term (\d+)": lambda m, name, term: (
        m.latest[name].hard.term >= term
    ),
    r"(\w+) refuses .*: it was the leader": lambda m, name: (
        Role.LEADER in (m.before[name].role, m.latest[name].role)
    ),
    r"(\w+) refuses .*: it has recently heard from the leader, (\w+)": lambda m, _, leader: (
        leader in m.leader_terms
    ),
    r"(\w+) refuses .*: it has lost its log": lambda m, name: (
        m.latest[name].hard.is_recovering or m.before[name].hard.is_recovering
    ),
    r"(\w+) votes for itself": lambda m, name: (
        m.latest[name].role is not Role.FOLLOWER or name not in m.restarted
    ),
    r"\w+ (?:refuses|rejects) [^:]+$": lambda _: False,  # kvcore's Raft records every reason
}


def check_captions(run):
    """Yield each caption that makes a checkable claim, and whether the claim holds."""
    moment, times = Moment(), list(reversed(run.steps))
    for event in run.recording.events:
        while times and times[-1] <= event.at:
            moment.advance(run.steps[times.pop()])
        for pattern, holds in CLAIMS.items() if event.group == GROUP else ():
            if match := re.match(pattern, event.text):
                values = [int(part) if part.isdigit() else part for part in match.groups()]
                yield event.text, holds(moment, *values)
