"""A game day: the publisher, client and rollout run the fleet under injected faults.

Ann rolls out a good configuration. Bo's is good, fails everywhere, or fails in one zone. At times
chosen by the seed, the leader crashes, a zone is partitioned, one service's messages are delayed,
and one restarts. Ann's first ack is lost. Operators retry after "busy" or an error.

Every fourth day, Bo starts after these faults, and the zone in which his configuration fails is
partitioned for longer than a stage may take.
"""

import asyncio
import json
from collections.abc import Callable, Mapping
from random import Random
from typing import Any

from nats.errors import Error
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster
from kvcore.lab.authoring import call_answer, in_simulation
from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture
from kvcore.viz.fleetview import at_most
from kvcourse.exercises.lesson06_partitions.scenarios import entries_of
from kvcourse.exercises.lesson16_fleet.faults import delay_messages, lose_next_ack
from kvcourse.exercises.lesson16_fleet.fleet import (
    BUCKET,
    BUILT_IN,
    HUGE,
    KEY,
    LARGE,
    TICK_SECONDS,
    V2,
    V5,
    Config,
    Fleet,
    Release,
    find_problems,
)

FAULTS_SECONDS = 10.0  # all faults begin within this time
PARTITION_SECONDS = 3.0
LONG_PARTITION_SECONDS = 16.0
# Bo's configuration, and whether zone c is partitioned during his rollout. The seed selects one.
DAYS = ((LARGE, True), (HUGE, False), (LARGE, False), (V5, False))
ROLLOUT_SECONDS = 90.0
MAX_ATTEMPTS = 12
SETTLE_SECONDS = 4.0
MAX_UNHEALTHY = {
    HUGE["version"]: 1,
    LARGE["version"]: 3,
}  # by version: those in the first failing stage


class GameDayResult(FrozenStruct):
    """The result of a game day. `problem` is (hint key, observed, required), or None on success."""

    seed: int
    problem: tuple[str, str, str] | None
    trace: tuple[str, ...]
    draw: Callable[[], Picture]
    changes: tuple[dict[str, float | str], ...]  # see Fleet.list_changes
    client_error: BaseException | None  # the first error that ended a client's `follow`


def run_game_day(components: Mapping[str, Any], seed: int) -> GameDayResult:
    """Run one game day in a new simulation."""
    day: GameDayResult = in_simulation(_simulate_day, components, seed=seed, servers=3)
    return day


async def _simulate_day(
    cluster: BaseCluster, components: Mapping[str, Any], seed: int
) -> GameDayResult:
    rng = Random(seed)
    fleet = await Fleet.open(cluster, components["client"])
    faults = asyncio.ensure_future(_inject_faults(fleet, rng))
    config, is_silent = DAYS[seed % len(DAYS)]
    ann, bo = await asyncio.gather(
        _run_operator(fleet, components, "ann", 1.0, V2),
        _run_with_silent_zone(fleet, components, config, faults)
        if is_silent
        else _run_operator(fleet, components, "bo", rng.uniform(1, 8), config),
    )
    await faults
    await asyncio.sleep(SETTLE_SECONDS)
    log = [json.loads(entry.value or b"null") for entry in await entries_of(fleet.kv, KEY)]
    summary = f"ann {ann}, bo {bo}"
    problem = _find_violation(fleet, config, log)
    draw = await fleet.prepare_picture(f"Game day {seed}: {summary}")
    trace = (summary, *await fleet.format_timeline())
    await fleet.close()
    return GameDayResult(
        seed, problem, trace, draw, tuple(fleet.list_changes()), fleet.client_error
    )


async def _run_operator(
    fleet: Fleet, components: Mapping[str, Any], by: str, wait: float, config: Config
) -> str:
    """Run a rollout, retrying on "busy" or an error, and return the last result."""
    kv = await fleet.operator(by)
    ack_fault = asyncio.ensure_future(_lose_an_ack(fleet, kv) if by == "ann" else asyncio.sleep(0))
    await asyncio.sleep(wait)
    result = "busy"
    for _ in range(MAX_ATTEMPTS):
        try:
            args = (kv, components["publish"], fleet.health, dict(config), by)
            result = await call_answer(components["rollout"], *args, seconds=ROLLOUT_SECONDS)
        except Error as error:
            result = type(error).__name__
        if result in ("done", "rolled back"):
            break
        await asyncio.sleep(2)
    ack_fault.cancel()
    return str(result)


