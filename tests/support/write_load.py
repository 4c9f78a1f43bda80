"""A mixed write workload, and a model that checks the store after a restart.

The client keeps a window of operations in flight on one raw connection and records each ack. When
the server is killed, the unanswered operations have an unknown outcome. After the restart, each key
must hold the result of its acknowledged operations, optionally followed by unanswered ones. See
`Model.check`.

Keys `k.*` receive puts, creates, updates, deletes and purges in any order. Keys `t.*` are created
once, with a TTL of one second.
"""

import json
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from tests.support.raw_client import Delivery, RawClient
from tests.support.wait import eventually

STREAM = "KV_load"
SUBJECT = "$KV.load."
HISTORY = 5
KEYS = 150
WINDOW = 200
BATCH = 500  # messages per direct get
TTL_S = 1.0
TTL_SLACK_S = 1.0
CLOCKS_S = 0.05  # how far the server's clock may run ahead of ours within a TTL
CONFIG = {
    "name": STREAM,
    "subjects": ["$KV.load.>"],
    "storage": "file",
    "retention": "limits",
    "discard": "new",
    "max_msgs_per_subject": HISTORY,
    "max_msgs": -1,
    "max_bytes": -1,
    "max_age": 0,
    "max_msg_size": -1,
    "num_replicas": 1,
    "deny_delete": True,
    "allow_rollup_hdrs": True,
    "allow_direct": True,
    "allow_msg_ttl": True,
}

_ACK = re.compile(rb'"seq":\s*(\d+)')
_CODE = re.compile(rb'"err_code":\s*(\d+)')


class LostError(AssertionError):
    """The store lacks an acknowledged write, or holds unexpected data."""


@dataclass(slots=True)
class Operation:
    """One write. `seq` is its revision once acked, and 0 otherwise.

    The server stamped it at some moment between `sent_at` and `acked_at`.
    """

    number: int
    kind: str
    key: str
    value: bytes
    expect: int | None = None
    seq: int = 0
    sent_at: float = 0.0
    acked_at: float = 0.0

    def frame(self) -> bytes:
        headers = b"NATS/1.0\r\n"
        if self.expect is not None:
            headers += b"Nats-Expected-Last-Subject-Sequence: %d\r\n" % self.expect
        if self.kind == "delete":
            headers += b"KV-Operation: DEL\r\n"
        elif self.kind == "purge":
            headers += b"KV-Operation: PURGE\r\nNats-Rollup: sub\r\n"
        elif self.kind == "ttl":
            headers += b"Nats-TTL: 1s\r\n"
        subject = (SUBJECT + self.key).encode()
        if headers == b"NATS/1.0\r\n":
            return b"PUB %s _INBOX.load.%d %d\r\n%s\r\n" % (
                *(subject, self.number, len(self.value), self.value),
            )
        headers += b"\r\n"
        sizes = (len(headers), len(headers) + len(self.value))
        return b"HPUB %s _INBOX.load.%d %d %d\r\n%s%s\r\n" % (
            *(subject, self.number, *sizes, headers, self.value),
        )

    def matches(self, stored: "Stored") -> bool:
        """Whether `stored` is what this operation writes."""
        return stored.mark == _MARKS.get(self.kind, "") and stored.value == self.value


_MARKS = {"delete": "DEL", "purge": "PURGE"}


@dataclass(frozen=True, slots=True)
class Stored:
    """A message as it was found after a restart."""

    seq: int
    key: str
    mark: str
    value: bytes


