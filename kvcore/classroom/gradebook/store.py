"""The private store of results, an SQLite database that holds JSON values."""

import hashlib
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import asdict

from kvcore.classroom.gradebook.results import ClassResults, LessonResult, align_exercises
from kvcore.classroom.identity.rosters import ClassList, Roster
from kvcore.classroom.identity.students import NAMES, Student
from kvcore.classroom.messages import GradingError, print_message
from kvcore.classroom.problems import parse_problem

OWNER_ONLY = 0o600
_LOCK_ATTEMPT_SECONDS = 1.0  # Python handles Ctrl-C only between the attempts
_LOCK_ATTEMPTS = 600
# The tables that each format adds. The values' later fields have defaults.
_TABLES = (
    (
        "students (key TEXT PRIMARY KEY, value BLOB)",
        "results (student TEXT, lesson TEXT, value BLOB, PRIMARY KEY (student, lesson))",
        "rosters (is_own INTEGER PRIMARY KEY, value BLOB)",
        "written_files (hash TEXT PRIMARY KEY)",
    ),
    (
        "assignments (key TEXT PRIMARY KEY, lessons BLOB)",
        "identity AS SELECT hex(randomblob(16)) AS id",
    ),
)


class LockedStore:
    """The store, while no other grader can use it. Changes take effect together, at `commit`."""

    def __init__(self, connection: sqlite3.Connection, file: Path) -> None:
        self._connection = connection
        self.file = file
        (version,) = connection.execute("PRAGMA user_version").fetchone()
        self.is_new = version == 0
        if version > len(_TABLES):
            raise GradingError("A later release of kvcore wrote these results. Update kvcore.")
        for number, tables in enumerate(_TABLES[version:], version + 1):
            for table in tables:
                connection.execute(f"CREATE TABLE {table}")
            connection.execute(f"PRAGMA user_version = {number}")

    def commit(self) -> None:
        """Make the changes so far durable, and keep the lock."""
        self._connection.execute("COMMIT")
        self._connection.execute("BEGIN EXCLUSIVE")

    def read_id(self) -> str:
        """Return the random ID that the store keeps when it is moved, renamed or copied."""
        return str(self._connection.execute("SELECT id FROM identity").fetchone()[0])

    def read_class_list(self) -> ClassList:
        """Return the students who have results, and the latest roster of each kind."""
        rows = self._connection.execute("SELECT value FROM rosters")
        rosters = [msgspec.json.decode(value, type=Roster) for (value,) in rows]
        return ClassList(self._list_students(), rosters)

    def read_class_results(self) -> ClassResults:
        """Return everyone's results."""
        return align_exercises({it: self.read_results(it) for it in self._list_students()})

    def _list_students(self) -> list[Student]:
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
        return {lesson: _parse_result(msgspec.json.decode(value)) for lesson, value in rows}

    def save_result(self, student: Student, lesson: str, result: LessonResult) -> None:
        """Add or replace a result."""
        values = (student.key, lesson, msgspec.json.encode(_format_result(result)))
        self._connection.execute("REPLACE INTO results VALUES (?, ?, ?)", values)

    def remove_results(self, student: Student, lessons: list[str]) -> None:
        """Remove some of a student's results. The student goes with the last one."""
        execute = self._connection.execute
        for lesson in lessons:
            execute("DELETE FROM results WHERE student = ? AND lesson = ?", (student.key, lesson))
        if not self.read_results(student):
            execute("DELETE FROM students WHERE key = ?", (student.key,))

    def save_roster(self, roster: Roster) -> None:
        """Replace the roster of this kind."""
        values = (roster.source == NAMES, msgspec.json.encode(roster))
        self._connection.execute("REPLACE INTO rosters VALUES (?, ?)", values)

    def read_assignments(self) -> dict[str, list[str]]:
        """Return the lessons of each `Roster.assignment` that has been defined."""
        rows = self._connection.execute("SELECT key, lessons FROM assignments")
        return {key: msgspec.json.decode(lessons, type=list[str]) for key, lessons in rows}

    def save_lessons(self, assignment: str, lessons: list[str]) -> None:
        """Define or change an assignment."""
        values = (assignment, msgspec.json.encode(lessons))
        self._connection.execute("REPLACE INTO assignments VALUES (?, ?)", values)

    def mark_replaceable(self, content: bytes) -> None:
        """Record that a file with this content holds nobody's edits."""
        self._connection.execute("REPLACE INTO written_files VALUES (?)", (_hash(content),))

    def is_replaceable(self, content: bytes) -> bool:
        """Return whether `mark_replaceable` was called with this content."""
        query = "SELECT 1 FROM written_files WHERE hash = ?"
        return self._connection.execute(query, (_hash(content),)).fetchone() is not None


def _format_result(result: LessonResult) -> dict[str, Any]:
    """Return the fields to store, where a problem is its text."""
    newer = result.newer and _format_result(result.newer)
    return asdict(result) | {"problems": list(map(str, result.problems)), "newer": newer}


def _parse_result(fields: dict[str, Any]) -> LessonResult:
    newer = _parse_result(fields["newer"]) if fields.get("newer") else None
    problems = list(map(parse_problem, fields["problems"]))
    return msgspec.convert(fields | {"problems": problems, "newer": newer}, LessonResult)


def _hash(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


@contextmanager
def lock_store(
    file: Path, *, is_trial: bool = False, may_wait: bool = True
) -> Iterator[LockedStore]:
    """Wait for the other graders. Commit at the end, or roll back after an exception.

    Args:
        is_trial: Always roll back, and create no file.

    Raises:
        GradingError: The file is damaged or stays locked, or the disk is full.
    """
    if not is_trial and not file.exists():
        file.touch(OWNER_ONLY)
    try:
        connection = sqlite3.connect(
            file if file.exists() else ":memory:",
            timeout=_LOCK_ATTEMPT_SECONDS,
            isolation_level=None,
        )
        with closing(connection):
            _begin(connection, file, _LOCK_ATTEMPTS if may_wait else 1)
            connection.execute("PRAGMA locking_mode = EXCLUSIVE")  # until it is closed
            yield LockedStore(connection, file)
            connection.execute("ROLLBACK" if is_trial else "COMMIT")
    except (sqlite3.Error, msgspec.DecodeError) as error:
        raise GradingError(f"Cannot use the results in {file}: {error}.") from error


def _begin(connection: sqlite3.Connection, file: Path, attempts: int) -> None:
    for attempt in range(1, attempts + 1):
        try:
            connection.execute("BEGIN EXCLUSIVE")
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode != sqlite3.SQLITE_BUSY or attempt == attempts:
                raise
            if attempt == 1:
                holder = "another grader or a database viewer"
                print_message(f"Waiting for {holder} to release {file.name}. Ctrl-C stops.")
        else:
            return
