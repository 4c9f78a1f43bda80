"""Read a roster: Canvas's gradebook export, Moodle's grading worksheet, or an instructor's list."""

import re
from pathlib import Path

from kvcore.classroom.identity.students import (
    CANVAS,
    MOODLE,
    NAMES,
    NUMBER_COLUMN,
    GradingError,
    Student,
    fold_name,
    group_by,
)
from kvcore.classroom.sheets.spreadsheets import is_reformatted_id, parse_number, read_csv
from kvcore.structs import FrozenStruct

EXERCISE_COLUMN = re.compile(r"[\dbx]\d[a-z]")
# A list may be a copy of the grader's own table, whose scores are never read back.
GENERATED_COLUMN = re.compile(
    rf"student|{EXERCISE_COLUMN.pattern}|total|possible|status|{NUMBER_COLUMN}"
)

_MAX_TITLE_ROWS = 20
_ASSIGNMENT = re.compile(r"(.*) \((\d+)\)")
_PARTICIPANT = re.compile(r"(\D+)(\d+)")
_MOODLE_HEADINGS = ("identifier", "full name", "grade", "maximum grade", "last modified (grade)")


class RosterRow(FrozenStruct):
    """A student, and their cells in the roster's `columns`."""

    student: Student
    cells: list[str]


class Roster(FrozenStruct):
    """The students of a class.

    Attributes:
        source: `CANVAS`, `MOODLE`, or `NAMES` for the instructor's own list.
        columns: For a platform, the headings that an upload needs, ending with the assignment's.
            For a list, the headings of the instructor's own columns.
        maximum: The points that the platform's assignment is worth.
        decimal_mark: What the platform expects before a mark's decimals.
        anonymous_name: What Moodle calls every student in anonymous marking.
    """

    source: str
    columns: list[str]
    rows: list[RosterRow]
    maximum: float = 0
    decimal_mark: str = "."
    anonymous_name: str = ""

    def agrees_on_name(self, row: RosterRow, student: Student) -> bool:
        """Return whether a download would give the row's student this name."""
        return fold_name(student.name) in map(fold_name, (row.student.name, self.anonymous_name))


def read_roster(file: Path, assignment: str | None) -> Roster:
    """Read a roster, with the column of one `assignment` if it is Canvas's.

    Raises:
        GradingError: The file is none of the three kinds, or is damaged.
    """
    rows = read_csv(file)
    for start, header in enumerate(rows[:_MAX_TITLE_ROWS]):
        body = [row for row in rows[start + 1 :] if row != header]
        if roster := _read_table(file, header, body, assignment):
            if assignment and roster.source != CANVAS:
                raise GradingError(f"--assignment needs Canvas's gradebook, which {file} is not.")
            _check_ids(file, roster)
            return roster
    raise GradingError(
        f'{file} has no column with the heading "student" or "ID". Give the column of student '
        "IDs that heading, or use Canvas's or Moodle's sheet as you downloaded it. It begins with:",
        (" | ".join(row)[:200] for row in rows[:2]),
    )


def _read_table(
    file: Path, header: list[str], body: list[list[str]], assignment: str | None
) -> Roster | None:
    """Return None if `header` is only a title."""
    headings = [heading.casefold() for heading in header]
    is_export = "sis login id" in headings or any(map(_ASSIGNMENT.fullmatch, header))
    if is_export and {"id", "section"} <= set(headings) and {"student", "lastname"} & set(headings):
        return _read_canvas(file, header, body, assignment)
    if "student" not in headings and (roster := _read_moodle(file, header, body)):
        return roster
    for heading in ("student", "student id", "id"):
        if heading in headings:
            return _read_list(file, header, body, headings.index(heading))
    return None


def _read_list(file: Path, header: list[str], body: list[list[str]], id_index: int) -> Roster:
    if unnamed := [" | ".join(row)[:200] for row in body if not row[id_index]]:
        raise GradingError(f'These rows of {file} have no "{header[id_index]}":', unnamed)
    own = [
        index
        for index, heading in enumerate(header)
        if index != id_index and not GENERATED_COLUMN.fullmatch(heading)
        if heading or any(row[index] for row in body)
    ]
    if unnamed := [f"column {index + 1}" for index in own if not header[index]]:
        advice = "Add one, or check that the file has one kind of separator."
        raise GradingError(f"{file} has values without a heading. {advice}", unnamed)
    rows = []
    for row in body:
        number = row[header.index(NUMBER_COLUMN)].lstrip("#") if NUMBER_COLUMN in header else ""
        rows.append(
            RosterRow(Student(row[id_index], number and f"#{number}"), [row[i] for i in own])
        )
    return Roster(NAMES, [header[index] for index in own], rows)


def _read_canvas(
    file: Path, header: list[str], body: list[list[str]], assignment: str | None
) -> Roster:
    titles = [heading for heading in header if _ASSIGNMENT.fullmatch(heading)]
    chosen = [title for title in titles if assignment is None or _is_titled(title, assignment)]
    if len(chosen) != 1:
        advice = "Pass the title or number of one as --assignment:" if titles else "It has none."
        raise GradingError(f"Which assignment of {file} gets the marks? {advice}", titles)
    title, rows, maximum = chosen[0], [], ""
    for row in body:
        cells = dict(zip(map(str.casefold, header), row, strict=True))
        name = cells.get("student") or f"{cells.get('lastname')}, {cells.get('firstname')}"
        mark = row[header.index(title)]
        if cells["id"]:
            student = Student(re.sub(r"\W", "", name.lower()), f"#{cells['id']}", CANVAS)
            rows.append(RosterRow(student, [name, cells["id"], cells["section"], mark]))
        elif mark[:1].isdigit():  # the other row without an ID has the posting policy
            maximum = maximum or mark
    points = _parse_maximum(file, maximum, f'The row "Points Possible" of "{title}"')
    return Roster(CANVAS, ["Student", "ID", "Section", title], rows, points)


