"""Exercise 00a: query a server for its name and start time.

Each server has a unique name and is restarted before and between the calls. This detects results
that are hard-coded, cached or taken from the client's clock.
"""

import asyncio
import json
from collections.abc import Iterable
from datetime import UTC, datetime
from random import Random

from msgspec.structs import replace

from kvcore.cluster.simulated import SimulatedCluster
from kvcore.jetstream.go_format import rfc3339
from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_yet, passed, short_repr
from kvcore.lab.checks.simulated_check import call_answer, in_simulation
from kvcore.limits import Nanos
from kvcore.node.config import NodeConfig
from kvcore.node.monitor.system import SERVER_PING
from kvcourse.exercises.lesson00_start.experiments import (
    ScenarioLog,
    make_server_name,
    restart_server,
)


@exercise(
    "00a",
    names=("get_server_info",),
    seeds=6,
    hints=(
        "Only the server knows its name and start time. How can you ask it?",
        f"The cell above prints the server's reply to {SERVER_PING}. Send the same request through `nc` on every call, and extract two fields from the reply.",
        "json.loads(message.data) contains two dicts. The name is in `server`, and the start time is in `statsz`. Return the two strings as a tuple.",
    ),
    wrong={
        "hard_coded_answer": "This server has a different name or start time. Does your function request both from the server on every call?",
        "caches_answer": "That result is out of date. What does your function cache, and what changes when the server restarts?",
        "wrong_time_field": "That timestamp is later than the server's start. Which field of the reply holds the start time?",
        "returns_server_id": "That is the server's generated ID. Which field holds its human-readable name?",
        "returns_address": "That is the server's listen address, which many servers share. Which field distinguishes them?",
        "drops_time_zone": "Return the start time exactly as the server reports it. Without the trailing Z, its time zone is unknown.",
        "closes_connection": "The caller still needs `nc` after your function returns. Who should close it?",
        "wrong_return_type": "Return two strings that the caller can unpack: name, start = await get_server_info(nc).",
        "wait": "No reply arrived. Did you send the request through the `nc` argument, with a reply address?",
        "leaks_subscription": "The result is correct, but your inbox subscription outlives the call. When can you unsubscribe?",
    },
    compare="request() creates an inbox, subscribes, publishes and waits. The second solution does those steps by hand.",
)
def check(get_server_info: object, seeds: Iterable[int]) -> Verdict:
    earlier_results: list[object] = []
    count = 0
    for seed in seeds:
        names = (make_server_name(seed),)
        verdict = in_simulation(
            _check_server,
            get_server_info,
            earlier_results,
            seed=seed,
            names=names,
            configure=_listen_on_all_interfaces,
        )
        if verdict is not None:
            return verdict
        count += 1
    return passed(f"{count} servers with different names, each before and after a restart")


def _listen_on_all_interfaces(config: NodeConfig) -> NodeConfig:
    """Use a wildcard listen address, so that the reported host differs from the name."""
    return replace(config, host="0.0.0.0")


async def _check_server(
    cluster: SimulatedCluster, get_server_info: object, earlier_results: list[object], seed: int
) -> Verdict | None:
    rng, log = Random(seed), ScenarioLog(cluster)
    log.record(f"the simulation starts with server {make_server_name(seed)}")
    await asyncio.sleep(rng.uniform(60, 7200))
    started_ns = await restart_server(cluster, log, rng.uniform(1, 60))
    await asyncio.sleep(rng.uniform(10, 600))
    client = await cluster.connect()
    log.record("a client connects")
    subscription_counts = []
    for phase in ("", " after a restart"):
        await asyncio.sleep(rng.uniform(5, 60))
        result = await call_answer(get_server_info, client)
        log.record(f"your function returns {short_repr(result)}")
        hint = _diagnose(result, cluster, started_ns, earlier_results)
        if hint is not None:
            return not_yet(
                f"{short_repr(result, 100)}{phase}",
                f"{short_repr((make_server_name(seed), rfc3339(started_ns)), 100)}, as the server reports",
                seed=seed,
                hint=hint,
                trace=log.lines,
            )
        if client.is_closed:
            feedback = "your function closed `nc`", "`nc` stays open"
            return not_yet(*feedback, seed=seed, hint="closes_connection", trace=log.lines)
        # The first request() opens a shared reply subscription, so only later growth is a leak.
        subscription_counts.append(len(client._subs))
        if subscription_counts[-1] > subscription_counts[0]:
            feedback = "each call leaves a subscription open", "no leaked subscriptions"
            return not_yet(*feedback, seed=seed, hint="leaks_subscription", trace=log.lines)
        earlier_results.append(result)
        started_ns = await restart_server(cluster, log, rng.uniform(1, 60))
        while not client.is_connected:
            await asyncio.sleep(0.5)
    return None


