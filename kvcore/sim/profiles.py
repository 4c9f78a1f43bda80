"""The server settings that `Simulation(like=...)` selects; see `docs/like-nats.md`."""

from typing import Literal, TypeAlias

from msgspec.structs import replace

from kvcore.limits import SECOND_NS, Nanos
from kvcore.node.config import NATS_TIMERS, RaftTimers
from kvcore.node.effect_runner import SyncPolicy
from kvcore.structs import FrozenStruct

ProfileName: TypeAlias = Literal["kvcore", "nats"]


class ServerProfile(FrozenStruct):
    """The settings in which the two servers differ. The defaults are kvcore's."""

    sync: SyncPolicy = "always"
    timers: RaftTimers = RaftTimers()
    balances_direct_gets: bool = False
    forgets_memory_streams: bool = False
    prechecks_writes: bool = False
    spreads_watches: bool = False
    skips_read_index: bool = False
    is_silent_during_failover: bool = False
    startup_timeout: Nanos = 5 * SECOND_NS  # for a new cluster's first election


_PROFILES = {
    "kvcore": ServerProfile(),
    "nats": ServerProfile(
        sync="interval",
        timers=replace(NATS_TIMERS, campaigns_on_disconnect=False),
        balances_direct_gets=True,
        forgets_memory_streams=True,
        prechecks_writes=True,
        spreads_watches=True,
        skips_read_index=True,
        is_silent_during_failover=True,
        startup_timeout=3 * NATS_TIMERS.election_max,  # allows for two split votes
    ),
}


def get_profile(like: str) -> ServerProfile:
    """Return the settings that make a server behave like "kvcore" or "nats".

    Raises:
        ValueError: `like` is neither of these.
    """
    if like not in _PROFILES:
        raise ValueError(f'like must be "kvcore" or "nats", not {like!r}.')
    return _PROFILES[like]
