"""Pack a learner's folder into an archive that the grader can read in full."""

import io
import json
import os
import re
import sys
import zipfile
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

from kvcore import limits
from kvcore.atomic_files import write_atomically
from kvcore.lab import progress_file
from kvcore.lab.checks.feedback import print_message
from kvcore.lab.work_archive.layout import (
    ARCHIVE,
    CODE_SUFFIXES,
    COURSE_SUBFOLDERS,
    LESSON_NAME,
    PROGRESS,
    SYSTEM_FILE,
    find_course_folder,
    is_hidden,
    is_store,
    summarize_paths,
)
from kvcore.lab.work_archive.versions import fingerprint, list_versions
from kvcore.lab.work_archive.zip_members import READ_ERRORS
from kvcore.lesson_copies import (
    HANDOUT_MARKER,
    LICENSES,
    MANIFEST,
    NOTEBOOK_ERRORS,
    read_manifest,
    remove_outputs,
)
from kvcore.lessons import START_PAGE
from kvcore.work_backups import OUTDATED, keep_outdated

_HEADER_BYTES = 200  # more than a ZIP archive needs per file, besides two copies of its name
# Zipping an extracted archive again adds a folder each time.
_MAX_DEPTH = limits.MAX_WORK_FOLDER_DEPTH - limits.MAX_WORK_ARCHIVE_DEPTH
_SECRET_NAME = re.compile(
    r"secrets?|id_(rsa|ecdsa|ed25519)|.*\.(creds|nk|key|pem|p12)", re.IGNORECASE
)
# What the course keeps beside the lessons. The destination has its own, or needs none.
_COURSE_FILE = re.compile(
    rf"{re.escape(OUTDATED)}|{re.escape(LICENSES)}|\.(progress(\.old-\d+)?\.json|part\..*)"
)
_READ_BY_OTHERS = 0o044
_OVER_LIMIT = (
    f"over the limit of {limits.MAX_WORK_BYTES // 10**6} MB, {limits.MAX_WORK_FILES:,} files or "
    f"{limits.MAX_WORK_SOURCE_CHARACTERS // 10**6} MB of code"
)


def pack_work(archive: str = ARCHIVE, *, folder: str | Path | None = None) -> None:
    """Save the lessons, your own files and folders, and your progress to a ZIP archive.

    The archive is written beside the lessons. It holds at most 100 MB and 2,000 files, and the
    lessons have priority. Earlier archives, caches and Git's files are skipped. A message names
    everything else that is left out, such as hidden files, keys and servers' stores. An archive
    with the same name is overwritten only if it was the last one packed here; any other is kept in
    `.outdated`.

    Args:
        folder: Where the lessons are, if the kernel didn't start there, as in Colab.

    Raises:
        FileNotFoundError: The folder has no lessons.
        FileExistsError: A file with that name exists, and is not an archive of your work.
        OSError: The archive cannot be written. An earlier one is left intact.

    Example:
        >>> pack_work()  # writes work.zip
    """
    folder = find_course_folder(None if folder is None else Path(folder).expanduser().resolve())
    target = folder / archive
    progress = progress_file.load_progress(folder)
    if progress_file.path(folder) != progress_file.path():  # checks save to the kernel's file
        progress_file.merge_into(progress, progress_file.load_progress())
    selection = _Selection(folder, target, progress)
    if not selection.has_lessons():
        raise FileNotFoundError(
            f"Nothing was packed, because {folder} has no readable notebook that is named like a "
            "lesson, such as 03_mine.ipynb. If your lessons are elsewhere, name their folder: "
            'pack_work(folder="path/to/lessons")'
        )
    is_damaged = target.suffix.lower() == ".zip" and not zipfile.is_zipfile(target)
    if target.exists() and not (is_damaged or _is_work_archive(target)):
        raise FileExistsError(f"{archive} already exists, so rename it or pass another name.")

    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as packed:
        for path, data in selection.contents.items():
            packed.writestr(str(path), data)
    try:
        _keep_foreign_archive(target, folder, progress.get("packed"))
        write_atomically(target, content.getvalue())
    except OSError as error:
        raise OSError(f"{archive} cannot be written: {error.strerror or error}.") from None
    versions = list_versions(selection.contents.items(), progress)
    progress_file.record_packing(fingerprint(ARCHIVE, content.getvalue()), versions, folder)
    _report(archive, selection, folder)


def _keep_foreign_archive(archive: Path, folder: Path, last_packed: object) -> None:
    """Back up an archive, unless it is the last one that was packed in this folder."""
    # A restored archive is kept too, because a stale tab may have overwritten its files since.
    if not archive.exists() or fingerprint(ARCHIVE, content := archive.read_bytes()) == last_packed:
        return
    backup = keep_outdated(folder, PurePosixPath(archive.name), content)
    path = backup.relative_to(folder).as_posix()
    print_message(
        f"The previous {archive.name} is kept in a hidden folder.\n"
        "If you uploaded it and have not restored it, run this, and pack again:\n"
        f"from kvcore.lab import unpack_work; unpack_work({path!r})"
    )


