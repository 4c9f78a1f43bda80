"""Send the output of application processes to the timeline, and detect the errors that they log.

Records of `logging`, loguru and structlog are taken before they reach the application's handlers,
sinks or processors, which all processes and runs would share. Other libraries are covered by what
they print, and by their use of the `traceback` module.
"""

import logging
import sys
import traceback
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial, partialmethod
from typing import Any, TextIO, TypeAlias
from weakref import WeakKeyDictionary

from kvcore.sim.runtime.application_loop import OWNER, ApplicationLoop, Incarnation
from kvcore.sim.runtime.loop import get_virtual_loop
from kvcore.testing.monitor import ScenarioMonitor, summarize_error

Wrap: TypeAlias = Callable[[Any, str, Callable[[Any], object]], None]


def capture_output(monitor: ScenarioMonitor, stack: ExitStack, wrap: Wrap) -> None:
    """Capture output until `stack` closes. `wrap` replaces an attribute, given its original."""
    if loguru := sys.modules.get("loguru"):
        _capture_loguru(loguru, monitor, stack, wrap)
    if structlog := sys.modules.get("structlog"):
        _capture_structlog(structlog, monitor, wrap)
    for name in ("stdout", "stderr"):
        wrap(sys, name, _ProcessOutput)
    wrap(logging.Logger, "callHandlers", lambda real: partialmethod(_log, real, monitor))
    # With a handler in place, an application's basicConfig() does nothing.
    wrap(logging.root, "handlers", lambda real: [*real] or [logging.lastResort])
    stack.callback(logging.root.setLevel, logging.root.level)
    logging.root.setLevel(min(logging.root.level, logging.INFO))
    wrap(
        traceback.TracebackException,
        "__init__",
        lambda real: partialmethod(_report_formatted_error, real, monitor),
    )


class _ProcessOutput:
    """A text stream that sends the lines of application processes to the timeline.

    It is not tied to one run, because a module may keep the stream that it finds on import.
    """

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._partial_lines: WeakKeyDictionary[Incarnation, str] = WeakKeyDictionary()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def write(self, text: str) -> int:
        owner, loop = OWNER.get(), get_virtual_loop()
        if owner is None or not isinstance(loop, ApplicationLoop):
            return self._stream.write(text)
        *lines, self._partial_lines[owner] = (self._partial_lines.get(owner, "") + text).split("\n")
        for line in filter(None, lines):
            loop.on_output(line, owner)
        return len(text)


def _report_formatted_error(
    formatter: object, real: Any, monitor: ScenarioMonitor, *args: Any, **options: Any
) -> None:
    real(formatter, *args, **options)
    error = args[1] if len(args) > 1 else options["exc_value"]
    # `_seen` marks a chained exception, which the application has converted to another error.
    if (owner := OWNER.get()) and "_seen" not in options:
        monitor.report_handled(error, owner)


def _log(
    logger: logging.Logger, real: Any, monitor: ScenarioMonitor, record: logging.LogRecord
) -> None:
    if OWNER.get() is None:
        real(logger, record)
    else:
        _report_record(monitor, record, {})


def _report_record(
    monitor: ScenarioMonitor, record: logging.LogRecord, fields: Mapping[str, object]
) -> None:
    try:
        pairs = [f"{name}={fields[name]!r}" for name in sorted(fields)]
        text = " ".join([record.getMessage(), *pairs])
    except Exception as error:  # noqa: BLE001 - as in `logging`, a bad log call must not raise
        call = repr(record.msg) if isinstance(record.msg, str) else type(record.msg).__name__
        text = f"malformed log call {call}: {summarize_error(error)}"
    owner = OWNER.get()
    assert owner is not None
    logged = record.exc_info[1] if record.exc_info else None
    monitor.report_output(f"{record.levelname} {text}", owner, logged)


def _make_record(level: str, message: object, args: object, exc_info: object) -> logging.LogRecord:
    if isinstance(exc_info, BaseException):
        exc_info = (type(exc_info), exc_info, exc_info.__traceback__)
    elif exc_info and not isinstance(exc_info, tuple):
        exc_info = sys.exc_info()
    return logging.makeLogRecord(
        {"levelname": level, "msg": message, "args": args, "exc_info": exc_info}
    )


def _capture_loguru(loguru: Any, monitor: ScenarioMonitor, stack: ExitStack, wrap: Wrap) -> None:
    def emit(handler: object, real: Any, entry: Any, *args: object) -> None:
        if handler is not timeline_handler and OWNER.get() is None:
            real(handler, entry, *args)
        elif handler is timeline_handler and OWNER.get():
            record = _make_record(entry["level"].name, entry["message"], (), entry["exception"])
            _report_record(monitor, record, entry["extra"])

    def add(logger: object, real: Any, *args: object, **options: object) -> object:
        return timeline_id if OWNER.get() else real(logger, *args, **options)

    def remove(logger: object, real: Any, handler_id: int | None = None) -> None:
        for each in list(core.handlers) if handler_id is None else [handler_id]:
            if OWNER.get() is None and each != timeline_id:
                real(logger, each)

    # loguru drops a record unless some sink accepts its level.
    core = loguru.logger._core  # noqa: SLF001 - no public way to list the sinks
    timeline_id = loguru.logger.add(lambda _: None, level=min(core.min_level, logging.INFO))
    stack.callback(loguru.logger.remove, timeline_id)
    timeline_handler = core.handlers[timeline_id]
    wrap(type(timeline_handler), "emit", partial(partialmethod, emit))
    wrap(type(loguru.logger), "add", partial(partialmethod, add))
    wrap(type(loguru.logger), "remove", partial(partialmethod, remove))


def _capture_structlog(structlog: Any, monitor: ScenarioMonitor, wrap: Wrap) -> None:
    def log(logger: Any, real: Any, method: str, /, event: object = None, **values: Any) -> object:
        if OWNER.get() is None:
            return real(logger, method, event, **values)
        level = "ERROR" if method == "exception" else method.upper()
        target = logger._logger  # noqa: SLF001 - documented for custom wrappers
        number = logging.getLevelNamesMapping().get(level, logging.INFO)
        if not isinstance(target, logging.Logger) or target.isEnabledFor(number):
            context = structlog.contextvars.get_contextvars()
            fields = {**context, **structlog.get_context(logger), **values}
            exc_info = fields.pop("exc_info", method == "exception")
            record = _make_record(level, event, fields.pop("positional_args", ()), exc_info)
            _report_record(monitor, record, fields)
        return None

    wrap(structlog.BoundLoggerBase, "_proxy_to_logger", partial(partialmethod, log))
