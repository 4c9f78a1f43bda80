"""Read a learner's work from an archive, which may have been extracted and zipped again."""

import io
import json
import unicodedata
import zipfile
from collections import defaultdict
from pathlib import Path, PurePosixPath
from typing import IO

import msgspec

from kvcore import limits
from kvcore.lab.work_archive.layout import LESSON_NAME, PROGRESS, is_hidden, is_store
from kvcore.lab.work_archive.zip_members import READ_ERRORS, ListedFile, list_members
from kvcore.lesson_copies import HANDOUT_MARKER, MANIFEST, parse_manifest
from kvcore.lessons import EXTRAS

_PROGRESS_NAMES = (PROGRESS, f".{PROGRESS}")  # the second is in a folder that was zipped by hand
_TOO_LARGE = (
    f"holds more than {limits.MAX_WORK_BYTES // 10**6} MB or {limits.MAX_WORK_FILES:,} files, so "
    "extract it yourself and copy what you need"
)


class PackedWork(msgspec.Struct):
    """The contents of an archive.

    Attributes:
        files: Each file's path in the course folder, and its content.
        progress: The progress files.
        copied_hashes: The hashes of the course's files as the learner received them.
        left_out: Links, and files outside the course folder.
    """

    files: list[tuple[PurePosixPath, bytes]] = []
    progress: list[dict[str, object]] = []
    copied_hashes: set[str] = set()
    left_out: list[PurePosixPath] = []


class _UnfitArchiveError(Exception):
    """An intact archive cannot be restored. The message continues a sentence after its name."""


def read_work(archive: Path) -> PackedWork:
    """Read a whole archive into memory, so that a fault in it shows before any file changes.

    Raises:
        ValueError: The archive is corrupt, encrypted or too large, or is not one learner's work.
    """
    try:
        with archive.open("rb") as stream:
            return _read_archive(stream, depth=1)
    except _UnfitArchiveError as error:
        problem = str(error)
    except PermissionError:
        problem = "cannot be read with your permissions"
    except READ_ERRORS:
        problem = "is incomplete, corrupt or not a ZIP archive, so pack or upload it again"
    raise ValueError(f"Nothing was restored: {archive.name} {problem}.")


def _read_archive(stream: IO[bytes], depth: int) -> PackedWork:
    with zipfile.ZipFile(stream) as archive:
        # zipfile never returns more of a file than the size that the archive states.
        if sum(member.file_size for member in archive.infolist()) > limits.MAX_WORK_BYTES:
            raise _UnfitArchiveError(_TOO_LARGE)
        if any(member.flag_bits & 1 for member in archive.infolist()):
            raise _UnfitArchiveError("is encrypted, so extract it and zip it without a password")
        files = [file for file in list_members(archive, PurePosixPath()) if _is_wanted(file.path)]
        if len(files) > limits.MAX_WORK_FILES:
            raise _UnfitArchiveError(_TOO_LARGE)

        if (root := _find_root(files)) is not None:
            return _read_files(files, root)
        inner = [file.open for file in files if file.path.suffix.lower() == ".zip" and file.open]
        if len(inner) != 1 or depth > limits.MAX_WORK_ARCHIVE_DEPTH:
            raise _UnfitArchiveError("holds no lessons or progress from pack_work()")
        with inner[0]() as nested:
            return _read_archive(io.BytesIO(nested.read(limits.MAX_WORK_BYTES)), depth + 1)


def _is_wanted(path: PurePosixPath) -> bool:
    """Skip hidden files. A path with ".." stays, to be reported."""
    return not any(is_hidden(part) and part not in ("..", *_PROGRESS_NAMES) for part in path.parts)


def _find_root(files: list[ListedFile]) -> PurePosixPath | None:
    """Return the outermost folder that has a lesson or progress."""
    folders = {
        path.parent.parent if path.parent.name == EXTRAS else path.parent
        for path in (file.path for file in files if file.open and ".." not in file.path.parts)
        if path.name in _PROGRESS_NAMES or LESSON_NAME.fullmatch(path.name)
    }
    depth = min((len(folder.parts) for folder in folders), default=0)
    outermost = [folder for folder in folders if len(folder.parts) == depth]
    if len(outermost) > 1:
        raise _UnfitArchiveError("holds several course folders, so zip only the one to restore")
    return outermost[0] if outermost else None


def _read_files(files: list[ListedFile], root: PurePosixPath) -> PackedWork:
    work = PackedWork()
    stores = _find_stores(files) - {root, *root.parents}
    for file in files:
        if not file.open or ".." in file.path.parts or root not in file.path.parents:
            work.left_out.append(file.path)
            continue
        if not stores.isdisjoint(file.path.parents):
            continue

        with file.open() as stream:
            content = stream.read(limits.MAX_WORK_BYTES)
        # macOS decomposes accented letters, but code that opens the file has them composed.
        name = unicodedata.normalize("NFC", str(file.path.relative_to(root)))
        if name in _PROGRESS_NAMES:
            work.progress.append(msgspec.convert(json.loads(content), dict[str, object]))
        elif file.path.name == MANIFEST:
            work.copied_hashes.update(parse_manifest(content).values())
        # The destination has its own manifest, and a marker would end its updates.
        if name not in (*_PROGRESS_NAMES, MANIFEST, HANDOUT_MARKER):
            work.files.append((PurePosixPath(name), content))
    return work


def _find_stores(files: list[ListedFile]) -> set[PurePosixPath]:
    entries: dict[PurePosixPath, set[str]] = defaultdict(set)
    for file in files:
        for path in (file.path, *file.path.parents) if file.open else ():
            entries[path.parent].add(path.name)
    return {folder for folder, names in entries.items() if is_store(folder.name, names)}
