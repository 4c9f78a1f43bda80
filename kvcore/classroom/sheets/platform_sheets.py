"""Read Canvas's gradebook export, and Moodle's grading worksheet in any language."""

import re
import time
from datetime import UTC, datetime
from typing import NamedTuple

from kvcore.classroom.identity.rosters import Roster, RosterRow
from kvcore.classroom.identity.students import CANVAS, MOODLE, Student, group_by, normalize_name
from kvcore.classroom.messages import GradingError
from kvcore.classroom.sheets.spreadsheets import (
    Spreadsheet,
    drop_totals,
    fold_headings,
    parse_number,
    quote_row,
)

_ASSIGNMENT = re.compile(r"(?s)(.*) \((\d+)\)")
_SIS_HEADINGS = ("sis user id", "sis login id", "integration id")
_PARTICIPANT = re.compile(r"(\D+)(\d+)\s*")
_ENGLISH_HEADINGS = ("identifier", "full name", "grade", "maximum grade", "last modified (grade)")
_DATE = re.compile(r"-|.{0,50}\d{4}.{0,30}\d\d.{0,20}")
# How the status "Draft (not submitted)" starts in Moodle's common languages.
_DRAFT = re.compile(
    r"(Draft|Entwurf|Brouillon|Borrador|Esborrany|Zirriborroa|Bozza|Concept|Utkast|Taslak"
    r"|Trabalho em curso|Juodraštis|Черновик|Чорновик|Προσχέδιο"
    r"|مسودة|مسودہ|下書き|草稿|초안) ?[(（]"
)


class _MoodleColumns(NamedTuple):
    """The indexes of the columns that the grader needs, or -1."""

    identifier: int
    name: int
    grade: int
    maximum: int
    modified: int


def is_canvas(header: list[str]) -> bool:
    """Return whether these are the headings of Canvas's export."""
    headings = set(fold_headings(header))
    is_export = "sis login id" in headings or any(map(_ASSIGNMENT.fullmatch, headings))
    return is_export and {"id", "section"} <= headings and bool({"student", "lastname"} & headings)


def read_canvas(table: Spreadsheet, assignment: str | None) -> Roster:
    """Read the students, and their marks for the assignment with this title or ID."""
    titles = [heading for heading in table.header if _ASSIGNMENT.fullmatch(heading.strip())]
    chosen = [title for title in titles if assignment is None or _is_titled(title, assignment)]
    if len(chosen) != 1:
        advice = "Pass the title or number of one as --assignment:" if titles else "It has none."
        raise GradingError(f"Which assignment of {table.file} gets the marks? {advice}", titles)

    title, headings = chosen[0], fold_headings(table.header)
    rows, maximum, holders = [], "", set()
    for row in table.rows:
        cells = dict(zip(headings, map(str.strip, row), strict=True))
        name = cells.get("student") or f"{cells.get('lastname')}, {cells.get('firstname')}"
        mark = row[table.header.index(title)].strip()
        if cells["id"]:
            short_name = re.sub(r"\W", "", normalize_name(name).lower())
            student = Student(short_name, f"#{cells['id']}", CANVAS)
            rows.append(RosterRow(student, [name, cells["id"], cells["section"], mark]))
            holders |= {
                (cells[it].casefold(), student.number) for it in _SIS_HEADINGS if cells.get(it)
            }
        elif mark[:1].isdigit() and not rows:  # another row above has the posting policy
            maximum = maximum or mark

    place = f'{table.file}: The row "Points Possible" of "{title}"'
    if re.fullmatch(r"[1-9]\d{0,2}[.,]\d{3}", maximum) and table.separator:
        raise GradingError(f"{place} is {maximum}, which may be thousands. Export it again.")
    groups = group_by(holders, lambda pair: pair[0]).values()
    return Roster(
        CANVAS,
        ["Student", "ID", "Section", title],
        rows,
        _parse_maximum(maximum, place),
        assignment=_split_title(title)[1],
        sis_ids=dict(group[0] for group in groups if len(group) == 1),
    )


def _split_title(heading: str) -> tuple[str, str]:
    title, _, number = heading.strip().removesuffix(")").rpartition(" (")
    return title, number


def _is_titled(heading: str, wanted: str) -> bool:
    return fold_headings([wanted])[0] in fold_headings([heading, *_split_title(heading)])


