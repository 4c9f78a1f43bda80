"""Copy the lessons to a learner's folder, and recognize the copies that were edited.

Learners work on copies, so a course update never conflicts with their answers. The copies have no
outputs, because learners predict each result before they see it.
"""

import hashlib
import json
import re
from contextlib import suppress
from pathlib import Path

import msgspec

from kvcore.atomic_files import move_to_backup, write_atomically
from kvcore.lessons import COURSE, list_learner_files, locate, notebooks, number

MANIFEST = ".copied.json"  # in the learner's folder: the hash of each file when it was copied
HANDOUT_MARKER = ".handout"
LICENSES = "LICENSE-kvcore.txt"  # in a handout, whose repository may have its own LICENSE
WORKFLOW = ".github/workflows/classroom.yml"  # in a handout
# What code that reads a notebook's JSON raises for any other content.
NOTEBOOK_ERRORS = (ValueError, KeyError, TypeError, AttributeError, RecursionError)
_TRANSFER = re.compile(r"from kvcore\.lab import [\w, ]+|(un)?pack_work\(.*\)")


def copy_lessons(folder: Path, course: Path = COURSE) -> list[str]:
    """Create or update a learner's copies of the lessons and of the files they refer to.

    An edited file is never overwritten. Its update is saved beside it, as `01_….new.ipynb`.
    A handout is left as it is, because its lessons may be an instructor's own.

    Returns:
        One message for each file that has an update or is empty.

    Raises:
        OSError: The folder is not writable.
    """
    if is_handout(folder):
        return []
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)  # classmates may share this machine
    copied_hashes = read_manifest(folder)
    messages = []
    for source in list_learner_files(course):
        name = source.relative_to(course).as_posix()
        target = folder / name
        if target.exists() and not target.stat().st_size and source in notebooks(course):
            # Leave it: Jupyter restores an unreadable notebook from the copy that it made to save.
            messages.append(
                f"{target}: is empty, probably after a failed save. Open it, and JupyterLab "
                f"recovers what it can. To reset it: kvcore lab DIR --fresh {number(source)}"
            )
            continue
        if message := _update_copy(source, target, copied_hashes.get(name)):
            messages.append(message)
        copied_hashes[name] = hash_content(source.read_bytes())
    if copied_hashes != read_manifest(folder):
        write_atomically(folder / MANIFEST, json.dumps(copied_hashes, indent=1).encode())
    return messages


def is_handout(folder: Path) -> bool:
    """Return whether `kvcore handout` wrote a folder. The earliest handouts have no marker."""
    has_handout_files = (folder / WORKFLOW).exists() and (folder / MANIFEST).exists()
    return has_handout_files or (folder / HANDOUT_MARKER).exists()


def reset_lesson(lesson: Path, folder: Path) -> Path | None:
    """Write a clean copy of a lesson, and return the backup of the learner's, if there was one."""
    target = folder / locate(lesson)
    backup = move_to_backup(target) if target.exists() else None
    _remove_update(target.with_suffix(".new.ipynb"), hash_content(lesson.read_bytes()))
    _copy_without_outputs(lesson, target)
    return backup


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


def _update_copy(source: Path, target: Path, copied_hash: str | None) -> str | None:
    if not target.exists():
        _copy_without_outputs(source, target)
        return None
    target_hashes = hash_variants(target.read_bytes())
    if hash_content(source.read_bytes()) in (copied_hash, *target_hashes):
        return None
    if copied_hash in target_hashes:
        _copy_without_outputs(source, target)
        return f"{target}: updated (you had not edited it)"
    update = target.with_suffix(f".new{target.suffix}")
    _remove_update(update, copied_hash)
    _copy_without_outputs(source, update)
    return f"{target}: kept your edits; the updated version is {update.name}"


def _remove_update(update: Path, unedited_hash: str | None) -> None:
    """Delete a `.new` file, or back it up if the learner has worked in it."""
    if update.exists() and unedited_hash not in hash_variants(update.read_bytes()):
        move_to_backup(update)
    update.unlink(missing_ok=True)


def hash_content(content: bytes) -> str:
    """Hash only the cell sources of a notebook, so that running it does not count as an edit."""
    with suppress(*NOTEBOOK_ERRORS):
        cells = json.loads(content)["cells"]
        sources = [[cell["cell_type"], "".join(cell["source"])] for cell in cells]
        content = json.dumps(sources).encode()
    return hashlib.sha256(content).hexdigest()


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


def _copy_without_outputs(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(target, remove_outputs(source.read_bytes()))
