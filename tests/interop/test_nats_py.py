"""nats-py makes the same calls on our server, real and simulated, and on nats-server.

Values, revisions, operations, exceptions with their codes and texts must be the same. What
may differ is listed in `ALLOWED`; an entry that covers nothing fails.
"""

from collections.abc import Awaitable, Callable
from functools import cache

import nats
import pytest

from tests.interop.nats_py_cases import CASES, LAST_CASES
from tests.support.call_records import Allowed, Case, Fact, compare, record, record_on, unused
from tests.support.require import require

pytestmark = pytest.mark.nats


ALLOWED = (
    Allowed("", r"(.*\.)?(created|ts|first_ts|last_ts|time|timestamp|last_active)", "a timestamp"),
    Allowed("whole_server: account", r"api\.total", "the number of polls varies"),
    Allowed("whole_server: account", "consumers", "abandoned consumers expire at varying times"),
    Allowed("direct", r"headers\.Nats-Time-Stamp", "a timestamp"),
    Allowed(
        ", live$",
        r"\[\d+\]\.delta",
        "the pending count of a live update depends on the consumer's speed",
    ),
    Allowed("consumer info", r"(config\.)?name", "the server picks a random name"),
    Allowed("consumer info", r"config\.deliver_subject", "the client picks a random inbox"),
    Allowed(
        "",
        r"(stream_info\.)?config\.metadata\._nats\.ver",
        "kvcore reports the version whose client features it has",
    ),
    Allowed(
        "",
        r"((stream_info\.)?config\.metadata\._nats|api)\.level",
        "kvcore has the JetStream API of level 1: per-key TTL, no atomic batches or counters",
    ),
)


async def _in_order(connect: Callable[[], Awaitable[nats.NATS]]) -> list[Fact]:
    facts = await record(connect, CASES)
    for name, case in LAST_CASES.items():
        facts += await record(connect, {name: case})
    return facts


@cache
def record_facts(kind: str) -> tuple[Fact, ...]:
    """Run all cases on a server of this kind, and return the recorded facts."""
    return record_on(kind, _in_order)


def _of(facts: tuple[Fact, ...], case: str) -> list[Fact]:
    return [fact for fact in facts if fact.case == case]


ALL: dict[str, Case] = {**CASES, **LAST_CASES}


@pytest.mark.parametrize("server", ["kvcore", pytest.param("simulator", marks=pytest.mark.soak)])
@pytest.mark.parametrize("case", ALL)
def test_nats_py_results_match_nats_server(case: str, server: str) -> None:
    require("go")
    theirs = _of(record_facts("nats-server"), case)
    assert theirs
    found = compare(_of(record_facts(server), case), theirs, ALLOWED)
    assert not found, f"{len(found)} facts differ:\n" + "\n".join(found)


def test_every_allowed_difference_is_needed() -> None:
    require("go")
    for kind in ("kvcore", "simulator", "nats-server"):
        left = unused(record_facts(kind), ALLOWED)
        assert not left, f"remove: {left}"
