"""Write trace records on behalf of one server."""

from kvcore.jetstream.clocks import Clock
from kvcore.trace import DetailedSink, Field, Sink, Trace, ignore, is_quiet


class Tracer:
    """Emits trace records, adding the time and the server name to each."""

    def __init__(self, server_name: str, clock: Clock, sink: Sink) -> None:
        self._server_name = server_name
        self._clock = clock
        self._sink = sink
        self.is_quiet = is_quiet(sink)
        self._details = sink.details if isinstance(sink, DetailedSink) else ignore
        self.has_details = self._details is not ignore

    def record(self, kind: str, /, **fields: Field) -> None:
        """Send one trace record to the trace sink."""
        self._sink(Trace(self._clock.now, self._server_name, kind, fields))

    def record_detail(self, kind: str, /, **fields: Field) -> None:
        """Send one record to the sink's `details`; see `DetailedSink`."""
        self._details(Trace(self._clock.now, self._server_name, kind, fields))