def is_moodle(header: list[str], rows: list[list[str]]) -> bool:
    """Return whether this is Moodle's worksheet."""
    return "student" not in fold_headings(header) and bool(_list_readings(header, rows))


def read_moodle(table: Spreadsheet) -> Roster:
    """Read the participants and their marks."""
    file, header = table.file, table.header
    columns, *others = _list_readings(header, table.rows)
    if others:
        raise GradingError(
            f"The columns of {file} can be read in several ways. Delete those that the grader "
            "doesn't need, such as ID numbers and comments, and save it again. Which are the mark, "
            "its maximum and its date?",
            (quote_row([header[index] for index in it[2:]]) for it in (columns, *others)),
        )
    records = table.list_records(columns.identifier)
    damaged = [row for row in records if not _PARTICIPANT.fullmatch(row[columns.identifier])]
    if min(columns.maximum, columns.modified) < 0 or damaged or not records:
        raise GradingError(
            f'{file} needs identifiers like "Participant 71", a maximum grade in points, and the '
            "date of each grade. Use Moodle's worksheet as you downloaded it.",
            map(quote_row, damaged),
        )

    # Moodle skips a mark that it changed after the row's date. It writes that date in the user's
    # language and time zone, but reads it only in English and in the server's zone.
    saved = datetime.fromtimestamp(min(file.stat().st_mtime, time.time()), UTC)
    rows, prefix = [], ""
    for row in records:
        identifier = row[columns.identifier]
        prefix, number = (normalize_name(it.strip()) for it in _PARTICIPANT.findall(identifier)[0])
        name = normalize_name(row[columns.name].strip()) if columns.name >= 0 else prefix
        cells = [identifier, f"{saved:%Y-%m-%d %H:%M:%S} UTC", row[columns.grade].strip()]
        is_draft = any(map(_DRAFT.match, row[: columns.grade]))
        rows.append(RosterRow(Student(name, f"#{number}", MOODLE), cells, is_draft=is_draft))
    maximum = records[0][columns.maximum].strip()
    return Roster(
        MOODLE,
        [header[columns.identifier], header[columns.modified], header[columns.grade]],
        rows,
        _parse_maximum(maximum, f'{file}: The column "{header[columns.maximum]}"'),
        # A spreadsheet may have put commas into an English worksheet, which Moodle can't read.
        decimal_mark="," if "," in maximum and not _is_english(header) else ".",
        anonymous_name=prefix,
        assignment=MOODLE,
    )


def _is_english(header: list[str]) -> bool:
    return {"identifier", "grade"} <= set(fold_headings(header))


def _list_readings(header: list[str], rows: list[list[str]]) -> list[_MoodleColumns]:
    """Return each way to find the columns. Translated ones are known by their contents and order.

    The mark and its maximum are followed by one or two columns of words, and then by dates: the
    submission's and the mark's. The site's identity fields come before them, and comments after.
    """
    if _is_english(header):
        found = {heading: index for index, heading in enumerate(fold_headings(header))}
        return [_MoodleColumns(*(found.get(heading, -1) for heading in _ENGLISH_HEADINGS))]
    columns = [{cell.strip() for cell in it} for it in zip(*drop_totals(rows, 0), strict=False)]
    if not columns or not all(map(_PARTICIPANT.fullmatch, columns[0])):
        return []
    dates = [index for index, cells in enumerate(columns) if all(map(_DATE.fullmatch, cells))]
    readings = []
    for index in range(3, len(columns) - 2):
        marks, maxima, words = columns[index - 1 : index + 2]
        later = [it for it in dates if it > index + 1]
        if (
            all(not cell or cell[0].isdigit() for cell in marks)
            and len(maxima) == 1
            and re.fullmatch(r"[\d.,]+", *maxima)
            and all(cell and not cell[0].isdigit() for cell in words)
            and later
            and later[0] <= index + 3
        ):
            readings += [_MoodleColumns(0, 1, index - 1, index, it) for it in later[1:] or later]
    return readings


def _parse_maximum(text: str, place: str) -> float:
    points = parse_number(text)
    if points == 0:
        raise GradingError(f"{place} is 0, so every mark would be 0. Give the assignment points.")
    if points is None or points < 0:
        raise GradingError(f"{place} must be a number such as 10 or 2.5, not {text!r}.")
    return points
