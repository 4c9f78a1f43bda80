"""Error reporting, result conversion and CPU limits for learner code that runs inside a server.

A server can run custom consensus (`raft/custom.py`). The simulator also accepts a custom store
(`jetstream/stream/custom.py`), log (`storage/custom.py`) or Raft rule (`sim/hosts/views.py`). An
exception, invalid result or infinite loop stops only that server, with a `CustomCodeError`.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from traceback import walk_tb
from types import FrameType, TracebackType
from typing import Any

from kvcore.portable import has_timer_signals, timer_signal

LIMIT_SECONDS = 5.0  # CPU time that custom code may use per event


class CustomCodeError(Exception):
    """Custom code raised an exception or violated its contract. The message says where.

    `kind` identifies the mistakes for which a check has a hint, such as "exception".
    """

    def __init__(self, message: str = "", kind: str = "") -> None:
        super().__init__(message)
        self.kind = kind


@contextmanager
def custom_code(*allowed: type[Exception]) -> Iterator[None]:
    """Convert exceptions other than `allowed` to a `CustomCodeError` with the failing line.

    Its traceback ends in the learner's frames, so that a post-mortem debugger opens there.
    """
    __tracebackhide__ = True
    try:
        yield
    except Exception as error:
        if isinstance(error, (*allowed, CustomCodeError)):
            raise
        own = filter_traceback(error.__traceback__, _is_learner_frame)
        *_, (frame, line) = walk_tb(own or error.__traceback__)
        text = f"{frame.f_code.co_qualname}, line {line}: {type(error).__name__}: {error}"
        raise CustomCodeError(text, "exception").with_traceback(own) from None


def filter_traceback(
    traceback: TracebackType | None, keep: Callable[[FrameType], bool]
) -> TracebackType | None:
    """Return a copy of a traceback with only the frames that `keep` accepts, or None."""
    entries = []
    while traceback is not None:  # Not recursive, because the error may be a RecursionError.
        entries.append(traceback)
        traceback = traceback.tb_next
    copy = None
    for entry in reversed(entries):
        if keep(entry.tb_frame):
            copy = TracebackType(copy, entry.tb_frame, entry.tb_lasti, entry.tb_lineno)
    return copy


def from_numpy(value: Any, depth: int = 3) -> Any:
    """Convert NumPy scalars and arrays to built-in types, without importing NumPy.

    Built-in containers are searched `depth` levels deep, and copied only if an item changes.
    """
    kind = type(value)
    if kind.__module__ == "numpy" and hasattr(value, "tolist"):
        return value.tolist()
    if not depth or kind not in (tuple, list, set, dict):
        return value
    items = list(value.values() if kind is dict else value)
    converted = [from_numpy(item, depth - 1) for item in items]
    if all(new is old for new, old in zip(converted, items, strict=True)):
        return value
    return kind(zip(value, converted, strict=True) if kind is dict else converted)


def _is_learner_frame(frame: FrameType) -> bool:
    """Return whether the frame is outside kvcore and the standard library."""
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    return package != "kvcore" and package not in sys.stdlib_module_names


@contextmanager
def limit_cpu_time(seconds: float) -> Iterator[None]:
    """Raise TimeoutError inside the block once it has used `seconds` of CPU time.

    The limit relies on signals, so it has no effect on Windows or outside the main thread.
    """

    def raise_timeout(_number: int, _frame: FrameType | None) -> None:
        raise TimeoutError(f"still running after {seconds:g} s of CPU time")

    with timer_signal(raise_timeout, seconds, cpu=True) if has_timer_signals() else nullcontext():
        yield
