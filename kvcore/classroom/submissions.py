"""Read submissions: one folder or ZIP archive per student."""

import json
import lzma
import zipfile
import zlib
from collections.abc import Callable, Iterable
from pathlib import Path, PurePath
from typing import IO

from kvcore.lab.work_archive import ARCHIVE
from kvcore.structs import FrozenStruct

MAX_SUBMISSION_BYTES = 100_000_000
# zipfile raises RuntimeError for encrypted archives and unsupported compression methods.
_READ_ERRORS = (OSError, EOFError, RuntimeError, zipfile.BadZipFile, zlib.error, lzma.LZMAError)


class SubmissionError(Exception):
    """A notebook cannot be graded. The message is its status in the CSV."""


class SubmittedLesson(FrozenStruct):
    """The code cells of a notebook, and the Python files beside it by file name."""

    cells: list[str]
    modules: dict[str, bytes]


def list_submissions(folder: Path) -> list[tuple[str, Path]]:
    """Return the student ID and path of each visible subfolder and ZIP archive."""
    return [
        (path.name if path.is_dir() else path.stem, path)
        for path in sorted(folder.iterdir())
        if not _is_hidden(path.name) and (path.is_dir() or path.suffix.lower() == ".zip")
    ]


def read_lesson(submission: Path, notebook_name: str) -> SubmittedLesson:
    """Read a notebook from a ZIP archive, from a folder, or else from the folder's `work.zip`.

    Raises:
        SubmissionError: The notebook is missing, ambiguous, too large or unreadable.
    """
    try:
        if submission.is_dir():
            names = [
                path.relative_to(submission).as_posix()
                for path in submission.rglob("*")
                if path.is_file() and not path.is_symlink()
            ]
            if _find_files(names, notebook_name) or ARCHIVE not in names:
                return _read_files(
                    names, lambda name: (submission / name).open("rb"), notebook_name
                )
        with zipfile.ZipFile(
            submission / ARCHIVE if submission.is_dir() else submission
        ) as archive:
            # Windows PowerShell 5 separates folders with backslashes.
            members = {name.replace("\\", "/"): name for name in archive.namelist()}
            return _read_files(
                list(members), lambda name: archive.open(members[name]), notebook_name
            )
    except (*_READ_ERRORS, ValueError, KeyError, TypeError) as error:
        raise SubmissionError("unreadable") from error


def parse_code_cells(notebook: bytes) -> list[str]:
    """Return the source of each code cell. Outputs, IDs and metadata never affect a grade."""
    cells = json.loads(notebook)["cells"]
    sources = ["".join(cell["source"]) for cell in cells if cell["cell_type"] == "code"]
    # JSON allows lone surrogates, which cannot be sent to a kernel.
    return [source.encode(errors="replace").decode() for source in sources]


def _is_hidden(name: str) -> bool:
    return any(part.startswith((".", "__MACOSX")) for part in PurePath(name).parts)


def _find_files(names: Iterable[str], pattern: str) -> list[str]:
    return [name for name in names if PurePath(name).match(pattern) and not _is_hidden(name)]


def _read_files(
    names: list[str], open_file: Callable[[str], IO[bytes]], notebook_name: str
) -> SubmittedLesson:
    notebooks = [notebook_name] if notebook_name in names else _find_files(names, notebook_name)
    if len(notebooks) != 1:
        raise SubmissionError("ambiguous" if notebooks else "missing")
    folder = PurePath(notebooks[0]).parent
    modules = [name for name in _find_files(names, "*.py") if PurePath(name).parent == folder]
    contents, remaining = {}, MAX_SUBMISSION_BYTES
    for name in (*notebooks, *modules):
        with open_file(name) as file:
            contents[PurePath(name).name] = content = file.read(remaining + 1)
        remaining -= len(content)
        if remaining < 0:
            raise SubmissionError("too large")
    return SubmittedLesson(parse_code_cells(contents.pop(notebook_name)), contents)
