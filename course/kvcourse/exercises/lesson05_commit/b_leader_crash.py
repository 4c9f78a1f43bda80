"""05b: predict the outcome of a leader crash at five points during a put.

The expected answers come from simulations. Each crashes the leader of three servers at one
point, waits for a new leader and reads the key.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import lru_cache

from nats.aio.client import Client
from nats.errors import Error as NatsError
from nats.js.errors import KeyNotFoundError
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.authoring import (
    Question,
    Rejected,
    Verdict,
    grade_quiz,
    in_simulation,
    passed,
    solution,
)
from kvcore.lab.checks.exercise import Exercise
from kvcore.sim.hosts.views import ReplicaView
from kvcore.sim.network.request_gate import RequestGate
from kvcore.structs import FrozenStruct

BUCKET, KEY = "prices", "tea"
GROUP = f"KV_{BUCKET}"
CLIENT = "till"
_STEP_SECONDS = 0.00001
_MAX_STEPS = 5_000
_WAIT_SECONDS = 1.0  # for an ack
_MAX_ATTEMPTS = 50
UNACKED_LOST, UNACKED_KEPT = "no ack, lost", "no ack, kept"
ACKED_LOST, ACKED_KEPT = "ack, lost", "ack, kept"
CHOICES = (UNACKED_LOST, UNACKED_KEPT, ACKED_LOST, ACKED_KEPT)


class CrashScenario(FrozenStruct):
    """A bucket with three replicas, and a client connected to its leader."""

    cluster: SimulatedCluster
    client: Client
    leader: str
    followers: tuple[str, ...]
    start: int  # the last log index before the put

    def view(self, name: str) -> ReplicaView:
        """Return the state of a server's replica."""
        return next(v for v in self.cluster.simulation.views(GROUP) if v.server == name)

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Advance virtual time until `condition` holds."""
        for _ in range(_MAX_STEPS):
            if condition():
                return
            await asyncio.sleep(_STEP_SECONDS)
        raise AssertionError("the put never reached the crash point")


CrashPoint = Callable[[CrashScenario, "asyncio.Task[int]"], Awaitable[None]]


async def _hold_request(scenario: CrashScenario, _put: "asyncio.Task[int]") -> None:
    """Stop the put before its request reaches the leader."""


async def _append_on_leader(scenario: CrashScenario, _put: "asyncio.Task[int]") -> None:
    """Only the leader has the entry; its messages to the followers are dropped."""
    for name in scenario.followers:
        await scenario.cluster.cut(scenario.leader, name)
    await scenario.wait_until(lambda: scenario.view(scenario.leader).last_index > scenario.start)
    await asyncio.sleep(0.005)  # wait for the leader's fsync


async def _replicate_to_one(scenario: CrashScenario, _put: "asyncio.Task[int]") -> None:
    """One follower has the entry, but its reply has not reached the leader."""
    current, lagging = scenario.followers
    await scenario.cluster.cut(scenario.leader, lagging)
    await scenario.cluster.cut(current, scenario.leader)
    await scenario.wait_until(lambda: scenario.view(current).last_index > scenario.start)
    await asyncio.sleep(0.005)
    await scenario.cluster.heal()


async def _drop_ack(scenario: CrashScenario, _put: "asyncio.Task[int]") -> None:
    """Let the put commit, but drop its ack to the client."""
    await scenario.wait_until(lambda: scenario.view(scenario.leader).last_index > scenario.start)
    await scenario.cluster.partition([CLIENT])
    await scenario.wait_until(lambda: scenario.view(scenario.leader).commit > scenario.start)


async def _deliver_ack(scenario: CrashScenario, put: "asyncio.Task[int]") -> None:
    """The client has the ack; the followers don't know that the entry is committed."""
    await scenario.wait_until(lambda: scenario.view(scenario.leader).commit > scenario.start)
    for name in scenario.followers:
        await scenario.cluster.cut(scenario.leader, name)
    await scenario.wait_until(put.done)
    assert all(scenario.view(name).commit <= scenario.start for name in scenario.followers)


