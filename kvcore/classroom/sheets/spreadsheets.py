"""Read tables as spreadsheets save them, and write tables that they cannot misread."""

import csv
import io
import re
import unicodedata
import warnings
import zipfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Any, TypeAlias

from kvcore.classroom.messages import GradingError, print_message
from kvcore.lab.work_archive.zip_members import READ_ERRORS
from kvcore.structs import FrozenStruct

TableRow: TypeAlias = Sequence[str | float]
_Rows: TypeAlias = list[list[str]]

_MAX_BYTES = _MAX_CELLS = 20_000_000
_MAX_TITLE_ROWS = 20
_MAX_NAMED_CELLS = 10
_MAX_COLUMN_WIDTH = 60
_MAX_DIGITS = 15  # a spreadsheet rounds a longer number
_ADVICE = 'Save it as "CSV UTF-8" or as .xlsx.'
_NUMBER = re.compile(r"-?(0|[1-9][0-9]*)([.,][0-9]+)?")  # a leading zero marks an ID
_TOTALS = re.compile(
    r"(?i)(grand |class )?(totals?( \w+)?|(?-i:Sum|SUM|Mean)|average|avg|median"
    r"|summe|gesamt|ergebnis|mittelwert|durchschnitt|moyenne|promedio):?"
)
# A spreadsheet that expects another separator starts a cell after each of these too.
_FORMULA_START = re.compile(r'(^|[,;\t\r\n])(?=[ "]{0,20}([=@]|[+-]\s*[^\s,;]))')
_NOT_IN_XML = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")


class Numeral(str):
    """A number, spelled as it was typed."""

    __slots__ = ()


class _UnreadableCell(str):
    """A cell that a spreadsheet shows differently from how it is saved."""

    __slots__ = ("advice",)
    advice: str


class Spreadsheet(FrozenStruct):
    """A table in a file. Its cells are exactly as they were saved.

    Attributes:
        rows: Those below the header that are not empty. All are as long as the header.
        separator: That of a CSV file, or "" for a workbook, whose numbers are `Numeral`s.
    """

    file: Path
    header: list[str]
    rows: _Rows
    separator: str

    def check_cells(self, id_index: int) -> None:
        """Raise `GradingError` at a merged cell or an uncalculated formula above the totals."""
        cells = (cell for row in (self.header, *drop_totals(self.rows, id_index)) for cell in row)
        if advice := [cell.advice for cell in cells if isinstance(cell, _UnreadableCell)]:
            message = f"The grader cannot read these cells of {self.file}:"
            raise GradingError(message, advice[:_MAX_NAMED_CELLS])

    def list_records(self, id_index: int) -> _Rows:
        """Return the rows without the totals at the end, and name those."""
        records = drop_totals(self.rows, id_index)
        if totals := self.rows[len(records) :]:
            print_message(f"Skipped the totals in {self.file.name}:", map(quote_row, totals))
        return records

    def find_texts(self, column: list[str]) -> set[int]:
        """Return the indexes of the cells in a column that only resemble a number."""
        numbers = {i: cell for i, cell in enumerate(column) if is_numeral(cell.strip())}
        if not self.separator:
            return {i for i, cell in numbers.items() if not isinstance(cell, Numeral)}
        # Beside `1.1`, `1.10` is a label. Only spreadsheets with decimal commas write semicolons.
        spellings = {cell.strip() for cell in numbers.values() if re.search(r"[.,]\d+\s*$", cell)}
        has_labels = len(set(map(parse_number, spellings))) < len(spellings)
        return {
            i
            for i, cell in numbers.items()
            if has_labels or ("," in cell and self.separator != ";")
        }


def read_spreadsheet(
    file: Path, is_header: Callable[[list[str], _Rows], bool], refusal: str
) -> Spreadsheet:
    """Read the table in a CSV file or a workbook.

    Args:
        is_header: Takes a row and those below it. This selects the separator or the worksheet.
        refusal: The message if no row is a header.

    Raises:
        GradingError: The file is too large or damaged, or has no such table, or several.
    """
    if file.suffix.lower() in (".xls", ".xlsm", ".xlsb", ".ods", ".numbers"):
        raise GradingError(f"The grader cannot read this kind of workbook: {file}. {_ADVICE}")
    if file.stat().st_size > _MAX_BYTES:
        raise GradingError(f"{file} is larger than 20 MB.")
    is_workbook = file.suffix.lower() == ".xlsx"
    readings = _read_workbook(file) if is_workbook else _read_csv(file)
    found = {}
    for name, rows in readings.items():
        starts = (
            i for i, row in enumerate(rows[:_MAX_TITLE_ROWS]) if is_header(row, rows[i + 1 :])
        )
        if (start := next(starts, None)) is not None:
            found[name] = rows[start:]
    if not found:
        first_rows = next(iter(readings.values()), [])[:2]
        raise GradingError(f"{refusal} It begins with:", map(quote_row, first_rows))
    if is_workbook and len(found) > 1:
        raise GradingError(f"Several sheets of {file} list students. Hide all but one:", found)

    name = max(found, key=lambda it: len(found[it][0]))
    if not is_workbook:
        _check_quotes(file, name)
    width = max(map(len, found[name]))
    if width * len(found[name]) > _MAX_CELLS:
        raise GradingError(f"{file} has more than 20 million cells.")
    header, *rows = (row + [""] * (width - len(row)) for row in found[name])
    return Spreadsheet(
        file, header, [it for it in rows if it != header], "" if is_workbook else name
    )