async def _run_with_silent_zone(
    fleet: Fleet, components: Mapping[str, Any], config: Config, faults: asyncio.Future[None]
) -> str:
    """Run Bo's rollout after `faults`, and partition zone c once the canary has received it."""
    await faults
    rollout = asyncio.ensure_future(_run_operator(fleet, components, "bo", 1.0, config))
    while not rollout.done() and fleet.services["a1"].version != str(config["version"]):
        await asyncio.wait([rollout], timeout=TICK_SECONDS)
    with fleet.fault("zone c is partitioned during bo's rollout"):
        await fleet.partition_zone("c")
        await asyncio.wait([rollout], timeout=LONG_PARTITION_SECONDS)
        await fleet.heal()
    return await rollout


async def _lose_an_ack(fleet: Fleet, kv: KeyValue) -> None:
    since = fleet.clock()
    await lose_next_ack(kv)  # never returns if Ann reconnects before her first write
    fleet.faults["ann's ack is lost"] = since, fleet.clock()


async def _inject_faults(fleet: Fleet, rng: Random) -> None:
    """Inject each fault once, in random order and at random times."""
    faults = [_crash_the_leader, _partition_zone, _delay_service, _restart_a_service]
    times = sorted(rng.uniform(0, FAULTS_SECONDS) for _ in faults)
    for at, fault in zip(times, rng.sample(faults, len(faults)), strict=True):
        await asyncio.sleep(max(0.0, at - fleet.clock()))
        await fault(fleet, rng)


async def _crash_the_leader(fleet: Fleet, _rng: Random) -> None:
    leader = await fleet.cluster.leader(BUCKET)
    with fleet.fault(f"{leader}, the leader, is down"):
        await fleet.cluster.crash(leader)
        await asyncio.sleep(2)
        await fleet.cluster.restart(leader)


async def _partition_zone(fleet: Fleet, rng: Random) -> None:
    zone = rng.choice("abc")
    with fleet.fault(f"zone {zone} is partitioned"):
        await fleet.partition_zone(zone)
        await asyncio.sleep(PARTITION_SECONDS)
        await fleet.heal()


async def _delay_service(fleet: Fleet, rng: Random) -> None:
    service = rng.choice(list(fleet.services.values()))
    if service.connection is not None:
        with fleet.fault(f"{service.name} has network delay"):
            await delay_messages(service.connection, PARTITION_SECONDS)


async def _restart_a_service(fleet: Fleet, rng: Random) -> None:
    service = rng.choice(list(fleet.services.values()))
    with fleet.fault(f"{service.name} restarts"):
        await service.restart()


def _find_violation(
    fleet: Fleet, config: Config, log: list[Release]
) -> tuple[str, str, str] | None:
    """Return (hint key, observed, required) for the first violated requirement, or None."""
    runs = {name: service.runs for name, service in fleet.services.items()}
    unconfigured = [
        name for name, history in runs.items() if any(run.state == "no config" for run in history)
    ]
    if unconfigured:
        return (
            "no_built_in_default",
            f"{unconfigured[0]} had no valid release to run",
            "every service always has a valid release",
        )
    for name, service in fleet.services.items():
        if not _is_in_order(service.releases, [BUILT_IN, *log]):
            return (
                "reverts_when_isolated",
                f"{name} went back to an older release",
                "services apply releases in revision order",
            )
    unhealthy = at_most(runs, fleet.clock()).get("unhealthy", 0)
    limit = MAX_UNHEALTHY.get(config["version"], 0)
    if unhealthy > limit:
        return (
            "spreads_bad_release",
            f"{unhealthy} services were unhealthy at once",
            f"at most {limit} unhealthy services",
        )
    if find_problems(log[-1]) or log[-1]["next"]:
        return (
            "abandons_trial",
            "the operators have finished, but a trial is still in the bucket",
            "every trial is promoted or rolled back",
        )
    expected = str(log[-1]["stable"]["version"])
    lagging = [name for name, service in fleet.services.items() if service.version != expected]
    if lagging:
        version = fleet.services[lagging[0]].version
        observed = f"{lagging[0]} runs v{version}"
        if len(lagging) > 1:
            observed += f", and {len(lagging) - 1} more lag"
        return "never_catches_up", observed, f"every service runs v{expected}"
    return None


def _is_in_order(releases: list[Release], log: list[Release]) -> bool:
    """Return whether `releases` is a subsequence of `log`."""
    rest = iter(log)
    return all(any(published == release for published in rest) for release in releases)
