"""Simulated tests of a learner's elector, and the properties that they enforce.

Seven tests inject one specific fault each, which makes their failures short and easy to diagnose.
The eighth injects random faults.
"""

import asyncio
import inspect
import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from random import Random
from typing import Any

import nats
from nats.aio.client import Client
from nats.js import JetStreamContext
from nats.js.errors import NotFoundError
from nats.js.kv import KeyValue

from kvcore.lab.authoring import create_bucket
from kvcore.sim.network.request_gate import RequestGate, get_transport
from kvcore.testing import ApplicationProcess, Scenario
from kvcourse.exercises.lesson03_revisions.interleavings import advance_to_write
from kvcourse.exercises.lesson14_leases.job import Job, Tenure

BUCKET = "leases"
TTL_SECONDS = 6
TIMEOUT_SECONDS = 1
FAILOVER_SECONDS = 10
RECOVERY_SECONDS = 30  # a Raft election, reconnects, and the expiry of a lease that has no holder
MAX_REQUESTS_PER_SECOND = 10
RENEWAL_LOST = "sends a renewal that is lost"
_MAX_BURST = 30  # requests
_SLOW_ACK_SECONDS = 0.8 * TIMEOUT_SECONDS
_POLLS_PER_SECOND = 2  # at least one poll falls within a slow ack
_STORE_SECONDS = 0.01  # from a write's arrival until its TTL starts


class ElectionError(AssertionError):
    """A violated requirement. `process` is the name of the offender, if there is one."""

    def __init__(self, observed: str, process: str = "") -> None:
        super().__init__(observed)
        self.process = process


class NoLeaseError(ElectionError):
    """A process ran the job without a valid lease."""


class ExpiredTenureError(ElectionError):
    """A process resumed after its lease had expired, and never stopped the job."""


class NoLeaderError(ElectionError):
    """No process ran the job, although one could have acquired the lease."""


class LostLeadershipError(ElectionError):
    """A healthy leader stopped the job."""


class TokenError(ElectionError):
    """A token is unfit for fencing."""


class ExitError(ElectionError):
    """An elector returned, or raised the exception in `__cause__`."""


class RequestRateError(ElectionError):
    """An elector flooded the servers."""


