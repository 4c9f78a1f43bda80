"""Derive a bucket's history from the traffic of unmodified clients, and check it.

Each request is one operation, so a client's `create` can appear as a rejected create, a get and an
update. An operation lasts from when its request is sent until its reply arrives, even if the caller
has timed out by then.

The check does not cover watches, gets by revision or wildcard, the reasons for rejections, the
condition of a conditional delete, or entries that expire late.
"""

from collections.abc import Iterator
from typing import Any, cast

from msgspec.structs import replace

from kvcore import limits
from kvcore.jetstream.stream import publish_headers
from kvcore.limits import Nanos
from kvcore.nats.subject import has_wildcard, matches
from kvcore.sim.faults.operations import History, Operation, OperationKind
from kvcore.sim.network.exchange_recorder import Exchange
from kvcore.sim.simulation import Simulation
from kvcore.sim.tracing.kv_protocol import KeyRequest, parse_object, parse_reply, parse_request
from kvcore.verify.linearizability import MAX_STEPS, check_linearizability

_NO_MESSAGE_FOUND = 10037
_FIRST_SERVER_ERROR = 500
_STALE_GETS_ADVICE = (
    "The history is linearizable without the gets that NATS may serve stale. "
    "If your application tolerates stale reads, pass stale_gets=False. "
    "That leaves those gets unchecked, even one that reveals a lost write."
)


class UndecidableHistoryError(Exception):
    """The recorded traffic can neither prove nor disprove linearizability."""


def derive_history(simulation: Simulation, bucket: str, *, stale_gets: bool = True) -> History:
    """Return the operations of all clients on a bucket so far, ordered by start time.

    Args:
        simulation: The simulation that recorded the traffic.
        bucket: The bucket's name.
        stale_gets: Include the gets that may be stale by design: direct gets, and all gets
            in a cluster with `like="nats"`.

    Raises:
        UndecidableHistoryError: The recording has exceeded its size limits.
    """
    traffic = _BucketTraffic(simulation, bucket)
    history = History()
    for exchange, request in traffic.requests:
        if stale_gets or request.op != "get" or not _may_be_stale(simulation, exchange):
            operation = _convert_request(len(history.operations), exchange, request)
            if operation.is_write:
                operation = replace(operation, expires=traffic.find_expiry(exchange))
            history.operations.append(_add_outcome(operation, exchange))
    return history


def _may_be_stale(simulation: Simulation, get: Exchange) -> bool:
    configs = (host.config for host in simulation.hosts.values())
    return get.subject.startswith("$JS.API.DIRECT.") or any(
        config.cluster is not None and config.skips_read_index for config in configs
    )


def assert_linearizable(
    simulation: Simulation, bucket: str, *, stale_gets: bool = True, steps: int = MAX_STEPS
) -> None:
    """Check the history from `derive_history`, giving up after `steps` search steps.

    Raises:
        AssertionError: The history is not linearizable. The message has a minimal counterexample.
        UndecidableHistoryError: No operation succeeded, the search gave up, or the bucket was used
            in a way that the checker does not model.
    """
    failure = _find_failure(simulation, bucket, steps, stale_gets=stale_gets)
    if failure is None:
        return
    if stale_gets:
        remaining = _find_failure(simulation, bucket, steps, stale_gets=False)
        if remaining is None:
            failure = type(failure)(f"{failure}\n{_STALE_GETS_ADVICE}")
        elif isinstance(remaining, AssertionError):
            failure = remaining  # a stale read must not hide a worse violation
    raise failure


def _find_failure(
    simulation: Simulation, bucket: str, steps: int, *, stale_gets: bool
) -> AssertionError | UndecidableHistoryError | None:
    history = derive_history(simulation, bucket, stale_gets=stale_gets)
    prefix = f"Cannot check bucket {bucket!r} for linearizability"
    if not history.count("ok"):
        return UndecidableHistoryError(f"{prefix}: no operation on it has succeeded.")
    report = check_linearizability(history, steps=steps)
    if report.result == "valid":
        return None
    if report.result == "unknown":
        return UndecidableHistoryError(
            f"{prefix}: the search gave up after {steps:,} steps. Use a shorter run or more keys."
        )
    if reason := next(_BucketTraffic(simulation, bucket).find_unmodeled_changes(), None):
        return UndecidableHistoryError(f"{prefix}: {reason}, which may explain this:\n{report}")
    return AssertionError(f"Bucket {bucket!r} is not linearizable. Its history is {report}")


