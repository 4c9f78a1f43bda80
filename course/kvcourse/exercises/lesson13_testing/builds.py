"""The five builds of exercises 13b and 13c. Spoilers: finish the exercises first.

Each build changes one line of kvcore. If `KVCOURSE_STUDENT` is set, that ID determines which build
gets which change. An answer states the ID under the key "student", so that a grader can tell which
builds it describes.
"""

import difflib
import hashlib
import inspect
import os
import re
import textwrap
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import Any
from unittest import mock

from kvcore.jetstream.stream.dedup import RecentIds
from kvcore.jetstream.stream.publish import check_compare_and_set
from kvcore.jetstream.stream.stream import Stream
from kvcore.lab.authoring import Rejected, short_repr
from kvcore.node.consensus.log_store import StoredLog
from kvcore.structs import FrozenStruct
from kvcore.verify.injected_bugs import Patch


class SourceChange(FrozenStruct):
    """An edit of one function. The build runs exactly the code that its diff shows."""

    function: Callable[..., Any]
    old: str
    new: str
    explanation: str
    is_bug: bool = True

    def apply(self, patch: Patch) -> None:
        """Replace the function's code with the edited version."""
        _, edited = self._read_versions()
        definitions: dict[str, Any] = {}
        exec(edited, self.function.__globals__, definitions)
        patch(self.function, "__code__", definitions[self.function.__name__].__code__)

    def format_diff(self) -> str:
        """Return the changed line with its context, as a unified diff without headers."""
        original, edited = self._read_versions()
        lines = difflib.unified_diff(original.splitlines(), edited.splitlines(), n=1)
        return "\n".join(line for line in lines if not line.startswith(("---", "+++", "@@")))

    def _read_versions(self) -> tuple[str, str]:
        original = textwrap.dedent(inspect.getsource(self.function))
        assert original.count(self.old) == 1, f"{self.function.__qualname__} has changed"
        return original, original.replace(self.old, self.new)


CHANGES = {
    "weak revision check": SourceChange(
        check_compare_and_set,
        "!= last",
        "> last",
        "An outdated revision now passes the check. Two writers expose this without any fault.",
    ),
    "shorter condition": SourceChange(
        StoredLog.write,
        "ready.truncate_from is not None",
        "ready.truncate_from",
        "The conditions differ only for index 0, and log indexes start at 1.",
        is_bug=False,
    ),
    "misspelled header": SourceChange(
        Stream._publish,
        "publish_headers.MSG_ID",
        'b"Nats-Message-Id"',
        "The stream never sees a message ID. This shows only when a stored put is retried.",
    ),
    "longer window": SourceChange(
        RecentIds.forget_before,
        "<= time",
        "< time",
        "Message IDs are remembered for one more nanosecond.",
        is_bug=False,
    ),
    "skipped fsync": SourceChange(
        StoredLog.write,
        "return not ready.is_durable",
        "return False",
        "No entry waits for an fsync. Replication hides this until a majority loses power.",
    ),
}
BUILD_NAMES = tuple("ABCDE")
STUDENT_ID_HINT = "Your student ID decides which build has which change. Write it out in your answer, so that a grader tests the same builds."
_VARIABLE = "KVCOURSE_STUDENT"
_is_id_required = False  # The answers in notebooks before 0.7.0 have no place for it.


def require_student_id() -> None:
    """Make the checks of 13b and 13c insist that an answer states the ID that is in use."""
    global _is_id_required  # noqa: PLW0603
    _is_id_required = True


def use_student_id(answer: Mapping[str, object]) -> AbstractContextManager[object]:
    """Select the builds of the ID that an answer states. Raise `Rejected` unless it is in use."""
    student = _read_student_id()
    stated = answer.get("student", "" if _is_id_required else student)
    # In 0.7.0, quotes were part of the ID. An answer that states them describes those builds.
    in_use = student, os.environ.get(_VARIABLE, "").strip().casefold()
    if isinstance(stated, str | int) and str(stated).strip().casefold() in in_use:
        return select_builds(stated)
    required = f'"student": "{student}"'
    if stated and isinstance(stated, str | int):
        required += f". If you tested the builds of {stated}, run %env {_VARIABLE}={stated}"
    observed = f"student: {short_repr(stated)}, but this kernel runs the builds {describe_owner()}"
    raise Rejected(observed, required, hint="student")


def select_builds(student: str | int) -> AbstractContextManager[object]:
    """Use the builds of exactly this ID for the duration of a `with` block."""
    return mock.patch.dict(os.environ, {_VARIABLE: f'"{student}"'})


def describe_owner() -> str:
    """Return whose builds are in use, as a phrase that follows "the builds"."""
    student = _read_student_id()
    return f'of the student ID "{student}"' if student else "for no student ID"


def _read_student_id() -> str:
    text = os.environ.get(_VARIABLE, "").strip()
    return re.sub(r"""(?s)^(["'])(.*)\1$""", r"\2", text).strip().casefold()  # %env keeps quotes


def assign_changes() -> dict[str, str]:
    """Map each build to its key in `CHANGES`. The student ID ignores case and outer quotes."""
    changes = list(CHANGES)
    if student := _read_student_id():
        # Unlike random.shuffle, a hash is guaranteed to agree across Python versions.
        changes.sort(key=lambda change: hashlib.sha256(f"{student}/{change}".encode()).digest())
    return dict(zip(BUILD_NAMES, changes, strict=True))


def get_change(build: str) -> SourceChange:
    """Return the change in one of the current student's builds.

    Raises:
        ValueError: There is no such build.
    """
    if build not in BUILD_NAMES:
        raise ValueError(f"There is no build {build!r}. Choose from {', '.join(BUILD_NAMES)}.")
    return CHANGES[assign_changes()[build]]


def find_build(change: str) -> str:
    """Return the name of the current student's build with this key of `CHANGES`."""
    return {assigned: build for build, assigned in assign_changes().items()}[change]
