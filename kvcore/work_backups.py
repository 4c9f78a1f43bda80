"""Keep the version of a file that an update, a pack or a restore replaces, once per content."""

import glob
import re
from collections.abc import Container
from pathlib import Path, PurePosixPath

from kvcore.atomic_files import choose_backup_path, write_atomically

OUTDATED = ".outdated"  # a folder for versions that are probably no longer needed
BACKUP_MARK = re.compile(r"(\.old-\d+)+(?=(\.[^.]*)?$)")


def back_up(file: Path, content: bytes, mode: int, reserved: Container[Path] = ()) -> Path:
    """Return a file's backup with this content, after writing it if there is none.

    The file itself is not renamed, because its open tab in JupyterLite would follow it.
    """
    if not (backup := find_backup(file, content)):
        backup = choose_backup_path(_strip_backup_mark(file), reserved)
        write_atomically(backup, content, mode=mode)
    return backup


def keep_outdated(folder: Path, path: PurePosixPath, content: bytes, mode: int = 0o666) -> Path:
    """Like `back_up`, but use the hidden folder of a course folder."""
    hidden = folder / OUTDATED
    hidden.mkdir(mode=0o700, exist_ok=True)  # the file may be from a private folder
    (hidden / path).parent.mkdir(parents=True, exist_ok=True)
    return back_up(hidden / path, content, mode)


def find_backup(file: Path, content: bytes) -> Path | None:
    """Return the backup beside a file that has this content, if there is one."""
    file = _strip_backup_mark(file)
    backups = file.parent.glob(f"{glob.escape(file.stem)}.old-*{glob.escape(file.suffix)}")
    candidates = (it for it in backups if it.is_file() and it.stat().st_size == len(content))
    return next((it for it in candidates if it.read_bytes() == content), None)


def _strip_backup_mark(file: Path) -> Path:
    return file.with_name(BACKUP_MARK.sub("", file.name))