def _diagnose(
    result: object, cluster: SimulatedCluster, started_ns: Nanos, earlier_results: list[object]
) -> str | None:
    """Return the hint key for a wrong result, or None if the result is correct."""
    if not isinstance(result, tuple | list) or len(result) != 2:
        return "wrong_return_type"
    name, start = result
    reported_start = _parse_time(start)
    if reported_start is None and isinstance(start, str) and _parse_time(f"{start}Z") is not None:
        return "drops_time_zone"
    if not isinstance(name, str) or reported_start is None:
        return "wrong_return_type"
    expected_start = _parse_time(rfc3339(started_ns))
    host = cluster.simulation.host()
    assert expected_start is not None
    if name == host.name and reported_start == expected_start:
        return None
    if result in earlier_results:
        return "caches_answer"
    if name == host.config.server_id:
        return "returns_server_id"
    if name == host.config.host:
        return "returns_address"
    return (
        "wrong_time_field"
        if name == host.name and reported_start > expected_start
        else "hard_coded_answer"
    )


def _parse_time(value: object) -> datetime | None:
    """Convert an RFC 3339 string or aware datetime to a datetime; return None otherwise."""
    if isinstance(value, str):
        try:
            value = datetime.fromisoformat(value)
        except ValueError:
            return None
    return value if isinstance(value, datetime) and value.tzinfo is not None else None


# Solutions, which `reveal` prints.


@solution
async def get_server_info_request(nc):
    """Send one request and extract two fields from the reply."""
    reply = await nc.request("$SYS.REQ.SERVER.PING", b"")
    status = json.loads(reply.data)
    return status["server"]["name"], status["statsz"]["start"]


@solution
async def get_server_info_own_inbox(nc):
    """Build the request by hand: subscribe to an inbox, publish, and wait for the reply."""
    inbox = nc.new_inbox()
    subscription = await nc.subscribe(inbox, max_msgs=1)
    await nc.publish("$SYS.REQ.SERVER.PING", b"", reply=inbox)
    match json.loads((await subscription.next_msg(timeout=2)).data):
        case {"server": {"name": name}, "statsz": {"start": start}}:
            return name, start


# Wrong answers, which test the check.


PING = "$SYS.REQ.SERVER.PING"
_cache = {}


async def _request_status(nc):
    return json.loads((await nc.request(PING, b"")).data)


@wrong_answer(hint="hard_coded_answer")
async def get_server_info_hard_coded(nc):
    return "n1", "2026-01-01T00:00:00Z"


@wrong_answer(hint="hard_coded_answer")
async def get_server_info_hard_coded_name(nc):
    return "n1", (await _request_status(nc))["statsz"]["start"]


@wrong_answer(hint="caches_answer")
async def get_server_info_cached_per_client(nc):
    if not hasattr(nc, "who"):
        status = await _request_status(nc)
        nc.who = status["server"]["name"], status["statsz"]["start"]
    return nc.who


@wrong_answer(hint="caches_answer")
async def get_server_info_cached_globally(nc):
    if "who" not in _cache:
        status = await _request_status(nc)
        _cache["who"] = status["server"]["name"], status["statsz"]["start"]
    return _cache["who"]


@wrong_answer(hint="wrong_time_field")
async def get_server_info_reply_timestamp(nc):
    status = await _request_status(nc)
    return status["server"]["name"], status["server"]["time"]


@wrong_answer(hint="wrong_time_field")
async def get_server_info_own_connect_time(nc):
    seconds = asyncio.get_running_loop().time()
    start = datetime.fromtimestamp(datetime(2026, 1, 1, tzinfo=UTC).timestamp() + seconds, UTC)
    return nc._server_info["server_name"], start.isoformat()


@wrong_answer(hint="returns_server_id")
async def get_server_info_returns_id_as_name(nc):
    status = await _request_status(nc)
    return status["server"]["id"], status["statsz"]["start"]


@wrong_answer(hint="returns_address")
async def get_server_info_returns_host_as_name(nc):
    status = await _request_status(nc)
    return status["server"]["host"], status["statsz"]["start"]


@wrong_answer(hint="drops_time_zone")
async def get_server_info_no_time_zone(nc):
    status = await _request_status(nc)
    return status["server"]["name"], status["statsz"]["start"][:19]


@wrong_answer(hint="closes_connection")
async def get_server_info_closes_the_client(nc):
    status = await _request_status(nc)
    await nc.close()
    return status["server"]["name"], status["statsz"]["start"]


@wrong_answer(hint="await")
async def get_server_info_forgets_to_await(nc):
    reply = nc.request(PING, b"")
    reply.close()  # Avoid the "never awaited" warning.
    return json.loads(reply.data), ""


@wrong_answer(hint="wrong_return_type")
async def get_server_info_raw_reply(nc):
    return (await nc.request(PING, b"")).data


@wrong_answer(hint="wait")
async def get_server_info_no_reply_subject(nc):
    subscription = await nc.subscribe(nc.new_inbox())
    await nc.publish(PING, b"")
    return (await subscription.next_msg(timeout=60)).data


@wrong_answer(hint="error")
async def get_server_info_misspelled_subject(nc):
    status = json.loads((await nc.request("$SYS.REQ.SERVER.PONG", b"")).data)
    return status["server"]["name"], status["statsz"]["start"]


@wrong_answer(hint="leaks_subscription")
async def get_server_info_never_unsubscribes(nc):
    subscription = await nc.subscribe(nc.new_inbox())
    await nc.publish("$SYS.REQ.SERVER.PING", b"", reply=subscription.subject)
    status = json.loads((await subscription.next_msg()).data)
    return status["server"]["name"], status["statsz"]["start"]
