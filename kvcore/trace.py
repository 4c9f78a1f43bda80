"""Structured trace events, used by the server log, tests and diagrams.

A `Trace` has a time, a server, an event kind and named fields. The sans-I/O layers never log
directly; they call the `Sink` that was passed to them.

The same events at the same times produce identical records (`Trace.line`). Fields therefore keep
their call order, and never contain a memory address, the wall-clock time or a set.
"""

from collections.abc import Callable, Mapping
from typing import TypeAlias

from kvcore.limits import Nanos
from kvcore.structs import FrozenStruct

Field: TypeAlias = str | int | bool | None


class Trace(FrozenStruct):
    """One trace event on one server. `time` is in nanoseconds."""

    time: Nanos
    server: str
    kind: str
    fields: Mapping[str, Field]

    def line(self) -> str:
        """Format the record as one line, which is identical on every run with the same seed."""
        pairs = " ".join(f"{name}={value!r}" for name, value in self.fields.items())
        return f"{self.time} {self.server} {self.kind} {pairs}".rstrip()


def read_int(fields: Mapping[str, Field], name: str) -> int:
    """Return an integer field, or 0 if it is absent."""
    value = fields.get(name)
    return value if isinstance(value, int) else 0


Sink: TypeAlias = Callable[[Trace], None]


def ignore(_record: Trace) -> None:
    """Discard a trace record. This is the sink to use when tracing is disabled."""


# Event kinds that are logged even when tracing is disabled.
ALWAYS_LOGGED_KINDS = (
    "stream-reset",
    "removed-from-cluster",
    "server-refused",
    "replica-deleted",
    "disk",
    "disk-latency",
    "link-latency",
    "memory",
    "peer-oversize",
)


class FilteredSink(FrozenStruct):
    """A trace sink that forwards only records of the given kinds."""

    sink: Sink
    kinds: tuple[str, ...] = ALWAYS_LOGGED_KINDS

    def __call__(self, record: Trace) -> None:
        """Forward the record if its kind is selected."""
        if record.kind in self.kinds:
            self.sink(record)


class DetailedSink(FrozenStruct):
    """A trace sink that also requests details: the contents and effects of log entries.

    Details contain user data and are too verbose for the trace. Only the simulator collects them.
    """

    sink: Sink
    details: Sink

    def __call__(self, record: Trace) -> None:
        """Forward an ordinary record."""
        self.sink(record)


def is_quiet(sink: Sink) -> bool:
    """Return whether a sink discards frequent records, so the server can skip creating them."""
    return sink is ignore or isinstance(sink, FilteredSink)
