"""Record key-value operations inside the client, which works the same on every backend.

The network alone would not do: only the client knows when it gave up waiting.
"""

import asyncio
import itertools
from collections import deque
from collections.abc import Callable, Mapping
from functools import wraps
from typing import Any

from msgspec import Struct
from nats import errors
from nats.aio.client import Client

from kvcore import limits
from kvcore.cluster.replicas import INTERNAL_CLIENT
from kvcore.dataframes import decode_text
from kvcore.sim.errors import WRONG_LOOP_MESSAGE, NotSupportedError, SimulationStalled
from kvcore.sim.tracing.kv_protocol import KEY_NOT_FOUND, KeyReply, parse_reply, parse_request

_MAX_INSTANT_FAILURES = 10_000  # failures at one virtual instant
# After these errors the request has certainly reached no stream.
_DEFINITE_ERRORS = (
    errors.NoRespondersError,
    errors.MaxPayloadError,
    errors.BadSubjectError,
    errors.ConnectionClosedError,
    errors.ConnectionDrainingError,
    errors.OutboundBufferLimitError,
)


class OperationRow(Struct, kw_only=True):
    """One row of `Cluster.operations`, which documents the fields."""

    start: float
    end: float | None = None
    latency: float | None = None
    client: str
    server: str
    bucket: str
    op: str
    key: str
    value: str | None
    revision: int | None = None
    outcome: str = "unknown"
    error: str | None = None

    def finish(self, end: float, reply: KeyReply) -> None:
        """Record the result. As in nats-py, a get that finds a tombstone fails."""
        self.end = end
        self.latency = end - self.start
        self.revision = reply.revision
        result = KEY_NOT_FOUND if reply.is_tombstone else reply
        self.outcome, self.error = result.outcome, result.error
        if result.value is not None:
            self.value = _preview(result.value)


class OperationLog:
    """The newest operations of a cluster's clients, ordered by start time."""

    def __init__(
        self, clock: Callable[[], float], describe_cluster: Callable[[], str] = str
    ) -> None:
        self.clock = clock
        self.describe_cluster = describe_cluster
        self.rows: deque[OperationRow] = deque(maxlen=limits.MAX_RECORDED_OPERATIONS)
        self.client_numbers = itertools.count(1)

    @property
    def complete_since(self) -> float:
        """The time in seconds before which operations may have been discarded."""
        return self.rows[0].start if len(self.rows) == self.rows.maxlen else 0.0


class RecordingClient(Client):  # type: ignore[misc]
    """A nats-py client that logs its key-value requests and rejects calls from another loop."""

    def __init__(self, log: OperationLog) -> None:
        super().__init__()
        self._log = log
        self.describe_cluster = log.describe_cluster
        self._label = ""
        self._failed_at: float | None = None
        self._instant_failures = 0
        self._own_loop = asyncio.get_running_loop()

    @wraps(Client.request)
    async def request(
        self,
        subject: str,
        payload: bytes = b"",
        timeout: float = 0.5,  # noqa: ASYNC109 - nats-py's signature
        old_style: bool = False,
        headers: dict[str, Any] | None = None,
    ) -> Any:
        __tracebackhide__ = True
        self._check_loop()
        row = self._begin(subject, headers, payload)
        if row is None:
            return await super().request(subject, payload, timeout, old_style, headers)
        try:
            reply = await super().request(subject, payload, timeout, old_style, headers)
        except _DEFINITE_ERRORS as error:
            row.finish(self._log.clock(), KeyReply("failed", error=type(error).__name__))
            self._check_busy_loop(row)
            raise
        except (errors.Error, asyncio.CancelledError) as error:
            row.finish(self._log.clock(), KeyReply("unknown", error=type(error).__name__))
            raise
        row.finish(self._log.clock(), parse_reply(_encode_headers(reply.headers), reply.data))
        return reply

    @wraps(Client.publish)
    async def publish(self, *args: Any, **options: Any) -> None:
        self._check_loop()
        await super().publish(*args, **options)

    @wraps(Client.subscribe)
    async def subscribe(self, *args: Any, **options: Any) -> Any:
        self._check_loop()
        return await super().subscribe(*args, **options)

    @wraps(Client.flush)
    async def flush(self, *args: Any, **options: Any) -> None:
        self._check_loop()
        await super().flush(*args, **options)

    def _check_loop(self) -> None:
        # Otherwise the call would time out here, and take effect when its own loop runs again.
        if asyncio.get_running_loop() is not self._own_loop:
            raise NotSupportedError(WRONG_LOOP_MESSAGE)

    def _check_busy_loop(self, row: OperationRow) -> None:
        # Such a loop never yields, so the event loop's own stall detection cannot see it.
        self._instant_failures = self._instant_failures + 1 if row.start == self._failed_at else 0
        self._failed_at = row.end
        if self._instant_failures == _MAX_INSTANT_FAILURES:
            self._instant_failures = 0
            raise SimulationStalled(
                f"Every request fails at once with {row.error}, so virtual time stands still. "
                "Add `await asyncio.sleep(0.01)` to the loop, or connect a new client."
            )

    def _begin(
        self, subject: str, headers: Mapping[str, Any] | None, payload: object
    ) -> OperationRow | None:
        name = self.options.get("name")
        if name == INTERNAL_CLIENT or not isinstance(payload, bytes | bytearray):
            return None
        request = parse_request(subject, _encode_headers(headers), bytes(payload))
        if request is None:
            return None
        self._label = self._label or name or f"client {next(self._log.client_numbers)}"
        row = OperationRow(
            start=self._log.clock(),
            client=self._label,
            server=self._server_info.get("server_name", ""),
            bucket=request.bucket,
            op=request.op,
            key=request.key,
            value=None if request.value is None else _preview(request.value),
        )
        self._log.rows.append(row)
        return row


def _preview(value: bytes) -> str:
    return decode_text(value[: limits.MAX_OPERATION_VALUE_BYTES])


def _encode_headers(headers: Mapping[str, Any] | None) -> bytes:
    if not headers:
        return b""
    # Joined rather than formatted: nats-py's names are enum members that format as "Header.X".
    lines = [": ".join((name, str(value))) for name, value in headers.items()]
    return "\r\n".join([f"NATS/1.0 {headers.get('Status', '')}", *lines]).encode()
