"""The timeline of a scenario: faults, leader changes and the output of each process."""

import math
from collections.abc import Callable
from typing import Literal, TypeAlias

from kvcore.event_echo import echo
from kvcore.structs import FrozenStruct
from kvcore.trace import Trace

TimelineKind: TypeAlias = Literal["fault", "leader", "process", "log", "error", "failure"]
_SERVER_EVENTS = {
    "start": "restarted",
    "crash": "crashed",
    "pause": "paused",
    "resume": "resumed",
    "shut-down": "shut down",
    "power-cut": "lost power",
}


class TimelineEntry(FrozenStruct):
    """An event at `time` virtual seconds. `source` is a process, a server, "network" or "test"."""

    time: float
    kind: TimelineKind
    source: str
    text: str

    def __str__(self) -> str:
        return f"{self.time:8.3f}  {self.source:7} {self.text}"


class ScenarioTimeline:
    """Collects events until the scenario ends."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self.entries: list[TimelineEntry] = []
        self.first_fault_time = math.inf
        self._clock = clock
        self._is_open = True
        self._is_partitioned = False

    def record(self, kind: TimelineKind, source: str, text: str) -> None:
        """Add an event at the current time."""
        if self._is_open:
            self.entries.append(TimelineEntry(self._clock(), kind, source, text))
            echo(self.entries[-1])
            if kind == "fault":
                self.first_fault_time = min(self.first_fault_time, self._clock())

    def record_trace(self, trace: Trace) -> None:
        """Add a trace record if it is a server fault, a network fault or a leader change."""
        kind, fields = trace.kind, trace.fields
        if kind in _SERVER_EVENTS:
            self.record("fault", trace.server, _SERVER_EVENTS[kind])
        elif kind == "role" and fields["role"] == "leader":
            self.record("leader", trace.server, f"became leader of {fields['group']}")
        elif kind in ("partition", "cut"):
            self._is_partitioned = True
            sides = fields.get("groups") or f"{fields['sender']} -> {fields['to']}"
            self.record("fault", "network", f"partitioned: {sides}")
        elif kind == "heal" and self._is_partitioned:
            self._is_partitioned = False
            self.record("fault", "network", "partition healed")

    def close(self) -> None:
        """Ignore further events, such as those of the teardown."""
        self._is_open = False
