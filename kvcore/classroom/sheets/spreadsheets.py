"""Read CSV files as spreadsheets save them, and write tables that they cannot misread."""

import csv
import io
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import TypeAlias

from kvcore.classroom.identity.students import GradingError, normalize_name

TableRow: TypeAlias = Sequence[str | float]

_MAX_BYTES = 20_000_000
_SAMPLE_LINES, _SAMPLE_CHARACTERS = 50, 10_000
_SEPARATORS = re.compile(r"[,;\t].")  # titles, and Excel's `sep=;`, would mislead the sniffer
_MAX_COLUMN_WIDTH = 60
# Three decimals could be a group of thousands, and a leading zero marks an ID.
_NUMBER = re.compile(r"-?(0([.,]\d+)?|[1-9]\d{0,8}([.,](?!\d{3}$)\d+)?)")
# A spreadsheet that expects another separator starts a cell after each of these too.
_FORMULA_START = re.compile(r'(^|[,;\t\r\n])(?=[ "]{0,20}([=@]|[+-]\s*[^\s,;]))')


def read_csv(file: Path) -> list[list[str]]:
    """Return the rows that are not empty, with trimmed cells, and all of the same length.

    Raises:
        GradingError: The file is too large, or is not CSV in UTF-8.
    """
    advice = 'Save it as "CSV UTF-8".'
    if file.suffix.lower() in (".xlsx", ".xls", ".ods", ".numbers"):
        raise GradingError(f"{file} is a workbook. {advice}")
    if file.stat().st_size > _MAX_BYTES:
        raise GradingError(f"{file} is larger than 20 MB.")
    try:
        text = normalize_name(file.read_text("utf-8-sig"))
    except UnicodeError:
        cause = "is not in UTF-8, but perhaps in Windows-1252 or UTF-16"
        raise GradingError(f"{file} {cause}. {advice}") from None
    delimiter = ","  # a single column has none to find
    with suppress(csv.Error):
        lines = islice(filter(_SEPARATORS.search, io.StringIO(text)), _SAMPLE_LINES)
        delimiter = csv.Sniffer().sniff("".join(lines)[:_SAMPLE_CHARACTERS], ",;\t").delimiter
    reader = csv.reader(io.StringIO(text), delimiter=delimiter, skipinitialspace=True, strict=True)
    try:
        rows = [[cell.strip() for cell in row] for row in reader if "".join(row).strip()]
    except csv.Error as error:
        raise GradingError(f"{file}, line {reader.line_num}: {error}. {advice}") from None
    width = max(map(len, rows), default=0)
    if width * len(rows) > _MAX_BYTES:
        raise GradingError(f"{file} has more than 20 million cells.")
    return [row + [""] * (width - len(row)) for row in rows]


def parse_number(text: str) -> float | None:
    """Return the number in a cell, with a decimal point or comma, or None if it is not clear."""
    return float(text.replace(",", ".")) if _NUMBER.fullmatch(text) else None


def is_reformatted_id(text: str) -> bool:
    """Return whether a spreadsheet has turned an ID into a float or an error."""
    return bool(re.fullmatch(r"\d([.,]\d+)?E\+\d+|\d+[.,]0+|#[A-Z/0]+[?!]|#N/A|Err:\d+", text))


def format_csv(rows: Iterable[TableRow]) -> bytes:
    """Return a CSV file. Text that would be a formula gets an apostrophe."""
    text = io.StringIO()
    csv.writer(text, lineterminator="\n").writerows(map(_format_cell, row) for row in rows)
    return text.getvalue().encode()


def _format_cell(value: str | float) -> str:
    return _FORMULA_START.sub(r"\1'", value) if isinstance(value, str) else f"{value:.15g}"


def format_workbook(rows: Sequence[TableRow]) -> bytes:
    """Return an Excel workbook, in which text and numbers keep their types in every language."""
    from xlsxwriter import Workbook

    content = io.BytesIO()
    with Workbook(content, {"in_memory": True}) as workbook:
        sheet = workbook.add_worksheet("Grades")
        text = workbook.add_format({"num_format": "@"})
        heading = workbook.add_format({"num_format": "@", "bold": True})
        for y, row in enumerate(rows):
            for x, value in enumerate(row):
                if not isinstance(value, str):
                    sheet.write_number(y, x, value)
                elif value:
                    sheet.write_string(y, x, value, text if y else heading)
        for x, column in enumerate(zip(*rows, strict=True)):
            sheet.set_column(x, x, min(max(len(str(it)) for it in column) + 2, _MAX_COLUMN_WIDTH))
        sheet.freeze_panes(1, 1)
    return content.getvalue()
