"""Disaster recovery: force a single-server cluster from one surviving store.

A group that has lost a majority can't elect a leader, and only an operator can know that the loss
is permanent. Recovery is therefore a manual operation on a stopped server's store, like etcd's
`--force-new-cluster` or Consul's `peers.json`.

It appends an entry to each group that makes this server the only member. The whole log is then
committed, including its uncommitted tail, which a lost leader may have acknowledged. Stream
configurations are kept, so streams regain their replicas as servers join.

The lost servers could return with their disks and form a majority of the old cluster. To keep the
two apart, the recovered cluster gets a new ID (`consensus/identity.py`).

A stream with no replica in this store stays leaderless until it is deleted. Another surviving store
can be recovered separately, and the stream copied from there.
"""

from collections.abc import Mapping
from enum import Enum

from msgspec.structs import replace

from kvcore.jetstream.commands import decode_meta, decode_stream
from kvcore.jetstream.meta import Meta
from kvcore.jetstream.stream.outcome import StreamAssignment
from kvcore.jetstream.stream.stream import Stream
from kvcore.limits import Nanos
from kvcore.node.consensus.group import FILE, MEMORY
from kvcore.node.consensus.identity import StoreIdentity, read_identity
from kvcore.node.consensus.log_store import get_hard_state_store, select_engine
from kvcore.raft.entry import (
    Entry,
    EntryKind,
    HardState,
    Members,
    decode_entry,
    decode_hard_state,
    encode_entry,
    encode_hard_state,
    encode_members,
)
from kvcore.raft.log import Log
from kvcore.storage import keys
from kvcore.storage.base import Batch, Storage, StorageError
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.overlay import Overlay
from kvcore.structs import FrozenStruct


class SurvivingData(Enum):
    """How much of a stream's data survives in a store."""

    REPLICA = "a replica"
    PART = "part of a replica, which was being copied"
    NOTHING = "nothing"
    MEMORY = "nothing, because it was a memory stream"


class RecoveredStream(FrozenStruct):
    """A stream found during recovery.

    `last_time` is its last message's timestamp, or 0. `others` names the servers with its other
    replicas.
    """

    name: str
    kept: SurvivingData
    messages: int = 0
    last_time: Nanos = 0
    others: tuple[str, ...] = ()


class StoredCluster:
    """A read-only view of the cluster state in a stopped server's stores.

    `stores` holds the durable engines by name.

    Raises:
        StorageError: The store has no complete meta log.
    """

    def __init__(self, stores: Mapping[str, Storage]) -> None:
        self._overlays = {name: Overlay(store) for name, store in stores.items()}
        self._overlays[MEMORY] = Overlay(MemoryStorage())
        hard, log = self._read_group(keys.META_GID, FILE)
        if hard is None or not log or hard.is_recovering:
            raise StorageError("this store has no list of streams: there is nothing to recover")
        self.members = _read_latest_members(hard, log).voters
        records = self._overlays[FILE]
        self.owner = read_identity(records).member
        self._meta = Meta(records)
        applied = keys.applied_index(records.get(keys.state(keys.META_GID)))
        for entry in log:
            if entry.index > applied and entry.kind is EntryKind.COMMAND:
                self._meta.apply(decode_meta(entry.data), entry.index)
        self.gids = {assignment.gid for assignment in self._meta.streams.values()}

    def streams(self, server: str) -> list[RecoveredStream]:
        """Return the cluster's streams, sorted by name. `server` is the store's owner."""
        return [
            replace(
                self._inspect_stream(assignment, server),
                others=tuple(sorted(peer for peer in assignment.peers if peer != server)),
            )
            for _, assignment in sorted(self._meta.streams.items())
        ]

    def build_recovery_batches(self, server: str, cluster_id: str) -> dict[str, Batch]:
        """Return the batch for each engine that makes `server` a single-server cluster.

        Write and sync the batches in order. An interrupted recovery is safe to repeat. `cluster_id`
        must be new.
        """
        batches = {engine: Batch() for engine in (FILE, *self._overlays) if engine != MEMORY}
        batches[FILE].writes.append((keys.IDENTITY, StoreIdentity(cluster_id, server).encode()))
        self._force_single_member(keys.META_GID, FILE, server, batches)
        for assignment in self._meta.streams.values():
            self._force_single_member(
                assignment.gid, self._find_engine(assignment), server, batches
            )
        return {engine: batch for engine, batch in batches.items() if batch}

    def _find_engine(self, assignment: StreamAssignment) -> str:
        return select_engine(assignment.gid, assignment.config, self._overlays, FILE)

    def _read_group(self, gid: int, engine: str) -> tuple[HardState | None, tuple[Entry, ...]]:
        """Return a group's hard state (None if it was never stored here) and its log."""
        hard = get_hard_state_store(engine, self._overlays).get(keys.hard_state(gid))
        entries = self._overlays[engine].scan(*keys.entries(gid))
        log = tuple(decode_entry(value) for _, value in entries)
        return None if hard is None else decode_hard_state(hard), log

    def _inspect_stream(self, assignment: StreamAssignment, server: str) -> RecoveredStream:
        gid, config, engine = assignment.gid, assignment.config, self._find_engine(assignment)
        hard, log = self._read_group(gid, engine)
        if engine == MEMORY:
            return RecoveredStream(config.name, SurvivingData.MEMORY)
        if hard is None or not log or hard.is_recovering:
            return RecoveredStream(config.name, SurvivingData.NOTHING)
        records = self._overlays[engine]
        applied = keys.applied_index(records.get(keys.state(gid)))
        stream = Stream(gid, config, assignment.created, records)
        for entry in log:
            if entry.index > applied and entry.kind is EntryKind.COMMAND:
                stream.apply(decode_stream(entry.data), entry.index)
        last = stream.messages.get(stream.last_seq)
        voters = _read_latest_members(hard, log).voters  # none on a standalone server
        kept = SurvivingData.PART if voters and server not in voters else SurvivingData.REPLICA
        return RecoveredStream(config.name, kept, len(stream.messages), last.time if last else 0)

    def _force_single_member(
        self, gid: int, engine: str, server: str, batches: dict[str, Batch]
    ) -> None:
        """Add the writes that make `server` a group's only member, if it has a replica."""
        hard, log = self._read_group(gid, engine)
        if hard is None:
            return
        lacks_log = hard.is_recovering or not log
        if lacks_log and engine != MEMORY:  # a memory replica never has a log on disk
            return
        term, members = hard.term + 1, Members((server,))
        key, value = keys.hard_state(gid), encode_hard_state(HardState(term, "", members))
        batches[FILE if engine == MEMORY else engine].writes.append((key, value))
        if engine != MEMORY:
            index = log[-1].index + 1
            entry = Entry(index, term, EntryKind.MEMBERS, encode_members(members))
            batches[engine].writes.append((keys.entry(gid, index), encode_entry(entry)))


def _read_latest_members(hard: HardState, log: tuple[Entry, ...]) -> Members:
    """Return the latest membership in a group's log, whether committed or not."""
    return Log(log[0].index, log, hard.members or Members()).members_at(log[-1].index)
