"""Decide whether a scenario fails: invariants, application errors and crash loops."""

import inspect
import math
import sys
import traceback
from collections.abc import Callable, Sequence
from types import TracebackType
from typing import NamedTuple

from kvcore.limits import SECOND_NS
from kvcore.sim.errors import NoTracebackError
from kvcore.sim.runtime.application import ApplicationProcess
from kvcore.sim.runtime.application_loop import ApplicationLoop, FailedFuture, Incarnation
from kvcore.testing.timeline import ScenarioTimeline

_POLL_NS = SECOND_NS // 10  # for invariants that depend on time or on the servers
_STARTUP_SECONDS = 1.0
_FATAL_IF_HANDLED = (AssertionError, NameError)
_PROGRAMMING_ERRORS = (NameError, AttributeError, TypeError, ImportError, SyntaxError)


class CrashLoop(NamedTuple):
    """A process that keeps crashing, and its latest exception."""

    process: str
    error: BaseException


class ScenarioMonitor:
    """Records the first failure of a scenario. `ended` completes when the scenario is over.

    `is_application_broken` is true if the failure is a crash loop or a dead background task.
    """

    def __init__(self, loop: ApplicationLoop) -> None:
        self.timeline = ScenarioTimeline(loop.time)
        self.error: BaseException | None = None
        self.ended = loop.create_future()
        self.is_application_broken = False
        self._loop = loop
        self._unretrieved: list[FailedFuture] = []
        self._invariants: list[tuple[Callable[[], object], str, TracebackType]] = []
        loop.after_step = self.check_invariants
        loop.on_error = self.report_unhandled
        loop.on_task_error = self.report_handled
        loop.on_output = self.report_output
        loop.on_unretrieved = self._report_unretrieved

    def end(self) -> None:
        """End the scenario. Later events and errors are ignored."""
        self.timeline.close()
        self._invariants, self._unretrieved = [], []
        if not self.ended.done():
            self.ended.set_result(None)

    def fail(self, error: BaseException, source: str = "test") -> None:
        """End the scenario with an error, unless it has already ended."""
        if not self.ended.done():
            self.error = error
            self.timeline.record("failure", source, f"FAILED: {summarize_error(error)}")
            self.end()

    def report_handled(self, error: BaseException, owner: Incarnation) -> None:
        """Fail on an assertion or an undefined name, even though the application may handle it."""
        if fatal := _find_fatal_error(error, _FATAL_IF_HANDLED):
            self.fail(fatal, owner.name)

    def report_output(
        self, text: str, owner: Incarnation, logged: BaseException | None = None
    ) -> None:
        """Record a line, and treat an error that it logs or names as in `report_handled`."""
        error = logged or sys.exception()
        fatal = _find_fatal_error(error, _FATAL_IF_HANDLED) if error else None
        # An assertion's text depends on pytest's verbosity, so it would change the digest.
        if logged and not fatal:
            text += f" ({summarize_error(logged)})"
        self.timeline.record("log", owner.name, text)
        # Other output while handling an error is no evidence: the application may expect it.
        if fatal and (logged or type(fatal).__name__ in text):
            self.fail(fatal, owner.name)

    def report_unhandled(self, error: BaseException, owner: Incarnation | None) -> None:
        """Log an application's error, or fail if a restart can't fix it or the test raised it."""
        source = owner.name if owner else "test"
        fatal_types = (AssertionError, *_PROGRAMMING_ERRORS) if owner else (Exception,)
        if fatal := _find_fatal_error(error, fatal_types):
            self.fail(fatal, source)
        else:
            self.timeline.record("error", source, f"raised {summarize_error(error)}")

    def _report_unretrieved(self, failed: FailedFuture) -> None:
        owner, error = failed.owner, failed.error
        source = owner.name if owner else "test"
        if fatal := _find_fatal_error(error, (AssertionError, *_PROGRAMMING_ERRORS)):
            self.fail(fatal, source)
        elif isinstance(error, Exception):
            self.timeline.record("error", source, f"{failed.name} raised {summarize_error(error)}")
            is_expected = owner is not None and self.timeline.first_fault_time < math.inf
            if not is_expected and not _is_client_internal(error):
                self._unretrieved.append(failed)  # the code may still await it later

    def check_background_tasks(self) -> None:
        """Fail if a task died unnoticed: one of the test's, or an application's before a fault."""
        for failed in self._unretrieved:
            owner = failed.owner
            if failed.is_retrieved or (owner and owner.is_dead):
                continue
            source, when = (owner.name, " before any fault") if owner else ("test", "")
            note = f"In {source}, {failed.name} raised this{when}, and no code awaited it."
            failed.error.add_note(note)
            self._fail_as_broken(failed.error, source)

    def _fail_as_broken(self, error: BaseException, source: str) -> None:
        self.is_application_broken |= not self.ended.done()
        self.fail(error, source)

    def add_invariant(
        self, predicate: Callable[[], object], message: str, origin: TracebackType
    ) -> None:
        """Check a predicate from now on. A violation is reported at `origin`."""
        self._invariants.append((predicate, message, origin))
        if len(self._invariants) == 1:
            self._poll()
        else:
            self.check_invariants()

    def _poll(self) -> None:
        self.check_invariants()
        if self._invariants:
            self._loop.at(self._loop.now + _POLL_NS, self._poll)

    def check_invariants(self) -> None:
        """Fail if an invariant is false or raises an exception."""
        for predicate, message, origin in self._invariants:
            try:
                if not _evaluate(predicate):
                    self.fail(AssertionError(message).with_traceback(origin))
            except Exception as error:  # noqa: BLE001 - becomes the scenario's result
                self.fail(error)

    def check_application_ran(self, processes: Sequence[ApplicationProcess]) -> None:
        """Fail if no instance of an application got to run, which would make the test vacuous."""
        first = processes[0]
        if all(process.status == "up" and process.uptimes == [0] for process in processes):
            hint = "After sim.spawn(), await sim.inject_faults() or asyncio.sleep()."
            self.fail(RuntimeError(f"The test ended before {first.name} could run. {hint}"))
        self.check_crash_loop(processes)

    def check_crash_loop(self, processes: Sequence[ApplicationProcess]) -> None:
        """Fail if all instances of an application crashed before any fault and never recovered."""
        first = processes[0]
        if all(map(self._is_crash_looping, processes)):
            _, error = first.crashes[0]
            if not isinstance(error, Exception):
                error = RuntimeError(f"{first.name} exited with {error!r}")
            error.add_note(f"{first.name} crashed before any fault, and never recovered.")
            self._fail_as_broken(error, first.name)

    def _is_crash_looping(self, process: ApplicationProcess) -> bool:
        if not process.crashes or process.crashes[0][0] >= self.timeline.first_fault_time:
            return False
        uptimes = process.uptimes
        has_recovered = process.has_finished or max(uptimes) > 2 * uptimes[0] + _STARTUP_SECONDS
        return not has_recovered and (len(process.crashes) > 1 or uptimes[0] < _STARTUP_SECONDS)


