import asyncio

import pytest

from kvcore.limits import MAX_DISK_REPORT_BYTES, Nanos
from kvcore.node.io import ClientClosed, ClientConnected, ClientData, Effects, Event, Synced
from kvcore.storage.base import Batch, DiskFullError, StorageError
from kvcore.storage.memory import MemoryStorage


class EchoCore:
    """A fake Node that stores each client's bytes and echoes them once they are synced.

    Bytes after the prefix "now " are echoed at once and not stored. "bye" closes the connection.
    """

    def __init__(self) -> None:
        self.events: list[Event] = []
        self.iterations: list[list[Event]] = []
        self.wake: Nanos | None = None
        self._client_sends: dict[int, bytes] = {}
        self._closes: list[int] = []
        self._batch = Batch()
        self._waiting: list[tuple[int, int, bytes]] = []  # ticket, connection, data
        self._ticket = 0
        self.must_sync = False
        self.stalled: tuple[int, ...] = ()

    def handle(self, event: Event, now: Nanos) -> None:
        self.events.append(event)
        match event:
            case ClientData(conn, data) if data.strip() == b"bye":
                self._client_sends[conn] = self._client_sends.get(conn, b"") + b"goodbye"
                self._closes.append(conn)
            case ClientData(conn, data) if data.startswith(b"now "):
                self._client_sends[conn] = self._client_sends.get(conn, b"") + data[4:]
            case ClientData(conn, data):
                self._batch.writes.append((b"%d" % len(self.events), data))
                self._waiting.append((self._ticket + 1, conn, data))
            case Synced(ticket):
                for asked, conn, data in self._waiting:
                    if asked <= ticket:
                        self._client_sends[conn] = self._client_sends.get(conn, b"") + data
                self._waiting = [item for item in self._waiting if item[0] > ticket]
            case ClientConnected() | ClientClosed():
                pass
            case _:
                self.wake = None

    def effects(self) -> Effects:
        self.iterations.append(self.events[sum(map(len, self.iterations)) :])
        batch, self._batch = self._batch, Batch()
        sync = None
        if batch:
            self._ticket += 1
            sync = self._ticket
        client_sends, self._client_sends = self._client_sends, {}
        closes, self._closes = tuple(self._closes), []
        batches = {"file": batch} if batch else {}
        return Effects(
            client_sends, closes, batches, sync, must_sync=self.must_sync, stalled=self.stalled
        )

    def deadline(self) -> Nanos | None:
        return self.wake


class Disk(MemoryStorage):
    """A store that records writes and syncs, and fails on demand."""

    def __init__(self) -> None:
        super().__init__()
        self.journal: list[str] = []
        self.fail_next = ""
        self.free = MAX_DISK_REPORT_BYTES

    def write(self, batch: Batch) -> None:
        if self.fail_next == "write":
            raise StorageError("no space left on device")
        self.journal.append(f"write {len(batch.writes)}")
        super().write(batch)

    def available_bytes(self) -> int:
        return self.free

    def sync(self) -> None:
        if self.fail_next == "sync":
            raise StorageError("input/output error")
        if self.fail_next == "disk full":
            raise DiskFullError("no space left on device")
        self.journal.append("sync")


class Pipe(asyncio.Transport):
    """A fake transport that records writes. `unread` is its reported write buffer size."""

    def __init__(self) -> None:
        super().__init__()
        self.sent: list[bytes] = []
        self.unread = 0
        self.closed = False
        self.aborted = False
        self.reading = True

    def write(self, data: bytes) -> None:
        assert not self.closed
        self.sent.append(data)

    def get_write_buffer_size(self) -> int:
        return self.unread

    def get_extra_info(self, name: str, default: object = None) -> object:
        return ("127.0.0.1", 5) if name == "peername" else default

    def close(self) -> None:
        self.closed = True

    def abort(self) -> None:
        self.aborted = True

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True


@pytest.fixture
def core() -> EchoCore:
    return EchoCore()


@pytest.fixture
def disk() -> Disk:
    return Disk()


@pytest.fixture
def make_pipe() -> type[Pipe]:
    return Pipe
