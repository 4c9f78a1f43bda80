"""Replace a user's file atomically, and keep numbered backups of it."""

import os
import secrets
from collections.abc import Container
from itertools import count
from pathlib import Path


def move_to_backup(file: Path) -> Path:
    """Rename a file to its next backup, and return the new path."""
    return file.rename(choose_backup_path(file))


def choose_backup_path(file: Path, reserved: Container[Path] = ()) -> Path:
    """Return the first name like `….old-1.ipynb` that is neither in use nor reserved."""
    candidates = (file.with_suffix(f".old-{n}{file.suffix}") for n in count(1))
    return next(path for path in candidates if not path.exists() and path not in reserved)


def write_atomically(
    target: Path, content: bytes, *, back_up: bool = False, mode: int = 0o666
) -> Path | None:
    """Replace a file only once its new content is complete. It gets `mode`, less the umask.

    Returns:
        With `back_up`, the path of the previous version, if there was one and it differs.

    Raises:
        OSError: The file cannot be written. Its previous content is intact.
    """
    # Two kernels may write the same file at once. JupyterLite types a file by its suffix.
    temporary = target.with_name(f".part.{secrets.token_hex(4)}{target.suffix}")
    try:
        temporary.touch(mode, exist_ok=False)
        temporary.write_bytes(content)
        with temporary.open("ab") as file:
            os.fsync(file.fileno())  # or a power cut could keep the rename and lose the content
        differs = back_up and target.exists() and target.read_bytes() != content
        backup = move_to_backup(target) if differs else None
        temporary.replace(target)
    finally:
        temporary.unlink(missing_ok=True)
    return backup
