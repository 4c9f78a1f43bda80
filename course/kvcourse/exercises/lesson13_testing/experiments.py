"""Helpers for the experiments of lesson 13."""

import re
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from textwrap import fill

from msgspec.structs import replace

from kvcore.lab import progress_file
from kvcore.lab.checks.feedback import print_message
from kvcore.lab.panels import render_prose, render_python, show_panel
from kvcore.limits import MILLISECOND_NS
from kvcore.sim.faults.nemesis import Fault
from kvcore.sim.faults.operations import History
from kvcore.testing import ScenarioResult
from kvcore.verify.fault_run import FaultRunResult
from kvcore.verify.linearizability import LinearizabilityReport, check_linearizability
from kvcourse.exercises.lesson13_testing.builds import (
    CHANGES,
    assign_changes,
    describe_owner,
    select_builds,
)

ASSUMPTIONS = ("not applied", "applied", "either")
_ENTRY = re.compile(r"BucketEntry\(revision=\d+, key='(.*?)', value=b'(.*?)', operation='(.*?)'\)")
_LINE_WIDTH = 74  # characters
_TIMEOUT_NS = 200 * MILLISECOND_NS


def check_assuming(history: History, assumed: str) -> LinearizabilityReport:
    """Check a history under one of the `ASSUMPTIONS` about timed-out writes.

    "applied" means that each such write took effect before its timeout.
    """
    if assumed not in ASSUMPTIONS:
        raise ValueError(f"{assumed!r} is not one of {ASSUMPTIONS}")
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
    for build, name in assign_changes().items():
        if run.config.bug == CHANGES[name].apply:
            print_message(f"build {build} {describe_owner()}")
    print_message(f"seed {run.seed}: {_summarize_faults(run.faults)}")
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


def show_prints(run: ScenarioResult) -> None:
    """Print the output of a run's simulated processes, which otherwise only its timeline has."""
    for entry in run.timeline:
        if entry.kind == "log":
            print_message(f"seed {run.seed} {entry}")


def show_changes(report: Mapping[str, object] | None = None) -> None:
    """Show the line that each build changed, once 13b is passed or was attempted three times.

    The builds are those of the ID that `report` states, because a kernel restart forgets `%env`.
    """
    state = progress_file.exercise("13b")
    if not state.passed and state.attempts < progress_file.MIN_ATTEMPTS:
        print_message("The changes unlock after you pass 13b or make three attempts.")
        return
    student = (report or {}).get("student")
    with select_builds(student) if isinstance(student, str | int) else nullcontext():
        print_message(f"The builds {describe_owner()}:")
        changes = assign_changes()
    for build, name in changes.items():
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


def _format_entry(entry: re.Match[str]) -> str:
    """Format a log entry as the operation that wrote it."""
    key, value, operation = entry.groups()
    return f"{operation.lower() or 'put'} {key} {value}"


def _summarize_faults(faults: Sequence[Fault]) -> str:
    """Return each fault's kind and target, without its timing."""
    labels = [f"{fault.name} {'leader' if fault.is_at_leader else 'any'}" for fault in faults]
    return ", ".join(labels) or "no fault"
