"""Connect Raft groups to a server's stores, routes and trace."""

from collections.abc import Mapping
from functools import partial
from random import Random

from kvcore.jetstream.clocks import Clock
from kvcore.node.config import NodeConfig, RaftTimers
from kvcore.node.consensus.group import GroupContext
from kvcore.node.consensus.groups import Groups
from kvcore.node.consensus.log_store import get_hard_state_store
from kvcore.node.consensus.trace import ignore_event
from kvcore.node.routing.routes import Routes
from kvcore.node.tracer import Tracer
from kvcore.storage.overlay import Overlay


class GroupContextFactory:
    """Creates the `GroupContext` for each group on one server."""

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        rng: Random,
        tracer: Tracer,
        stores: Mapping[str, Overlay],
        routes: Routes,
        groups: Groups,
    ) -> None:
        self._clock = clock
        self._rng = rng
        self._tracer = tracer
        self._stores = stores
        self._routes = routes
        self._groups = groups
        self._raft_timers = config.cluster.timers if config.cluster is not None else RaftTimers()

    def create(self, engine: str, name: str) -> GroupContext:
        """Return the context for a group on `engine` that appears in the trace as `name`."""
        return GroupContext(
            records=self._stores[engine],
            hard=get_hard_state_store(engine, self._stores),
            clock=self._clock,
            timers=self._raft_timers,
            rng=self._rng,
            send=self._routes.send_raft,
            record_event=ignore_event
            if self._tracer.is_quiet
            else partial(self._tracer.record, group=name),
            record_detail=partial(self._tracer.record_detail, group=name)
            if self._tracer.has_details
            else ignore_event,
            awake=self._groups.awake,
            delays=self._routes.latency.delays,
        )
