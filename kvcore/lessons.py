"""Find the lessons, and copy them to a learner's folder.

Learners work on copies, so a course update never conflicts with their answers. The copies have no
outputs, because learners predict each result before they see it.
"""

import hashlib
import json
import re
from contextlib import suppress
from itertools import count
from pathlib import Path

_ROOT = Path(__file__).resolve().parents[1]  # site-packages or a checkout
_INSTALLED_COURSE = _ROOT / "kvcourse" / "notebooks"
COURSE = _INSTALLED_COURSE if _INSTALLED_COURSE.is_dir() else _ROOT / "course"
EXTRAS = "extras"  # a subfolder
EXAMPLES = "examples"  # a subfolder
FLEET = f"{EXAMPLES}/fleet"
GLOSSARY = "glossary.ipynb"
CONCLUSION = "conclusion.ipynb"
ANIMATION = "player.gif"  # on the start page
START_PAGE = "index.ipynb"
MANIFEST = ".copied.json"  # in the learner's folder: the hash of each file when it was copied
HANDOUT_LIST = "handout.txt"  # in the course: an instructor's additional files for learners
HANDOUT_MARKER = ".handout"
LICENSES = "LICENSE-kvcore.txt"  # in a handout, whose repository may have its own LICENSE
WORKFLOW = ".github/workflows/classroom.yml"  # in a handout
PARTS = {  # by the number of their first lesson
    "00": "Part I: Streams, revisions, replication and partitions",
    "08": "Part II: Data over time",
    "13": "Part III: Production",
    "b1": "Part IV: Build your own",
    "x1": "Extras",
}
_PRIVATE_PATH = re.compile(r"^kvcourse/|(^|/)(\.|__pycache__/)")
_TRANSFER = re.compile(r"from kvcore\.lab import [\w, ]+|(un)?pack_work\(.*\)")


class UnknownLessonError(LookupError):
    """No lesson has the requested number."""


def lessons(course: Path = COURSE) -> list[Path]:
    """Return the numbered lessons, followed by the builds and the extras."""
    patterns = ("[0-9][0-9]_*.ipynb", "build_*.ipynb", f"{EXTRAS}/extra_*.ipynb")
    return [path for pattern in patterns for path in sorted(course.glob(pattern))]


def notebooks(course: Path = COURSE) -> list[Path]:
    """Return the lessons and the playground."""
    return [*lessons(course), *course.glob("playground.ipynb")]


def list_examples(course: Path = COURSE) -> list[Path]:
    """Return the single-file examples that the lessons link to."""
    names = ("recipes.py", "fenced_lock.py")
    return [path for name in names for path in course.glob(f"{EXAMPLES}/{name}")]


def number(lesson: Path) -> str:
    """Return the number that commands and exercises use, such as "02", "b1" or "x1"."""
    short_name = re.sub("^build_?", "b", re.sub("^extra_?", "x", lesson.stem))
    return short_name.partition("_")[0]


def find_part(lesson_number: str) -> str:
    """Return the title of the part that a lesson belongs to."""
    return PARTS[max(first for first in PARTS if first <= lesson_number)]


def locate(notebook: Path) -> str:
    """Return a notebook's path within the course, with forward slashes."""
    return f"{EXTRAS}/{notebook.name}" if notebook.parent.name == EXTRAS else notebook.name


def find_lesson(lesson_number: str, course: Path = COURSE) -> Path:
    """Return the notebook with this number. The leading zero is optional.

    Raises:
        UnknownLessonError: No lesson has this number.
    """
    by_number = {number(path): path for path in notebooks(course)}
    if lesson_number and (lesson := by_number.get(lesson_number.zfill(2))):
        return lesson
    choices = ", ".join(by_number)
    raise UnknownLessonError(f"There is no lesson {lesson_number!r}. Choose one of {choices}.")


def list_prediction_ids(lesson: Path) -> list[str]:
    """Return the IDs of the predictions that a lesson asks for."""
    code = "\n".join("".join(cell["source"]) for cell in json.loads(lesson.read_bytes())["cells"])
    return re.findall(r"""\bpredict\(\s*["']([^"']+)""", code)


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
    folder.mkdir(parents=True, exist_ok=True)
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
    """Return whether `kvcore handout` wrote a folder. Release 0.2.0 left no marker."""
    is_legacy = (folder / WORKFLOW).exists() and (folder / MANIFEST).exists()
    return is_legacy or (folder / HANDOUT_MARKER).exists()


def reset_lesson(lesson: Path, folder: Path) -> Path | None:
    """Write a clean copy of a lesson, and return the backup of the learner's, if there was one."""
    target = folder / locate(lesson)
    backup = move_to_backup(target) if target.exists() else None
    _remove_update(target.with_suffix(".new.ipynb"), hash_content(lesson.read_bytes()))
    _copy_without_outputs(lesson, target)
    return backup


