"""Guess which of two versions of a file or prediction is the later one.

Modification times can't tell, because running a lesson saves it. Instead, the progress file has a
fingerprint of every version that was packed or unpacked, and it travels with each archive. A side
that has seen the other's version, and now has another, has probably changed it since. But a stale
tab may have saved over it, so the guess only chooses a winner, and never discards a file.
"""

import hashlib
import unicodedata
from collections.abc import Iterable, Iterator
from pathlib import PurePosixPath

from kvcore.lesson_copies import hash_content

_FINGERPRINT_CHARACTERS = 16


def fingerprint(name: object, content: bytes) -> str:
    """Identify one version of a file or prediction. A notebook's outputs don't count."""
    composed = unicodedata.normalize("NFC", str(name))  # as in an archive that has been read
    text = f"{composed}\0{hash_content(content)}".encode(errors="replace")
    return hashlib.sha256(text).hexdigest()[:_FINGERPRINT_CHARACTERS]


def list_versions(
    files: Iterable[tuple[PurePosixPath, bytes]], progress: dict[str, object]
) -> Iterator[str]:
    """Yield the fingerprints of an archive's files and predictions."""
    yield from (fingerprint(path, content) for path, content in files)
    yield from (fingerprint(*it) for it in _list_predictions(progress))


def get_transferred(progress: dict[str, object]) -> set[str]:
    """Return the fingerprints of the versions that a folder has packed or unpacked."""
    section = progress.get("transferred")
    return set(section) if isinstance(section, dict) else set()


def drop_earlier_predictions(packed: dict[str, object], here: dict[str, object]) -> None:
    """Remove the predictions from packed progress that were changed here afterward."""
    seen, present = get_transferred(here), dict(_list_predictions(here))
    packed["predictions"] = {
        key: answer.decode()
        for key, answer in _list_predictions(packed)
        if key not in present or fingerprint(key, answer) not in seen
    }


def _list_predictions(progress: dict[str, object]) -> list[tuple[str, bytes]]:
    section = progress.get("predictions")
    answers = section.items() if isinstance(section, dict) else ()
    return [(key, str(answer).encode(errors="replace")) for key, answer in answers]
