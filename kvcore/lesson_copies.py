"""Copy the lessons to a learner's folder, and recognize the copies that were edited.

Learners work on copies, so a course update never conflicts with their answers. The copies have no
outputs, because learners predict each result before they see it.
"""

import hashlib
import json
import re
from contextlib import suppress
from pathlib import Path, PurePosixPath

import msgspec

from kvcore.atomic_files import write_atomically
from kvcore.lessons import COURSE, list_learner_files, locate, notebooks, number
from kvcore.released_hashes import is_released
from kvcore.work_backups import OUTDATED, back_up, keep_outdated

MANIFEST = ".copied.json"  # in the learner's folder: the hash of each file when it was copied
HANDOUT_MARKER = ".handout"
LICENSES = "LICENSE-kvcore.txt"  # in a handout, whose repository may have its own LICENSE
WORKFLOW = ".github/workflows/classroom.yml"  # in a handout
# What code that reads a notebook's JSON raises for any other content.
NOTEBOOK_ERRORS = (ValueError, KeyError, TypeError, AttributeError, RecursionError)
_TRANSFER = re.compile(r"from kvcore\.lab import [\w, ]+|(un)?pack_work\(.*\)")


class InvalidOriginalError(ValueError):
    """A notebook of the course cannot be parsed."""


def copy_lessons(folder: Path, course: Path = COURSE) -> list[str]:
    """Create or update a learner's copies of the lessons and of the files they refer to.

    An edited file is never overwritten. Its update is saved beside it, as `01_….new.ipynb`.
    A copy that seems unedited is replaced, after a backup unless its text is from a release.
    A handout is left as it is, because its lessons may be an instructor's own.

    Returns:
        Messages that name the updates, the backups, and the files that could not be updated.

    Raises:
        OSError: The folder is not writable.
    """
    if is_handout(folder):
        return []
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)  # classmates may share this machine
    copied_hashes = read_manifest(folder)
    messages: list[str] = []
    backups: list[Path] = []
    for source in list_learner_files(course):
        name = source.relative_to(course).as_posix()
        target = folder / name
        try:
            content = read_original(source)
        except InvalidOriginalError as error:
            messages.append(str(error))
            continue
        if target.exists() and not target.stat().st_size and source in notebooks(course):
            # Leave it: Jupyter restores an unreadable notebook from the copy that it made to save.
            messages.append(
                f"{target}: is empty, probably after a failed save. Open it, and JupyterLab "
                f"recovers what it can. To reset it: kvcore lab DIR --fresh {number(source)}"
            )
            continue
        if message := _update_copy(content, folder, target, copied_hashes.get(name), backups):
            messages.append(message)
        copied_hashes[name] = hash_content(content)
    if copied_hashes != read_manifest(folder):
        write_atomically(folder / MANIFEST, json.dumps(copied_hashes, indent=1).encode())
    return messages + _report_backups(folder, backups)


def read_original(source: Path) -> bytes:
    """Return the content of one of the course's files.

    Raises:
        InvalidOriginalError: The file is named like a notebook, but isn't one.
    """
    content = source.read_bytes()
    if source.suffix == ".ipynb" and _list_sources(content) is None:
        raise InvalidOriginalError(
            f"{source} is not a valid notebook, so it was not copied. "
            "If `git status` shows a conflict in it, resolve that first."
        )
    return content


def is_handout(folder: Path) -> bool:
    """Return whether `kvcore handout` wrote a folder. The earliest handouts have no marker."""
    has_handout_files = (folder / WORKFLOW).exists() and (folder / MANIFEST).exists()
    return has_handout_files or (folder / HANDOUT_MARKER).exists()


def reset_lesson(lesson: Path, folder: Path) -> list[str]:
    """Write a clean copy of a lesson, delete its `.new` file, and return messages about backups.

    Raises:
        InvalidOriginalError: The original is damaged. Nothing has changed.
    """
    content, target = remove_outputs(read_original(lesson)), folder / locate(lesson)
    messages = []
    if target.exists() and (previous := target.read_bytes()) != content:
        backup = back_up(target, previous, target.stat().st_mode & 0o777)
        messages.append(f"Your previous copy is {backup.name}.")
    _write_copy(content, target)
    update = target.with_suffix(".new.ipynb")
    messages += _report_backups(folder, _back_up_unreleased(folder, update, content, None))
    update.unlink(missing_ok=True)
    return messages