def find_crash_loop(processes: Sequence[ApplicationProcess], now: float) -> CrashLoop | None:
    """Return the first process that is still crashing repeatedly, whatever the cause."""
    for process in processes:
        if len(process.crashes) >= 3:
            (first, _), (second, _), (last, error) = process.crashes[-3:]
            if now - last <= min(second - first, last - second) + _STARTUP_SECONDS:
                return CrashLoop(process.name, error)
    return None


def summarize_error(error: BaseException) -> str:
    """Return an exception's type and the first line of its message."""
    return ": ".join([type(error).__name__, *str(error).splitlines()[:1]])


def _evaluate(predicate: Callable[[], object]) -> bool:
    value = predicate()
    if inspect.iscoroutine(value):
        value.close()
        raise TypeError("An invariant can't be async. Assert in a task or a process instead.")
    if value is None or _is_always_true(value):
        raise TypeError(f"An invariant must return True or False, but it returned {value!r}.")
    return bool(value)


def _is_always_true(value: object) -> bool:
    """Detect a missing call, a missing `all()`, and a message inside the lambda's parentheses."""
    match value:
        case [bool(), *_]:
            return True
    return inspect.isgenerator(value) or inspect.isroutine(value)


def _find_fatal_error(
    error: BaseException, fatal_types: tuple[type[Exception], ...]
) -> BaseException | None:
    if isinstance(error, BaseExceptionGroup):
        found = (_find_fatal_error(inner, fatal_types) for inner in error.exceptions)
        return next(filter(None, found), None)
    # pytest.fail() and pytest.raises() raise a BaseException.
    if isinstance(error, NoTracebackError) or hasattr(error, "pytrace"):
        return error
    return error if isinstance(error, fatal_types) and not _is_client_internal(error) else None


def _is_client_internal(error: BaseException) -> bool:
    """Return whether an error involves only the client's own tasks, which faults can break."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    modules = [frame.f_globals.get("__name__", "") for frame in frames]
    # A TypeError here comes from calling a user's callback that has the wrong signature.
    return (
        bool(modules)
        and not isinstance(error, TypeError)
        and all(module.startswith(("nats.", "asyncio.")) for module in modules)
    )