def _is_titled(heading: str, wanted: str) -> bool:
    title, _, number = heading.removesuffix(")").rpartition(" (")
    return wanted.casefold() in (heading.casefold(), title.casefold(), number)


def _read_moodle(file: Path, header: list[str], body: list[list[str]]) -> Roster | None:
    headings = [heading.casefold() for heading in header]
    is_english = "identifier" in headings and "grade" in headings
    found = dict.fromkeys(_MOODLE_HEADINGS, -1) | {it: i for i, it in enumerate(headings)}
    indexes = [found[it] for it in _MOODLE_HEADINGS] if is_english else _locate_moodle_columns(body)
    if not indexes or not body:
        return None
    identifier, name, grade, maximum, modified = indexes
    participants = [_PARTICIPANT.fullmatch(row[identifier]) for row in body]
    if min(maximum, modified) < 0 or not all(participants):
        raise GradingError(
            f'{file} needs identifiers like "Participant 71", a maximum grade in points, and the '
            "date of each grade. Use Moodle's worksheet as you downloaded it.",
            (" | ".join(row)[:200] for row in body if not _PARTICIPANT.fullmatch(row[identifier])),
        )
    rows, prefix = [], ""
    for row, participant in zip(body, filter(None, participants), strict=True):
        prefix, number = participant[1].strip(), participant[2]
        student = Student(row[name] if name >= 0 else prefix, f"#{number}", MOODLE)
        rows.append(RosterRow(student, [row[identifier], row[modified], row[grade]]))
    points = _parse_maximum(file, body[0][maximum], f'The column "{header[maximum]}"')
    # A spreadsheet may have put commas into an English worksheet, but Moodle wouldn't read them.
    mark = "," if "," in body[0][maximum] and not is_english else "."
    columns = [header[identifier], header[modified], header[grade]]
    return Roster(MOODLE, columns, rows, points, mark, prefix)


def _locate_moodle_columns(body: list[list[str]]) -> list[int]:
    """Find the `_MOODLE_HEADINGS` of any language by their contents and order, or return []."""
    columns = list(zip(*body, strict=True))
    if not columns or not all(map(_PARTICIPANT.fullmatch, columns[0])):
        return []
    maxima = [
        index
        for index in range(3, len(columns) - 1)
        if all(not cell or cell[0].isdigit() for cell in columns[index - 1])  # the grades
        and len(set(columns[index])) == 1
        and re.fullmatch(r"[\d.,]+", columns[index][0])
        and all(cell and not cell[0].isdigit() for cell in columns[index + 1])  # "Yes" or "No"
    ]
    dates = [
        index
        for index, column in enumerate(columns)
        if all(cell == "-" or re.search(r"\d{4}.{0,30}\d\d", cell) for cell in column)
    ]
    is_found = maxima and dates and dates[-1] > maxima[0]
    return [0, 1, maxima[0] - 1, maxima[0], dates[-1]] if is_found else []


def _parse_maximum(file: Path, text: str, place: str) -> float:
    points = parse_number(text)
    if not points or points < 0:
        raise GradingError(f"{file}: {place} must be a number such as 10 or 2.5, not {text!r}.")
    return points


def _check_ids(file: Path, roster: Roster) -> None:
    students = [row.student for row in roster.rows]
    if not students:
        raise GradingError(f"{file} has no students below its headings.")
    if damaged := [
        it.number[1:] or it.name
        for it in students
        if is_reformatted_id(it.name) or not re.fullmatch(r"(#[1-9]\d*)?", it.number)
    ]:
        advice = "Export it again, or format that column as text and restore them:"
        raise GradingError(f"A spreadsheet has changed IDs in {file}. {advice}", damaged)
    groups = group_by(students, lambda student: student.key).values()
    if repeated := [group[0].label for group in groups if len(group) > 1]:
        advice = f"Namesakes on a platform need a column {NUMBER_COLUMN}."
        raise GradingError(f"{file} lists these students more than once. {advice}", repeated)


def assign_rows(roster: Roster, students: list[Student]) -> list[RosterRow]:
    """Return the roster's rows, each with the one of `students` that it means, if there is one."""
    by_key = {student.key: student for student in students}
    by_name = group_by(by_key.values(), lambda student: student.name)
    anonymous = [it for it in by_name if fold_name(it) == fold_name(roster.anonymous_name) != ""]
    rows = []
    for row in roster.rows:
        student, namesakes = row.student, by_name.get(row.student.name, [])
        if student.key in by_key:
            student = by_key[student.key]
        elif not student.number and len(namesakes) == 1:
            student = namesakes[0]
        elif anonymous:  # an absent student stays anonymous too
            student = Student(anonymous[0], student.number, MOODLE)
        rows.append(RosterRow(student, row.cells))
    return rows
