"""The history of a run: every client operation with its result and timestamps.

An operation begins with the client's call and ends when the reply arrives. Its result is `ok`
(applied), `refused` (definitely not applied) or `unknown` (no reply). An operation with an unknown
outcome has no end: it may take effect at any later time, or never.

In a workload, every write, including a delete or purge, carries a unique value, so each log entry
identifies the operation that wrote it. `kvcore.verify.history` checks such a history.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Literal, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from kvcore.dataframes import build_frame, decode_text
from kvcore.limits import Nanos
from kvcore.nats.display import escape_controls
from kvcore.sim.runtime.clock import to_seconds
from kvcore.structs import FrozenStruct

if TYPE_CHECKING:
    import pandas as pd

OperationKind: TypeAlias = Literal["put", "create", "update", "delete", "purge", "get"]
OperationResult: TypeAlias = Literal["ok", "refused", "unknown"]
WRITES = ("put", "create", "update", "delete", "purge")


class Operation(FrozenStruct):
    """One client operation in a history.

    `expected` is the revision that an update requires. `revision` and `value` are those written or
    read. A revision of 0 means none. `expires` is the earliest time at which a TTL or a stream
    purge may remove the written entry.
    """

    number: int
    client: str
    kind: OperationKind
    key: str
    value: bytes | None
    expected: int
    began: Nanos
    ended: Nanos | None = None
    result: OperationResult = "unknown"
    revision: int = 0
    error: str = ""
    expires: Nanos | None = None

    @property
    def is_write(self) -> bool:
        """Whether the operation may change the bucket."""
        return self.kind in WRITES

    def line(self) -> str:
        """Format the operation as one line with its time, client, call and result."""
        seconds = to_seconds(self.began)
        call = f"{seconds:9.4f} s  {self.client} {self.kind} {self.key}"
        if self.is_write:
            call += f" {(self.value or b'').decode('utf-8', 'backslashreplace')}"
        if self.kind == "update":
            call += f" if {self.expected}"
        results = {"ok": f"revision {self.revision}", "refused": "refused", "unknown": "unknown"}
        error = f" ({self.error})" if self.error else ""
        return escape_controls(f"{call} → {results[self.result]}{error}")


class BucketEntry(FrozenStruct):
    """A message in a bucket's stream. `operation` is "DEL", "PURGE", or "" for a put."""

    revision: int
    key: str
    value: bytes
    operation: str = ""


class Watch(Struct):
    """The entries that a watcher received, in order, when watching from revision `after` + 1."""

    client: str
    after: int
    seen: list[BucketEntry]
    end_marker_count: int = 1  # how many "end of initial values" markers it received
    key: str = ">"  # one key, or all

    def select(self, log: Sequence[BucketEntry]) -> list[BucketEntry]:
        """Return the entries of a bucket's log that the watcher should receive."""
        return [e for e in log if e.revision > self.after and self.key in (">", e.key)]


class History:
    """The operations of one run, ordered by start time, and its watches."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.watches: list[Watch] = []

    def begin(  # noqa: PLR0917 - the fields of an operation
        self,
        client: str,
        kind: OperationKind,
        key: str,
        value: bytes | None,
        expected: int,
        now: Nanos,
    ) -> int:
        """Record the start of an operation and return its number."""
        number = len(self.operations)
        self.operations.append(Operation(number, client, kind, key, value, expected, now))
        return number

    def ok(self, number: int, now: Nanos, revision: int, read_value: bytes | None = None) -> None:
        """Record that an operation succeeded."""
        operation = self.operations[number]
        value = operation.value if operation.is_write else read_value
        self.operations[number] = replace(
            operation, ended=now, result="ok", revision=revision, value=value
        )

    def refused(self, number: int, now: Nanos, error: str) -> None:
        """Record that an operation was rejected and definitely not applied."""
        operation = self.operations[number]
        self.operations[number] = replace(operation, ended=now, result="refused", error=error)

    def unknown(self, number: int, error: str) -> None:
        """Record that an operation got no reply, so its outcome is unknown."""
        self.operations[number] = replace(self.operations[number], error=error)

    def count(self, result: OperationResult) -> int:
        """Return the number of operations with this result."""
        return sum(operation.result == result for operation in self.operations)

    def to_frame(self) -> "pd.DataFrame":
        """Return one row per operation, with the dtypes and units of `Cluster.operations`.

        Returns:
            Columns `start`, `end`, `latency`, `client`, `op`, `key`, `value`, `expected` (the
            revision that an update requires), `revision`, `outcome` and `error`. An operation
            with an unknown outcome has no `end`, because it may still take effect.
        """
        return build_frame(_HistoryRow, map(_convert_operation, self.operations))


class _HistoryRow(FrozenStruct):
    start: float
    end: float | None
    latency: float | None
    client: str
    op: str
    key: str
    value: str | None
    expected: int | None
    revision: int | None
    outcome: str
    error: str | None


def _convert_operation(operation: Operation) -> _HistoryRow:
    start = to_seconds(operation.began)
    end = None if operation.ended is None else to_seconds(operation.ended)
    return _HistoryRow(
        start=start,
        end=end,
        latency=None if end is None else end - start,
        client=operation.client,
        op=operation.kind,
        key=operation.key,
        value=None if operation.value is None else decode_text(operation.value),
        expected=operation.expected if operation.kind == "update" else None,
        revision=operation.revision or None,
        outcome="failed" if operation.result == "refused" else operation.result,
        error=operation.error or None,
    )
