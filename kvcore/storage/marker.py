"""The sync marker: a small file that records how many writes the last fsync covered.

A log that has lost its end looks like one whose last writes were never synced, so the proof must be
kept in another file. An engine overwrites the marker after each fsync and before the resulting
acks, and refuses to open if recovery finds fewer writes.

The acks don't wait for the marker to be fsynced. Whatever a power cut leaves is a lower bound or
invalid, so it can't cause a refusal. An invalid marker only warns: if it is the one damaged file,
the log is intact.
"""

from struct import Struct
from zlib import crc32

from kvcore.storage.base import DamagedStoreError
from kvcore.storage.files import DISK_FULL_ERRNOS, FileSystem

MARKER = "synced"
_LAYOUT = Struct(">QI")  # the count and its checksum


def write_marker(fs: FileSystem, count: int) -> None:
    """Record that the first `count` writes are durable."""
    try:
        fs.overwrite(MARKER, _encode(count))
    except OSError as error:
        if error.errno not in DISK_FULL_ERRNOS:  # the old count remains a lower bound
            raise


def read_marker(fs: FileSystem) -> int | None:
    """Return the number of synced writes, or None if the marker is missing or invalid."""
    data = fs.read(MARKER)[: _LAYOUT.size] if MARKER in fs.names() else b""
    count = int.from_bytes(data[:8], "big")
    return count if data == _encode(count) else None


def check_marker(fs: FileSystem, readable: int, path: str) -> str:
    """Compare the number of writes recovered from `path` with the marker.

    Returns:
        A warning if the marker is invalid, and otherwise "".

    Raises:
        DamagedStoreError: Synced writes are missing.
    """
    synced = read_marker(fs)
    if synced is not None and readable < synced:
        raise DamagedStoreError(
            f"{path} is damaged or missing: only {readable} of {synced} synced writes are readable"
        )
    if synced is None and readable:
        return f"{fs.path(MARKER)} is missing or invalid, so the log's length was not checked"
    return ""


def _encode(count: int) -> bytes:
    return _LAYOUT.pack(count, crc32(count.to_bytes(8, "big")))
