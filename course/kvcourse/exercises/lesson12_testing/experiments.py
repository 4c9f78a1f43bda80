"""Helpers and expected prediction outcomes for lesson 12."""

import re
from collections.abc import Mapping, Sequence
from textwrap import fill

from msgspec.structs import replace

from kvcore.lab import progress_file
from kvcore.lab.checks.feedback import print_message
from kvcore.lab.panels import render_prose, render_python, show_panel
from kvcore.lab.predictions import ExpectedOutcome
from kvcore.limits import MILLISECOND_NS, Nanos
from kvcore.sim.faults.nemesis import Fault
from kvcore.sim.faults.operations import History, Operation
from kvcore.trace import Trace
from kvcore.verify.fault_run import FaultRunResult
from kvcore.verify.linearizability import LinearizabilityReport, check_linearizability
from kvcore.viz.figure import Picture
from kvcore.viz.spacetime import TimelineCall, space_time_diagram
from kvcore.viz.timeline import timeline_of
from kvcourse.exercises.lesson12_testing.builds import CHANGES, assign_changes
from kvcourse.exercises.lesson12_testing.fault_runs import BUCKET

ASSUMPTIONS = ("not applied", "applied", "either")
_ENTRY = re.compile(r"BucketEntry\(revision=\d+, key='(.*?)', value=b'(.*?)', operation='(.*?)'\)")
_LINE_WIDTH = 74  # characters
_MARGIN_NS = 30 * MILLISECOND_NS
_TIMEOUT_NS = 200 * MILLISECOND_NS


def _name_failing_assumptions(verdicts: Mapping[str, LinearizabilityReport]) -> str:
    """Return which assumptions make the checker report a violation."""
    failures = [name for name in ASSUMPTIONS[:2] if verdicts[name].result == "invalid"]
    return {0: "neither", 2: "both"}.get(len(failures), "".join(failures))


def _format_fault_count(faults: Sequence[Fault]) -> str:
    return ("none", "one", "two", "all three")[len(faults)]


OUTCOMES = {
    "12.unknown": ExpectedOutcome("both", _name_failing_assumptions),
    "12.quiet": ExpectedOutcome(
        "nothing", lambda failures: "a violation" if failures else "nothing"
    ),
    "12.shrink": ExpectedOutcome("one", _format_fault_count),
}


def check_assuming(history: History, assumed: str) -> LinearizabilityReport:
    """Check a history under one of the `ASSUMPTIONS` about timed-out writes.

    "applied" means that each such write took effect before its timeout.
    """
    assert assumed in ASSUMPTIONS, assumed
    adjusted = History()
    for operation in history.operations:
        if operation.result != "unknown" or not operation.is_write or assumed == "either":
            adjusted.operations.append(operation)
        elif assumed == "applied":
            end = operation.began + _TIMEOUT_NS
            adjusted.operations.append(replace(operation, result="ok", ended=end))
    return check_linearizability(adjusted)


def show_run(run: FaultRunResult) -> None:
    """Print a run's faults, operation counts and first violation of each kind."""
    calls = run.history
    print_message(f"seed {run.seed}: {summarize_faults(run.faults)}")
    results = ", ".join(
        f"{calls.count(result)} {result}" for result in ("ok", "refused", "unknown")
    )
    print_message(f"  {len(calls.operations)} operations: {results}")
    first = {violation.kind: violation.text for violation in reversed(run.violations)}
    for kind in dict.fromkeys(violation.kind for violation in run.violations):
        text = f"✗ {kind}: {_ENTRY.sub(_format_entry, first[kind])}"
        print_message(fill(text, _LINE_WIDTH, initial_indent="  ", subsequent_indent="      "))
    if not first:
        print_message("  no violation")


def show_changes() -> None:
    """Show the line that each build changed, once 12b is passed or was attempted three times."""
    state = progress_file.exercise("12b")
    if not state.passed and state.attempts < progress_file.TRIES_COUNT:
        print_message("The changes unlock after you pass 12b or make three attempts.")
        return
    for build, name in assign_changes().items():
        change = CHANGES[name]
        effect = "a bug" if change.is_bug else "harmless"
        title = f"Build {build}: {name} in {change.function.__qualname__} ({effect})"
        diff = change.format_diff()
        show_panel(
            title,
            render_prose(change.explanation) + render_python(diff),
            text=f"{title}\n{change.explanation}\n{diff}",
            color="lost" if change.is_bug else "follower",
        )


def split_by_get(history: History) -> list[list[Operation]]:
    """Return a short register history for each get that returned a written value.

    It has the get, the write that it read, and the key's last three writes that were acked before
    the get began. All writes become puts. Values are unique, so every such excerpt of a
    linearizable history is linearizable.
    """
    excerpts = []
    puts = [replace(op, kind="put") for op in history.operations if op.is_write]
    for get in (op for op in history.operations if op.kind == "get" and op.result == "ok"):
        same_key = [put for put in puts if put.key == get.key]
        source = [put for put in same_key if put.value == get.value]
        acked = [put for put in same_key if put.result == "ok" and (put.ended or 0) < get.began]
        if source:
            excerpts.append(sorted({*source, *acked[-3:], get}, key=lambda op: op.number))
    return excerpts


def draw_violation(run: FaultRunResult) -> Picture:
    """Draw the counterexample's writes and the leaders at that time."""
    assert run.simulation is not None, "the run did not keep its simulation"
    records = run.simulation.records
    calls = check_linearizability(run.history).counterexample
    since = min(call.began for call in calls) - _MARGIN_NS
    until = max(call.ended or 0 for call in calls) + _MARGIN_NS
    servers = sorted({record.server for record in records if record.kind == "start"})
    received = [record for record in records if record.kind in {"receive", "send"}]
    operations = [_to_timeline_call(call, received, since) for call in calls if call.is_write]
    timeline = timeline_of(
        records,
        f"KV_{BUCKET}",
        servers=servers,
        since=since,
        until=until,
        operations=operations,
    )
    timeline = replace(timeline, messages=())
    return space_time_diagram(timeline, title="two clients, two leaders")


def _to_timeline_call(call: Operation, wire: Sequence[Trace], since: Nanos) -> TimelineCall:
    """Locate a write's request in the trace by its value, and the reply by its inbox."""
    value = f"{(call.value or b'').decode()}\r\n"
    request = next(record for record in wire if value in _get_text(record))
    inbox = _get_text(request).split()[2]
    reply = next(record for record in wire if record.kind == "send" and inbox in _get_text(record))

    def ms(moment: Nanos | None) -> float | None:
        return None if moment is None else (moment - since) / MILLISECOND_NS

    label = f"{call.kind} {call.key}: revision {call.revision}"
    start = (call.began - since) / MILLISECOND_NS
    return TimelineCall(
        call.client, request.server, start, ms(request.time), ms(reply.time), ms(call.ended), label
    )


def _get_text(record: Trace) -> str:
    return str(record.fields.get("text", ""))


def _format_entry(entry: re.Match[str]) -> str:
    """Format a log entry as the operation that wrote it."""
    key, value, operation = entry.groups()
    return f"{operation.lower() or 'put'} {key} {value}"


def summarize_faults(faults: Sequence[Fault]) -> str:
    """Return each fault's kind and target, without its timing."""
    labels = [f"{fault.name} {'leader' if fault.is_at_leader else 'any'}" for fault in faults]
    return ", ".join(labels) or "no fault"