class _Selection:
    """The files of a folder that fit into an archive.

    Attributes:
        contents: What to pack, most important first.
        left_out: The paths that are not packed, by reason.
    """

    def __init__(self, folder: Path, archive: Path, progress: dict[str, object]) -> None:
        self.contents: dict[PurePosixPath, bytes] = {}
        self.left_out: dict[str, list[PurePosixPath]] = defaultdict(list)
        self._folder, self._archive = folder, archive
        self._bytes_left = limits.MAX_WORK_BYTES - _HEADER_BYTES
        self._characters_left = limits.MAX_WORK_SOURCE_CHARACTERS
        self._with_outputs: dict[PurePosixPath, bytes] = {}

        # A lesson may also be in a home or downloads folder, whose other files aren't course work.
        signs = [folder / name for name in (MANIFEST, HANDOUT_MARKER, START_PAGE)]
        self._usual_mode = next((it.stat().st_mode for it in signs if it.exists()), None)

        self._add(PurePosixPath(PROGRESS), json.dumps(progress).encode())
        sizes = dict(self._walk(PurePosixPath()))
        for path in _sort_by_priority(sizes):
            if not _is_beside_lessons(path):
                self._add_outputs()
            self._add_file(path, sizes[path])
        self._add_outputs()

        if sys.platform == "emscripten" and (folder / MANIFEST).exists():
            # The browser edition's file browser starts one level above the lessons.
            for file in folder.parent.iterdir():
                if file != folder and not is_hidden(file.name):
                    self.left_out[f"outside {folder.name}/"].append(PurePosixPath(file.name))

    def has_lessons(self) -> bool:
        """Return whether a lesson is packed. In a course folder, it may have been renamed."""
        is_course = self._usual_mode is not None
        return any(is_course or LESSON_NAME.search(it.name) for it in self.list_notebooks())

    def list_notebooks(self) -> list[PurePosixPath]:
        """Return the packed notebooks that are in the course's own folders."""
        return [it for it in self.contents if it.suffix == ".ipynb" and _is_beside_lessons(it)]

    def _walk(self, path: PurePosixPath) -> Iterator[tuple[PurePosixPath, int]]:
        """Yield the path and size of each file that may be packed."""
        file = self._folder / path
        try:
            if reason := _find_obstacle(path, file) or self._explain_privacy(path, file):
                self.left_out[reason].append(path)
            elif not file.is_dir():
                yield path, file.stat().st_size
            elif is_store(path.name, names := os.listdir(file)) and path.parts:  # noqa: PTH208
                self.left_out["a server's store"].append(path)
            elif wanted := [name for name in names if not self._is_skipped(path / name, names)]:
                for name in wanted:
                    yield from self._walk(path / name)
            elif path.parts:
                self.left_out["a folder with nothing to pack"].append(path)
        except OSError:
            self.left_out["unreadable"].append(path)

    def _explain_privacy(self, path: PurePosixPath, file: Path) -> str:
        """Return why a file or folder shouldn't be handed in, or "" if it can be."""
        if not path.parts or _is_beside_lessons(path) or str(path) in COURSE_SUBFOLDERS:
            return ""
        if self._usual_mode is None:
            return "this is no course folder, so only code is packed"
        if self._usual_mode & _READ_BY_OTHERS and not file.stat().st_mode & _READ_BY_OTHERS:
            return "only you may read it"
        return "it may be a secret" if _SECRET_NAME.fullmatch(path.name) else ""

    def _is_skipped(self, path: PurePosixPath, siblings: list[str]) -> bool:
        if path.name == MANIFEST:  # the grader would take a backup folder for a course folder
            return len(path.parts) > 1 and HANDOUT_MARKER not in siblings
        if _COURSE_FILE.fullmatch(str(path)) or SYSTEM_FILE.match(path.name):
            return True
        file = self._folder / path
        is_archive = path.suffix.lower() == ".zip" and _is_work_archive(file)
        return file == self._archive or is_archive

    def _add_file(self, path: PurePosixPath, size: int) -> None:
        is_notebook = path.suffix.lower() == ".ipynb" and _is_beside_lessons(path)
        is_full = len(self.contents) >= limits.MAX_WORK_FILES
        if is_full or (size > self._bytes_left and not is_notebook):
            self.left_out[_OVER_LIMIT].append(path)
            return
        try:
            content = (self._folder / path).read_bytes()
        except OSError:
            self.left_out["unreadable"].append(path)
            return

        # Outputs come later, so that those of one lesson cannot displace another's answers.
        essential = min(content, remove_outputs(content), key=len) if is_notebook else content
        if self._add(path, essential) and essential is not content:
            self._with_outputs[path] = content

    def _add(self, path: PurePosixPath, content: bytes) -> bool:
        cost, characters = _count_bytes(path, content), _count_source(path, content)
        if cost > self._bytes_left or characters > self._characters_left:
            self.left_out[_OVER_LIMIT].append(path)
            return False
        self.contents[path] = content
        self._bytes_left -= cost
        self._characters_left -= characters
        return True

    def _add_outputs(self) -> None:
        for path, content in self._with_outputs.items():
            cost = _count_bytes(path, content) - _count_bytes(path, self.contents[path])
            if cost > self._bytes_left:
                self.left_out["only the outputs, which are too large"].append(path)
            else:
                self.contents[path] = content
                self._bytes_left -= cost
        self._with_outputs.clear()


