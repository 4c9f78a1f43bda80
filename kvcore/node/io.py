"""The interface between a driver and the server core: events in, effects out.

A driver owns the sockets, files and clock; a `Node` owns everything else. In each event-loop
iteration the driver passes in every event and then calls `effects` once, which yields one write per
connection, one batch per engine and one fsync. This batching provides throughput. A run can be
replayed from its events, their times and the iteration boundaries.

`effect_runner.py` defines the order in which a driver applies the effects.

Peers are the other servers of the cluster. The driver dials and authenticates one link to each,
identified by the peer's name, and treats its content as an opaque byte stream. Bytes for a
disconnected peer are dropped; Raft retransmits.
"""

from collections.abc import Mapping
from enum import Enum
from typing import TypeAlias

from msgspec import Struct

from kvcore.limits import Nanos
from kvcore.storage.base import Batch
from kvcore.structs import FrozenStruct


class ClientConnected(FrozenStruct):
    """Event: a client connection was accepted. The ID `conn` is never reused."""

    conn: int
    host: str
    port: int


class ClientData(FrozenStruct):
    """Event: bytes arrived from a client, split at arbitrary boundaries."""

    conn: int
    data: bytes


class ClientClosed(FrozenStruct):
    """Event: a client connection was closed. `reason` is recorded in the trace."""

    conn: int
    reason: str = ""


class PeerConnected(FrozenStruct):
    """Event: a mutually authenticated link to a peer was established.

    A server of another cluster may have a member's name, so a driver may append a space and any
    suffix to tell the links apart.
    """

    peer: str


class RouteResolved(FrozenStruct):
    """Event: the configured route `address` leads to `server`, which may be this server."""

    address: str
    server: str


class PeerData(FrozenStruct):
    """Event: bytes arrived from a peer, in order but split at arbitrary boundaries."""

    peer: str
    data: bytes


class PeerClosed(FrozenStruct):
    """Event: a peer link closed, losing any data in flight. A silent peer causes no event."""

    peer: str
    reason: str = ""


class PeerBehind(FrozenStruct):
    """Event: a peer's unread backlog started or stopped exceeding `limits.PEER_BEHIND_BYTES`."""

    peer: str
    is_behind: bool


class TimerFired(FrozenStruct):
    """Event: the time returned by `Node.deadline` was reached. Handled last in an iteration."""


class Synced(FrozenStruct):
    """Event: all writes up to the effects that carried `ticket` are durable.

    `duration` is the fsync latency in nanoseconds, or 0 if the policy skipped the fsync.
    """

    ticket: int
    duration: Nanos = 0


class UsageMeasured(FrozenStruct):
    """Event: the driver measured the process's resource usage. Used only for monitoring.

    Attributes:
        memory: Bytes in use, or 0 if unknown.
        cpu: Total CPU time in nanoseconds.
        cores: The machine's core count.
    """

    memory: int
    cpu: Nanos
    cores: int


class DiskSpaceReport(FrozenStruct):
    """Event: the driver measured the disk space available for client data.

    The value is capped at `limits.MAX_DISK_REPORT_BYTES`, which is also the initial value.
    A negative value means that earlier writes are waiting for space.
    """

    bytes: int


class MemoryReport(FrozenStruct):
    """Event: the driver found that memory has become low, or is no longer low."""

    is_low: bool


class StopMode(Enum):
    """The ways in which an operator can stop a running server."""

    LAME_DUCK = "lame duck"
    SHUT_DOWN = "shut down"


class StopRequested(FrozenStruct):
    """Event: an operator asked the server to stop, with a signal or a lab method."""

    mode: StopMode


class ClockSet(FrozenStruct):
    """Event: the wall clock was set. It is now `ahead` nanoseconds ahead of event times."""

    ahead: Nanos


Event: TypeAlias = (
    ClientConnected
    | ClientData
    | ClientClosed
    | PeerConnected
    | RouteResolved
    | PeerData
    | PeerClosed
    | PeerBehind
    | TimerFired
    | Synced
    | UsageMeasured
    | DiskSpaceReport
    | MemoryReport
    | StopRequested
    | ClockSet
)


class Effects(Struct):
    """The I/O that a driver must perform at the end of an event-loop iteration.

    Attributes:
        client_sends: The bytes to send, by client connection.
        closes: The client connections to close after sending.
        batches: The storage writes for each engine ("file", "memory" or "rocksdb").
        sync: A ticket that asks the driver to fsync every engine with unsynced writes and reply
            with `Synced`. Tickets ascend, and each covers all earlier ones.
        peer_sends: The bytes to send, by peer name.
        unlinks: The peer links to close after sending, for example after an invalid frame.
        must_sync: Whether to wait for this fsync under every policy. That also applies to later
            tickets issued before it completes.
        stalled: The connections not to read from until a later iteration omits them.
    """

    client_sends: Mapping[int, bytes] = {}
    closes: tuple[int, ...] = ()
    batches: Mapping[str, Batch] = {}
    sync: int | None = None
    peer_sends: Mapping[str, bytes] = {}
    unlinks: tuple[str, ...] = ()
    must_sync: bool = False
    stalled: tuple[int, ...] = ()
