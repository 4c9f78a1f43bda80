"""List the files in a ZIP archive, whichever system wrote it."""

import stat
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import PurePosixPath
from typing import IO

import msgspec

from kvcore.limits import MAX_WORK_FOLDER_DEPTH
from kvcore.structs import FrozenStruct

# zipfile raises RuntimeError for encrypted archives, and JSON parsers for deep nesting.
READ_ERRORS = (
    *(OSError, EOFError, RuntimeError, ValueError, OverflowError),
    *(zipfile.BadZipFile, zlib.error, msgspec.DecodeError),
)
_UTF8_FLAG = 0x800


class ListedFile(FrozenStruct):
    """A file in a folder or an archive.

    Attributes:
        open: None for a file that must not be read.
        version: Higher for a later upload, if a platform numbers them.
    """

    path: PurePosixPath
    open: Callable[[], IO[bytes]] | None
    version: int = 0


def list_members(archive: zipfile.ZipFile, prefix: PurePosixPath) -> Iterator[ListedFile]:
    """Yield an archive's files, with paths that start with `prefix`."""
    for member in archive.infolist():
        name = member.filename
        if not member.flag_bits & _UTF8_FLAG:
            with suppress(UnicodeError):  # macOS writes UTF-8 without saying so
                name = name.encode("cp437").decode()
        name = name.replace("\\", "/").lstrip("/")  # PowerShell 5 writes backslashes
        if not name.endswith("/") and PurePosixPath(name).parts:
            # With other methods, zipfile doesn't limit how much it decompresses at once.
            is_safe = member.compress_type in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)
            is_safe &= name.count("/") <= MAX_WORK_FOLDER_DEPTH  # comparing paths is quadratic
            is_safe &= not stat.S_ISLNK(member.external_attr >> 16)
            yield ListedFile(prefix / name, partial(archive.open, member) if is_safe else None)
