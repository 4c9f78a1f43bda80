"""Write the files that are generated from the store, and never overwrite an edit."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from kvcore.atomic_files import write_atomically
from kvcore.classroom.gradebook.store import OWNER_ONLY, LockedStore
from kvcore.classroom.messages import GradingError
from kvcore.structs import FrozenStruct

EDITED = (
    "The grader never overwrites a file that someone has edited. Rename or move these, and run it "
    "again. To change a score, use --set-score. To add your own columns, put them in a --roster."
)


class GradeFiles(FrozenStruct):
    """The files that are named after `--output`."""

    csv: Path
    workbook: Path
    upload: Path
    store: Path


def name_files(output: Path) -> GradeFiles:
    """Return the files for an output such as `grades.csv`."""
    stem = output.stem if output.suffix == ".csv" else output.name
    others = (output.with_name(stem + end) for end in (".xlsx", ".upload.csv", ".sqlite"))
    return GradeFiles(output, *others)


def list_edited(store: LockedStore, tables: Iterable[Path]) -> list[Path]:
    """Return the tables that exist, and that the grader didn't write as they are."""
    edited = []
    for file in filter(Path.exists, tables):
        with _explain_denial(file):
            edited += [] if store.is_replaceable(file.read_bytes()) else [file]
    return edited


def write_table(store: LockedStore, file: Path, content: bytes) -> None:
    """Write a table that later runs may replace."""
    store.mark_replaceable(content)
    store.commit()  # first, or after a kill the new file would look edited
    with _explain_denial(file):
        write_atomically(file, content, mode=OWNER_ONLY)


def remove_table(store: LockedStore, file: Path) -> bool:
    """Remove a table unless it was edited, and return whether it did."""
    if not file.exists() or list_edited(store, [file]):
        return False
    with _explain_denial(file):
        file.unlink()
    return True


@contextmanager
def _explain_denial(file: Path) -> Iterator[None]:
    try:
        yield
    except PermissionError as error:  # Windows can't replace a file that a program has open
        raise GradingError(
            f"Cannot replace {file}: {error.strerror}. If Excel or another program has it open, "
            "close it, and run the grader again. The results are safe."
        ) from error
