"""Select the hint for a failed election test from the requests that the processes sent."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

from kvcore.limits import SECOND_NS, SIMULATION_START_NS
from kvcore.player.call_text import describe
from kvcore.sim.tracing.kv_protocol import parse_reply, parse_request
from kvcore.structs import FrozenStruct
from kvcore.testing import ScenarioResult
from kvcore.testing.timeline import TimelineEntry
from kvcourse.exercises.lesson14_leases.election_tests import (
    FAILOVER_SECONDS,
    RENEWAL_LOST,
    TTL_SECONDS,
    ElectionError,
    ExitError,
    ExpiredTenureError,
    NoLeaderError,
    NoLeaseError,
    RequestRateError,
    TokenError,
)
from kvcourse.exercises.lesson14_leases.job import STARTED
from kvcourse.exercises.lesson14_leases.leadership_diagram import EXPIRED, RENEWED

_REMOVALS = ("delete", "purge")


class _Write(FrozenStruct):
    process: str
    key: str
    op: str
    outcome: str
    time: float  # of its arrival, or else of its sending; seconds since the cluster started
    is_stored: bool  # even if the ack never reached the process


def diagnose(error: ElectionError, run: ScenarioResult, bucket_options: Mapping[str, Any]) -> str:
    """Return the hint key for the mistake that most likely caused `error`."""
    if isinstance(error, RequestRateError):
        return "never_sleeps"
    if isinstance(error, ExpiredTenureError):
        return "keeps_old_token"
    if isinstance(error, ExitError):
        if error.__cause__ is None:
            return "gives_up"
        return "dies_on_timeout" if isinstance(error.__cause__, TimeoutError) else "dies_on_error"
    faulty = {entry.source for entry in run.timeline if entry.kind == "fault"}
    if isinstance(error, NoLeaderError):
        if bucket_options["replicas"] < 3 and faulty.intersection(run.simulation.hosts):
            return "too_few_replicas"
    elif bucket_options["storage"] == "memory" and faulty.issuperset(run.simulation.hosts):
        return "memory_bucket"
    if isinstance(error, TokenError):
        return "token_not_monotonic"
    writes = sorted(_list_writes(run), key=lambda write: write.time)
    if len({write.key for write in writes}) > 1:  # The diagnoses below assume one key.
        return "several_keys"
    if isinstance(error, NoLeaderError):
        return _diagnose_no_leader(run, writes)
    return _find_overwrite(run, writes) or _diagnose_renewals(error, run, writes)


def find_lease_events(run: ScenarioResult) -> Iterator[TimelineEntry]:
    """Yield each stored write of the lease, and its expiry if no write followed within the TTL."""
    stored = sorted((w for w in _list_writes(run) if w.is_stored), key=lambda write: write.time)
    ends = [*(write.time for write in stored), run.seconds][1:]
    for write, end in zip(stored, ends, strict=True):
        if write.op not in _REMOVALS:
            yield TimelineEntry(write.time, "log", write.process, RENEWED)
            if (expiry := write.time + TTL_SECONDS) <= end:
                yield TimelineEntry(expiry, "log", write.process, EXPIRED)


def _list_writes(run: ScenarioResult) -> Iterator[_Write]:
    for exchange in run.simulation.requests():
        request = parse_request(exchange.subject, exchange.headers, exchange.payload)
        if request and request.op != "get":
            outcome = describe(exchange).outcome
            seconds = ((exchange.arrived or exchange.sent) - SIMULATION_START_NS) / SECOND_NS
            reply = parse_reply(exchange.answer_headers, exchange.answer)
            is_stored = exchange.answered is not None and reply.outcome == "ok"
            yield _Write(exchange.client, request.key, request.op, outcome, seconds, is_stored)


def _diagnose_no_leader(run: ScenarioResult, writes: Sequence[_Write]) -> str:
    if not any(entry.text.startswith(STARTED) for entry in run.timeline):
        return "never_leads"
    if any(write.time > run.seconds - (FAILOVER_SECONDS - TTL_SECONDS) for write in writes):
        return "retries_lost_lease"
    is_watching = any("CONSUMER.CREATE" in sent.subject for sent in run.simulation.requests())
    return "waits_for_delete_marker" if is_watching else "stops_asking"


def _find_overwrite(run: ScenarioResult, writes: Sequence[_Write]) -> str:
    """Return a hint key if a process replaced or removed another one's valid lease."""
    for held, write in pairwise(write for write in writes if write.outcome == "ok"):
        is_valid = held.op not in _REMOVALS and write.time - held.time < TTL_SECONDS - 0.1
        if is_valid and write.process != held.process:
            if write.op in _REMOVALS:
                return "unconditional_release"
            has_led = any(
                entry.source == write.process
                and entry.text.startswith(STARTED)
                and entry.time <= write.time
                for entry in run.timeline
            )
            return "unconditional_renewal" if has_led else "unconditional_acquire"
    return ""


def _has_started_without_ack(run: ScenarioResult, writes: Sequence[_Write]) -> bool:
    for start in (entry for entry in run.timeline if entry.text.startswith(STARTED)):
        earlier = [w for w in writes if w.process == start.source and w.time <= start.time]
        if not earlier or earlier[-1].outcome != "ok":
            return True
    return False


def _is_renewed_in_time(run: ScenarioResult, own: Sequence[_Write]) -> bool:
    times = [*(write.time for write in own), run.seconds]
    return all(later - earlier < TTL_SECONDS for earlier, later in pairwise(times))


def _diagnose_renewals(error: ElectionError, run: ScenarioResult, writes: Sequence[_Write]) -> str:
    if _has_started_without_ack(run, writes):
        return "leads_without_lease"
    own = [write for write in writes if write.process == error.process]
    has_released = any(write.op in _REMOVALS and write.is_stored for write in own[-1:])
    if has_released and isinstance(error, NoLeaseError):
        return "releases_before_stop"
    if not any(entry.kind == "fault" or entry.text == RENEWAL_LOST for entry in run.timeline):
        if all(write.outcome == "ok" for write in own) and _is_renewed_in_time(run, own):
            return "stops_while_holding"
        is_rejected_in_time = any(
            (last.outcome, write.outcome) == ("ok", "failed")
            and write.time - last.time < TTL_SECONDS
            for last, write in pairwise(own)
        )
        return "renews_with_old_revision" if is_rejected_in_time else "lease_lapses"
    if not isinstance(error, NoLeaseError):
        return ""
    return "ignores_rejection" if own[-1].outcome == "failed" else "ignores_timeout"