@dataclass
class Model:
    """The expected state: each key's acked messages, oldest first, and the unanswered writes.

    Without `whole_history`, only each key's last message is checked. nats-server 2.15.2 needs this,
    because after a kill it restores messages that a rollup had removed.
    """

    whole_history: bool = True
    kept: dict[str, list[Operation]] = field(default_factory=dict)
    unanswered: dict[str, list[Operation]] = field(default_factory=dict)
    last_seq: int = 0
    expired_keys: set[str] = field(default_factory=set)
    ack_count: int = 0

    def record_ack(self, operation: Operation) -> None:
        """Record an ack, and check that revisions increase."""
        if operation.seq <= self.last_seq:
            raise LostError(f"revision {operation.seq} after {self.last_seq}: {operation}")
        self.last_seq = operation.seq
        self.ack_count += 1
        messages = self.kept.setdefault(operation.key, [])
        if operation.kind == "purge":
            messages.clear()
        messages.append(operation)
        del messages[:-HISTORY]

    def check(self, found: list[Stored], now: float) -> None:
        """Check the store after a restart, and add the unanswered writes it holds to the model."""
        stored: dict[str, list[Stored]] = {}
        before = 0
        for message in found:
            if message.seq <= before:
                raise LostError(f"messages out of order at {message}")
            before = message.seq
            stored.setdefault(message.key, []).append(message)
        for key in dict.fromkeys([*self.kept, *stored]):
            if key.startswith("t."):
                self._check_ttl(key, stored.get(key, []), now)
            else:
                self._check_key(key, stored.get(key, []))
        self.last_seq = max(self.last_seq, before)
        self.unanswered.clear()

    def _check_key(self, key: str, stored: list[Stored]) -> None:
        acked = self.kept.get(key, [])
        last = acked[-1].seq if acked else 0
        tail = [message for message in stored if message.seq > last]
        adopted = self._adopt(key, tail)
        want = list(acked)
        for operation in adopted:
            if operation.kind == "purge":
                want.clear()
            want.append(operation)
        del want[:-HISTORY]
        expected = want
        if not self.whole_history:
            stored, expected = stored[-1:], want[-1:]
        if [message.seq for message in stored] != [operation.seq for operation in expected]:
            raise LostError(
                f"{key}: stored revisions {[m.seq for m in stored]}, "
                f"expected {[o.seq for o in expected]} (acked up to {last})"
            )
        for message, operation in zip(stored, expected, strict=True):
            if not operation.matches(message):
                raise LostError(f"{key}: stored {message}, but acked {operation}")
        self.kept[key] = want

    def _adopt(self, key: str, tail: list[Stored]) -> list[Operation]:
        """Return the unanswered operations that wrote the messages after the last ack."""
        candidates = list(self.unanswered.get(key, []))
        adopted = []
        for message in tail:
            match = next((c for c in candidates if c.matches(message)), None)
            if match is None:
                raise LostError(f"{key}: {message} was never written, or was removed before")
            candidates.remove(match)
            match.seq = message.seq
            adopted.append(match)
        return adopted

    def _check_ttl(self, key: str, stored: list[Stored], now: float) -> None:
        acked = self.kept.get(key, [])
        if not acked and not stored:
            return
        if not acked:
            (operation,) = self._adopt(key, stored)
            operation.acked_at = now
            self.kept[key] = [operation]
            return
        (operation,) = acked
        if not stored:
            if now < operation.sent_at + TTL_S - CLOCKS_S:
                raise LostError(f"{key}: expired {operation.sent_at + TTL_S - now:.2f} s early")
            self.expired_keys.add(key)
            return
        if key in self.expired_keys:
            raise LostError(f"{key}: expired, and now it is back: {stored}")
        if [message.seq for message in stored] != [operation.seq]:
            raise LostError(f"{key}: stored {stored}, but acked {operation}")

    def overdue(self, stored: list[Stored], now: float) -> list[str]:
        """Return the keys that are still stored well after their TTL expired."""
        present = {message.key for message in stored}
        return [
            key
            for key, operations in self.kept.items()
            if key.startswith("t.") and key in present
            if now > operations[-1].acked_at + TTL_S + TTL_SLACK_S
        ]


