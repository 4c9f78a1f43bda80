"""A Jepsen-style checker that compares the clients' history with the bucket's final log.

The log of the healed cluster gives the order of all writes. The checker reports these violations:

    lost        an acknowledged write is not in the log
    phantom     the log contains a write that was never sent, was rejected, or appears twice
    moved       a write was acknowledged at one revision and is in the log at another
    order       a write that began after another had ended is in the log before it
    condition   an update or a create took effect although its condition did not hold
    stale       a read returned a revision older than one observed before the read began
    dirty       a read or a watcher returned an entry that is not in the log
    watch       a watcher received entries out of order, twice or not at all, or did not receive
                the end-of-initial-values marker exactly once

A write with an unknown outcome may or may not be in the log. If it is, it is checked like any
other. Entries removed by a purge or by the per-key history limit are not reported as lost.

Without the log, a checker must search for an order, as Knossos and `linearizability.py` do.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import pairwise

from kvcore.nats.display import escape_controls
from kvcore.sim.faults.operations import BucketEntry, History, Operation, Watch
from kvcore.structs import FrozenStruct

_OPERATION_OF = {"delete": "DEL", "purge": "PURGE"}


class HistoryViolation(FrozenStruct):
    """A failed check: its kind, a description, and the operations that demonstrate it."""

    kind: str
    text: str
    operations: tuple[Operation, ...] = ()

    def __str__(self) -> str:
        lines = [f"{self.kind}: {escape_controls(self.text)}"]
        return "\n".join(lines + [f"    {operation.line()}" for operation in self.operations])


def check_history(
    history: History, log: Sequence[BucketEntry], *, kept: int = 64
) -> list[HistoryViolation]:
    """Return all inconsistencies between a client history and the bucket's final log.

    `kept` is the bucket's history limit per key.
    """
    return list(_HistoryChecker(history, log, kept).violations())


class _HistoryChecker:
    def __init__(self, history: History, log: Sequence[BucketEntry], kept: int) -> None:
        self.history = history
        self.log = log
        self.kept = kept
        self.by_revision = {entry.revision: entry for entry in log}
        self.by_key: dict[str, list[BucketEntry]] = {}
        for entry in log:
            self.by_key.setdefault(entry.key, []).append(entry)
        self.writes = [operation for operation in history.operations if operation.is_write]
        self.by_value = {(write.key, write.value): write for write in self.writes}

    def violations(self) -> Iterator[HistoryViolation]:
        yield from self.check_log_order()
        yield from self.check_lost_writes()
        yield from self.check_phantoms()
        yield from self.check_realtime_order()
        yield from self.check_conditions()
        yield from self.check_reads()
        for watch in self.history.watches:
            yield from self.check_watch(watch)

    def check_log_order(self) -> Iterator[HistoryViolation]:
        for before, after in pairwise(self.log):
            if before.revision >= after.revision:
                text = f"revision {after.revision} follows {before.revision} in the log"
                yield HistoryViolation("order", text)

    def may_be_dropped(self, key: str, revision: int) -> bool:
        """Return whether a purge or the history limit may have removed this revision."""
        later = [entry for entry in self.by_key.get(key, ()) if entry.revision > revision]
        return len(later) >= self.kept or any(entry.operation == "PURGE" for entry in later)

    def check_lost_writes(self) -> Iterator[HistoryViolation]:
        for write in self.writes:
            if write.result != "ok":
                continue
            entry = self.by_revision.get(write.revision)
            if entry is None:
                if not self.may_be_dropped(write.key, write.revision):
                    text = f"revision {write.revision} was acked, and is not in the log"
                    yield HistoryViolation("lost", text, (write,))
            elif not _is_written_by(entry, write):
                text = f"revision {write.revision} was acked, but another write has it: {entry}"
                yield HistoryViolation("lost", text, (write,))

    def check_phantoms(self) -> Iterator[HistoryViolation]:
        logged_at: dict[Operation, int] = {}
        for entry in self.log:
            write = self.by_value.get((entry.key, entry.value))
            if write is None or not _is_written_by(entry, write):
                yield HistoryViolation("phantom", f"no client wrote {entry}")
            elif write.result == "refused":
                yield HistoryViolation(
                    "phantom", f"a rejected write is in the log: {entry}", (write,)
                )
            elif write in logged_at:
                text = f"a write is in the log twice, at {logged_at[write]} and {entry.revision}"
                yield HistoryViolation("phantom", text, (write,))
            elif write.result == "ok" and write.revision != entry.revision:
                text = f"acknowledged at {write.revision}, but in the log at {entry.revision}"
                yield HistoryViolation("moved", text, (write,))
            if write is not None:
                logged_at[write] = entry.revision

    def applied_writes(self) -> list[tuple[int, Operation]]:
        """Return (revision, write) for each write that took effect, in revision order."""
        revisions = {write: write.revision for write in self.writes if write.result == "ok"}
        for entry in self.log:
            write = self.by_value.get((entry.key, entry.value))
            if write is not None and write.result == "unknown":
                revisions[write] = entry.revision
        return sorted(
            ((revision, write) for write, revision in revisions.items()), key=_by_revision
        )

    def check_realtime_order(self) -> Iterator[HistoryViolation]:
        """Check real-time order: no write may begin after one with a higher revision ended."""
        first: Operation | None = None  # the earliest to end among writes with a higher revision
        next_revision = 0
        for revision, write in reversed(self.applied_writes()):
            if revision == next_revision:
                yield HistoryViolation("order", f"revision {revision} was assigned twice", (write,))
            elif first is not None and write.began > (first.ended or 0):
                text = f"revision {revision} began after {first.revision} was acknowledged"
                yield HistoryViolation("order", text, (first, write))
            next_revision = revision
            if write.ended is not None and (first is None or write.ended < (first.ended or 0)):
                first = write

    def check_conditions(self) -> Iterator[HistoryViolation]:
        for entries in self.by_key.values():
            for before, entry in pairwise(entries):
                write = self.by_value.get((entry.key, entry.value))
                if write is None:
                    continue
                if write.kind == "update" and write.expected != before.revision:
                    text = f"update expected revision {write.expected}, not {before.revision}"
                    yield HistoryViolation("condition", text, (write,))
                if write.kind == "create" and not before.operation:
                    text = f"create succeeded, but the key had a value at {before.revision}"
                    yield HistoryViolation("condition", text, (write,))

    def check_reads(self) -> Iterator[HistoryViolation]:
        acked = _HighWaterMarks(self.history.operations)
        for read in self.history.operations:
            if read.kind != "get" or read.result != "ok":
                continue
            known = acked.before(read.key, read.began)
            if read.revision < known:
                text = f"a get found {read.revision or 'nothing'}, after {known} was known"
                yield HistoryViolation("stale", text, (read,))
            if not read.revision:
                continue
            entry = self.by_revision.get(read.revision)
            if entry is None and not self.may_be_dropped(read.key, read.revision):
                text = f"a get returned revision {read.revision}, which is not in the log"
                yield HistoryViolation("dirty", text, (read,))
            elif entry is not None and (entry.key, entry.value) != (read.key, read.value):
                text = f"a get returned {read.value!r} at {read.revision}, which is {entry}"
                yield HistoryViolation("dirty", text, (read,))

    def check_watch(self, watch: Watch) -> Iterator[HistoryViolation]:
        watcher = f"the watcher of {watch.client}"
        for before, after in pairwise(watch.seen):
            if after.revision <= before.revision:
                problem = (
                    "twice" if after.revision == before.revision else f"after {before.revision}"
                )
                yield HistoryViolation("watch", f"{watcher} got {after.revision} {problem}")
        if watch.end_marker_count != 1:
            text = f"{watcher} got the end-of-initial-values marker {watch.end_marker_count} times"
            yield HistoryViolation("watch", text)
        seen = {entry.revision: entry for entry in watch.seen}
        for entry in watch.seen:
            logged = self.by_revision.get(entry.revision)
            if logged is None and not self.may_be_dropped(entry.key, entry.revision):
                yield HistoryViolation(
                    "dirty", f"{watcher} got {entry}, which the log does not have"
                )
            elif logged is not None and logged != entry:
                yield HistoryViolation("dirty", f"{watcher} got {entry}, which is {logged}")
        for entry in watch.select(self.log):
            if entry.revision not in seen:
                yield HistoryViolation("watch", f"{watcher} never got {entry}")


class _HighWaterMarks:
    """The highest revision of each key that any client had observed, over time."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._ends: dict[str, list[int]] = {}
        self._highest: dict[str, list[int]] = {}
        completed = [op for op in operations if op.result == "ok" and op.ended is not None]
        for op in sorted(completed, key=lambda op: op.ended or 0):
            ends = self._ends.setdefault(op.key, [])
            highest = self._highest.setdefault(op.key, [])
            ends.append(op.ended or 0)
            highest.append(max(op.revision, highest[-1] if highest else 0))

    def before(self, key: str, timestamp: int) -> int:
        position = bisect_left(self._ends.get(key, []), timestamp)
        return self._highest[key][position - 1] if position else 0


def _is_written_by(entry: BucketEntry, write: Operation) -> bool:
    """Return whether the entry has this write's key, value and operation."""
    operation = _OPERATION_OF.get(write.kind, "")
    return (entry.key, entry.value, entry.operation) == (write.key, write.value, operation)


def _by_revision(pair: tuple[int, Operation]) -> int:
    return pair[0]
