"""Tracebacks that show only the learner's own lines, with the values of their variables.

A learner can't do anything about frames of kvcore, nats-py or the event loop. So a failure shows
their lines alone, outermost first:

    line 3: return (await kv.get(key)).valu
        kv = <KeyValue>, key = 'greeting'

The learner's files are those in which the checked functions were written; each cell of a notebook
is one. Values are shortened by `reprlib`, and a `__repr__` that raises does no harm.
"""

import linecache
import reprlib
from collections.abc import Coroutine, Iterator
from dataclasses import is_dataclass
from traceback import walk_tb
from types import CodeType, FrameType, FunctionType

from msgspec import Struct

from kvcore.sim.runtime.coroutine_stack import is_library_file

MAX_LINES = 6
MAX_NAMES = 6
VALUE_CHARACTERS = 40
FIELDS_CHARACTERS = 80
WITH_FIELDS = ("kvcourse.", "kvcore.", "nats.js.kv")  # modules whose dataclasses show their fields

Files = dict[str, None]
FrameLocation = tuple[FrameType, int]  # a frame and its line number


def find_source_files(learner: object) -> Files:
    """Return the files (or notebook cells) that define the learner's functions."""
    return {function.__code__.co_filename: None for function in find_functions(learner)}


def find_functions(learner: object) -> list[FunctionType]:
    """Return the functions in an answer, which may be a class, a wrapper or a collection."""
    if isinstance(learner, FunctionType):
        return [learner]
    if isinstance(learner, tuple | list):
        return [function for item in learner for function in find_functions(item)]
    if isinstance(learner, dict):
        return find_functions(list(learner.values()))
    if isinstance(learner, type):
        return find_functions(list(vars(learner).values()))
    inner = getattr(learner, "__wrapped__", None) or getattr(learner, "func", None)
    return find_functions(inner) if inner is not None else []


def extract_from_error(error: BaseException, files: Files) -> list[FrameLocation]:
    """Return the learner's frames in an exception's traceback, outermost first.

    If `files` is empty (the answer is not a function), return all non-library frames.
    """
    fallback: list[FrameLocation] = []
    for cause in walk_causes(error):
        stack = list(walk_tb(cause.__traceback__))
        learner_frames = [entry for entry in stack if entry[0].f_code.co_filename in files]
        if learner_frames:
            return learner_frames
        fallback = fallback or [s for s in stack if not is_library_file(s[0].f_code.co_filename)]
    return [] if files else fallback


def walk_causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yield an error and then the errors that led to it, including suppressed ones."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        error = error.__cause__ or error.__context__


def extract_from_frame(
    frame: FrameType | None, files: Files, root: CodeType
) -> list[FrameLocation]:
    """Return the learner's frames on the call stack below `root`, outermost first."""
    stack: list[FrameLocation] = []
    while frame is not None and frame.f_code is not root:
        if frame.f_code.co_filename in files:
            stack.insert(0, (frame, frame.f_lineno))
        frame = frame.f_back
    return stack


def extract_from_coroutine(
    coroutine: Coroutine[object, object, object] | None, files: Files
) -> list[FrameLocation]:
    """Return the learner's frames in a chain of awaits, outermost first."""
    stack: list[FrameLocation] = []
    inner: object = coroutine
    while inner is not None:
        frame = getattr(inner, "cr_frame", None)
        if frame is not None and frame.f_code.co_filename in files:
            stack.append((frame, frame.f_lineno))
        inner = getattr(inner, "cr_await", None)
    return stack


def format_innermost(stack: list[FrameLocation]) -> str:
    """Format the innermost frame as "line 3: return values[1]", or return "" if there is none."""
    return _format_line(*stack[-1]) if stack else ""


def format_stack(stack: list[FrameLocation]) -> tuple[str, ...]:
    """Format the innermost frames, each followed by its local variables."""
    lines: list[str] = []
    for frame, number in stack[-MAX_LINES:]:
        lines.append(_format_line(frame, number))
        names = [(name, value) for name, value in frame.f_locals.items() if name[0] != "_"]
        variables = ", ".join(
            f"{name} = {_format_value(value)}" for name, value in names[:MAX_NAMES]
        )
        more = ", …" if len(names) > MAX_NAMES else ""
        lines += [f"    {variables}{more}"] if variables else []
    return tuple(lines)


def format_error_line(error: BaseException, files: Files) -> str:
    """Format the innermost line of learner code in a traceback, or return "" if there is none."""
    return format_innermost(extract_from_error(error, files))


def _format_line(frame: FrameType, number: int) -> str:
    text = linecache.getline(frame.f_code.co_filename, number, frame.f_globals).strip()
    return f"line {number}: {text}" if text else f"line {number} of {frame.f_code.co_name}"


class _ShortRepr(reprlib.Repr):
    """A short, reproducible `repr` that shows class names instead of memory addresses.

    Records defined in the `WITH_FIELDS` modules show their fields, because learners work with them.
    """

    def __init__(self) -> None:
        super().__init__()
        self.maxstring = self.maxother = VALUE_CHARACTERS
        self.maxdict = self.maxlist = self.maxtuple = 4

    def repr_instance(self, x: object, level: int) -> str:
        if type(x).__module__ == "builtins" and not callable(x):
            return super().repr_instance(x, level)
        if (is_dataclass(x) or isinstance(x, Struct | tuple)) and type(x).__module__.startswith(
            WITH_FIELDS
        ):
            text = repr(x)
            return text if len(text) <= FIELDS_CHARACTERS else text[: FIELDS_CHARACTERS - 1] + "…"
        return f"<{type(x).__name__}>"


def _format_value(value: object) -> str:
    return _ShortRepr().repr(value)
