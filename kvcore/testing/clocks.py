"""Make an application's clocks follow virtual time.

time-machine patches the wall clock inside the interpreter, which covers every way to read it. Where
that extension is unavailable, as in a browser, the functions and the `datetime` class are replaced.
"""

import copyreg
import datetime as dt
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime, tzinfo
from functools import partial
from typing import Any

from kvcore.limits import SECOND_NS, SIMULATION_START_NS, Nanos
from kvcore.sim.runtime.user_clocks import UserClock
from kvcore.testing.interception import CallRouter, find_router


def patch_clocks(router: CallRouter) -> None:
    """Patch the monotonic clocks and the wall clock until the router closes."""
    for name in ("monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns"):
        clock = UserClock(getattr(time, name))
        router.intercept(time, name, partial(clock.read_virtual, router.loop))
    wall_clock = UserClock(time.time_ns)

    def read_ns() -> Nanos:
        return SIMULATION_START_NS + int(wall_clock.read_virtual(router.loop))

    try:
        import time_machine
    except ImportError:
        _replace_wall_clock(router, read_ns)
        return

    def read_for_caller() -> Nanos:
        is_application = find_router(sys._getframe(1)) is not None  # noqa: SLF001
        return read_ns() if is_application else time_machine.escape_hatch.time.time_ns()

    # Travel affects the whole process, so it starts at the real time. Each clock read then
    # returns virtual time to application code, and real time to any other caller.
    traveler = router.enter_context(time_machine.travel(time.time()))
    traveler.time_ns = read_for_caller  # type: ignore[method-assign]


def _replace_wall_clock(router: CallRouter, read_ns: Callable[[], Nanos]) -> None:
    def convert(real: Callable[[float], object], seconds: float | None = None) -> object:
        return real(read_ns() / SECOND_NS if seconds is None else seconds)

    def format_time(real: Callable[..., str], pattern: str, moment: object = None) -> str:
        return real(pattern, moment or convert(time.localtime))

    router.intercept(time, "strftime", partial(format_time, time.strftime))
    router.intercept(time, "time_ns", read_ns)
    router.intercept(time, "time", lambda: read_ns() / SECOND_NS)
    for name in ("gmtime", "localtime"):
        router.intercept(time, name, partial(convert, getattr(time, name)))
    router.replace(dt, "datetime", _VirtualDatetime)
    # pickle looks a class up by name, and would reject the original.
    copyreg.pickle(datetime, lambda value: (_VirtualDatetime, tuple(value.__reduce_ex__(4)[1])))
    router.callback(copyreg.dispatch_table.pop, datetime, None)


class _VirtualDatetimeType(type):
    def __instancecheck__(cls, value: object) -> bool:
        return issubclass(type(value), datetime if cls is _VirtualDatetime else cls)


class _VirtualDatetime(datetime, metaclass=_VirtualDatetimeType):
    """A stand-in for the `datetime` class that creates ordinary instances."""

    def __new__(cls, *args: Any, **fields: Any) -> Any:
        return datetime.__new__(datetime if cls is _VirtualDatetime else cls, *args, **fields)

    @classmethod
    def now(cls, tz: tzinfo | None = None) -> Any:
        return cls.fromtimestamp(_read_callers_time(), tz)

    @classmethod
    def utcnow(cls) -> Any:
        return cls.fromtimestamp(_read_callers_time(), UTC).replace(tzinfo=None)


def _read_callers_time() -> float:
    router = find_router(sys._getframe(2))  # noqa: SLF001
    now: Nanos = router.substitutes[time, "time_ns"]() if router else time.time_ns()
    return now // 1000 / 1_000_000  # truncated to microseconds, as in `datetime.now`
