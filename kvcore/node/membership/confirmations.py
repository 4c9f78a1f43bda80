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
from kvcore.node.routing.protocol import ChangeQuery, ChangeReply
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
        self.deadline: Nanos | None = None  # when to ask the streams' leaders again

    def clear(self) -> None:
        """Leave the unconfirmed changes to the next meta leader."""
        self._barriers, self._confirmed, self.deadline = {}, set(), None

    def list_changes(self) -> list[Change]:
        """Return the changes that this leader has not confirmed."""
        changes = self._meta.machine.unconfirmed.values()
        return [change for change in changes if change.index not in self._confirmed]

    def explain(self, change: Change) -> ApiError:
        """Return the error for a request that needs what a change frees."""
        if self._find_assignment(change) is not None:
            return errors.edit_unconfirmed(change.name)
        return errors.deletion_unconfirmed(change.name, self._list_unaware(change, change.servers))

    def poll(self) -> None:
        """Propose a barrier for new changes, confirm deletions and send due queries."""
        changes, now = self.list_changes(), self._clock.now
        self._confirmed &= {change.index for change in self._meta.machine.unconfirmed.values()}
        barrier = self._meta.group.last_index + 1
        self._barriers = {each.index: self._barriers.get(each.index, barrier) for each in changes}
        if barrier in self._barriers.values():
            self._meta.propose(Barrier(), None)

        to_query = []
        for change in changes:
            assignment = self._find_assignment(change)
            if assignment is None:
                if not change.may_be_majority(self._list_unaware(change, change.servers)):
                    self._confirm(change)
            # A dropped subject needs no barrier, because the stream's log records the edit.
            elif not (change.placements and self._list_unaware(change, set(assignment.peers))):
                to_query.append(change)

        if not to_query:
            self.deadline = None
        elif self.deadline is None or self.deadline <= now:
            self.deadline = now + limits.CHANGE_QUERY_INTERVAL_NS
            for change in to_query:
                self._send_query(change)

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

    def _send_query(self, change: Change) -> None:
        leader, query = self._view.leader_of(change.name), ChangeQuery(change.gid, change.index)
        hello = self._routes.hello(leader)
        if leader == self._view.own:
            self.on_query(leader, query)
        elif hello is not None and hello.confirms_changes:
            self._routes.send(leader, query)

    def on_query(self, peer: str, query: ChangeQuery) -> None:
        """Reply if this server leads the stream, and its group has caught up with the change."""
        replica = self._replicas.find_by_gid(query.gid)
        if replica is None or not replica.is_serving or self._meta.group.applied < query.index:
            return
        group, reply = replica.group, ChangeReply(query.gid, query.index)
        assignment = replica.assignment
        has_moved = sorted(group.members.voters) == sorted(assignment.peers)
        is_configured = not needs_update(assignment, replica.stream, self._meta)
        if has_moved and is_configured and not group.is_changing_members:
            # Confirm leadership first: a newer leader may have moved the stream back.
            is_local = peer == self._view.own
            group.read(lambda: self.on_reply(reply) if is_local else self._routes.send(peer, reply))

    def on_reply(self, reply: ChangeReply) -> None:
        """Confirm a move or an edit, unless another change has followed it."""
        change = self._meta.machine.unconfirmed.get(reply.gid)
        is_awaited = reply.index in self._barriers and reply.index not in self._confirmed
        if change is not None and change.index == reply.index and is_awaited:
            self._confirm(change)