def _find_obstacle(path: PurePosixPath, file: Path) -> str:
    """Return why a file or folder cannot be packed, or "" if it can."""
    if not path.parts:
        return ""
    if is_hidden(path.name):
        return "hidden"
    # A link can lead to private files, so only one to a notebook or module is followed.
    if file.is_symlink() and not (path.suffix in CODE_SUFFIXES and file.is_file()):
        return "a link"
    if "\\" in path.name or not _is_unicode(path.name) or str(path) == PROGRESS:
        return "needs another name"
    if len(path.parts) > _MAX_DEPTH:
        return "too many folders deep"
    if file.is_dir():
        return "a Python environment" if (file / "pyvenv.cfg").exists() else ""
    if path.suffix.lower() == ".zip":  # the grader would read it as more of the student's work
        return "a ZIP archive; extract it to pack its files"
    return "" if file.is_file() else "unreadable"


def _is_unicode(name: str) -> bool:
    return name == name.encode(errors="replace").decode()


def _is_work_archive(file: Path) -> bool:
    with suppress(*READ_ERRORS):
        if file.is_file():  # a named pipe would block
            with zipfile.ZipFile(file) as archive:
                return any(PurePosixPath(name).name == PROGRESS for name in archive.namelist())
    return False


def _is_beside_lessons(path: PurePosixPath) -> bool:
    """Return whether a path is a manifest, or code in one of the course's own folders."""
    is_code = path.suffix.lower() in CODE_SUFFIXES or path.name in (MANIFEST, HANDOUT_MARKER)
    return is_code and str(path.parent) in (".", *COURSE_SUBFOLDERS)


def _sort_by_priority(sizes: dict[PurePosixPath, int]) -> list[PurePosixPath]:
    """Put the lessons first, and large files and folders last, so that data displaces no notes."""
    counts = Counter(path.parent.parts[:1] for path in sizes)

    def rank(path: PurePosixPath) -> tuple[bool, bool, float, PurePosixPath]:
        is_beside = _is_beside_lessons(path)
        is_lesson = is_beside and (path.name == MANIFEST or LESSON_NAME.fullmatch(path.name))
        share_of_files = counts[path.parent.parts[:1]] / limits.MAX_WORK_FILES
        share_of_bytes = sizes[path] / limits.MAX_WORK_BYTES
        return not is_beside, not is_lesson, share_of_files + share_of_bytes, path

    return sorted(sizes, key=rank)


def _count_bytes(path: PurePosixPath, content: bytes) -> int:
    """Return the most that the grader reads for a file: once packed and, unless data, unpacked."""
    packed = len(content) + len(content) // 1000 + _HEADER_BYTES + 2 * len(str(path).encode())
    is_read = path.suffix.lower() in CODE_SUFFIXES or path.name == MANIFEST
    return packed + len(content) * is_read


def _count_source(path: PurePosixPath, content: bytes) -> int:
    if path.suffix.lower() == ".ipynb":
        with suppress(*NOTEBOOK_ERRORS):
            return sum(len("".join(cell["source"])) + 1 for cell in json.loads(content)["cells"])
    return len(content) if path.suffix.lower() in CODE_SUFFIXES else 0


def _report(archive: str, selection: _Selection, folder: Path) -> None:
    known = {PROGRESS, *read_manifest(folder)}
    paths = [path for path in selection.contents if not path.name.startswith(".")]
    notebooks = set(selection.list_notebooks())
    own = [path for path in paths if path not in notebooks and str(path) not in known]
    failure = progress_file.synchronize(folder)
    progress = f". {failure}" if failure else " and your progress."
    print_message(f"{archive} has {len(notebooks)} notebooks{progress}")
    if own:
        print_message(f"It also has {summarize_paths(own)}.")
    for reason, left_out in sorted(selection.left_out.items()):
        print_message(f"Not in {archive} ({reason}): {summarize_paths(left_out)}.")

    argument = "" if archive == ARCHIVE else repr(Path(archive).name)
    print_message(
        "Unsaved edits are not included. If you have any, choose File > Save All and pack again.\n"
        f"To continue elsewhere, download {archive} from the file browser.\n"
        "Upload it beside the lessons there, and run this on the start page:\n"
        f"from kvcore.lab import unpack_work; unpack_work({argument})"
    )
