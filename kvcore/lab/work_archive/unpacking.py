"""Restore an archive into a course folder, without losing an edit from either side."""

import json
import sys
import textwrap
from collections import defaultdict
from contextlib import suppress
from itertools import count
from pathlib import Path, PurePosixPath

from kvcore.atomic_files import write_atomically
from kvcore.lab import progress_file
from kvcore.lab.checks.feedback import print_message
from kvcore.lab.work_archive.layout import (
    ARCHIVE,
    LESSON_NAME,
    find_course_folder,
    summarize_paths,
)
from kvcore.lab.work_archive.reading import PackedWork, read_work
from kvcore.lab.work_archive.versions import (
    drop_earlier_predictions,
    fingerprint,
    get_transferred,
    list_versions,
)
from kvcore.lesson_copies import NOTEBOOK_ERRORS, hash_variants, read_manifest
from kvcore.lessons import FLEET, START_PAGE
from kvcore.released_hashes import is_released
from kvcore.work_backups import BACKUP_MARK, OUTDATED, back_up, find_backup, keep_outdated

_REPORT_COLUMNS = 88  # JupyterLab would break longer lines inside a word


def unpack_work(archive: str = ARCHIVE) -> None:
    """Restore files and progress from an archive that `pack_work` wrote.

    No edit is lost, and an unedited lesson never replaces one. If you edited a file in both places,
    the one in the folder is backed up beside it, for example as `NAME.old-1.ipynb`. Otherwise, the
    version that seems later or edited wins. The other is kept in the hidden folder `.outdated`,
    unless it is a lesson as it was released. After an interruption, run this again.

    Raises:
        FileNotFoundError: The archive is not beside the lessons.
        ValueError: The archive is corrupt, encrypted or too large. Nothing has changed.

    Example:
        >>> unpack_work()  # reads work.zip
    """
    folder = find_course_folder()
    # A browser names a second download `work (1).zip` or `work-2.zip`.
    others = [path.name for path in sorted(folder.glob("work?*.zip"))] if archive == ARCHIVE else []
    if len(others) == 1 and not (folder / archive).exists():
        archive = others.pop()
    calls = " or ".join(f"unpack_work({name!r})" for name in others)
    if not (folder / archive).is_file():
        advice = f"run {calls}" if calls else "upload the ZIP file there with the file browser"
        raise FileNotFoundError(f"There is no file {archive} in {folder}, so {advice}.")

    work = read_work(folder / archive)
    restore = _Restore(folder, work)
    is_complete = False
    try:
        for path, content in work.files:
            if not (path == PurePosixPath(archive) or path.match("work*.zip")):  # zipped by hand
                restore.add(path, content)
        for progress in work.progress or [{}]:
            drop_earlier_predictions(progress, progress_file.load_progress())
            # A retry must not take a file that couldn't be written for an outdated one.
            versions = {*get_transferred(progress), *list_versions(work.files, progress)}
            progress["transferred"] = dict.fromkeys(versions - restore.failed, True)
            progress_file.merge_progress(progress)
        is_complete = True
    finally:
        report = restore.report(archive, is_complete=is_complete, has_progress=bool(work.progress))
        if calls:
            report.append(_wrap(f"If you meant another archive, run {calls}."))
        print_message("\n\n".join(report))


