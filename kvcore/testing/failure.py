"""A failed scenario and its report."""

import linecache
import traceback
from collections.abc import Sequence
from itertools import groupby
from pathlib import Path
from textwrap import fill, indent
from types import FrameType

from kvcore.player.page import render_page
from kvcore.sim.faults.nemesis import Fault
from kvcore.testing.recording import record_scenario
from kvcore.testing.run import ScenarioResult
from kvcore.testing.timeline import TimelineEntry

_LAST_EVENTS = 10
_EVENTS_AFTER_FAULT = 3
_LINE_LENGTH = 160
_FRAMEWORKS = ("kvcore", "asyncio", "nats", "_pytest")
NONDETERMINISM_TEXT = (
    "Two runs with the same seed and faults differed, so a replay may not fail. "
    "Look for state that outlives a run: a fixture, a file or a module variable. "
    "Create it inside the test, or name its package in simulate(reimport=[...])."
)


class NondeterminismWarning(UserWarning):
    """Two runs of a test with the same seed and faults differed."""


class ScenarioFailure:
    """A failure that `find_failure` found. Print it for a report, or pass it to `player`.

    Attributes:
        seed: The failing seed.
        error: The exception, with its traceback.
        faults: The shrunk schedule.
        timeline: Every fault, leader change and log line of the run.
        result: The run with the shrunk schedule.
        original_faults: The schedule before shrinking.
        shrink_runs: The number of runs spent on shrinking.
        is_repeatable: Whether a second run was identical.
    """

    def __init__(
        self,
        result: ScenarioResult,
        original_faults: list[Fault],
        shrink_runs: int,
        *,
        is_repeatable: bool,
    ) -> None:
        assert result.error is not None
        self.seed = result.seed
        self.error = result.error
        self.faults = result.faults
        self.timeline = result.timeline
        self.result = result
        self.original_faults = original_faults
        self.shrink_runs = shrink_runs
        self.is_repeatable = is_repeatable

    @property
    def schedule(self) -> str:
        """The faults as text, for `find_failure(faults=...)` and `pytest --sim-faults`."""
        return ", ".join(map(str, self.faults))

    @property
    def title(self) -> str:
        """The seed and the faults on one line."""
        return f"Seed {self.seed}: {self.schedule or 'no random faults'}"

    def __repr__(self) -> str:
        return f"{_format_error(self.error)}\n\n{self.format_run()}"

    def format_run(self) -> str:
        """Format the schedule and a short timeline, without the traceback."""
        count = len(self.faults)
        faults = {0: "no random faults", 1: "1 fault"}.get(count, f"{count} faults")
        before = len(self.original_faults)
        shrunk = f" (shrunk from {before})" if count < before else ""
        ending = ", timed from the start of inject_faults:" if count else "."
        lines = [f"Seed {self.seed} fails with {faults}{shrunk}{ending}"]
        lines += [f"  {fault}" for fault in self.faults]
        if crash_loop := self.result.crash_loop:
            lines += ["", f"{crash_loop.process} was in a crash loop. Its last error:"]
            lines.append(indent(_format_error(crash_loop.error), "  "))
        lines += [
            "",
            "Timeline (seconds since the cluster started):",
            *format_timeline(self.timeline),
        ]
        if not self.is_repeatable:
            lines += ["", fill(f"Warning: {NONDETERMINISM_TEXT}", 88)]
        return "\n".join(lines)

    def save(self, path: str | Path) -> None:
        """Save the run as a player page: one HTML file that works offline."""
        page = render_page(record_scenario(self.result).part(), self.title)
        Path(path).write_text(page, "utf-8", errors="replace")


def is_user_frame(frame: FrameType) -> bool:
    """Return whether a frame belongs to the test or the application."""
    return frame.f_globals.get("__name__", "").partition(".")[0] not in _FRAMEWORKS


def _format_error(error: BaseException) -> str:
    """Format a traceback without directories or cell numbers, which differ between kernels."""
    lines = ["".join(traceback.format_exception_only(error)).rstrip()]
    for frame, number in traceback.walk_tb(error.__traceback__):
        if is_user_frame(frame):
            code = frame.f_code
            is_file = frame.f_globals.get("__file__") == code.co_filename
            place = f" ({Path(code.co_filename).name}:{number})" if is_file else ""
            source = linecache.getline(code.co_filename, number).strip()
            lines.append(f"  in {code.co_name}{place}: {source}")
    if isinstance(error, BaseExceptionGroup):
        lines += [indent(_format_error(inner), "  ") for inner in error.exceptions]
    return "\n".join(lines)


def format_timeline(entries: Sequence[TimelineEntry]) -> list[str]:
    """Format every fault with its context, each source's last event, and the end of the run."""
    shown = _select_events(entries)
    lines = []
    for is_shown, group in groupby(range(len(entries)), shown.__contains__):
        indexes = list(group)
        if is_shown or len(indexes) == 1:
            lines += [_format_entry(entries[index]) for index in indexes]
        else:
            lines.append(f"{'...':>8}  ({len(indexes):,} more events)")
    return lines


def _select_events(entries: Sequence[TimelineEntry]) -> set[int]:
    shown = set(range(len(entries))[-_LAST_EVENTS:])
    latest: dict[str, int] = {}
    first_errors: dict[str, int] = {}
    for index, entry in enumerate(entries):
        if entry.kind == "fault":
            shown.update(range(index - 1, index + _EVENTS_AFTER_FAULT + 1))
            shown.add(latest.get(entry.source, index))  # what the target was doing
        elif entry.kind == "error":
            first_errors.setdefault(entry.source, index)
        if entry.kind != "leader":
            latest[entry.source] = index
    return shown.union(latest.values(), first_errors.values())


def _format_entry(entry: TimelineEntry) -> str:
    text = str(entry).rstrip()
    line = text.partition("\n")[0][:_LINE_LENGTH]
    return line if line == text else f"{line} ..."
