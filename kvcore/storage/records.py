r"""The file engine's log format, and the detection of torn writes and corruption.

A file is a header and records; a record is one batch. All integers are big-endian.

    file header    "kvcore" | version u16 | generation u64 | records before u64 | crc32
    record         "kvR\\n" | body length u32 | number u64 | synced u64 | crc32 of body |
                   crc32 of this header, seeded with the record's offset | body
    body           ranges u32 | writes u32 | lengths u32 ... | keys and values

The file header has the same layout in every version. A body first lists the lengths of all range
bounds, keys and values (0xffffffff marks a deletion), then their bytes in the same order. This
columnar layout needs one `struct` call instead of one per field. A body of two zero counts and a
u64 names the oldest log file still needed. The last file may end in preallocated zeros.

An invalid record at the end of the last file is a torn write and is dropped. An invalid record
elsewhere is corruption, and dropping it would lose acknowledged writes. To distinguish them, each
record stores how many bytes of its file were **synced** when it was written: if a later record
covers the invalid bytes, they are corrupt. Seeding the header checksum with the offset prevents a
value that looks like a record from being parsed as one.

Damage to the end of a file also destroys these records; `marker.py` covers that case.
"""

import struct
from collections.abc import Iterator
from struct import pack, unpack_from
from zlib import crc32

from kvcore.storage.base import Batch, DamagedStoreError, StorageError
from kvcore.structs import FrozenStruct

VERSION = 5  # covers the files and everything stored in them; other versions are rejected

_FILE_MAGIC = b"kvcore"
_FILE = struct.Struct(">6sHQQ")
_MAGIC = b"kvR\n"
_HEAD = struct.Struct(">4sIQQI")
_CRC = struct.Struct(">I")
_COUNTS = struct.Struct(">II")
_OLDEST = struct.Struct(">QQ")
_NO_BATCH = _COUNTS.pack(0, 0)
_DELETED = 0xFFFFFFFF

LENGTHS_BYTES = 8  # the two length fields of one key-value pair
FILE_HEADER_BYTES = _FILE.size + _CRC.size
HEADER_BYTES = _HEAD.size + _CRC.size


def encode_file_header(generation: int, records_before: int) -> bytes:
    """Encode a log file's header, with its checksum."""
    head = _FILE.pack(_FILE_MAGIC, VERSION, generation, records_before)
    return head + _CRC.pack(crc32(head))


def encode_batch(batch: Batch) -> bytes:
    """Encode a batch as a record body."""
    writes, ranges = batch.writes, batch.ranges
    keys = [key for key, _ in writes]
    parts = [bound for key_range in ranges for bound in key_range] + keys
    lengths = [
        *map(len, parts),
        *[_DELETED if value is None else len(value) for _, value in writes],
    ]
    parts += [value for _, value in writes if value is not None]
    counts = pack(f">{2 + len(lengths)}I", len(ranges), len(writes), *lengths)
    return counts + b"".join(parts)


def encode_oldest(generation: int) -> bytes:
    """Encode a record body that marks all log files before `generation` as obsolete."""
    return _OLDEST.pack(0, generation)


def encode_record(body: bytes, number: int, synced: int, offset: int) -> bytes:
    """Encode a record for `offset` in a file whose first `synced` bytes are durable."""
    head = _HEAD.pack(_MAGIC, len(body), number, synced, crc32(body))
    return head + _CRC.pack(crc32(head, offset & 0xFFFFFFFF)) + body


def keys_written(body: bytes) -> list[bytes]:
    """Return only the keys that a record body writes, much faster than `decode_batch`."""
    ranges, writes = _COUNTS.unpack_from(body)
    if not writes:
        return []
    lengths = unpack_from(f">{2 * ranges + writes}I", body, _COUNTS.size)
    offset = _COUNTS.size + 8 * (ranges + writes) + sum(lengths[: 2 * ranges])
    keys = []
    for length in lengths[2 * ranges :]:
        keys.append(body[offset : offset + length])
        offset += length
    return keys


def decode_batch(body: bytes) -> Batch:
    """Decode a record body whose checksum is valid, or raise `ValueError` if it is malformed."""
    if len(body) < _COUNTS.size:
        raise ValueError("the record body is too short")
    ranges, writes = _COUNTS.unpack_from(body)
    count = 2 * ranges + 2 * writes
    offset = _COUNTS.size + 4 * count
    if offset > len(body):
        raise ValueError("the length table extends past the record body")
    lengths = unpack_from(f">{count}I", body, _COUNTS.size)

    fields: list[bytes | None] = []
    for length in lengths:
        if length == _DELETED:
            fields.append(None)
        else:
            fields.append(body[offset : offset + length])
            offset += length
    if offset != len(body):
        raise ValueError("the record body doesn't end after its last value")

    # The fields are the range bounds, then the keys, then the values. Only a value may be None.
    key_fields = [field for field in fields[: 2 * ranges + writes] if field is not None]
    if len(key_fields) != 2 * ranges + writes:
        raise ValueError("a key has an invalid length")
    bounds, keys = key_fields[: 2 * ranges], key_fields[2 * ranges :]
    return Batch(
        list(zip(keys, fields[2 * ranges + writes :], strict=True)),
        list(zip(bounds[::2], bounds[1::2], strict=True)),
    )