class _Restore:
    """Writes an archive's files to a folder, and remembers what happened to each.

    Attributes:
        failed: The fingerprints of the files that were not merged.
    """

    def __init__(self, folder: Path, work: PackedWork) -> None:
        self._folder = folder.resolve()
        self._packed = {self._folder / path for path, _ in work.files}
        self._copied_here = set(read_manifest(folder).values())
        self._copied_anywhere = self._copied_here | work.copied_hashes
        self._seen_here = get_transferred(progress_file.load_progress())
        self._seen_there = set().union(*map(get_transferred, work.progress))

        self.failed: set[str] = set()
        self._kept: list[PurePosixPath] = []
        self._outdated: list[PurePosixPath] = []
        self._added: list[PurePosixPath] = []
        self._replaced: list[PurePosixPath] = []
        self._conflicts: list[PurePosixPath] = []
        self._left_out: dict[str, list[PurePosixPath]] = defaultdict(list)
        for path in work.left_out:
            self._left_out["a link, unreadable, or outside the course folder"].append(path)

    def add(self, path: PurePosixPath, content: bytes) -> None:
        """Restore one file. A failure is noted, so that the other files are still restored."""
        target = self._folder / path
        try:
            if target.parent.resolve().is_relative_to(self._folder):
                self._merge(path, target, content)
                return
            reason = "would be outside the course folder"  # through a link, or on another drive
        except OSError as error:
            reason = error.strerror or str(error)
        self._left_out[reason].append(path)
        self.failed.add(fingerprint(path, content))

    def _merge(self, path: PurePosixPath, target: Path, content: bytes) -> None:
        is_backup = bool(BACKUP_MARK.search(path.name))
        if not target.exists():
            # The browser edition omits the fleet, and a backup of an unedited lesson is clutter.
            if not ((is_backup or path.is_relative_to(FLEET)) and self._is_known(content)):
                target.parent.mkdir(parents=True, exist_ok=True)
                write_atomically(target, content)
                self._added.append(path)
            return

        present, mode = target.read_bytes(), target.stat().st_mode & 0o777
        if _are_equivalent(present, content):
            if not (LESSON_NAME.fullmatch(path.name) and _adds_outputs(content, present)):
                return
        elif self._is_known(content):
            return
        elif is_backup:  # each side has numbered its own backups
            if not find_backup(target, content):
                backup = back_up(target, content, mode, self._packed)
                self._added.append(path.with_name(backup.name))
            return
        elif self._seems_unedited(content):
            self._keep_outdated(path, content, mode)
            return
        elif self._seems_earlier(path, content, present):
            self._keep_outdated(path, content, mode)
            self._kept.append(path)
            return
        elif not is_released(hash_variants(present)):
            self._set_aside(path, present, content, mode)
        write_atomically(target, content, mode=mode)
        self._replaced.append(path)

    def _is_known(self, content: bytes) -> bool:
        """Return whether a release or this folder's own course has the text of a file."""
        hashes = hash_variants(content)
        return not self._copied_here.isdisjoint(hashes) or is_released(hashes)

    def _seems_unedited(self, content: bytes) -> bool:
        """A manifest can be wrong, because it also lists an answer that was in the original."""
        hashes = hash_variants(content)
        return not self._copied_anywhere.isdisjoint(hashes) or is_released(hashes)

    def _seems_earlier(self, path: PurePosixPath, packed: bytes, present: bytes) -> bool:
        return (
            fingerprint(path, packed) in self._seen_here
            and fingerprint(path, present) not in self._seen_there
            and not self._seems_unedited(present)
        )

    def _set_aside(self, path: PurePosixPath, present: bytes, packed: bytes, mode: int) -> None:
        is_present_earlier = fingerprint(path, present) in self._seen_there
        is_packed_earlier = fingerprint(path, packed) in self._seen_here
        if self._seems_unedited(present) or (is_present_earlier and not is_packed_earlier):
            self._keep_outdated(path, present, mode)
        else:
            backup = back_up(self._folder / path, present, mode, self._packed)
            self._conflicts.append(path.with_name(backup.name))

    def _keep_outdated(self, path: PurePosixPath, content: bytes, mode: int) -> None:
        if not find_backup(self._folder / path, content):
            backup = keep_outdated(self._folder, path, content, mode)
            self._outdated.append(OUTDATED / path.with_name(backup.name))

    def report(self, archive: str, *, is_complete: bool, has_progress: bool) -> list[str]:
        """Return paragraphs that say what was restored, what was not, and what to do next."""
        lines = []
        if not is_complete:
            lines.append("The restore is incomplete. Run it again to finish it.")
        if restored := summarize_paths([*self._added, *self._replaced]):
            lines.append(f"Restored from {archive}: {restored}.")
        elif self._left_out or self._kept or self._outdated:
            lines.append(f"No file was restored from {archive}.")
        elif is_complete:
            lines.append(f"This folder already has all the edits in {archive}.")
        if is_complete and has_progress:
            failure = progress_file.synchronize()
            advice = f"{failure} Once that is fixed, run this again."
            lines.append(advice if failure else "Your progress is restored.")

        notes = [
            f"Not restored ({reason}): {summarize_paths(paths)}."
            for reason, paths in self._left_out.items()
        ]
        if self._conflicts:
            notes.append(f"Your other edits here are now in {summarize_paths(self._conflicts)}.")
        if self._kept:
            notes.append(
                f"Not replaced, because {archive} seems to have an earlier version: "
                f"{summarize_paths(self._kept)}. To restore that version, rename your file and run "
                "this again."
            )
        paragraphs = ["\n".join(map(_wrap, lines)), *map(_wrap, notes)]
        if self._outdated:
            where = _wrap(
                "Versions that seem outdated or unedited are kept in a hidden folder: "
                f"{summarize_paths(self._outdated)}. If you miss an answer, show that folder:"
            )
            paragraphs.append(f"{where}\n{_format_unhide_code(self._folder)}")
        if self._replaced:
            paragraphs.append("\n".join(map(_wrap, _advise_reload(self._replaced))))
        return paragraphs


def _wrap(text: str) -> str:
    return textwrap.fill(text, _REPORT_COLUMNS, break_long_words=False, break_on_hyphens=False)


def _format_unhide_code(folder: Path) -> str:
    """Return code that renames the hidden folder, which JupyterLab can't open."""
    name = next(it for n in count(1) if not (folder / (it := f"outdated-{n}")).exists())
    start = Path() if folder == Path.cwd() else folder
    return f"import os; os.rename({str(start / OUTDATED)!r}, {str(start / name)!r})"


def _advise_reload(paths: list[PurePosixPath]) -> list[str]:
    kind = "Notebook" if all(path.suffix == ".ipynb" for path in paths) else "…"
    button = "Revert" if sys.platform == "emscripten" else "Reload from Disk"
    advice = [
        f"If a restored file is open, choose File > Reload {kind} from Disk in its tab.",
        f'If JupyterLab says "File Changed", click {button}. Enter would undo the restore.',
        "To keep a tab's unsaved edits, first choose File > Save Notebook As.",
    ]
    if PurePosixPath(START_PAGE) in paths:
        advice.append("Reload the start page last, because that clears its outputs.")
    return advice


def _are_equivalent(first: bytes, second: bytes) -> bool:
    """Return whether two files differ at most in a notebook's outputs, metadata and idle cells."""
    has_same_sources = bool(hash_variants(first) & hash_variants(second))
    return has_same_sources and _list_attachments(first) == _list_attachments(second)


def _list_attachments(content: bytes) -> list[object]:
    with suppress(*NOTEBOOK_ERRORS):
        return [it["attachments"] for it in json.loads(content)["cells"] if it.get("attachments")]
    return []


def _adds_outputs(content: bytes, present: bytes) -> bool:
    """Return whether only the packed copy of a notebook has been run."""
    has_outputs = b'"output_type"'
    return has_outputs in content and has_outputs not in present
