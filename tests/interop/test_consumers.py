"""Consumers behave as on nats-server, both on real processes and in the simulator.

Replies, deliveries, ack subjects, CONSUMER.INFO counters, statuses and headers must match exactly,
except for the fields in `ALLOWED`.
"""

import asyncio
from functools import cache, partial
from pathlib import Path

import nats
import pytest

from tests.interop.consumer_cases import CONSUMER_CASES, RESTART_CASES
from tests.support.call_records import Allowed, Fact, compare, record, record_on, unused
from tests.support.require import require
from tests.support.servers import running

pytestmark = [pytest.mark.nats, pytest.mark.serial]  # pulls and acks expire in under a second


ALLOWED = (
    Allowed("", r"(.*\.)?(created|ts|first_ts|last_ts|last_active)", "a timestamp"),
    Allowed("pauses", r"pause_remaining", "a timestamp"),
    Allowed("", r"config\.metadata\._nats\.ver", "kvcore reports the version of its features"),
    Allowed("", r"config\.metadata\._nats\.level", "kvcore has the JetStream API of level 1"),
    Allowed(
        "max_ack_pending: 4 create c",
        r"delivered\.(consumer|stream)_seq|num_(ack_)?pending",
        "the reply races with the delivery that the higher limit allows; the next info is compared",
    ),
)


@cache
def record_facts(kind: str, case: str) -> tuple[Fact, ...]:
    """Run one case on a server of this kind, and return the recorded facts."""
    return record_on(kind, partial(record, cases={case: CONSUMER_CASES[case]}))


@pytest.mark.parametrize("server", ["kvcore", pytest.param("simulator", marks=pytest.mark.soak)])
@pytest.mark.parametrize("case", CONSUMER_CASES)
def test_consumer_behavior_matches_nats_server(case: str, server: str) -> None:
    require("go")
    theirs = record_facts("nats-server", case)
    assert theirs
    found = compare(record_facts(server, case), theirs, ALLOWED)
    assert not found, f"{len(found)} facts differ:\n" + "\n".join(found)


@cache
def record_facts_across_restart(kind: str, tmp: Path) -> tuple[Fact, ...]:
    """Return the consumer facts recorded before and after a server restart."""
    facts: list[Fact] = []

    async def talk(url: str, case: str) -> None:
        async def connect() -> nats.NATS:
            return await nats.connect(url, allow_reconnect=False)

        facts.extend(await record(connect, {case: RESTART_CASES[case]}))

    for case in RESTART_CASES:
        with running(kind, store=tmp / kind) as server:
            asyncio.run(talk(server.url, case))
            server.stop()
    return tuple(facts)


def test_consumer_state_after_restart_matches_nats_server(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    require("go")
    tmp = tmp_path_factory.mktemp("stores")
    ours, theirs = (record_facts_across_restart(kind, tmp) for kind in ("kvcore", "nats-server"))
    found = compare(ours, theirs, ALLOWED)
    assert not found, f"{len(found)} facts differ:\n" + "\n".join(found)


def test_every_allowed_difference_of_a_consumer_is_needed() -> None:
    require("go")
    facts = [fact for case in CONSUMER_CASES for fact in record_facts("nats-server", case)]
    left = unused(facts, ALLOWED)
    assert not left, f"remove: {left}"