def _read_csv(file: Path) -> dict[str, _Rows]:
    """Return the rows under each separator."""
    return {it: _drop_empty(_open_csv(file, it, strict=False)) for it in ",;\t"}


def _check_quotes(file: Path, separator: str) -> None:
    """A quote that is never closed would swallow the rows below it."""
    reader = _open_csv(file, separator, strict=True)
    try:
        list(reader)
    except csv.Error as error:
        raise GradingError(f"{file}, line {reader.line_num}: {error}. {_ADVICE}") from None


def _open_csv(file: Path, separator: str, *, strict: bool) -> Any:
    try:
        text = file.read_text("utf-8-sig")
    except UnicodeError:
        cause = "is not in UTF-8, but perhaps in Windows-1252 or UTF-16"
        raise GradingError(f"{file} {cause}. {_ADVICE}") from None
    csv.field_size_limit(_MAX_BYTES)
    return csv.reader(io.StringIO(text), delimiter=separator, skipinitialspace=True, strict=strict)


def _read_workbook(file: Path) -> dict[str, _Rows]:
    """Return the rows of each visible worksheet. A formula gives its saved value."""
    from openpyxl import load_workbook

    content = io.BytesIO(file.read_bytes())
    try:
        if sum(it.file_size for it in zipfile.ZipFile(content).infolist()) > _MAX_BYTES:
            raise GradingError(f"{file} is larger than 20 MB when it is unpacked.")
        with warnings.catch_warnings(action="ignore"):  # about formatting that openpyxl skips
            sheets = load_workbook(content, read_only=True, data_only=True).worksheets
            visible = (sheet for sheet in sheets if sheet.sheet_state == "visible")
            return {sheet.title: _drop_empty(_read_worksheet(file, sheet)) for sheet in visible}
    except (*READ_ERRORS, AttributeError, LookupError, SyntaxError, TypeError) as error:
        raise GradingError(f"{file} is damaged or has a password: {error}. {_ADVICE}") from None


def _read_worksheet(file: Path, sheet: Any) -> Iterator[list[str]]:
    sheet.reset_dimensions()  # some programs state them wrongly
    cells, unreadable = 0, _find_unreadable_cells(sheet)
    for y, row in enumerate(sheet.iter_rows(), 1):
        if (cells := cells + len(row) + 1) > _MAX_CELLS:
            raise GradingError(f"{file} has more than 20 million cells.")
        texts = list(map(_spell_cell, row))
        for x, advice in unreadable.get(y, {}).items():
            texts[x - 1] = cell = _UnreadableCell(texts[x - 1] or "=")  # so the row isn't empty
            cell.advice = advice
        yield texts


def _find_unreadable_cells(sheet: Any) -> dict[int, dict[int, str]]:
    """Return advice by row and column. In read-only mode, openpyxl reports neither kind of cell."""
    from openpyxl.utils import coordinate_to_tuple
    from openpyxl.xml.functions import iterparse

    advice, filled = {}, set()
    with sheet._get_source() as source:  # noqa: SLF001
        for _, element in iterparse(source):
            if element.tag.endswith("}c") and len(element):
                filled.add(name := element.get("r"))
                is_saved = element.findtext("{*}v") or element.get("t") == "str"  # it may be ""
                if not is_saved and element.find("{*}f") is not None:
                    advice[name] = (
                        f"{name} has a formula without a value. Open the file, and save it."
                    )
                element.clear()
            elif element.tag.endswith("}mergeCell"):
                name = (cells := element.get("ref")).partition(":")[0]
                if name in filled:
                    advice[name] = f"{cells} is merged. Unmerge it, and fill in each cell."
    by_row: dict[int, dict[int, str]] = {}
    for name, text in advice.items():
        y, x = coordinate_to_tuple(name)
        by_row.setdefault(y, {})[x] = text
    return by_row


