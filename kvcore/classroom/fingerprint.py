"""Identify the checks, so that results and images of other checks can be told apart."""

import hashlib
import re
from functools import cache
from pathlib import Path

import kvcore
import kvcourse
from kvcore.lesson_copies import hash_content
from kvcore.lessons import COURSE, lessons, list_added_files, list_examples

KVCORE = Path(kvcore.__file__).resolve().parent
KVCOURSE = Path(kvcourse.__file__).resolve().parent
# A wheel keeps the lessons in `notebooks`. Python, Jupyter and editors leave the other files.
_IGNORED = re.compile(r"^notebooks/|(^|/)(\.|__pycache__/)|(\.pyc|~)$")


def describe_checks() -> str:
    """Return the release and the hash of its checks."""
    return f"{kvcore.__version__} {hash_checks()}"


@cache
def hash_checks() -> str:
    """Hash the files that decide a score. A checkout and its installed wheel hash alike."""
    kernel = COURSE / "jupyter/kernels/python3/kernel.json"
    groups = [
        (KVCORE, list(KVCORE.rglob("*.py"))),
        (KVCOURSE, [path for path in KVCOURSE.rglob("*") if path.is_file()]),
        (COURSE, [kernel, *lessons(COURSE), *list_examples(COURSE), *list_added_files(COURSE)]),
    ]
    digest = hashlib.sha256()
    for root, files in groups:
        for name in sorted({file.relative_to(root).as_posix() for file in files}):
            if root == COURSE or not _IGNORED.search(name):
                content = (root / name).read_bytes().replace(b"\r\n", b"\n")
                digest.update(f"{name!a} {hash_content(content)}\n".encode())
    return digest.hexdigest()[:16]
