"""The rosters of a class, and which student each of their rows means."""

import re
from collections.abc import Container, Iterable
from functools import cached_property

from msgspec import field
from msgspec.structs import replace

from kvcore.classroom.identity.platform_names import ANONYMOUS_NAMES
from kvcore.classroom.identity.students import (
    CANVAS,
    MOODLE,
    NAMES,
    Student,
    fold_name,
    group_by,
    is_same_name,
)
from kvcore.classroom.messages import GradingError
from kvcore.structs import FrozenStruct

_ANONYMOUS = frozenset(map(fold_name, ANONYMOUS_NAMES))


class RosterRow(FrozenStruct):
    """A student, and their cells in the roster's `columns`.

    Attributes:
        texts: The indexes of the cells that only resemble a number, such as the team `1.10`.
        is_draft: Whether Moodle says that the student has not submitted their files.
    """

    student: Student
    cells: list[str]
    texts: tuple[int, ...] = ()
    is_draft: bool = False


class Roster(FrozenStruct):
    """The students of a class.

    Attributes:
        source: `CANVAS`, `MOODLE`, or `NAMES` for the instructor's own list.
        columns: For a platform, the headings that an upload needs, ending with the assignment's.
            For a list, the headings of the instructor's own columns.
        maximum: The points that the platform's assignment is worth.
        decimal_mark: What the platform expects before a mark's decimals.
        anonymous_name: What Moodle's worksheet calls every student in anonymous marking.
        assignment: Canvas's ID of the assignment, `MOODLE` for a worksheet, or "" for a list.
        sis_ids: Canvas's numbers, by the students' IDs and logins at the school, in lower case.
    """

    source: str
    columns: list[str]
    rows: list[RosterRow]
    maximum: float = 0
    decimal_mark: str = "."
    anonymous_name: str = ""
    assignment: str = ""
    sis_ids: dict[str, str] = field(default_factory=dict)

    def inherit_sis_ids(self, earlier: "Roster | None") -> "Roster":
        """Add the IDs in a platform's earlier sheet. A new export omits those who have left."""
        if not earlier or self.source == NAMES:
            return self
        return replace(self, sis_ids=earlier.sis_ids | self.sis_ids)

    def is_anonymous(self, student: Student) -> bool:
        """Return whether Moodle hides this student's name."""
        name = fold_name(student.name)
        return self.source == MOODLE and name in {*_ANONYMOUS, fold_name(self.anonymous_name)}