class Election:
    """Processes that run an elector, under invariants that hold in every test."""

    def __init__(self, sim: Scenario, elector: Callable[..., Any]) -> None:
        self.sim = sim
        self.job = Job(sim)
        self.js: JetStreamContext
        self._elector = elector
        self._clients: dict[str, tuple[Client, float]] = {}  # with the time of connection
        self._paused_at: dict[ApplicationProcess, float] = {}
        self._checked_count = 0
        self._newest: Tenure | None = None

    async def start(self, bucket_options: Mapping[str, Any], count: int) -> Tenure:
        """Create the bucket, start `count` processes, and wait for the first leader."""
        self.js = (await self.sim.connect(error_cb=_ignore_error)).jetstream()
        await create_bucket(self.js, bucket=BUCKET, ttl=TTL_SECONDS, **bucket_options)
        self.sim.spawn(self._run_process, count=count)
        self.sim.always(self._check_invariants)
        return await self.expect_leader("the processes started")

    async def expect_leader(self, event: str, seconds: float = FAILOVER_SECONDS) -> Tenure:
        """Wait for a process that is not paused to run the job, and return its tenure."""
        deadline = self.sim.time() + seconds
        while self.sim.time() < deadline:
            for tenure in self.job.running:
                if tenure.process.status == "up":
                    return tenure
            await asyncio.sleep(0.05)
        raise NoLeaderError(f"no process became leader within {seconds} s after {event}")

    async def expect_stable(self, tenure: Tenure, seconds: float) -> None:
        """Require a tenure to last for another `seconds`."""
        await asyncio.sleep(seconds)
        if tenure not in self.job.running:
            name = tenure.process.name
            raise LostLeadershipError(f"{name} stopped leading, although no fault hit it", name)

    def get_client(self, process: ApplicationProcess) -> Client:
        """Return the connection of a process that has started its elector."""
        return self._clients[process.name][0]

    async def read_revision(self) -> int:
        """Return the bucket's latest revision."""
        return int((await self.js.stream_info(f"KV_{BUCKET}")).state.last_seq)

    async def is_released(self) -> bool:
        """Return whether the lease's latest message is a tombstone."""
        with suppress(NotFoundError):
            message = await self.js.get_last_msg(f"KV_{BUCKET}", f"$KV.{BUCKET}.leader")
            return "KV-Operation" in (message.headers or {})
        return False

    async def _run_process(self) -> None:
        assert self.sim.current_process is not None
        name = self.sim.current_process.name
        nc = await nats.connect(max_reconnect_attempts=-1, error_cb=_ignore_error)
        kv = await _open_bucket(nc)
        self._clients[name] = nc, self.sim.time()
        call = self._elector(kv, name, self.job)
        if inspect.isawaitable(call):
            await call
        raise ExitError(f"{name}'s run_elector returned", name)

    def _check_invariants(self) -> bool:
        for process in self.sim.processes:
            if process.status == "paused":
                self._paused_at[process] = self.sim.time()
            if process.crashes:
                _, error = process.crashes[0]
                observed = f"{process.name} did not catch {type(error).__name__}"
                raise ExitError(observed, process.name) from error
        self._check_request_rates()
        self._check_one_leader()
        for tenure in self.job.tenures[self._checked_count :]:
            self._check_token(tenure)
        self._checked_count = len(self.job.tenures)
        return True

    def _was_just_paused(self, tenure: Tenure) -> bool:
        """Return whether the process can't be expected to know yet that its lease has expired."""
        paused_at = self._paused_at.get(tenure.process)
        return paused_at is not None and self.sim.time() - paused_at < TTL_SECONDS

    def _check_one_leader(self) -> None:
        leaders = [tenure for tenure in self.job.running if not self._was_just_paused(tenure)]
        if len(leaders) > 1:
            old, new, *_ = (t.process.name for t in sorted(leaders, key=self.job.tenures.index))
            raise NoLeaseError(f"{old} and {new} ran the job at the same time", old)

    def _check_token(self, tenure: Tenure) -> None:
        name = tenure.process.name
        token = tenure.token
        newest = self._newest
        if type(token) is not int:
            raise TokenError(f"{name}'s token is a {type(token).__name__}")
        if newest is None or token > newest.token:
            self._newest = tenure
            return
        is_resumption = token == newest.token and tenure.process is newest.process
        if not is_resumption and not self._was_just_paused(tenure):
            earlier = f"{newest.process.name} had token {newest.token}"
            raise TokenError(f"{name} started the job with token {token}, after {earlier}")

    def _check_request_rates(self) -> None:
        for name, (nc, since) in self._clients.items():
            count, seconds = nc.stats["out_msgs"], self.sim.time() - since
            if count > _MAX_BURST + MAX_REQUESTS_PER_SECOND * seconds:
                raise RequestRateError(f"{name} sent {count} requests in {seconds:.2f} s", name)


async def _ignore_error(_error: Exception) -> None:
    """Keep nats-py's reconnect errors out of the timeline."""


async def _open_bucket(nc: Client) -> KeyValue:
    while True:
        with suppress(nats.errors.Error):
            return await nc.jetstream(timeout=TIMEOUT_SECONDS).key_value(BUCKET)
        await asyncio.sleep(1)


async def _delay_replies(client: Client, seconds: float) -> None:
    replies = get_transport(client).into
    replies.hold(held=True)
    await asyncio.sleep(seconds)
    replies.hold(held=False)


async def kill_leader(election: Election, first: Tenure) -> None:
    """The leader keeps its lease while it is healthy, and is replaced when it dies."""
    await election.expect_stable(first, 2 * TTL_SECONDS + 1)
    if not 0 < first.token <= await election.read_revision():
        raise TokenError(f"{first.process.name}'s token {first.token} is not a revision")
    first.process.kill()
    await election.expect_leader(f"{first.process.name} was killed")


async def pause_leader(election: Election, first: Tenure) -> None:
    """A leader that resumes after its lease has expired yields, and can be elected again."""
    await asyncio.sleep(0.5)
    first.process.pause()
    second = await election.expect_leader(f"{first.process.name} was paused")
    first.process.resume()
    await election.expect_stable(second, TTL_SECONDS + 1)
    second.process.kill()
    last = await election.expect_leader(f"{second.process.name} was killed")
    for action in (last.process.pause, last.process.resume):  # this time, the key stays free
        action()
        await asyncio.sleep(TTL_SECONDS + 1)
    if last in election.job.running:
        raise ExpiredTenureError(f"{last.process.name}'s lease expired, but its job never stopped")


