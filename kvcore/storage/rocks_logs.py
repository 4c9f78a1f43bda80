"""Work around two ways in which RocksDB misreads a damaged write-ahead log or MANIFEST.

A WAL consists of records in 32 KiB blocks, each with a checksum, length and type. If garbage left
by a power cut happens to have a "recyclable" record type, opening the database never returns
(apparently github.com/facebook/rocksdb/issues/13333). kvcore never recycles WAL files, so such a
record is always garbage. It and the rest of the file are moved aside before RocksDB opens the
store; recovery would have stopped there anyway.

RocksDB also takes a zeroed header for preallocated space, and may resume at the next block without
an error. Moving aside whatever follows such a hole leaves a prefix, whose length can be checked.

The scan visits every header that RocksDB can reach: after an invalid length, both skip to the next
block.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from kvcore.storage.base import DamagedStoreError

_BLOCK = 32 * 1024
_HEADER = 7  # checksum 4, length 2, kind 1
_RECYCLABLE = {5, 6, 7, 8, 11, 131}  # full, first, middle, last, time-stamp size, predecessor


@contextmanager
def quarantine_torn_wal_tails(database: Path, aside: Path) -> Iterator[None]:
    """Move log tails that RocksDB would misread to `torn-<log>` files in the directory `aside`.

    The block checks that no synced write is missing. If it finds damage, the tails are put back.

    Raises:
        OSError: A file can't be read or written.
    """
    tails = {}
    for log in sorted(database.glob("*")):
        if not re.fullmatch(r"\d+\.log|MANIFEST-\d+", log.name):
            continue
        data = log.read_bytes()
        end = _readable_length(data)
        if end == len(data):
            continue
        tails[log] = aside / f"torn-{log.name}"
        tails[log].write_bytes(data[end:])
        with log.open("r+b") as file:
            file.truncate(end)

    try:
        yield
    except DamagedStoreError:
        for log, tail in tails.items():
            with log.open("ab") as file:
                file.write(tail.read_bytes())
            tail.unlink()
        raise


def _readable_length(log: bytes) -> int:
    """Return the offset of the first recyclable record or hole, or else the log's length."""
    offset = 0
    while offset + _HEADER <= len(log):
        remaining = _BLOCK - offset % _BLOCK
        if remaining < _HEADER:
            offset += remaining  # no space for a header, so skip to the next block
            continue

        if log[offset + 6] in _RECYCLABLE:
            return offset
        if log[offset + 6] == 0:
            # Zeros up to the end of the file are harmless. Zeros followed by data are a hole.
            return offset if log.count(0, offset) < len(log) - offset else len(log)

        length = int.from_bytes(log[offset + 4 : offset + 6], "little")
        if _HEADER + length > remaining:
            offset += remaining  # RocksDB also skips the rest of this block
        else:
            offset += _HEADER + length
    return len(log)