class Load:
    """The client: picks operations from a seed and keeps a window of them in flight."""

    def __init__(self, model: Model, random: Random) -> None:
        self.model = model
        self.random = random
        self.number = 0
        self.in_flight: dict[int, Operation] = {}
        self.refused = 0

    def run(self, wire: RawClient, acks: int, kill: Callable[[], None]) -> int:
        """Write until `acks` acks arrive, call `kill`, and return the number of writes in flight.

        Acks that the server sent before it died still count.
        """
        self.in_flight.clear()
        wire.send(b"SUB _INBOX.load.* 7\r\n")
        got = 0
        self._fill(wire)
        while got < acks:
            frame = wire.frame()
            assert frame is not None, "the server closed the connection in mid-load"
            if isinstance(frame, Delivery):
                got += self._handle_reply(frame)
            else:
                assert frame in ("PING", "PONG"), frame
            if len(self.in_flight) <= WINDOW // 2:
                self._fill(wire)
        self._fill(wire)
        in_flight = len(self.in_flight)
        kill()
        while (frame := wire.frame()) is not None:
            if isinstance(frame, Delivery):
                self._handle_reply(frame)
        for operation in self.in_flight.values():
            self.model.unanswered.setdefault(operation.key, []).append(operation)
        return in_flight

    def _fill(self, wire: RawClient) -> None:
        frames = []
        while len(self.in_flight) < WINDOW:
            operation = self._next()
            operation.sent_at = time.monotonic()
            self.in_flight[operation.number] = operation
            frames.append(operation.frame())
        wire.send(b"".join(frames))

    def _handle_reply(self, frame: Delivery) -> int:
        operation = self.in_flight.pop(int(frame.subject.rsplit(".", 1)[1]))
        operation.acked_at = time.monotonic()
        if (code := _CODE.search(frame.payload)) is not None:
            assert code[1] == b"10071", (operation, frame.payload)  # wrong last sequence
            self.refused += 1
            return 0
        match = _ACK.search(frame.payload)
        assert match is not None, (operation, frame)
        operation.seq = int(match[1])
        self.model.record_ack(operation)
        return 1 if operation.kind in ("put", "create", "update", "ttl") else 0

    def _next(self) -> Operation:
        self.number += 1
        r = self.random
        key = f"k.{r.randrange(KEYS)}"
        kind = r.choices(
            ("put", "create", "update", "delete", "purge", "ttl"), (62, 8, 14, 7, 4, 5)
        )[0]
        value = b"%d %s" % (self.number, r.randbytes(r.randint(0, 60)).hex().encode())
        history = self.model.kept.get(key, [])
        match kind:
            case "create":
                fresh = r.random() < 0.3
                return Operation(
                    self.number, kind, f"{key}.{self.number}" if fresh else key, value, expect=0
                )
            case "update":
                return Operation(self.number, kind, key, value, history[-1].seq if history else 0)
            case "delete" | "purge":
                return Operation(self.number, kind, key, b"")
            case "ttl":
                return Operation(self.number, kind, f"t.{self.number}", value, expect=0)
            case _:
                return Operation(self.number, kind, key, value)


def read_all_messages(wire: RawClient) -> list[Stored]:
    """Return all messages in the stream, using batched direct gets."""
    found: list[Stored] = []
    inbox = f"_INBOX.all.{time.monotonic_ns()}"
    wire.send(f"SUB {inbox} 8\r\n".encode())
    while True:
        seq = found[-1].seq + 1 if found else 1
        body = json.dumps({"seq": seq, "batch": BATCH, "next_by_subj": f"{SUBJECT}>"}).encode()
        subject = f"$JS.API.DIRECT.GET.{STREAM}"
        wire.send(b"PUB %s %s %d\r\n%s\r\n" % (subject.encode(), inbox.encode(), len(body), body))
        while True:
            frame = wire.frame()
            assert isinstance(frame, Delivery), frame
            if frame.header.startswith(b"NATS/1.0 404"):
                wire.send(b"UNSUB 8\r\n")
                return found
            if frame.header.startswith(b"NATS/1.0 204"):
                break
            found.append(_stored(frame))


def _stored(frame: Delivery) -> Stored:
    seq = re.search(rb"Nats-Sequence: (\d+)", frame.header)
    subject = re.search(rb"Nats-Subject: (\S+)", frame.header)
    assert seq is not None, frame
    assert subject is not None, frame
    mark = re.search(rb"KV-Operation: (\w+)", frame.header)
    key = subject[1].decode().removeprefix(SUBJECT)
    return Stored(int(seq[1]), key, mark[1].decode() if mark else "", frame.payload)


def read_after_expiry(wire: RawClient, model: Model, *, all_expired: bool) -> list[Stored]:
    """Return all messages once overdue keys are gone (with `all_expired`, all keys with a TTL)."""

    def poll() -> tuple[list[Stored]] | None:  # wrapped in a tuple, since an empty list is falsy
        found = read_all_messages(wire)
        if all_expired and any(message.key.startswith("t.") for message in found):
            return None
        return None if model.overdue(found, time.monotonic()) else (found,)

    found = eventually(poll, what="expired messages are removed")
    assert found is not None
    return found[0]
