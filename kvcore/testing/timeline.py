"""The timeline of a scenario: faults, leader changes and the output of each process."""

import math
from collections.abc import Callable
from typing import Literal, TypeAlias

from kvcore.sim.tracing.fault_text import FAULT_KINDS, NETWORK_KINDS, STATUS_TEXTS, FaultDescriber
from kvcore.structs import FrozenStruct
from kvcore.trace import Trace
from kvcore.verify.event_echo import echo

TimelineKind: TypeAlias = Literal["fault", "leader", "process", "log", "error", "failure"]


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
        self._faults = FaultDescriber()

    def record(self, kind: TimelineKind, source: str, text: str, *, is_mild: bool = False) -> None:
        """Add an event at the current time. A mild fault doesn't excuse an application's crash."""
        if self._is_open:
            self.entries.append(TimelineEntry(self._clock(), kind, source, text))
            echo(self.entries[-1])
            if kind == "fault" and not is_mild:
                self.note_fault()

    def note_fault(self) -> None:
        """Note that a fault begins, after which an application may crash."""
        self.first_fault_time = min(self.first_fault_time, self._clock())

    def record_trace(self, trace: Trace) -> None:
        """Add a trace record if it starts or ends a fault, or is a leader change."""
        if trace.kind == "role" and trace.fields["role"] == "leader":
            self.record("leader", trace.server, f"became leader of {trace.fields['group']}")
        elif trace.kind in FAULT_KINDS and (fault := self._faults.describe(trace)).text:
            is_mild = trace.kind not in (*STATUS_TEXTS, *NETWORK_KINDS)
            self.record("fault", fault.server or "network", fault.text, is_mild=is_mild)

    def close(self) -> None:
        """Ignore further events, such as those of the teardown."""
        self._is_open = False
