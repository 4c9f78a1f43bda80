"""Detect memory streams that have permanently lost their quorum, and recreate them empty.

A memory replica loses its log when it restarts, and doesn't vote or count toward a quorum until a
leader has restored it. Once half of the voters have lost their logs, even one of two, no leader
can ever be elected. Each leaderless memory replica therefore sends the meta leader a periodic
`LeaderReport`, which says whether it lost its log, and a final report once it has a leader again.

The meta leader resets the stream (`meta_leader.py`) when too few voters still have their logs and
every connected replica reports that it has no leader. Voters can differ from the assigned servers,
because changing them requires a leader. No data is discarded while a leader could still exist. A
report is valid only while its sender stays connected and replies to the meta leader.

This applies only to memory streams. If a majority of disks is lost, an operator must decide.
"""

from collections.abc import Mapping

from kvcore import limits
from kvcore.jetstream.advisories import build_quorum_lost
from kvcore.jetstream.clocks import Clock
from kvcore.node.advisories import Advisories
from kvcore.node.consensus.group import MEMORY
from kvcore.node.consensus.meta_log import MetaLog
from kvcore.node.membership.meta_leader import MetaLeader
from kvcore.node.membership.view import LocalClusterView
from kvcore.node.routing.protocol import LeaderReport
from kvcore.node.routing.routes import Routes
from kvcore.node.streams.replica import StreamReplica
from kvcore.node.streams.replicas import StreamReplicas
from kvcore.node.timers import Task, Timers


class QuorumLoss:
    """Reports leaderless memory replicas and, on the meta leader, evaluates those reports."""

    def __init__(
        self,
        clock: Clock,
        timers: Timers[Task],
        routes: Routes,
        advisories: Advisories,
        meta: MetaLog,
        replicas: StreamReplicas,
        view: LocalClusterView,
        meta_leader: MetaLeader,
    ) -> None:
        self._clock = clock
        self._timers = timers
        self._routes = routes
        self._advisories = advisories
        self._meta = meta
        self._replicas = replicas
        self._view = view
        self._meta_leader = meta_leader
        self._leaderless: dict[int, None] = {}  # groups that had no leader at the last check
        self._unreported_recoveries: dict[int, None] = {}  # groups that have a leader again
        self._reports: dict[int, dict[str, LeaderReport]] = {}  # by group ID and server
        self._timers.set(self, 0)

    # -- sending reports --------------------------------------------------------------------

    def run_due_work(self) -> None:
        """Report memory replicas that have stayed leaderless or recovered since the last check."""
        self._timers.set(self, self._clock.now + limits.LEADER_REPORT_INTERVAL_NS)
        was_leaderless = {**self._leaderless, **self._unreported_recoveries}
        self._leaderless = {}
        self._unreported_recoveries.clear()
        for replica in self._replicas:
            gid = replica.group.gid
            if self._is_leaderless(replica):
                self._leaderless[gid] = None
                if gid in was_leaderless:
                    self._send_report(replica, is_leaderless=True)
            elif gid in was_leaderless and not self._send_report(replica, is_leaderless=False):
                self._unreported_recoveries[gid] = None

    def _is_leaderless(self, replica: StreamReplica) -> bool:
        group = replica.group
        return group.engine == MEMORY and not group.is_alone and not group.has_live_leader

    def _send_report(self, replica: StreamReplica, *, is_leaderless: bool) -> bool:
        """Send a `LeaderReport` to the meta leader; return False if none is known."""
        leader, group = self._view.meta_leader(), replica.group
        has_lost_log = is_leaderless and group.raft.is_recovering
        log, voters = group.raft.state.log, group.members.voters
        last = log.last_term, log.last_index
        report = LeaderReport(group.gid, is_leaderless, has_lost_log, voters, last)
        if leader == self._view.own:
            self.on_report(leader, report)
        elif leader:
            self._routes.send(leader, report)
        return leader != ""

    # -- evaluating reports -----------------------------------------------------------------

    def on_peer_gone(self, peer: str) -> None:
        """Discard a disconnected peer's reports, which may be outdated."""
        for reports in self._reports.values():
            reports.pop(peer, None)

    def clear(self) -> None:
        """Discard all reports when this server gains or loses meta leadership."""
        self._reports.clear()

    def on_report(self, peer: str, report: LeaderReport) -> None:
        """Record a report on the meta leader, and reset the stream if its quorum is lost."""
        gid, streams = report.gid, self._view.streams()
        if self._view.meta_leader() != self._view.own:
            return
        name = next((name for name, assignment in streams.items() if assignment.gid == gid), "")
        if not name:
            self._reports.pop(gid, None)
            return
        reports = self._reports.setdefault(gid, {})
        if not report.is_leaderless:
            reports.pop(peer, None)
            return
        reports[peer] = report
        for silent in list(filter(self._view.is_silent, reports)):
            del reports[silent]
        peers = streams[name].peers
        if self._is_quorum_lost(peers, reports) and not self._may_serve_elsewhere(gid, peers):
            del self._reports[gid]
            self._reset_stream(name, gid)

    def _reset_stream(self, stream: str, gid: int) -> None:
        """Propose recreating the stream as empty, and publish a quorum-lost advisory."""
        assignment = self._view.streams()[stream]
        if self._meta_leader.reset_stream(stream, gid):
            self._advisories.publish(build_quorum_lost(stream, assignment.peers))
            self._meta.group.wake()

    def _may_serve_elsewhere(self, gid: int, peers: tuple[str, ...]) -> bool:
        """Return whether silent servers may lead the group as voters that no report names."""
        change = self._meta.machine.unconfirmed.get(gid)
        if change is None:
            return False
        members = change.servers.union(peers).intersection(self._meta.group.members.names)
        return change.may_be_majority(set(filter(self._view.is_silent, members)))

    def _is_quorum_lost(self, peers: tuple[str, ...], reports: Mapping[str, LeaderReport]) -> bool:
        """Return whether the group can never elect a leader again.

        Replicas that still have their logs have the most reliable voter lists. Servers that have
        not joined the group yet report no voters.
        """
        with_voters = [report for report in reports.values() if report.voters]
        candidates = [report for report in with_voters if not report.has_lost_log] or with_voters
        involved = {*peers, *(name for report in candidates for name in report.voters)}
        linked = (self._view.own, *self._routes.names)
        all_reported = all(name in reports for name in involved if name in linked)
        return (
            all_reported
            and bool(candidates)
            and not any(_can_win_election(report, reports) for report in candidates)
        )


def _can_win_election(candidate: LeaderReport, reports: Mapping[str, LeaderReport]) -> bool:
    """Return whether this candidate, or a voter that has not reported, could win an election."""
    voters = candidate.voters
    supporters = [name for name in voters if name not in reports or not reports[name].has_lost_log]
    if all(name in reports for name in voters):
        supporters = [name for name in supporters if reports[name].last <= candidate.last]
    return 2 * len(supporters) > len(voters)