def read_manifest(folder: Path) -> dict[str, str]:
    """Return each copied file's hash by its relative path, or {} without a valid manifest."""
    try:
        return parse_manifest((folder / MANIFEST).read_bytes())
    except FileNotFoundError:
        return {}


def parse_manifest(content: bytes) -> dict[str, str]:
    """Return a manifest's hashes, or {} if it is damaged, so that no file passes as unedited."""
    try:  # msgspec's own parser rejects the escapes of a file name that isn't UTF-8
        return msgspec.convert(json.loads(content), dict[str, str])
    except (ValueError, RecursionError, msgspec.ValidationError):
        return {}


def _update_copy(
    content: bytes, folder: Path, target: Path, copied_hash: str | None, backups: list[Path]
) -> str | None:
    if not target.exists():
        _write_copy(content, target)
        return None
    target_hashes = hash_variants(target.read_bytes())
    if hash_content(content) in (copied_hash, *target_hashes):
        return None
    is_edited = copied_hash not in target_hashes
    update = target.with_suffix(f".new{target.suffix}") if is_edited else target
    backups += _back_up_unreleased(folder, update, content, copied_hash)
    _write_copy(content, update)
    if is_edited:
        return f"{target}: kept your edits; the updated version is {update.name}"
    return f"{target}: updated" + (" (you had not edited it)" if is_released(target_hashes) else "")


def _back_up_unreleased(
    folder: Path, file: Path, replacement: bytes, copied_hash: str | None
) -> list[Path]:
    """Back up a file unless its text is in a release or in its replacement. Return the backups."""
    if not file.exists():
        return []
    content, mode = file.read_bytes(), file.stat().st_mode & 0o777
    hashes = hash_variants(content)
    if is_released(hashes) or hash_content(replacement) in hashes:
        return []
    if copied_hash not in hashes:
        return [back_up(file, content, mode)]
    # This is an answer that was typed into the original, or just a fork's earlier lesson.
    # A fork's backups would fill the file browser, and the grader would take them for work.
    return [keep_outdated(folder, PurePosixPath(file.relative_to(folder)), content, mode)]


def _report_backups(folder: Path, backups: list[Path]) -> list[str]:
    names = ", ".join(str(it.relative_to(folder)) for it in backups)
    advice = f"If you miss an answer, copy its file from the hidden folder {folder / OUTDATED}. "
    is_hidden = any(it.is_relative_to(folder / OUTDATED) for it in backups)
    return [f"{advice * is_hidden}Backups of the replaced files: {names}"] if backups else []


def _list_sources(content: bytes) -> list[list[str]] | None:
    """Return the type and source of each cell, or None if this is not a notebook."""
    with suppress(*NOTEBOOK_ERRORS):
        return [[it["cell_type"], "".join(it["source"])] for it in json.loads(content)["cells"]]
    return None


def hash_content(content: bytes) -> str:
    """Hash only the cell sources of a notebook, so that running it does not count as an edit."""
    sources = _list_sources(content)
    return hashlib.sha256(content if sources is None else json.dumps(sources).encode()).hexdigest()


def hash_variants(content: bytes) -> set[str]:
    """Hash a file as it is, and without the added cells that don't make a notebook edited.

    Those are the cells that pack or unpack the work, and empty ones, such as Shift+Enter appends.
    """
    variants = [content]
    with suppress(*NOTEBOOK_ERRORS):
        cells = [it for it in json.loads(content)["cells"] if not _is_idle("".join(it["source"]))]
        variants.append(json.dumps({"cells": cells}).encode())
    return set(map(hash_content, variants))


def _is_idle(source: str) -> bool:
    statements = [it.strip() for it in re.split("[;\n]", source) if it.strip()]
    is_transfer = "pack_work" in source and all(map(_TRANSFER.fullmatch, statements))
    return not statements or is_transfer


def remove_outputs(content: bytes) -> bytes:
    """Return a notebook without its outputs and widget state, or any other file unchanged."""
    with suppress(*NOTEBOOK_ERRORS):
        notebook = json.loads(content)
        for cell in notebook["cells"]:
            if cell["cell_type"] == "code":
                cell["outputs"], cell["execution_count"] = [], None
        notebook.get("metadata", {}).pop("widgets", None)
        content = json.dumps(notebook, indent=1, ensure_ascii=False).encode() + b"\n"
    return content


def _write_copy(content: bytes, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(target, remove_outputs(content))