async def partition_leader(election: Election, first: Tenure) -> None:
    """A leader that can't reach the servers stops before its lease expires."""
    await asyncio.sleep(TTL_SECONDS)
    client = election.get_client(first.process)
    with RequestGate(client) as gate:
        has_renewal = await advance_to_write(asyncio.create_task(asyncio.sleep(TTL_SECONDS)), gate)
        lease = asyncio.create_task(asyncio.sleep(TTL_SECONDS + _STORE_SECONDS))
        if has_renewal:
            # The lease runs from the write, so a late ack leaves less than one TTL.
            gate.deliver_next()
            await _delay_replies(client, _SLOW_ACK_SECONDS)
            # Reads still succeed, so a write that relies on one arrives when it is stale.
            await advance_to_write(lease, gate)
        first.process.partition()
    await lease
    name = first.process.name
    if first in election.job.running:
        delay = f"; its last ack took {_SLOW_ACK_SECONDS:g} s" if has_renewal else ""
        observed = f"{name} was partitioned, and ran the job after its lease expired{delay}"
        raise NoLeaseError(observed, name)
    second = await election.expect_leader(f"{name}'s lease expired")
    first.process.heal()  # its delayed requests arrive now
    await election.expect_stable(second, TTL_SECONDS)


async def lose_renewal(election: Election, first: Tenure) -> None:
    """A leader whose renewal is lost doesn't give up the key while it still runs the job."""
    await _lose_renewals(election, first, 1)


async def lose_all_renewals(election: Election, first: Tenure) -> None:
    """A leader that runs out of retries doesn't give up the key while it still runs the job."""
    await _lose_renewals(election, first, math.inf)


async def _lose_renewals(election: Election, first: Tenure, limit: float) -> None:
    await asyncio.sleep(Random(election.sim.seed).uniform(0, TTL_SECONDS))
    client, name = election.get_client(first.process), first.process.name
    lost: list[str] = []

    async def lose_or_delay(subject: str, *args: Any, **options: Any) -> Any:
        is_release = "KV-Operation" in (options.get("headers") or {})
        if subject.startswith("$KV.") and not is_release and len(lost) < limit:
            lost.append(subject)
            election.sim.log(RENEWAL_LOST)
            await asyncio.sleep(TIMEOUT_SECONDS)
            raise nats.errors.TimeoutError
        reply = await Client.request(client, subject, *args, **options)
        await asyncio.sleep(_SLOW_ACK_SECONDS)
        return reply

    client.request = lose_or_delay
    for _ in range(2 * TTL_SECONDS * _POLLS_PER_SECOND):
        await asyncio.sleep(1 / _POLLS_PER_SECOND)
        if lost and first in election.job.running and await election.is_released():
            raise NoLeaseError(f"{name} deleted its lease, and still ran the job", name)
    del client.request
    await election.expect_leader(f"{name}'s renewal was lost")


async def crash_server(election: Election, _first: Tenure) -> None:
    """The service has a leader while one server is down."""
    cluster = election.sim.cluster
    await cluster.crash(server := await cluster.leader(BUCKET))
    await asyncio.sleep(TTL_SECONDS)
    await election.expect_leader(f"server {server} crashed", RECOVERY_SECONDS)


async def restart_everything(election: Election, first: Tenure) -> None:
    """Tokens keep increasing across restarts of the leader and of all servers."""
    await asyncio.sleep(1)  # the sleeps make each step visible in the diagram
    first.process.restart()
    await election.expect_leader(f"{first.process.name} restarted")
    simulation = election.sim.simulation
    for action in (simulation.crash, simulation.restart):
        await asyncio.sleep(1)
        for server in simulation.hosts:
            action(server)
    await asyncio.sleep(TTL_SECONDS)
    await election.expect_leader("all servers restarted", RECOVERY_SECONDS)


async def inject_random_faults(election: Election, _first: Tenure) -> None:
    """The invariants hold under random faults, and the service recovers from them."""
    await election.sim.inject_faults(seconds=30, count=4, duration=(0.5, 2 * TTL_SECONDS))
    await asyncio.sleep(TTL_SECONDS)
    await election.expect_leader("the last fault ended", RECOVERY_SECONDS)


TARGETED_TESTS = (
    kill_leader,
    pause_leader,
    partition_leader,
    lose_renewal,
    lose_all_renewals,
    crash_server,
    restart_everything,
)