class FileHeader(FrozenStruct):
    """The number of a log file, and how many records precede it."""

    generation: int
    records_before: int


class RecordReader:
    """A reader that validates the records of one log file.

    Set `torn_allowed` only for the last file. The others were fully synced, so any invalid byte in
    them raises `StorageError`.

    Attributes:
        path: The file's name in error messages.
        end: The offset after the last valid record read.
        synced_bytes: How many bytes the records read so far report as durable.
        oldest: The oldest log file that a record names as still needed, or 0.
    """

    def __init__(self, path: str, data: bytes, *, torn_allowed: bool) -> None:
        self.path = path
        self.end = 0
        self.synced_bytes = 0
        self.oldest = 0
        self._data = data
        self._torn_allowed = torn_allowed

    def header(self, expected_generation: int) -> FileHeader | None:
        """Return the file's header, or None if it is torn."""
        data = self._data
        checksum = _CRC.pack(crc32(data[: _FILE.size]))
        if data[:6] == _FILE_MAGIC and data[_FILE.size : FILE_HEADER_BYTES] == checksum:
            _, version, generation, before = _FILE.unpack_from(data)
            if version != VERSION:
                raise StorageError(
                    f"{self.path} has format version {version}, and this kvcore reads only "
                    f"version {VERSION}. Nothing was changed; run the kvcore that wrote it, and "
                    "move the buckets to a new server with `kvcore copy`"
                )
            if generation != expected_generation:
                raise self.corruption_error(0, f"its header belongs to log file {generation}")
            self.end = FILE_HEADER_BYTES
            return FileHeader(generation, before)

        self._check_torn_tail(0, FILE_HEADER_BYTES)
        return None

    def batches(self, number: int) -> Iterator[Batch]:
        """Yield each record's batch. Records must be numbered consecutively from `number`."""
        offset = self.end
        for body in self.bodies(number):
            try:
                batch = self._decode(body)
            except ValueError as error:
                raise self.corruption_error(offset, str(error)) from error
            yield batch
            offset += HEADER_BYTES + len(body)

    def bodies(self, number: int) -> Iterator[bytes]:
        """Yield the checksum-verified record bodies, numbered consecutively from `number`."""
        data = self._data
        while self.end < len(data):
            offset = self.end
            head = self._read_record_header(offset)
            if head is None:
                # The record's length is unknown, so the next record could start at any byte.
                return self._check_torn_tail(offset, offset + 1)

            length, stored_number, synced, checksum = head
            body = data[offset + HEADER_BYTES : offset + HEADER_BYTES + length]
            if len(body) < length or crc32(body) != checksum:
                return self._check_torn_tail(offset, offset + HEADER_BYTES + length)
            if stored_number != number:
                raise self.corruption_error(
                    offset, f"expected record {number}, found record {stored_number}"
                )

            yield body
            number += 1
            self.synced_bytes = max(self.synced_bytes, synced)
            self.end = offset + HEADER_BYTES + length
        return None

    def salvage_batches(self) -> Iterator[Batch]:
        """Yield the batch of every record whose checksums are valid, skipping any damage."""
        offset = self._data.find(_MAGIC)
        while offset >= 0:
            if head := self._read_record_header(offset):
                body = self._data[offset + HEADER_BYTES : offset + HEADER_BYTES + head[0]]
                if len(body) == head[0] and crc32(body) == head[3]:
                    yield self._decode(body)
                    offset += HEADER_BYTES + len(body) - 1
            offset = self._data.find(_MAGIC, offset + 1)

    def _decode(self, body: bytes) -> Batch:
        if len(body) == _OLDEST.size and body.startswith(_NO_BATCH):
            self.oldest = _OLDEST.unpack(body)[1]
            return Batch()
        return decode_batch(body)

    def _read_record_header(self, offset: int) -> tuple[int, int, int, int] | None:
        """Return (length, number, synced, checksum) if a valid record header is at `offset`."""
        data = self._data
        if len(data) - offset < HEADER_BYTES:
            return None
        magic, length, number, synced, checksum = _HEAD.unpack_from(data, offset)
        seeded = crc32(data[offset : offset + _HEAD.size], offset & 0xFFFFFFFF)
        if magic != _MAGIC or seeded != _CRC.unpack_from(data, offset + _HEAD.size)[0]:
            return None
        return length, number, synced, checksum

    def _check_torn_tail(self, bad_offset: int, search_from: int) -> None:
        """Raise unless the invalid bytes are a torn tail, which no later record marks synced."""
        if not self._torn_allowed:
            raise self.corruption_error(bad_offset, "its checksum is wrong")

        # A later valid record does not prove corruption, because unsynced writes can reach the
        # disk out of order. Its synced offset, `head[2]`, must also lie past `bad_offset`.
        offset = self._data.find(_MAGIC, search_from)
        while offset >= 0:
            head = self._read_record_header(offset)
            if head is not None and head[2] > bad_offset:
                raise self.corruption_error(
                    bad_offset, f"its checksum is wrong, and it was synced before {offset}"
                )
            offset = self._data.find(_MAGIC, offset + 1)

    def corruption_error(self, offset: int, reason: str) -> DamagedStoreError:
        """Build the error that reports corruption at `offset`."""
        return DamagedStoreError(f"{self.path} is damaged at byte {offset}: {reason}")
