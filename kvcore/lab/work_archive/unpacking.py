"""Restore an archive into a course folder, without losing an edit from either side."""

import json
import sys
from collections import defaultdict
from contextlib import suppress
from itertools import count
from pathlib import Path, PurePosixPath

from kvcore.atomic_files import write_atomically
from kvcore.lab import progress_file
from kvcore.lab.checks.feedback import print_message
from kvcore.lab.work_archive.backups import BACKUP_MARK, back_up, find_backup, keep_outdated
from kvcore.lab.work_archive.layout import (
    ARCHIVE,
    LESSON_NAME,
    OUTDATED,
    find_course_folder,
    summarize_paths,
)
from kvcore.lab.work_archive.reading import PackedWork, read_work
from kvcore.lab.work_archive.released_hashes import is_released
from kvcore.lab.work_archive.versions import (
    drop_earlier_predictions,
    fingerprint,
    get_transferred,
    list_versions,
)
from kvcore.lesson_copies import NOTEBOOK_ERRORS, hash_variants, read_manifest
from kvcore.lessons import FLEET


def unpack_work(archive: str = ARCHIVE) -> None:
    """Restore files and progress from an archive that `pack_work` wrote.

    No edit is lost, and an unedited lesson never replaces one. If you edited a file in both places,
    the one in the folder is backed up beside it, for example as `NAME.old-1.ipynb`. Otherwise, the
    version that seems later wins, and the other is kept in the hidden folder `.outdated`.
    After an interruption, run this again.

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
        raise FileNotFoundError(f"There is no file {archive} beside the lessons, so {advice}.")

    work = read_work(folder / archive)
    restore = _Restore(folder, work)
    is_complete = is_saved = False
    try:
        for path, content in work.files:
            if not (path == PurePosixPath(archive) or path.match("work*.zip")):  # zipped by hand
                restore.add(path, content)
        for progress in work.progress or [{}]:
            drop_earlier_predictions(progress, progress_file.load_progress())
            # A retry must not take a file that couldn't be written for an outdated one.
            versions = {*get_transferred(progress), *list_versions(work.files, progress)}
            progress["transferred"] = dict.fromkeys(versions - restore.failed, True)
            is_saved = progress_file.merge_progress(progress)
        is_complete = True
    finally:
        restore.report(archive, is_complete=is_complete)
        if not is_complete:
            print_message("The restore is incomplete. Run it again to finish it.")
        elif work.progress:
            unsaved = (
                f"Your progress could not be saved. Check that {progress_file.path()} is writable "
                "and that the disk has free space, and run this again."
            )
            print_message("Your progress is restored." if is_saved else unsaved)
    if calls:
        print_message(f"If you meant another archive, run {calls}.")


class _Restore:
    """Writes an archive's files to a folder, and remembers what happened to each.

    Attributes:
        failed: The fingerprints of the files that were not merged.
    """

    def __init__(self, folder: Path, work: PackedWork) -> None:
        self._folder = folder.resolve()
        self._packed = {self._folder / path for path, _ in work.files}
        self._copied_hashes = {*work.copied_hashes, *read_manifest(folder).values()}
        self._seen_here = get_transferred(progress_file.load_progress())
        self._seen_there = set().union(*map(get_transferred, work.progress))

        self.failed: set[str] = set()
        self._kept: list[PurePosixPath] = []
        self._outdated: list[PurePosixPath] = []
        self._added: list[PurePosixPath] = []
        self._replaced: list[PurePosixPath] = []
        self._notes: list[str] = []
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
            if not ((is_backup or path.is_relative_to(FLEET)) and self._is_unedited(content)):
                target.parent.mkdir(parents=True, exist_ok=True)
                write_atomically(target, content)
                self._added.append(path)
            return

        present, mode = target.read_bytes(), target.stat().st_mode & 0o777
        if _are_equivalent(present, content):
            if not (LESSON_NAME.fullmatch(path.name) and _adds_outputs(content, present)):
                return
        elif self._is_unedited(content):
            return
        elif is_backup:  # each side has numbered its own backups
            if not find_backup(target, content):
                backup = back_up(target, content, mode, self._packed)
                self._added.append(path.with_name(backup.name))
            return
        elif not self._is_unedited(present):
            is_packed_earlier = fingerprint(path, content) in self._seen_here
            is_present_earlier = fingerprint(path, present) in self._seen_there
            if is_packed_earlier and not is_present_earlier:
                self._keep_outdated(path, content, mode)
                self._kept.append(path)
                return
            if is_present_earlier and not is_packed_earlier:
                self._keep_outdated(path, present, mode)
            else:
                backup = back_up(target, present, mode, self._packed)
                self._notes.append(f"{path} had other edits here. They are now in {backup.name}.")
        if not self._replaced:  # an autosave can open that dialog before the restore ends
            button = "Revert" if sys.platform == "emscripten" else "Reload from Disk"
            print_message(
                f'If JupyterLab reports "File Changed", click {button}. '
                "Don't press Enter, which overwrites the restored file. To keep a tab's unsaved "
                "edits, first click Cancel and choose File > Save Notebook As."
            )
        write_atomically(target, content, mode=mode)
        self._replaced.append(path)

    def _is_unedited(self, content: bytes) -> bool:
        hashes = hash_variants(content)
        return not self._copied_hashes.isdisjoint(hashes) or is_released(hashes)

    def _keep_outdated(self, path: PurePosixPath, content: bytes, mode: int) -> None:
        if not find_backup(self._folder / path, content):
            backup = keep_outdated(self._folder, path, content, mode)
            self._outdated.append(path.with_name(backup.name))

    def report(self, archive: str, *, is_complete: bool) -> None:
        """Print what was restored, what was not, and which tabs are out of date."""
        if restored := summarize_paths([*self._added, *self._replaced]):
            print_message(f"Restored from {archive}: {restored}.")
        elif is_complete and not (self._left_out or self._kept):
            print_message(f"This folder already has all the edits in {archive}.")
        if self._kept:
            print_message(
                f"Not replaced, because {archive} seems to have an earlier version: "
                f"{summarize_paths(self._kept)}. To restore that version, rename your file and run "
                "this again."
            )
        for note in self._notes:
            print_message(note)
        for reason, paths in self._left_out.items():
            print_message(f"Not restored ({reason}): {summarize_paths(paths)}.")
        if self._replaced:
            print_message(_advise_reload(self._replaced))
        if self._outdated:
            print_message(
                f"The versions that seem outdated are kept in the hidden folder {OUTDATED}: "
                f"{summarize_paths(self._outdated)}. To continue with one, make the folder "
                "visible, and move the file back under its original name:\n"
                + _format_unhide_code(self._folder)
            )


def _format_unhide_code(folder: Path) -> str:
    """Return code that renames the hidden folder, which JupyterLab can't open."""
    name = next(it for n in count(1) if not (folder / (it := f"outdated-{n}")).exists())
    start = Path() if folder == Path.cwd() else folder
    return f"import os; os.rename({str(start / OUTDATED)!r}, {str(start / name)!r})"


def _advise_reload(paths: list[PurePosixPath]) -> str:
    kind = "Notebook" if all(path.suffix == ".ipynb" for path in paths) else "…"
    advice = (
        f"If one of these is open, go to its tab and choose File > Reload {kind} from Disk: "
        f"{summarize_paths(paths)}."
    )
    if len(paths) > 1:
        advice += " If this notebook is among them, reload it last, because that clears this list."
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
