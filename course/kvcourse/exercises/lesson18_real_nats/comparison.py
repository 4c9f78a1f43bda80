"""A comparison of the lessons' results on kvcore and on nats-server.

The same notebooks run on both servers. Each row of `EXPECTATIONS` explains a result that can
differ, or one that is unexpectedly the same, and names the test that verifies it.

Cells that no row mentions print the same output on both.
`docs/differences.md` lists all known differences.
"""

from typing import TYPE_CHECKING

from kvcore.structs import FrozenStruct

if TYPE_CHECKING:
    import pandas as pd

NATS_VERSION = "2.15.2"  # the version that the rows were verified against


class Expectation(FrozenStruct):
    """The behavior of kvcore and nats-server on one topic, as short strings that tests verify."""

    id: str
    topic: str
    kvcore: str
    nats: str
    why: str
    cells: tuple[str, ...]  # the lessons and cells that show it: "04 failover"
    proof: str  # the test that compares both

    @property
    def differs(self) -> bool:
        """Whether kvcore and nats-server do different things."""
        return self.kvcore != self.nats


_LIVE = "tests/lessons/test_nats_comparison.py"
_BACKENDS = "tests/lessons/test_backends.py"  # it runs the lessons on both

EXPECTATIONS: tuple[Expectation, ...] = (
    Expectation(
        "copies",
        "default number of replicas",
        "1",
        "1",
        "each replica costs a write on another machine, so replication is opt-in: --replicas 3",
        ("04 default",),
        _LIVE,
    ),
    Expectation(
        "discard",
        "default discard policy",
        "new",
        "new",
        "a full bucket rejects a new value rather than evicting another key's value",
        ("12 full",),
        _LIVE,
    ),
    Expectation(
        "history",
        "default history per key",
        "1",
        "1",
        "most readers need only the latest value; history can be raised to 64",
        ("08 depth",),
        _LIVE,
    ),
    Expectation(
        "sync",
        "when an acknowledged put is synced to disk",
        "before it is acknowledged",
        "every 2 minutes",
        "nats-server's default favors throughput; sync_interval: always matches kvcore",
        ("11 kill",),
        _LIVE,
    ),
    Expectation(
        "kill",
        "acknowledged puts lost when every server is killed (SIGKILL)",
        "none",
        "none",
        "the page cache belongs to the operating system and outlives the process",
        ("11 kill",),
        _LIVE,
    ),
    Expectation(
        "power",
        "acknowledged puts lost when every server loses power",
        "none",
        "those since the last sync",
        "a power cut loses unsynced pages; a simulated disk can show this, but SIGKILL cannot",
        ("11 kill",),
        "tests/durability/test_power_cuts.py",
    ),
    Expectation(
        "memory",
        "a memory bucket after its only server restarts",
        "exists, but empty",
        "gone",
        "kvcore stores every bucket's configuration in the meta group's log",
        (),
        _LIVE,
    ),
    Expectation(
        "batch",
        "enabling atomic batches (allow_atomic) on a bucket",
        "rejected: 10052",
        "accepted",
        "kvcore does not implement atomic batches; write the parts, then switch a pointer",
        ("18 batch",),
        _LIVE,
    ),
    Expectation(
        "election",
        "election timeout",
        "0.3 to 0.6 s",
        "4 to 9 s",
        "kvcore uses short timers to keep lessons fast; --timers nats selects nats-server's",
        ("04 failover",),
        _LIVE,
    ),
    Expectation(
        "heartbeat",
        "heartbeat interval of an idle leader",
        "50 ms",
        "1 s",
        "kvcore's timers are about 20 times shorter, to keep lessons fast",
        ("04 election",),
        _LIVE,
    ),
    Expectation(
        "quorum",
        "time until a leader without a quorum steps down",
        "0.3 to 0.6 s",
        "10 to 20 s",
        "on both servers, puts time out until then and are rejected immediately afterward",
        ("06 again",),
        _LIVE,
    ),
    Expectation(
        "minority",
        "a direct get on the minority side of a partition",
        "no answer",
        "a value, possibly stale",
        "kvcore's leader confirms its leadership first; nats-server lets any replica reply",
        ("06 minority", "07 follower", "18 minority"),
        _LIVE,
    ),
    Expectation(
        "after",
        "a direct get right after a put is acknowledged, with 3 replicas",
        "the new value",
        "sometimes a stale value",
        "any nats-server replica may reply, and followers learn of a commit after the leader",
        ("07 after", "07 mine"),
        _LIVE,
    ),
    Expectation(
        "replaced",
        "a non-direct get served by a leader that was paused and replaced",
        "the new value, or no answer",
        "sometimes a stale value",
        "nats-server's old leader replies from its own replica before it learns of the new leader",
        ("07 old-leader",),
        _LIVE,
    ),
    Expectation(
        "placing",
        "a new bucket with 3 replicas while one of three servers is down",
        "rejected: 10005",
        "created",
        "kvcore does not place replicas on disconnected servers",
        (),
        _LIVE,
    ),
    Expectation(
        "offline",
        "replica status one second after its server is killed",
        "offline",
        "online",
        "nats-server marks a server offline only after more than 40 s without contact",
        (),
        _LIVE,
    ),
    Expectation(
        "leader",
        "which server leads a replicated bucket",
        "the same in each run of a seed",
        "varies",
        "it depends on which election timer expires first; the simulator seeds these timers",
        ("04 election",),
        _LIVE,
    ),
    Expectation(
        "watcher",
        "a watcher after its server restarts",
        "receives the next put at once",
        "is silent for 10 to 20 s",
        "kvcore's first heartbeat makes the client resubscribe; otherwise it must miss two first",
        (),
        _LIVE,
    ),
    Expectation(
        "race",
        "increments lost or rejected under concurrent gets and puts",
        "the same number in each run of a seed",
        "any number",
        "real timing varies from run to run; the simulator's timing depends only on the seed",
        ("03 eight",),
        _BACKENDS,
    ),
)


def expected(topic: str) -> Expectation:
    """Return the comparison of kvcore and nats-server for one topic ID.

    Raises:
        LookupError: The ID is unknown. The message lists the valid IDs.

    Example:
        >>> print(expected("discard").nats)
    """
    for row in EXPECTATIONS:
        if row.id == topic:
            return row
    raise LookupError(
        f"no comparison topic {topic!r}; choose from {', '.join(row.id for row in EXPECTATIONS)}"
    )


def expectations(*, differing: bool | None = None, why: bool = False) -> "pd.DataFrame":
    """Compare the behavior of kvcore and nats-server, one row per topic.

    Args:
        differing: Keep only the topics on which the servers differ (True) or agree (False).
        why: Add the columns `why` (the cause) and `shown in` (the cells).

    Returns:
        A DataFrame indexed by `topic`, with one text column per server.

    Example:
        >>> expectations(differing=True, why=True)
    """
    import pandas as pd

    columns = ["topic", "kvcore", f"nats-server {NATS_VERSION}", "why", "shown in"]
    rows = [
        (row.topic, row.kvcore, row.nats, row.why, ", ".join(row.cells))
        for row in EXPECTATIONS
        if differing in (None, row.differs)
    ]
    comparison = pd.DataFrame(rows, columns=columns).set_index("topic")
    return comparison if why else comparison.drop(columns=["why", "shown in"])