class _BucketTraffic:
    """The requests for one bucket's keys and for its stream."""

    def __init__(self, simulation: Simulation, bucket: str) -> None:
        traffic = simulation.loop.network.traffic
        if not traffic.is_complete:
            raise UndecidableHistoryError(
                "The recording of client traffic has exceeded its limits. Call "
                "simulation.loop.network.traffic.keep_everything() before the clients start."
            )
        self._bucket = bucket
        self._journal = simulation.journal
        self._exchanges = [*traffic.exchanges(), *traffic.plain_writes()]
        self.requests = [
            (exchange, request)
            for exchange in sorted(self._exchanges, key=lambda exchange: exchange.sent)
            if (request := parse_request(exchange.subject, exchange.headers, exchange.payload))
            and request.bucket == bucket
            and not (request.op == "get" and (request.key[:1] == "#" or has_wildcard(request.key)))
        ]
        self._configs = [config for _, config in self._find_stream_calls("CREATE", "UPDATE")]
        self._ttls = {config["max_age"] for config in self._configs if config.get("max_age")}
        self._purges = self._find_stream_calls("PURGE")

    def _find_stream_calls(self, *methods: str) -> list[tuple[Exchange, dict[str, Any]]]:
        """Return the stream API calls that may have taken effect, with their arguments."""
        subjects = [f"$JS.API.STREAM.{method}.KV_{self._bucket}" for method in methods]
        return [
            (exchange, parse_object(exchange.payload))
            for exchange in self._exchanges
            if exchange.subject in subjects
            and exchange.arrived is not None
            and not _is_rejected(exchange)
        ]

    def find_expiry(self, write: Exchange) -> Nanos | None:
        """Return the earliest time at which the server may remove a written entry."""
        times = [write.sent + ttl for ttl in (*self._ttls, _read_ttl(write)) if ttl > 0]
        for purge, options in self._purges:
            subjects = options.get("filter") or ">"
            is_earlier = purge.received is not None and purge.received < write.sent
            is_kept = bool(options.get("keep")) and subjects == write.subject
            if not (is_earlier or is_kept) and matches(subjects, write.subject):
                times.append(purge.sent)
        return min(times, default=None)

    def find_unmodeled_changes(self) -> Iterator[str]:
        """Describe the legitimate changes of keys that the checker would take for violations."""
        first_sent = self.requests[0][0].sent
        for call, _ in self._find_stream_calls("DELETE", "MSG.DELETE", "RESTORE"):
            if call.received is None or call.received > first_sent:
                yield f"{call.client} called {call.subject}"
        for config in self._configs:
            if config.get("mirror") or config.get("sources"):
                yield "it copies entries from another stream"
            if config.get("subject_transform"):
                yield "it transforms subjects"
            limit = max(config.get("max_msgs") or 0, config.get("max_bytes") or 0)
            if limit > 0 and config.get("discard") != "new":
                yield "it discards old entries when it is full"
        for exchange, _ in self.requests:
            if publish_headers.read_headers(exchange.headers).get(publish_headers.ROLLUP) == b"all":
                yield f"{exchange.client} rolled up the whole stream"
        yield from self._find_unmodeled_expiry()

    def _find_unmodeled_expiry(self) -> Iterator[str]:
        writes = [(write, request) for write, request in self.requests if _read_ttl(write) > 0]
        has_history = any(config.get("max_msgs_per_subject") != 1 for config in self._configs)
        for write, request in writes:
            if has_history and request.op not in ("create", "purge"):
                yield f"an older revision of {request.key} can reappear after a per-key TTL"
            if write.received is None and request.op in ("put", "update"):
                yield f"a write of {request.key} with a per-key TTL has an unknown outcome"
        if (writes or self._ttls) and self._journal.has_call("set_clock", "drift"):
            yield "a clock fault can make its entries expire early"


def _read_ttl(write: Exchange) -> Nanos:
    """Return a write's own TTL, which is positive only if it has one."""
    value = publish_headers.read_headers(write.headers).get(publish_headers.TTL, b"")
    return (publish_headers.read_ttl(value) or 0) * limits.SECOND_NS


def _convert_request(number: int, exchange: Exchange, request: KeyRequest) -> Operation:
    kind = cast("OperationKind", request.op)
    if kind in ("create", "update") and publish_headers.EXPECTED_SUBJECT in exchange.headers:
        kind = "put"  # the condition is about another key
    expected = (request.expected or 0) if kind == "update" else 0
    # Computation takes no virtual time, so a request is often sent at the instant of the previous
    # reply. The checker would take the two for concurrent, and accept a stale read. Only a
    # request that arrived without delay can have taken effect at that instant.
    began = exchange.sent if exchange.arrived == exchange.sent else exchange.sent + 1
    return Operation(number, exchange.client, kind, request.key, request.value, expected, began)


def _add_outcome(operation: Operation, exchange: Exchange) -> Operation:
    if exchange.arrived is None:
        return replace(operation, result="refused", error="has not reached a server")
    if exchange.received is None:
        return replace(operation, error="no reply")
    reply = parse_reply(exchange.answer_headers, exchange.answer)
    completed = replace(operation, ended=exchange.received, result="ok")
    if not operation.is_write and (reply.revision or _is_key_missing(exchange)):
        # Tombstones and expiry markers have no value; their revision identifies them.
        value = None if reply.is_tombstone else reply.value or None
        return replace(completed, revision=reply.revision or 0, value=value)
    if _is_rejected(exchange) or parse_object(exchange.answer).get("duplicate"):
        return replace(completed, result="refused", error=reply.error or "duplicate")
    if reply.revision:
        return replace(completed, revision=reply.revision)
    return replace(operation, error=reply.error or "unrecognized reply")


def _is_key_missing(get: Exchange) -> bool:
    # The code 404 alone could also mean that the stream was not found.
    error_code = _read_api_error(get).get("err_code")
    return error_code == _NO_MESSAGE_FOUND or get.answer_headers.startswith(b"NATS/1.0 404")


def _is_rejected(exchange: Exchange) -> bool:
    """Return whether the reply proves that the request had no effect. A server error does not."""
    code: int = _read_api_error(exchange).get("code", _FIRST_SERVER_ERROR)
    has_no_responders = exchange.answer_headers.startswith(b"NATS/1.0 503")
    return code < _FIRST_SERVER_ERROR or has_no_responders


def _read_api_error(exchange: Exchange) -> dict[str, Any]:
    error = parse_object(exchange.answer).get("error")
    return error if isinstance(error, dict) else {}
