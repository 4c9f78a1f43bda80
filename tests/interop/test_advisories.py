"""kvcore publishes the same advisories as nats-server.

Every field is compared, except those in `ALLOWED`. As on nats-server, the order of the events of
one action is unspecified.
"""

import asyncio
import subprocess
import threading
from functools import cache, partial

import nats
import pytest

from tests.interop.advisory_cases import ADVISORY_CASES
from tests.support.call_records import Allowed, Fact, compare, record, record_on, unused
from tests.support.require import program, require
from tests.support.servers import running
from tests.support.wait import eventually

pytestmark = pytest.mark.nats


ALLOWED = (
    Allowed(
        "", r"(.*\.)?(created|ts|first_ts|last_ts|last_active|time|pause_remaining)", "a timestamp"
    ),
    Allowed("published events", r".*\.(timestamp|start|ack_time)", "a timestamp"),
    Allowed("", r"(.*\.)?metadata\._nats\.ver", "kvcore reports the version of its features"),
    Allowed("", r"(.*\.)?metadata\._nats\.level", "kvcore has the JetStream API of level 1"),
    Allowed("pause_expires.*short pause", r"(.*\.)?pause_until", "two seconds from now"),
    Allowed(
        "published events", r".*\.client\.host", "the simulator's clients have names for addresses"
    ),
)


@cache
def record_facts(kind: str, case: str) -> tuple[Fact, ...]:
    """Run one case on a server of this kind, and return the recorded facts."""
    return record_on(kind, partial(record, cases={case: ADVISORY_CASES[case]}))


@pytest.mark.parametrize("server", ["kvcore", pytest.param("simulator", marks=pytest.mark.soak)])
@pytest.mark.parametrize("case", ADVISORY_CASES)
@pytest.mark.sweep
def test_advisories_match_nats_server(case: str, server: str) -> None:
    require("go")
    found = compare(record_facts(server, case), record_facts("nats-server", case), ALLOWED)
    assert not found, f"{len(found)} facts differ:\n" + "\n".join(found)


@pytest.mark.repeat
def test_every_allowed_difference_of_an_advisory_is_needed() -> None:
    require("go")
    facts = [fact for case in ADVISORY_CASES for fact in record_facts("nats-server", case)]
    left = unused(facts, ALLOWED)
    assert not left, f"remove: {left}"


def test_nats_events_prints_advisories() -> None:
    require("go")
    with running("kvcore") as server:
        words = ["events", "--js-advisory", "--js-metric", "-s", server.url]
        lines: list[str] = []
        with subprocess.Popen(
            [program("nats"), *words],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as listener:

            def read() -> None:
                assert listener.stdout is not None
                lines.extend(iter(listener.stdout.readline, ""))

            reader = threading.Thread(target=read)
            reader.start()
            try:
                eventually(lambda: _act(server.url) or _titles(lines) >= _TITLES, what="all kinds")
            finally:
                listener.kill()
                reader.join()
    assert not any("invalid" in line.lower() for line in lines)


_TITLES = {
    "JetStream API Access", "Stream Create Action", "Stream Delete Action",
    "Consumer Create Action", "Consumer Delete Action", "Acknowledgment Sample",
    "Delivery NAKed", "Delivery Terminated",
}  # fmt: skip


def _titles(lines: list[str]) -> set[str]:
    """Return the event titles in the output of `nats events`."""
    return {line.rpartition("] ")[2].strip() for line in lines if line.startswith("[")}


def _act(url: str) -> None:
    """Trigger one advisory of each kind."""

    async def act() -> None:
        nc = await nats.connect(url)
        js = nc.jetstream()
        await js.add_stream(name="S", subjects=["s.>"])
        await js.publish("s.a", b"")
        sub = await js.pull_subscribe(
            "s.>", "d", config=nats.js.api.ConsumerConfig(sample_freq="100%")
        )
        for say in ("nak", "term", "ack"):
            if say == "ack":
                await js.publish("s.b", b"")
            (message,) = await sub.fetch(1)
            await getattr(message, say)()
        await nc.flush()
        await js.delete_stream("S")
        await nc.close()

    asyncio.run(act())