# Each question's crash point, and hint keys for likely wrong answers. A crash point's docstring
# appears in the trace.
CRASH_POINTS: dict[str, tuple[CrashPoint, dict[object, str]]] = {
    "1 on its way": (_hold_request, {UNACKED_KEPT: "expects_unreceived_write"}),
    "2 leader alone": (
        _append_on_leader,
        {UNACKED_KEPT: "expects_unreplicated_write", ACKED_LOST: "expects_ack_before_majority"},
    ),
    "3 one follower": (
        _replicate_to_one,
        {UNACKED_LOST: "treats_no_ack_as_lost", ACKED_KEPT: "expects_ack_before_commit"},
    ),
    "4 ack lost": (
        _drop_ack,
        {UNACKED_LOST: "treats_no_ack_as_lost", ACKED_KEPT: "overlooks_lost_ack"},
    ),
    "5 ack received": (
        _deliver_ack,
        {ACKED_LOST: "expects_committed_write_lost", UNACKED_KEPT: "overlooks_received_ack"},
    ),
}


async def crash_during_put(
    cluster: BaseCluster, crash_point: CrashPoint, seed: int
) -> tuple[str, tuple[str, ...]]:
    """Crash the leader at one point during a put. Return the outcome and a trace."""
    assert isinstance(cluster, SimulatedCluster), "checks run in the simulator"
    client, scenario, kv = await _set_up(cluster)
    gate = RequestGate(client)
    put = asyncio.ensure_future(kv.put(KEY, b"%d" % (20 + seed)))
    await gate.wait_for_request()
    if crash_point is not _hold_request:
        gate.open()
    await crash_point(scenario, put)
    before = [repr(v) for v in cluster.simulation.views(GROUP)]
    await cluster.crash(scenario.leader)
    done, _ = await asyncio.wait([put], timeout=_WAIT_SECONDS)
    has_ack = bool(done) and put.exception() is None
    put.cancel()
    await asyncio.gather(put, return_exceptions=True)
    gate.open()
    await cluster.heal()
    value = await _read(cluster)
    is_kept = value == b"%d" % (20 + seed)
    if has_ack:
        result = ACKED_KEPT if is_kept else ACKED_LOST
    else:
        result = UNACKED_KEPT if is_kept else UNACKED_LOST
    return result, (
        f"crash point: {(crash_point.__doc__ or '').splitlines()[0]}",
        *(f"  {line}" for line in before),
        f"{scenario.leader} crashes; the client has {'an' if has_ack else 'no'} ack",
        f"then {await cluster.leader(BUCKET)} leads, and {KEY} is {value.decode()}",
    )


async def _set_up(cluster: SimulatedCluster) -> tuple[Client, CrashScenario, KeyValue]:
    """Create a bucket with one value, and connect a client to its leader."""
    admin = await cluster.connect(name="keeper")
    bucket = await admin.jetstream().create_key_value(bucket=BUCKET, replicas=3)
    await bucket.put(KEY, b"10")
    await asyncio.sleep(0.5)
    leader = await cluster.leader(BUCKET)
    followers = tuple(server.name for server in cluster.servers if server.name != leader)
    url = next(server.url for server in cluster.servers if server.name == leader)
    client = await cluster.connect(
        name=CLIENT, servers=[url], dont_randomize=True, allow_reconnect=False
    )
    kv = await client.jetstream(timeout=_WAIT_SECONDS).key_value(BUCKET)
    view = next(v for v in cluster.simulation.views(GROUP) if v.server == leader)
    return client, CrashScenario(cluster, client, leader, followers, view.last_index), kv