class ClassList:
    """Everyone whom the results or the rosters know.

    Attributes:
        students: Those who have results.
        sheet: The platform's latest roster, if any.
        sheet_rows: Its rows. A student's number selects the row, whatever their name.
        own_list: The instructor's latest list, if any.
        own_rows: Its rows.
    """

    def __init__(self, students: Iterable[Student], rosters: Iterable[Roster]) -> None:
        by_kind = {roster.source == NAMES: roster for roster in rosters}
        self.students = list(students)
        self.rosters = list(by_kind.values())
        self.sheet, self.own_list = by_kind.get(False), by_kind.get(True)
        self._sis_ids = self.sheet.sis_ids if self.sheet else {}
        self._everyone = {student.key: student for student in self.students}
        self.sheet_rows = self._assign_sheet_rows(self.sheet) if self.sheet else {}
        self._everyone |= {student.key: student for student in self.sheet_rows}
        self.own_rows = self._assign_own_rows(self.own_list) if self.own_list else {}
        self._everyone |= {student.key: student for student in self.own_rows}

    def _assign_sheet_rows(self, sheet: Roster) -> dict[Student, RosterRow]:
        hidden = next(filter(sheet.is_anonymous, self.students), None)
        rows = {}
        for row in sheet.rows:
            # An absent student stays anonymous too.
            absent = Student(hidden.name, row.student.number, MOODLE) if hidden else row.student
            rows[self._everyone.get(row.student.key, absent)] = row
        return rows

    def _assign_own_rows(self, own_list: Roster) -> dict[Student, RosterRow]:
        by_name = group_by(self._everyone.values(), lambda student: student.name.casefold())
        matches = [self._match_id(row.student, by_name) for row in own_list.rows]
        matched, rows = set(matches), dict[Student, RosterRow]()
        for row, match in zip(own_list.rows, matches, strict=True):
            student = match or self._match_number(row.student)
            # A second row for one student, as by their login and by their name, stays apart.
            is_taken = student in rows or (not match and student in matched)
            rows[student if student and not is_taken else row.student] = row
        return rows

    def _match_id(self, listed: Student, by_name: dict[str, list[Student]]) -> Student | None:
        if (student := self._everyone.get(listed.key)) or listed.number:
            return student
        namesakes = by_name.get(listed.name.casefold(), [])
        return self.find_by_sis_id(listed.name) or (namesakes[0] if len(namesakes) == 1 else None)

    def _match_number(self, listed: Student) -> Student | None:
        """Return the student whose number on the platform stands in the column of IDs."""
        if listed.number or not re.fullmatch(r"#?[1-9][0-9]*", listed.name):
            return None
        if listed.name.startswith("#"):  # their work may arrive later
            return self._everyone.get(listed.name, replace(listed, number=listed.name))
        # Moodle counts its participants from 1, so a school's ID could be another student's number.
        student = self._everyone.get(f"#{listed.name}")
        return student if student and (self.sheet or student).source == CANVAS else None

    def find_by_sis_id(self, text: str) -> Student | None:
        """Return the student with this ID or login at the school."""
        return self._everyone.get(self._sis_ids.get(text.casefold(), ""))

    def is_called(self, student: Student, text: str) -> bool:
        """Return whether `text` is the student's name, number, label or ID at the school."""
        row = self.sheet_rows.get(student)  # it may have a newer name
        names = [student, row.student] if row else [student]
        return any(it.is_called(text) for it in names) or student == self.find_by_sis_id(text)

    def get_student(self, key: str) -> Student | None:
        """Return the student with this `Student.key`."""
        return self._everyone.get(key)

    def fits_name(self, student: Student, other: Student) -> bool:
        """Return whether `student`, unless only their number is known, has the name of `other`."""
        is_anonymous = bool(self.sheet and self.sheet.is_anonymous(student))
        return (
            is_anonymous or student.name == student.number or is_same_name(student.name, other.name)
        )

    def update_name(self, student: Student, wanted: str) -> Student:
        """Return the student under the sheet's name, if that has changed.

        Raises:
            GradingError: The sheet seems to number its students differently.
        """
        row = self.sheet_rows.get(student)
        if not row or self.fits_name(student, row.student):
            return student
        if student.source == CANVAS:
            return row.student
        # Moodle's sheet may be anonymous, so the instructor must have typed the new name.
        if not any(is_same_name(wanted, it) for it in (row.student.name, row.student.label)):
            return student
        # A sheet from another site gives the same numbers to other people.
        self.find_misnamed(it for it in self.students if it != student)
        known = set(self.students)
        for other, listed in self.sheet_rows.items():
            is_namesake = other in known and is_same_name(student.name, other.name)
            if is_same_name(student.name, listed.student.name) and not is_namesake:
                raise GradingError(
                    f"The results have {student.label}, but the roster has {listed.student.label}. "
                    "Check that it is this course's. If these are two students, pass "
                    f"--forget '{student.number}', then grade all of that student's work again."
                )
        return row.student

    def list_called(self, text: str) -> list[Student]:
        """Return the students whom `text` may mean."""
        if exact := self._everyone.get(Student(text).key):
            return [exact]
        similar = self._by_folded_name.get(fold_name(text), [])
        candidates = dict.fromkeys(filter(None, [*similar, self.find_by_sis_id(text)]))
        return [student for student in candidates if self.is_called(student, text)]

    @cached_property
    def _by_folded_name(self) -> dict[str, list[Student]]:
        """An index, because each name in a student's archive is looked up."""
        index: dict[str, list[Student]] = {}
        for student in self._everyone.values():
            row = self.sheet_rows.get(student)
            for it in (student, row.student) if row else (student,):
                for name in filter(None, (it.name, it.label, it.number)):
                    index.setdefault(fold_name(name), []).append(student)
        return index

    def find(self, text: str) -> Student | None:
        """Return the student whom the instructor means. Raise `GradingError` if it is unclear."""
        called = self.list_called(text)
        if len(called) > 1:
            labels = (f"'{it.label}'" for it in called)
            raise GradingError(f"Several students are called {text}. Pass one of these:", labels)
        return called[0] if called else None

    def find_misnamed(
        self, students: Iterable[Student], settled: Container[Student] = ()
    ) -> dict[Student, str]:
        """Return those whose number has another name in the sheet, apart from the `settled`.

        Raises:
            GradingError: That holds for most. A group has the number of one of its members.
        """
        listed = {it: self.sheet_rows[it].student for it in students if it in self.sheet_rows}
        misnamed = {
            student: f"the roster has {other.label}"
            for student, other in listed.items()
            if student not in settled and not self.fits_name(student, other)
        }
        if 2 * len(misnamed) > len(listed):
            raise GradingError(
                "Most names differ from the roster's. Grade groups without --roster, into their "
                "own --output. If a name has changed, download both files again, and pass both. "
                "For mailed work, pass the new name and the number as --student.",
                (f"{student.label}: {other}" for student, other in misnamed.items()),
            )
        return misnamed

    def list_remarks(self, student: Student) -> list[str]:
        """Return what the platform's sheet adds to the status of a student who has results."""
        if not self.sheet:
            return []
        if student not in self.sheet_rows:
            return [f"not in {self.sheet.source}'s sheet"]
        return ["draft"] if self.sheet_rows[student].is_draft else []