def _spell_cell(cell: Any) -> str:
    if cell.value is None:
        return ""
    if isinstance(cell.value, datetime):
        return str(cell.value).removesuffix(" 00:00:00")
    if cell.data_type != "n":
        return str(cell.value)
    pattern = cell.number_format or ""
    percent = "%" if re.search(r"(?<!\\)%$", pattern) else ""
    text = f"{cell.value * (100 if percent else 1):.{_MAX_DIGITS}G}"
    if "E+" in text:
        return text
    whole, _, decimals = f"{Decimal(text):f}".partition(".")
    # Formats such as 0000 and 0.00 show an ID's leading zeros, and a team such as 1.10.
    if zeros := re.fullmatch(r"[#,]*(0+)\.?(0*)[\\ %]*", pattern):
        whole, decimals = whole.zfill(len(zeros[1])), decimals.ljust(len(zeros[2]), "0")
    return Numeral(f"{whole}.{decimals}".removesuffix(".") + percent)


def _drop_empty(rows: Iterable[list[str]]) -> _Rows:
    return [row for row in rows if "".join(row).strip()]


def drop_totals(rows: _Rows, id_index: int) -> _Rows:
    """Return the rows without those at the end that hold totals instead of a student."""
    end = len(rows)
    while end and _is_totals([cell.strip() for cell in rows[end - 1]], id_index):
        end -= 1
    return rows[:end]


def _is_totals(row: list[str], id_index: int) -> bool:
    if row[id_index]:
        return bool(_TOTALS.fullmatch(row[id_index]))
    return any(map(_TOTALS.fullmatch, row)) or not re.search(r"[^-\d.,%]", "".join(row))


def fold_headings(header: list[str]) -> list[str]:
    """Return the form in which headings are compared."""
    return [unicodedata.normalize("NFC", heading).strip().casefold() for heading in header]


def quote_row(row: list[str]) -> str:
    """Return the start of a row, for a message."""
    return " | ".join(row)[:200]


def parse_number(text: str) -> float | None:
    """Return the number in a cell, with a decimal point or comma, or None if it holds none."""
    if not _NUMBER.fullmatch(text) or len(re.sub(r"\D", "", text).lstrip("0")) > _MAX_DIGITS:
        return None
    return float(text.replace(",", "."))


def is_numeral(text: str) -> bool:
    """Return whether a cell can be read as a number or a percentage."""
    return parse_number(text.removesuffix("%")) is not None


def is_reformatted_id(text: str) -> bool:
    """Return whether a spreadsheet has turned an ID into a float or an error."""
    return bool(re.fullmatch(r"\d([.,]\d+)?E\+\d+|\d+[.,]0+|#[A-Z/0]+[?!]|#N/A|Err:\d+", text))


def format_csv(rows: Iterable[TableRow]) -> bytes:
    """Return a CSV file. Text that would be a formula gets an apostrophe."""
    text = io.StringIO()
    csv.writer(text, lineterminator="\n").writerows(map(_format_cell, row) for row in rows)
    return text.getvalue().encode()


def _format_cell(value: str | float) -> str:
    if not isinstance(value, str):
        return f"{value:.{_MAX_DIGITS}g}"
    return value if is_numeral(value) else _FORMULA_START.sub(r"\1'", value)


def format_workbook(rows: Sequence[TableRow]) -> bytes:
    """Return an Excel workbook, in which text and numbers keep their types in every language."""
    from openpyxl import Workbook
    from openpyxl.styles import Alignment, Font
    from openpyxl.utils import get_column_letter

    workbook, indent, content = Workbook(), Alignment(horizontal="left", indent=1), io.BytesIO()
    sheet = workbook.active
    sheet.title, sheet.freeze_panes = "Grades", "B2"
    for x, column in enumerate(zip(*rows, strict=True), 1):
        width = max(len(str(value)) for value in column) + 4
        sheet.column_dimensions[get_column_letter(x)].width = min(width, _MAX_COLUMN_WIDTH)
        for y, value in enumerate(column, 1):
            if isinstance(value, Numeral):
                digits = re.sub(r"^-?\d+", "0", value).replace(",", ".")
                number = float(value.replace(",", ".").replace("%", "e-2"))
                sheet.cell(y, x, number).number_format = re.sub(r"\d", "0", digits)
            elif not isinstance(value, str):
                sheet.cell(y, x, value)
            elif value:
                cell = sheet.cell(y, x, _NOT_IN_XML.sub("?", value))
                # The type keeps `=A1` as text, and the indent keeps it off the number on its left.
                cell.data_type, cell.number_format, cell.alignment = "s", "@", indent
        sheet.cell(1, x).font = Font(bold=True)
    workbook.save(content)
    return content.getvalue()