def move_to_backup(file: Path) -> Path:
    """Rename a file to its next backup, and return the new path."""
    return file.rename(choose_backup_path(file))


def choose_backup_path(file: Path) -> Path:
    """Return the first unused name like `….old-1.ipynb`."""
    candidates = (file.with_suffix(f".old-{n}{file.suffix}") for n in count(1))
    return next(path for path in candidates if not path.exists())


def write_atomically(
    target: Path, content: bytes, *, back_up: bool = False, mode: int = 0o666
) -> Path | None:
    """Replace a file only once its new content is complete. It gets `mode`, less the umask.

    Returns:
        With `back_up`, the path of the previous version, if there was one and it differs.

    Raises:
        OSError: The file cannot be written. Its previous content is intact.
    """
    temporary = target.with_name(f".part.{target.name}")  # JupyterLite types a file by this suffix
    try:
        temporary.unlink(missing_ok=True)  # a leftover would keep its own mode
        temporary.touch(mode)
        temporary.write_bytes(content)
        differs = back_up and target.exists() and target.read_bytes() != content
        backup = move_to_backup(target) if differs else None
        temporary.replace(target)
    finally:
        temporary.unlink(missing_ok=True)
    return backup


def list_learner_files(course: Path) -> list[Path]:
    """Return the files that `copy_lessons` copies."""
    page_names = (START_PAGE, ANIMATION, GLOSSARY, CONCLUSION)
    pages = [path for name in page_names for path in course.glob(name)]
    fleet = [path for path in match_files(course, FLEET) if path.parent == course / FLEET]
    files = [*notebooks(course), *pages, *list_examples(course), *fleet, *list_added_files(course)]
    return list(dict.fromkeys(files))


def list_added_files(course: Path) -> list[Path]:
    """Return the files that the course's `handout.txt` lists."""
    return [path for line in read_handout_list(course) for path in match_files(course, line)]


def read_handout_list(course: Path) -> list[str]:
    """Return the patterns in the course's `handout.txt`, if it has one."""
    file = course / HANDOUT_LIST
    lines = file.read_text("utf-8-sig", "replace").splitlines() if file.exists() else []
    return [line for line in map(str.strip, lines) if line and not line.startswith("#")]


def match_files(course: Path, pattern: str) -> list[Path]:
    """Return the files that a pattern matches, and those below the folders that it matches.

    An invalid pattern matches nothing. None matches a hidden file, a solution, or a path with "..".
    """
    try:
        matches = sorted(course.glob(pattern)) if Path(pattern).parts else []
    except (ValueError, NotImplementedError):
        return []
    return [
        path
        for match in matches
        for path in (sorted(match.rglob("*")) if match.is_dir() else [match])
        if path.is_file() and not _is_private(path, course)
    ]


def _is_private(path: Path, course: Path) -> bool:
    is_solution = path.resolve().is_relative_to((course / "kvcourse").resolve())  # also via a link
    return is_solution or bool(_PRIVATE_PATH.search(path.relative_to(course).as_posix()))


def read_manifest(folder: Path) -> dict[str, str]:
    """Return each copied file's hash by its relative path, or {} without a valid manifest."""
    try:
        hashes = json.loads((folder / MANIFEST).read_bytes())
    except (FileNotFoundError, ValueError):
        return {}
    return hashes if isinstance(hashes, dict) else {}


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
    with suppress(ValueError, KeyError, TypeError):  # not a notebook
        cells = json.loads(content)["cells"]
        sources = [[cell["cell_type"], "".join(cell["source"])] for cell in cells]
        content = json.dumps(sources).encode()
    return hashlib.sha256(content).hexdigest()


def hash_variants(content: bytes) -> set[str]:
    """Hash a file as it is, and without the added cells that don't make a notebook edited.

    Those are the cells that pack or unpack the work, and empty ones, such as Shift+Enter appends.
    """
    variants = [content]
    with suppress(ValueError, KeyError, TypeError):  # not a notebook
        cells = [it for it in json.loads(content)["cells"] if not _is_idle("".join(it["source"]))]
        variants.append(json.dumps({"cells": cells}).encode())
    return set(map(hash_content, variants))


def _is_idle(source: str) -> bool:
    statements = [it.strip() for it in re.split("[;\n]", source) if it.strip()]
    is_transfer = "pack_work" in source and all(map(_TRANSFER.fullmatch, statements))
    return not statements or is_transfer


def remove_outputs(content: bytes) -> bytes:
    """Return a notebook without its outputs and widget state, or any other file unchanged."""
    with suppress(ValueError, KeyError, TypeError):  # not a notebook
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
