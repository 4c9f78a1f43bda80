"""Fuzz the client port: the server stays alive, responsive and small, and replies as NATS does.

Seeded byte strings, split at random offsets, go to a running server. Strings on core subjects
also go to nats-server, and must get the same replies and -ERR texts.
"""

import re
import threading
from collections.abc import Iterator

import pytest

from tests.fuzz.blaster import blast
from tests.support.fuzz_input import Generator
from tests.support.raw_client import RawClient
from tests.support.require import require
from tests.support.servers import ServerUnderTest, running
from tests.support.wait import HANG_S

pytestmark = pytest.mark.nats

SEED = 1
CHAIN = 25  # correctly framed messages with malformed bodies per connection
COMPARED = 5_000
GROWTH_BYTES = 50 * 1024 * 1024
BUCKET = {
    "name": "KV_fuzz",
    "subjects": ["$KV.fuzz.>"],
    "storage": "memory",
    "max_msgs_per_subject": 2,
    "max_bytes": 1_000_000,
    "allow_direct": True,
    "allow_msg_ttl": True,
    "allow_rollup_hdrs": True,
}


class Pinger:
    """A second connection that pings without pause, and must be answered."""

    def __init__(self, port: int) -> None:
        self._wire = RawClient(port, '{"verbose":false}')
        self._stop = threading.Event()
        self.count = 0
        self.failure: BaseException | None = None
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        try:
            while not self._stop.wait(0.01):
                self._wire.send(b"PING\r\n")
                self._wire.until("PONG", HANG_S)
                self.count += 1
        except BaseException as error:  # noqa: BLE001 (handed to the test)
            self.failure = error

    def stop(self) -> None:
        self._stop.set()
        self._thread.join()
        self._wire.socket.close()
        if self.failure is not None:
            raise AssertionError("the second connection's pings") from self.failure


def chains(seed: int, count: int) -> Iterator[list[bytes]]:
    """Yield `CHAIN` framed messages with malformed bodies per connection, split at random."""
    generator = Generator(seed)
    for _ in range(count // CHAIN):
        whole = b"".join(generator.framed() for _ in range(CHAIN))
        yield generator.cut(b'CONNECT {"verbose":false,"headers":true}\r\n' + whole)


def assert_healthy(server: ServerUnderTest) -> None:
    """Assert that the server is running, logged no exception, and still serves a bucket."""
    assert server.process.poll() is None
    log = "\n".join(server.lines)
    assert "Traceback" not in log, log[-4000:]
    assert "Exception" not in log, log[-4000:]
    with RawClient(server.port, '{"verbose":false,"headers":true}') as wire:
        answer = wire.request("$KV.fuzz.k", b"still here").payload
        assert b'"stream"' in answer, answer


@pytest.mark.parametrize("strings", [5_000, pytest.param(100_000, marks=pytest.mark.soak)])
def test_malformed_input_causes_no_crash_or_memory_leak(strings: int) -> None:
    warm_up, alone, chained = strings // 10, strings * 6 // 10, strings * 3 // 10
    with running("kvcore") as server:
        with RawClient(server.port, '{"verbose":false}') as wire:
            assert "error" not in wire.api("STREAM.CREATE.KV_fuzz", BUCKET)
        generator = Generator(SEED)
        ended = 0

        def count(_number: int, _answer: bytes) -> None:
            nonlocal ended
            ended += 1

        pinger = Pinger(server.port)
        try:
            blast(server.port, (generator.cut(generator.string()) for _ in range(warm_up)), count)
            before = server.rss()
            blast(server.port, (generator.cut(generator.string()) for _ in range(alone)), count)
            blast(server.port, chains(SEED + 1, chained), count)
            after = server.rss()
        finally:
            pinger.stop()
        assert ended == warm_up + alone + chained // CHAIN
        assert pinger.count > 0
        assert_healthy(server)
        assert after - before < GROWTH_BYTES, f"grew by {(after - before) >> 20} MiB"


def collect_replies(kind: str, strings: list[list[bytes]]) -> list[bytes]:
    """Return everything that a server of this kind sends in reply to each string."""
    answers: list[bytes] = [b""] * len(strings)

    def keep(number: int, answer: bytes) -> None:
        answers[number] = re.sub(rb"INFO \{[^\r\n]*\} ?\r\n", b"INFO\r\n", answer)

    with running(kind) as server:
        # The strings share subjects, so concurrent connections would get each other's messages.
        blast(server.port, strings, keep, concurrency=1)
        assert server.process.poll() is None
    return answers


REPEATS = re.compile(rb"(?P<error>-ERR 'Invalid Publish Subject'\r\n)(?:(?P=error))+")
LINE_END_INSIDE = re.compile(rb"H?PUB[ \t]+(?:\n|[^\n]*\r[^\n])", re.IGNORECASE)


def repeated_error(_string: bytes, ours: bytes, theirs: bytes) -> bool:
    """Return whether the replies differ only in repetitions of one error."""
    return REPEATS.sub(rb"\g<error>", ours) == REPEATS.sub(rb"\g<error>", theirs)


def line_end_inside(string: bytes, ours: bytes, theirs: bytes) -> bool:
    """Return whether kvcore silently disconnected at a PUB with a line break in its arguments."""
    return LINE_END_INSIDE.search(string) is not None and theirs.startswith(ours)


ALLOWED = {
    "nats-server refuses a subject again when the payload comes in a later read": repeated_error,
    "a line end inside a subject would end a line at the subscriber": line_end_inside,
}


def test_replies_to_malformed_input_match_nats_server() -> None:
    require("go")
    generator = Generator(SEED + 2, core=True)
    chunked = [generator.cut(generator.string()) for _ in range(COMPARED)]
    strings = [b"".join(chunks) for chunks in chunked]
    our_replies = collect_replies("kvcore", chunked)
    # nats-server's replies depend on how its reads split the bytes, so it gets one write.
    their_replies = collect_replies("nats-server", [[string] for string in strings])
    used_reasons, differences = set(), []
    for string, ours, theirs in zip(strings, our_replies, their_replies, strict=True):
        if ours == theirs:
            continue
        reasons = {reason for reason, explains in ALLOWED.items() if explains(string, ours, theirs)}
        used_reasons |= reasons
        if not reasons:
            differences.append(f"{string!r}\n  ours   {ours!r}\n  theirs {theirs!r}")
    assert not differences, "\n".join(differences[:40])
    assert used_reasons == set(ALLOWED), "an entry of ALLOWED is not needed"
