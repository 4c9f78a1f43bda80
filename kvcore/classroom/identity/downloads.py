"""Split a folder or an archive into the submissions of a class."""

import zipfile
from collections.abc import Container
from contextlib import ExitStack
from pathlib import Path, PurePosixPath
from tempfile import TemporaryFile
from typing import IO

from kvcore.classroom.identity.platform_names import (
    PlatformName,
    parse_canvas_name,
    parse_moodle_name,
)
from kvcore.classroom.identity.students import (
    CANVAS,
    NAMES,
    Student,
    group_by,
    normalize_name,
)
from kvcore.classroom.messages import GradingError
from kvcore.classroom.submissions import has_work, is_system_file, list_files
from kvcore.lab.work_archive.zip_members import READ_ERRORS, ListedFile, list_members
from kvcore.lessons import EXAMPLES, EXTRAS, lessons
from kvcore.structs import FrozenStruct

_MAX_INNER_ARCHIVE_BYTES = 2_000_000_000
_MAX_OWN_COPIES = 3  # a folder with more copies of the work is a class
_OWN_FOLDERS = frozenset(("work", "handout", "kvcore-course", EXAMPLES, EXTRAS))


class Handin(FrozenStruct):
    """What one student handed in.

    Attributes:
        entry: The name of the first file or folder, for messages.
        version: Canvas's highest file ID, or 0.
    """

    student: Student
    entry: str
    files: list[ListedFile]
    version: int = 0


class Download(FrozenStruct):
    """The argument SUBMISSIONS, and what the instructor has stated about it.

    Attributes:
        source: `CANVAS`, `NAMES`, or "" if they have stated neither.
        numbers: The platform's numbers in the roster.
        excluded: The instructor's own files, in case they are among the submissions.
        stack: Keeps the archives open while the files are in use.
    """

    path: Path
    source: str
    numbers: Container[str]
    excluded: Container[Path]
    stack: ExitStack

    def list_class(self) -> list[Handin]:
        """Return each student's work.

        Raises:
            GradingError: The names or the layout have several meanings.
            OSError: The download cannot be read.
        """
        files = self._list_top()
        while (inner := self.list_inner(files)) and self._is_class(inner, files[0]):
            files = inner
        if not files:
            raise GradingError(f"{self.path} is empty.")
        if _has_lesson(files):
            raise GradingError("Put each student's notebooks in a subfolder, or pass --student ID.")
        if not self.source and (
            unsure := [
                entry
                for entry in group_by(files, _get_entry)
                if parse_canvas_name(entry) and not parse_moodle_name(entry)
            ]
        ):
            raise GradingError(
                "These names could be Canvas's. If they are, pass --from canvas, or Canvas's "
                "gradebook as --roster. If they are student IDs, pass --from names.",
                unsure,
            )
        return self.split(files)

    def _list_top(self) -> list[ListedFile]:
        if self.path.is_dir():  # unlike a student's links, the instructor's are followed
            entries = (path for path in sorted(self.path.iterdir()) if path not in self.excluded)
            files = [file for entry in entries for file in list_files(entry, self.excluded)]
            return [file for file in files if not is_system_file(file)]
        try:
            return self._list_archive(self.stack.enter_context(self.path.open("rb")))
        except zipfile.BadZipFile:
            raise GradingError(f"{self.path} is neither a folder nor a ZIP archive.") from None

    def list_inner(self, files: list[ListedFile], *, is_root: bool = False) -> list[ListedFile]:
        """If there is only one entry, and no platform named it, return what it contains."""
        entries = group_by(files, _get_entry)
        if len(entries) != 1 or (not is_root and self.parse(*entries)):
            return []
        if all(len(file.path.parts) > 1 for file in files):
            inner = [ListedFile(PurePosixPath(*it.path.parts[1:]), it.open) for it in files]
            return [file for file in inner if not is_system_file(file)]
        try:
            opener = files[0].open
            return self._list_archive(self.stack.enter_context(opener())) if opener else []
        except READ_ERRORS:  # it is one student's file, and its status will say what is wrong
            return []

    def _list_archive(self, stream: IO[bytes]) -> list[ListedFile]:
        if isinstance(stream, zipfile.ZipExtFile):  # each seek would decompress it from the start
            packed, stream = stream, self.stack.enter_context(TemporaryFile())  # noqa: SIM115
            while chunk := packed.read(2**20):
                if stream.write(chunk) and stream.tell() > _MAX_INNER_ARCHIVE_BYTES:
                    raise GradingError(f"{self.path} holds an archive of over 2 GB. Extract it.")
        members = list_members(zipfile.ZipFile(stream), PurePosixPath())
        return [file for file in members if not is_system_file(file)]

    def _is_class(self, inner: list[ListedFile], outer: ListedFile) -> bool:
        """Return whether the only entry holds a class, rather than one student's work."""
        entries, name = group_by(inner, _get_entry), get_id(outer)
        if _has_lesson(inner):
            return False
        if any(map(self.parse, entries)):
            return True
        copies = [files[0] for files in entries.values() if has_work(files)]
        is_named_like_class = name.casefold() == "submissions" or (
            name == normalize_name(self.path.stem) and len(copies) > 1
        )
        folders = {get_id(it) for it in copies if not _get_entry(it).endswith(".ipynb")}
        if len(copies) > _MAX_OWN_COPIES and not folders & _OWN_FOLDERS:
            return True
        if folders <= {name, *_OWN_FOLDERS} and name.casefold() != "submissions":
            return False
        if is_named_like_class:
            return True
        raise GradingError(
            f"Is {_get_entry(outer)} one student or a class? For a student, add --student "
            f"'{name}'. For a class, pass the folder or archive that directly holds these:",
            entries,
        )

    def parse(self, entry: str) -> PlatformName | None:
        """Return the parts of an entry's name, if a platform has chosen it."""
        if self.source == NAMES:
            return None
        moodle = None if self.source == CANVAS else parse_moodle_name(entry)
        return moodle or parse_canvas_name(entry, self.numbers)

    def split(self, files: list[ListedFile]) -> list[Handin]:
        """Group files by the student whom their outermost name stands for."""
        handins = []
        by_student: dict[Student, list[tuple[str, PlatformName]]] = {}
        entries = group_by(files, _get_entry)
        for entry, own in entries.items():
            if name := self.parse(entry):
                by_student.setdefault(name.student, []).append((entry, name))
            else:
                handins.append(Handin(Student(get_id(own[0])), entry, own))
        for student, names in by_student.items():
            renamed = [
                ListedFile(PurePosixPath(original, *file.path.parts[1:]), file.open, name.version)
                # Of two modules with one name, the last counts.
                for entry, name in sorted(names, key=lambda it: it[1].version)
                for original in name.files
                for file in entries[entry]
            ]
            version = max(name.version for _, name in names)
            handins.append(Handin(student, names[0][0], renamed, version))
        return handins


def _get_entry(file: ListedFile) -> str:
    return normalize_name(file.path.parts[0])


def get_id(file: ListedFile) -> str:
    """Return the name of the file's outermost folder, or else its own without the extension."""
    entry = _get_entry(file)
    return entry if len(file.path.parts) > 1 else PurePosixPath(entry).stem.removesuffix(".tar")


def _has_lesson(files: list[ListedFile]) -> bool:
    """Return whether a lesson is among the entries, or a copy such as `NAME-Copy1.ipynb`."""
    stems = tuple(lesson.stem.lower() for lesson in lessons())
    names = (file.path.name.lower() for file in files if len(file.path.parts) == 1)
    return any(name.startswith(stems) and name.endswith(".ipynb") for name in names)
