"""The meta leader confirms that moves, edits and deletions have taken effect.

Until then the meta group remembers them (`jetstream/unconfirmed.py`), and no other stream gets the
name or the subjects that were given up (`node/admission.py`). A `ForgetChange` entry ends that:

    a deletion    once the servers that are unaware of it can't be a majority of the old voters
    an edit       once the stream's leader replies that the new configuration is committed
    a move        once all assigned servers are aware of it, so that none can move the stream back,
                  and the leader then replies that they are the voters

A server is *aware* of a change once it has durably applied it. Holding the entry is not enough,
because the server may not know that it is committed. So the leader appends a `Barrier` after the
commit. Any message with that entry carries the commit index, and a follower writes the entry and
the change's effects in one batch. Its acknowledgment of the barrier is the proof.

**A dropped subject doesn't wait for a move,** which may never finish: an assigned server can be
gone, and a learner's Raft never changes its voters. The edit's commit is enough. Every later leader
has that entry, whoever the voters are (Leader Completeness, Raft §5.4), and applies it before it
subscribes. It never proposes an older configuration (`streams/assignments.py`), and an earlier
leader can't commit a later write. The placements must stay on record until the move has finished,
because a deletion depends on them. So only this leader notes the commit, and the next asks again.

Removing servers can't replace that commit. A removed server may return with its store, win the vote
of a replica that knows of the edit, and serve the old subjects. After a deletion, no such replica
remains to vote.
"""

from kvcore import limits
from kvcore.jetstream import errors
from kvcore.jetstream.clocks import Clock
from kvcore.jetstream.commands import Barrier, ForgetChange
from kvcore.jetstream.errors import ApiError
from kvcore.jetstream.stream.outcome import StreamAssignment
from kvcore.jetstream.unconfirmed import Change
from kvcore.limits import Nanos
from kvcore.node.consensus.meta_log import MetaLog
from kvcore.node.membership.view import LocalClusterView
from kvcore.node.routing.protocol import ChangeQuery, ChangeReply, EditQuery, EditReply
from kvcore.node.routing.routes import Routes
from kvcore.node.streams.assignments import needs_update
from kvcore.node.streams.replicas import StreamReplicas


