"""One server of a `RaftHarness`: a Raft instance with an in-memory disk and state machine."""

from collections.abc import Sequence
from typing import TypeAlias

from msgspec import msgpack
from msgspec.structs import replace

from kvcore.raft.core import Raft
from kvcore.raft.entry import Entry, EntryKind, HardState
from kvcore.raft.messages import InstallSnapshot, Message
from kvcore.raft.state import Ready, State
from kvcore.structs import FrozenStruct

_CHUNK_BYTES = 26  # Small, so that a short snapshot still takes several messages.

Addressed: TypeAlias = tuple[str, Message]  # recipient, message
_Commands: TypeAlias = tuple[tuple[int, bytes], ...]  # log index, command


class DiskImage(FrozenStruct):
    """A server's stored data. It is immutable, so a crash can revert to an earlier image."""

    hard: HardState | None = None
    log: tuple[Entry, ...] = ()
    machine: _Commands = ()  # The state machine is the list of applied commands.
    applied: int = 0
    partial_snapshot: bytes = b""


class ServerStep(FrozenStruct):
    """How a server responded to one event. `received` is None unless the event was a message."""

    received: Message | None
    before: State
    after: State
    sent: tuple[Addressed, ...]
    trace_length: int  # of the harness's trace, after the step


class HarnessServer:
    """One run of a `RaftHarness` server. Only its `synced` disk image survives a crash."""

    def __init__(self, raft: Raft, disk: DiskImage) -> None:
        self.raft = raft
        self.disk = self.synced = disk
        self.unsynced: list[tuple[Ready, DiskImage]] = []
        self.reads: list[tuple[int, int]] = []  # read ID, read index
        self._latest_chunks: dict[str, tuple[int, int]] = {}  # snapshot index and offset, by peer
        self.traced_role = (raft.role, raft.term)
        self.is_up = True

    def write(self, ready: Ready) -> None:
        """Store and apply a `Ready` without syncing it, and supply the snapshot chunks it wants."""
        disk = DiskImage(self.disk.hard) if ready.wipe else self.disk
        if ready.truncate_from:
            disk = replace(disk, log=tuple(e for e in disk.log if e.index < ready.truncate_from))
        if ready.hard or ready.entries:
            disk = replace(disk, hard=ready.hard or disk.hard, log=disk.log + ready.entries)
        if ready.chunk:
            assert len(disk.partial_snapshot) == ready.chunk.offset
            disk = replace(disk, partial_snapshot=disk.partial_snapshot + ready.chunk.data)
        for entry in ready.committed:
            assert entry.index == disk.applied + 1, "entries are applied once, in order"
            command = ((entry.index, entry.data),) if entry.kind is EntryKind.COMMAND else ()
            disk = replace(disk, machine=disk.machine + command, applied=entry.index)
        self.disk = disk
        self.unsynced.append((ready, disk))
        self.reads += ready.reads
        for peer, last_index, offset in ready.chunk_requests:
            self._send_chunk(peer, last_index, offset)

    def sync_oldest(self) -> Sequence[Addressed]:
        """Make the oldest unsynced write durable, and return the messages that waited for it."""
        ready, self.synced = self.unsynced.pop(0)
        self.raft.on_persisted(ready.number)
        if ready.chunk and ready.chunk.is_done:
            self._install_snapshot(ready.chunk)
        return ready.send_after_persist

    def compact(self, keep: int = 0) -> None:
        """Discard the durably applied log entries, except for the last `keep`."""
        self.raft.trim(self.synced.applied - keep)
        first = self.raft.state.first
        self.disk = replace(self.disk, log=tuple(e for e in self.disk.log if e.index >= first))
        if not self.unsynced:
            self.synced = self.disk

    def _send_chunk(self, peer: str, index: int, offset: int) -> None:
        # Like a real server, supply only the latest chunk or the next one, or else start over.
        if self._latest_chunks.get(peer) not in ((index, offset), (index, offset - _CHUNK_BYTES)):
            index, offset = self.disk.applied, 0
        self._latest_chunks[peer] = index, offset
        snapshot = msgpack.encode([item for item in self.disk.machine if item[0] <= index])
        chunk = snapshot[offset : offset + _CHUNK_BYTES]
        is_done = offset + len(chunk) >= len(snapshot)
        self.raft.send_snapshot(peer, index, offset, chunk, is_done=is_done)

    def _install_snapshot(self, chunk: InstallSnapshot) -> None:
        self.disk = self.synced = DiskImage(
            hard=self.disk.hard,
            log=(Entry(chunk.last_index, chunk.last_term, EntryKind.NOOP, b""),),
            machine=msgpack.decode(self.disk.partial_snapshot, type=_Commands),
            applied=chunk.last_index,
        )
        self.raft.on_snapshot_installed(chunk.last_index)
