"""The private store of results, an SQLite database that holds JSON values."""

import hashlib
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from enum import IntEnum
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kvcore.classroom.identity.rosters import Roster
from kvcore.classroom.identity.students import NAMES, GradingError, Student
from kvcore.structs import FrozenStruct

OWNER_ONLY = 0o600
_FORMAT = 1
_LOCK_SECONDS = 600
_TABLES = (
    "students (key TEXT PRIMARY KEY, value BLOB)",
    "results (student TEXT, lesson TEXT, value BLOB, PRIMARY KEY (student, lesson))",
    "rosters (is_own INTEGER PRIMARY KEY, value BLOB)",
    "written_files (hash TEXT PRIMARY KEY)",
)


class GradingStage(IntEnum):
    """How far the grading of a lesson got. A result never gives way to an earlier stage."""

    PENDING = 0
    NO_WORK = 1  # missing or unedited
    FAILED = 2
    GRADED = 3


class LessonResult(FrozenStruct):
    """One student's scores in one lesson.

    Attributes:
        problems: The parts of the status, such as "b1: timeout".
        checks: The release and the hash of the checks, or `IMPORTED`.
        seeds: The instructor's additional seeds.
        build_id: The student ID that selected lesson 13's builds.
        work: The hash of the graded code.
        superseded: The hashes of the student's earlier work.
        version: The highest file ID from Canvas so far.
        feedback: The path of the latest feedback, as bytes because it need not be Unicode.
    """

    stage: GradingStage
    scores: dict[str, float]
    problems: list[str]
    checks: str = ""
    seeds: tuple[int, ...] = ()
    build_id: str | None = None
    work: str = ""
    superseded: tuple[str, ...] = ()
    version: int = 0
    feedback: bytes = b""

    def supersedes(self, work: str, version: int) -> bool:
        """Return whether this result is for later work than that with this hash and file ID."""
        if work == self.work or version > self.version:
            return False
        return work in self.superseded or 0 < version < self.version

    def pass_history_to(self, new: "LessonResult") -> "LessonResult":
        """Return `new` as it is stored when it replaces this result."""
        if self.stage is not GradingStage.GRADED:
            return new
        earlier = tuple(sorted({*self.superseded, self.work} - {new.work, ""}))
        return replace(new, superseded=earlier, version=max(self.version, new.version))


class LockedStore:
    """The store, while no other grader can use it. Changes take effect together, at `commit`."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        (version,) = connection.execute("PRAGMA user_version").fetchone()
        self.is_new = version == 0
        if version > _FORMAT:
            raise GradingError("A later release of kvcore wrote these results. Update kvcore.")
        if self.is_new:
            for table in _TABLES:
                connection.execute(f"CREATE TABLE {table}")
            connection.execute(f"PRAGMA user_version = {_FORMAT}")

    def commit(self) -> None:
        """Make the changes so far durable, and keep the lock."""
        self._connection.execute("COMMIT")
        self._connection.execute("BEGIN EXCLUSIVE")

    def list_students(self) -> list[Student]:
        """Return everyone who has handed something in."""
        rows = self._connection.execute("SELECT value FROM students")
        return [msgspec.json.decode(value, type=Student) for (value,) in rows]

    def save_student(self, student: Student, former: Student | None = None) -> None:
        """Add or rename a student. They take over the results of `former`."""
        execute = self._connection.execute
        if former:
            execute("DELETE FROM students WHERE key = ?", (former.key,))
            execute("UPDATE results SET student = ? WHERE student = ?", (student.key, former.key))
        execute("REPLACE INTO students VALUES (?, ?)", (student.key, msgspec.json.encode(student)))

    def read_results(self, student: Student) -> dict[str, LessonResult]:
        """Return a student's results by lesson number, in the course's order."""
        query = "SELECT lesson, value FROM results WHERE student = ? ORDER BY lesson"
        rows = self._connection.execute(query, (student.key,))
        return {lesson: msgspec.json.decode(value, type=LessonResult) for lesson, value in rows}

    def save_result(self, student: Student, lesson: str, result: LessonResult) -> None:
        """Add or replace a result."""
        values = (student.key, lesson, msgspec.json.encode(result))
        self._connection.execute("REPLACE INTO results VALUES (?, ?, ?)", values)

    def remove_results(self, student: Student, lessons: list[str]) -> None:
        """Remove some of a student's results. The student goes with the last one."""
        execute = self._connection.execute
        for lesson in lessons:
            execute("DELETE FROM results WHERE student = ? AND lesson = ?", (student.key, lesson))
        if not self.read_results(student):
            execute("DELETE FROM students WHERE key = ?", (student.key,))

    def list_rosters(self) -> list[Roster]:
        """Return the latest sheet of a platform, and then the instructor's latest list."""
        rows = self._connection.execute("SELECT value FROM rosters ORDER BY is_own")
        return [msgspec.json.decode(value, type=Roster) for (value,) in rows]

    def save_roster(self, roster: Roster) -> None:
        """Replace the roster of this kind."""
        values = (roster.source == NAMES, msgspec.json.encode(roster))
        self._connection.execute("REPLACE INTO rosters VALUES (?, ?)", values)

    def mark_replaceable(self, content: bytes) -> None:
        """Record that a file with this content holds nobody's edits."""
        self._connection.execute("REPLACE INTO written_files VALUES (?)", (_hash(content),))

    def is_replaceable(self, content: bytes) -> bool:
        """Return whether `mark_replaceable` was called with this content."""
        query = "SELECT 1 FROM written_files WHERE hash = ?"
        return self._connection.execute(query, (_hash(content),)).fetchone() is not None


def _hash(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


@contextmanager
def lock_store(file: Path | None) -> Iterator[LockedStore]:
    """Wait for the other graders. Commit at the end, or roll back after an exception.

    Without a file, the store is empty and temporary.

    Raises:
        GradingError: The file is damaged, or the disk is full.
    """
    if file and not file.exists():
        file.touch(OWNER_ONLY)
    try:
        connection = sqlite3.connect(
            file or ":memory:", timeout=_LOCK_SECONDS, isolation_level=None
        )
        with closing(connection):
            connection.execute("BEGIN EXCLUSIVE")
            connection.execute("PRAGMA locking_mode = EXCLUSIVE")  # until it is closed
            yield LockedStore(connection)
            connection.execute("COMMIT")
    except (sqlite3.Error, msgspec.DecodeError) as error:
        raise GradingError(f"Cannot use the results in {file}: {error}.") from error
