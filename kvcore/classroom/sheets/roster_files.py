"""Read a `--roster`: a platform's sheet, or the instructor's own list."""

import re
from pathlib import Path

from kvcore.classroom.identity.rosters import Roster, RosterRow
from kvcore.classroom.identity.students import (
    CANVAS,
    NAMES,
    NUMBER_COLUMN,
    Student,
    group_by,
    normalize_name,
)
from kvcore.classroom.messages import GradingError, print_message
from kvcore.classroom.sheets.platform_sheets import is_canvas, is_moodle, read_canvas, read_moodle
from kvcore.classroom.sheets.spreadsheets import (
    Spreadsheet,
    fold_headings,
    is_reformatted_id,
    quote_row,
    read_spreadsheet,
)

SET_SCORES_COLUMN = "set_scores"
EXERCISE_COLUMN = re.compile(r"[\dbx]\d[a-z]")
TABLE_HEADINGS = frozenset(("student", "total", "possible", "status"))  # in each of our tables
GENERATED_COLUMN = re.compile(
    "|".join([*TABLE_HEADINGS, EXERCISE_COLUMN.pattern, SET_SCORES_COLUMN, NUMBER_COLUMN])
)
_ID_HEADINGS = ("student", "student id", "id")


def read_roster(file: Path, assignment: str | None) -> Roster:
    """Read a roster, with the column of one `assignment` if it is Canvas's.

    Raises:
        GradingError: The file is none of the three kinds, or is damaged.
    """
    table = read_spreadsheet(
        file,
        lambda header, rows: _find_id_column(header) >= 0 or is_moodle(header, rows),
        f'{file} has no column with the heading "student" or "ID". Give the column of student '
        "IDs that heading, or use Canvas's or Moodle's sheet as you downloaded it.",
    )
    table.check_cells(max(_find_id_column(table.header), 0))  # Moodle's IDs come first
    if is_canvas(table.header):
        roster = read_canvas(table, assignment)
    else:
        roster = read_moodle(table) if is_moodle(table.header, table.rows) else _read_list(table)
    if assignment and roster.source != CANVAS:
        raise GradingError(f"--assignment needs Canvas's gradebook, which {file} is not.")
    _check_ids(file, roster)
    return roster


def _find_id_column(header: list[str]) -> int:
    headings = fold_headings(header)
    return next((headings.index(it) for it in _ID_HEADINGS if it in headings), -1)


def _read_list(table: Spreadsheet) -> Roster:
    header, id_index = [heading.strip() for heading in table.header], _find_id_column(table.header)
    records = table.list_records(id_index)
    if unnamed := [quote_row(row) for row in records if not row[id_index].strip()]:
        raise GradingError(f'These rows of {table.file} have no "{header[id_index]}":', unnamed)
    own = _choose_own_columns(table.file, header, records, id_index)
    texts = [table.find_texts([row[index] for row in records]) for index in own]
    rows = []
    for y, row in enumerate(records):
        number = row[header.index(NUMBER_COLUMN)].strip("# ") if NUMBER_COLUMN in header else ""
        student = Student(normalize_name(row[id_index].strip()), number and f"#{number}")
        own_texts = tuple(x for x, indexes in enumerate(texts) if y in indexes)
        rows.append(RosterRow(student, [row[index].strip() for index in own], own_texts))
    return Roster(NAMES, list(own.values()), rows)


def _choose_own_columns(
    file: Path, header: list[str], records: list[list[str]], id_index: int
) -> dict[int, str]:
    """Return the headings for the tables, by index, and name the columns that are no scores."""
    own = {
        index: heading
        for index, heading in enumerate(header)
        if index != id_index and heading != NUMBER_COLUMN
        if heading or any(row[index].strip() for row in records)
    }
    if unnamed := [f"column {index + 1}" for index, heading in own.items() if not heading]:
        advice = "Add one, or check that the file has one kind of separator."
        raise GradingError(f"{file} has values without a heading. {advice}", unnamed)
    taken = {index: it for index, it in own.items() if GENERATED_COLUMN.fullmatch(it)}
    names, advice = ", ".join(taken.values()), "To change a score, use --set-score."
    if set(header) >= TABLE_HEADINGS:
        print_message(f"{file.name} is a copy of a table, so these are ignored: {names}. {advice}")
        return {index: heading for index, heading in own.items() if index not in taken}
    if taken:
        print_message(f'These columns get "(roster)", and count for nothing: {names}. {advice}')
    return own | {index: f"{heading} (roster)" for index, heading in taken.items()}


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
    groups = group_by(students, lambda student: student.key.casefold()).values()
    if repeated := [group[0].label for group in groups if len(group) > 1]:
        advice = f"Namesakes on a platform need a column {NUMBER_COLUMN}."
        raise GradingError(f"{file} lists these students more than once. {advice}", repeated)