class Confirmations:
    """Confirms changes on the meta leader, and answers its queries on a stream's leader."""

    def __init__(
        self,
        clock: Clock,
        routes: Routes,
        meta: MetaLog,
        replicas: StreamReplicas,
        view: LocalClusterView,
    ) -> None:
        self._clock = clock
        self._routes = routes
        self._meta = meta
        self._replicas = replicas
        self._view = view
        self._barriers: dict[int, int] = {}  # a barrier's log index, by the index of its change
        self._confirmed: set[int] = set()  # the indexes of changes that are about to be forgotten
        self._edited: set[int] = set()  # those whose edit is committed, while a move is unfinished
        self.deadline: Nanos | None = None  # when to ask the streams' leaders again

    def clear(self) -> None:
        """Leave the unconfirmed changes to the next meta leader."""
        self._barriers, self._confirmed, self._edited, self.deadline = {}, set(), set(), None

    def list_holds(self) -> list[Change]:
        """Return the changes whose name or subjects may still be in use."""
        return [change for change in self._list_unconfirmed() if change.index not in self._edited]

    def _list_unconfirmed(self) -> list[Change]:
        changes = self._meta.machine.unconfirmed.values()
        return [change for change in changes if change.index not in self._confirmed]

    def explain(self, change: Change) -> ApiError:
        """Return the error for a request that needs what a change frees."""
        if self._find_assignment(change) is not None:
            return errors.edit_unconfirmed(change.name)
        return errors.deletion_unconfirmed(change.name, self._list_unaware(change, change.servers))

    def poll(self) -> None:
        """Propose a barrier for new changes, confirm deletions and send due queries."""
        changes, now = self._list_unconfirmed(), self._clock.now
        self._confirmed &= {change.index for change in self._meta.machine.unconfirmed.values()}
        self._edited &= {change.index for change in changes}
        barrier = self._meta.group.last_index + 1
        self._barriers = {each.index: self._barriers.get(each.index, barrier) for each in changes}
        if barrier in self._barriers.values():
            self._meta.propose(Barrier(), None)

        queries: list[tuple[str, ChangeQuery]] = []
        for change in changes:
            assignment = self._find_assignment(change)
            if assignment is None:
                if not change.may_be_majority(self._list_unaware(change, change.servers)):
                    self._confirm(change)
                continue
            # A dropped subject needs no barrier, because the stream's log records the edit.
            if change.subjects and change.index not in self._edited:
                queries.append((change.name, EditQuery(change.gid, change.index)))
            if not (change.placements and self._list_unaware(change, set(assignment.peers))):
                queries.append((change.name, ChangeQuery(change.gid, change.index)))

        if not queries:
            self.deadline = None
        elif self.deadline is None or self.deadline <= now:
            self.deadline = now + limits.CHANGE_QUERY_INTERVAL_NS
            for stream, query in queries:
                self._send_query(stream, query)

    def _find_assignment(self, change: Change) -> StreamAssignment | None:
        assignment = self._view.streams().get(change.name)
        return assignment if assignment is not None and assignment.gid == change.gid else None

    def _list_unaware(self, change: Change, servers: set[str]) -> set[str]:
        """Return those of the servers that are members or connected, and may lack a change."""
        raft = self._meta.group.raft
        # A removed server that still runs is no follower until it is added again as a learner.
        durable = {hello.name: 0 for hello in self._routes.list_hellos() if hello.jetstream}
        durable |= {follower.name: follower.quorum_match for follower in raft.followers}
        durable[self._view.own] = raft.state.persisted
        barrier = self._barriers.get(change.index, raft.last_index + 1)
        return {name for name in servers if name in durable and durable[name] < barrier}

    def _confirm(self, change: Change) -> None:
        self._confirmed.add(change.index)
        self._meta.propose(ForgetChange(change.gid, change.index), None)

    # -- asking a stream's leader -----------------------------------------------------------

    def _send_query(self, stream: str, query: ChangeQuery) -> None:
        leader = self._view.leader_of(stream)
        if leader == self._view.own:
            self.on_query(leader, query)
        else:
            self._routes.send(leader, query)

    def on_query(self, peer: str, query: ChangeQuery) -> None:
        """Reply if this server leads the stream, and its group has caught up with the change."""
        replica = self._replicas.find_by_gid(query.gid)
        if replica is None or not replica.is_serving or self._meta.group.applied < query.index:
            return
        group, assignment, is_edit = replica.group, replica.assignment, isinstance(query, EditQuery)
        reply = (EditReply if is_edit else ChangeReply)(query.gid, query.index)
        are_voters_assigned = sorted(group.members.voters) == sorted(assignment.peers)
        has_moved = are_voters_assigned and not group.is_changing_members
        is_configured = not needs_update(assignment, replica.stream, self._meta)
        if is_configured and (has_moved or is_edit):
            # Confirm leadership first: a newer leader may have moved the stream back.
            is_local = peer == self._view.own
            group.read(lambda: self.on_reply(reply) if is_local else self._routes.send(peer, reply))

    def on_reply(self, reply: ChangeReply) -> None:
        """Confirm a move or an edit, unless another change has followed it."""
        change = self._meta.machine.unconfirmed.get(reply.gid)
        is_awaited = reply.index in self._barriers and reply.index not in self._confirmed
        if change is None or change.index != reply.index or not is_awaited:
            return
        if isinstance(reply, EditReply) and change.placements:
            self._edited.add(change.index)
            self._meta.group.wake()  # a request may be waiting for the subjects
        else:
            self._confirm(change)
