"""What an archive of a learner's work holds. Packing, unpacking and grading share these rules.

An archive mirrors the course folder. Its root also has `progress.json` and the folder's manifest,
which tells the edited lessons from the others. Readers accept an archive without either.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterable
from pathlib import Path, PurePosixPath

from kvcore.lab import progress_file
from kvcore.lesson_copies import HANDOUT_MARKER, MANIFEST
from kvcore.lessons import EXAMPLES, EXTRAS

ARCHIVE = "work.zip"
PROGRESS = "progress.json"
CODE_SUFFIXES = (".ipynb", ".py")
COURSE_SUBFOLDERS = (EXTRAS, EXAMPLES)
LESSON_NAME = re.compile(r"(\d\d|build_\d+|extra_\d+)_.*\.ipynb")
SYSTEM_FILE = re.compile(
    r"\._|\.git|\.DS_Store|\.ipynb_checkpoints|__MACOSX|__pycache__|Thumbs\.db|desktop\.ini"
)
_DEFAULT_STORES = ("kvcore-data", "kvcore-cluster")
# Entries that give away the folder of a kvcore server, a local cluster and a nats-server.
_STORE_SIGNS = (
    {"lock", "reserve"},
    {"lock", "rocksdb"},
    {"log", "sync-report"},
    {"cluster.json", "n1"},
    {"$G"},
)
_MAX_NAMES = 40  # in a message; enough for all lessons
_MAX_NAMES_PER_FOLDER = 3


def find_course_folder(start: Path | None = None) -> Path:
    """Return the folder with the lessons, also for a notebook in one of its subfolders."""
    here = start or progress_file.NOTEBOOK_FOLDER
    return next((path for path in (here, *here.parents) if (path / MANIFEST).is_file()), here)


def is_hidden(name: str) -> bool:
    """Return whether a file or folder with this name is no part of a learner's work."""
    if name in (MANIFEST, HANDOUT_MARKER):
        return False
    return name.startswith(".") or bool(SYSTEM_FILE.match(name))


def is_store(folder_name: str, entries: Collection[str]) -> bool:
    """Return whether a server keeps its data in a folder with these files and subfolders."""
    return folder_name in _DEFAULT_STORES or any(signs <= set(entries) for signs in _STORE_SIGNS)


def summarize_paths(paths: Iterable[PurePosixPath]) -> str:
    """Join paths for a message. A folder with many of them is named once, with their number."""
    paths = sorted(paths)
    counts = Counter(path.parts[0] for path in paths if len(path.parts) > 1)
    names = dict.fromkeys(
        f"{path.parts[0]}/ ({counts[path.parts[0]]:,} files)"
        if counts[path.parts[0]] > _MAX_NAMES_PER_FOLDER
        else str(path)
        for path in paths
    )
    rest = len(names) - _MAX_NAMES
    text = ", ".join(list(names)[:_MAX_NAMES]) + (f" and {rest:,} more" if rest > 0 else "")
    return "".join(letter if letter.isprintable() else "?" for letter in text)