async def _read(cluster: SimulatedCluster) -> bytes:
    """Wait for a new leader and return the key's value."""
    for _ in range(_MAX_ATTEMPTS):
        await asyncio.sleep(0.1)
        up = [server.url for server in cluster.servers if server.status == "up"]
        reader = await cluster.connect(name="reader", servers=up)
        try:
            if await cluster.leader(BUCKET):
                kv = await reader.jetstream(timeout=_WAIT_SECONDS).key_value(BUCKET)
                return (await kv.get(KEY)).value or b""
        except KeyNotFoundError:
            return b"gone"
        except (NatsError, TimeoutError):
            continue
        finally:
            await reader.close()
    raise AssertionError("the remaining servers elected no leader")


@lru_cache(maxsize=512)
def _simulate_crash(key: str, seed: int) -> tuple[str, tuple[str, ...]]:
    """Return the outcome and trace of one question's crash."""
    result: tuple[str, tuple[str, ...]] = in_simulation(
        crash_during_put, CRASH_POINTS[key][0], seed=seed, servers=3
    )
    return result


def _check(learner: object, seeds: Iterable[int]) -> Verdict:
    """Compare the answers with five simulated crashes, rerunning one per additional seed."""
    runs: dict[str, tuple[str, tuple[str, ...]]] = {}
    for seed in seeds:
        rerun_key = list(CRASH_POINTS)[seed % len(CRASH_POINTS)]
        runs |= {
            key: _simulate_crash(key, seed)
            for key in CRASH_POINTS
            if key not in runs or key == rerun_key
        }
        questions = {
            key: Question(
                runs[key][0],
                wrong,
                CHOICES,
                required="whether the client gets an ack, and whether the new leader has the price",
            )
            for key, (_, wrong) in CRASH_POINTS.items()
        }
        try:
            grade_quiz(learner, questions, "after_the_crash", "")
        except Rejected as rejection:
            key = rejection.observed.partition(":")[0]
            rejection.trace = runs[key][1] if key in runs else ()
            raise
    return passed("5 of 5. The simulated crashes agree.")


_RIGHT = dict(
    zip(
        CRASH_POINTS,
        (UNACKED_LOST, UNACKED_LOST, UNACKED_KEPT, UNACKED_KEPT, ACKED_KEPT),
        strict=True,
    )
)

check = Exercise(
    "05b",
    "prediction",
    ("after_the_crash",),
    (
        "For each case, ask what the client has received and what is in the two surviving logs.",
        "The leader acks once it knows that a majority has the entry. The survivor with the more up-to-date log is elected and commits its entries.",
        "An entry in either surviving log is kept, because that server wins the election. Otherwise it is lost. The client has an ack only in case 5.",
    ),
    _check,
    {
        "expects_unreceived_write": "The request never reached a server. Which log could contain it?",
        "expects_unreplicated_write": "The only server with the entry is down. What do the two surviving logs contain?",
        "expects_ack_before_majority": "One of three is not a majority. What does the leader wait for before it acks?",
        "treats_no_ack_as_lost": "No ack came. Which of the two servers that are left can be elected, and what is in its log?",
        "expects_ack_before_commit": "Two of three servers have the entry. Which server must learn that before an ack is sent?",
        "overlooks_lost_ack": "The ack was sent but lost. What did the client receive?",
        "expects_committed_write_lost": "A follower has the entry without knowing that it is committed. Does a new leader ever truncate its own log?",
        "overlooks_received_ack": "Reread the case: what did the client receive before the crash?",
    },
    2,
    "A timeout is an unknown outcome. Cases 1 to 4 look the same to the client, but the write is lost in two and kept in two.",
    tuple(
        (_RIGHT | {key: value}, hint)
        for key, (_, wrong) in CRASH_POINTS.items()
        for value, hint in wrong.items()
    ),
)


# Solutions, which `reveal` prints.

after_the_crash_simulated_outcomes = solution(
    {
        "1 on its way": "no ack, lost",
        "2 leader alone": "no ack, lost",
        "3 one follower": "no ack, kept",
        "4 ack lost": "no ack, kept",
        "5 ack received": "ack, kept",
    }
)
