"""10c: recover the valid prefix of a write-ahead log after a power cut.

The check damages random logs the way a power cut damages unsynced files: truncated tails,
zeros, garbage, and corrupt records followed by intact ones. Recovery must return exactly the
records before the first damaged one.
"""

import io
import struct
import zlib
from collections.abc import Iterable, Iterator
from functools import partial
from random import Random
from struct import pack
from typing import Any, NamedTuple
from zlib import crc32

from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_yet, passed, short_repr
from kvcourse.exercises.lesson01_put_get.bytes_view import bytes_view

HEADER_BYTES = 8


class DamagedLog(NamedTuple):
    """A log after a power cut, and the number of records in its valid prefix."""

    description: str
    data: bytes
    valid_count: int


def encode_record(body: bytes) -> bytes:
    """Encode a record as length, CRC-32 and body."""
    return pack(">II", len(body), crc32(body)) + body


def generate_logs(rng: Random) -> Iterator[tuple[list[bytes], DamagedLog]]:
    """Yield the record bodies of a random log with each damaged version of that log."""
    bodies = [rng.randbytes(rng.randint(1, 20)) for _ in range(rng.randint(5, 8))]
    bodies[-1] += b"\0"  # detects solutions that strip trailing zeros
    records = [encode_record(body) for body in bodies]
    data = b"".join(records)
    ends = [sum(map(len, records[: n + 1])) for n in range(len(records))]
    yield bodies, DamagedLog("an intact log", data, len(records))
    yield bodies, DamagedLog("an empty file", b"", 0)
    for cut in range(ends[-3], len(data)):
        valid_count = sum(end <= cut for end in ends)
        missing = len(data) - cut
        yield bodies, DamagedLog(f"truncated at byte {cut}", data[:cut], valid_count)
        # Keep lengths below 2**31, the most that Python in a browser can read from a stream.
        garbage = bytes(byte & 0x7F for byte in rng.randbytes(missing))
        if garbage[0] == data[cut]:
            garbage = bytes([garbage[0] ^ 1]) + garbage[1:]
        yield bodies, DamagedLog(f"garbage from byte {cut} on", data[:cut] + garbage, valid_count)
    for zeros in (8, 16, 64):
        torn = data[: ends[-2]] + bytes(zeros)
        yield bodies, DamagedLog(f"{zeros} zeros from byte {ends[-2]} on", torn, len(records) - 1)
    for hole in (1, len(records) - 2):
        offset = ends[hole] - len(bodies[hole])
        torn = data[:offset] + bytes([data[offset] ^ 0xFF]) + data[offset + 1 :]
        yield bodies, DamagedLog(f"record {hole} is corrupt, later records are intact", torn, hole)
        start = ends[hole - 1]
        torn = data[:start] + pack(">I", 0x7FFFFFFF) + data[start + 4 :]
        yield bodies, DamagedLog(f"record {hole} has a wrong length", torn, hole)


@exercise(
    "10c",
    names=("recover",),
    seeds=4,
    hints=(
        "Read from the start. Can you trust anything after the first damaged record?",
        "For each record, check that the header is complete, the body is complete and the checksum matches. The first failure ends the log.",
        "at = 0; while 8 bytes are left: length, checksum = struct.unpack_from('>II', data, at); body = data[at + 8 : at + 8 + length]; stop if length is 0, the body is shorter than that, or zlib.crc32(body) differs; keep it, and at += 8 + length.",
    ),
    wrong={
        "ignores_checksum": "You accepted a damaged body. A header can reach the disk without its body. Which header field detects that?",
        "skips_corrupt_record": "You continued past a corrupt record. Writes were acked in log order. May a store keep a later write but lose an earlier one?",
        "accepts_zeros_as_record": "A run of zeros parses as length 0 and checksum 0, and the CRC-32 of an empty body is 0. Can a real body be empty?",
        "drops_intact_record": "You dropped an intact record. Does damage later in the log make it invalid?",
        "strips_trailing_zeros": "This log is intact, and its last body ends in a zero byte. How can you tell that from zeros left by a power cut?",
        "drops_whole_log": "You returned nothing because one record is torn. The earlier records were acked. Are they damaged too?",
        "error": "The tail may be shorter than a header. How many bytes does your parser need?",
        "wrong_return_type": "Return a list of the bodies as bytes, oldest first, without lengths or checksums.",
    },
    compare="One solution advances an offset; the other reads from a stream. Both stop at the first damaged record, so they always return a prefix of the log.",
)
def check(learner: Any, seeds: Iterable[int]) -> Verdict:
    """Check `recover` against every damaged log of every seed."""
    count = 0
    for seed in seeds:
        for bodies, torn in generate_logs(Random(seed)):
            returned = learner(torn.data)
            if returned is not None and not isinstance(returned, list | tuple):
                return not_yet(
                    f"recover returned {short_repr(returned)}",
                    "a list of bodies",
                    seed=seed,
                    hint="wrong_return_type",
                )
            recovered = None if returned is None else list(returned)
            if recovered != bodies[: torn.valid_count]:
                return _report_mismatch(bodies, torn, recovered, seed)
            count += 1
    return passed(f"{count} logs: intact, truncated, zero-filled and corrupt")


def _report_mismatch(
    bodies: list[bytes], torn: DamagedLog, recovered: list[Any] | None, seed: int
) -> Verdict:
    expected = bodies[: torn.valid_count]
    tail = torn.data[sum(HEADER_BYTES + len(body) for body in expected) :]
    summary = "None" if recovered is None else f"{len(recovered)} records"
    return not_yet(
        f"{torn.description}: recover returned {summary}",
        f"the first {torn.valid_count}" if expected else "no record",
        seed=seed,
        hint=_choose_hint(bodies, expected, recovered),
        trace=[
            f"a log of {len(bodies)} records, {torn.description}; {len(torn.data)} bytes",
            *(f"  expected  {short_repr(body)}" for body in expected),
            *(f"  returned  {short_repr(body)}" for body in recovered or ()),
            f"  the bytes after the last good record: {short_repr(tail)}",
        ],
        diagram=partial(bytes_view, tail, title="Damaged tail") if tail else None,
    )


def _choose_hint(bodies: list[bytes], expected: list[bytes], recovered: list[Any] | None) -> str:
    if recovered is None or (expected and not recovered):
        return "drops_whole_log"
    if any(not isinstance(body, bytes | bytearray | memoryview) for body in recovered):
        return "wrong_return_type"
    if b"" in recovered and recovered[: len(expected)] == expected:
        return "accepts_zeros_as_record"
    if recovered == expected[: len(recovered)]:
        return "strips_trailing_zeros" if expected == bodies else "drops_intact_record"
    extra = recovered[len(expected) :]
    if recovered[: len(expected)] != expected:
        return "wrong_return_type"
    return "skips_corrupt_record" if all(body in bodies for body in extra) else "ignores_checksum"


# Solutions, which `reveal` prints.


@solution
def recover_offset(data):
    """Advance an offset over each valid record."""
    bodies, offset = [], 0
    while offset + 8 <= len(data):
        length, checksum = struct.unpack_from(">II", data, offset)
        body = data[offset + 8 : offset + 8 + length]
        if not length or len(body) < length or zlib.crc32(body) != checksum:
            break
        bodies.append(body)
        offset += 8 + length
    return bodies


def _read_records(data):
    stream = io.BytesIO(data)
    while len(header := stream.read(8)) == 8:
        body = stream.read(int.from_bytes(header[:4], "big"))
        yield header, body


@solution
def recover_stream(data):
    """Read records from a stream, and recompute each header."""
    bodies = []
    for header, body in _read_records(data):
        if body == b"" or header != struct.pack(">II", len(body), zlib.crc32(body)):
            return bodies
        bodies.append(body)
    return bodies


# Wrong answers, which test the check.


def _scan_records(data):
    offset = 0
    while offset + 8 <= len(data):
        length, checksum = struct.unpack_from(">II", data, offset)
        body = data[offset + 8 : offset + 8 + length]
        is_intact = len(body) == length and zlib.crc32(body) == checksum
        yield offset, body, is_intact
        offset += 8 + length


@wrong_answer(hint="ignores_checksum")
def recover_ignores_checksum(data):
    return [body for _, body, _ in _scan_records(data) if body]


@wrong_answer(hint="skips_corrupt_record")
def recover_skips_corrupt(data):
    return [body for _, body, is_intact in _scan_records(data) if body and is_intact]


@wrong_answer(hint="skips_corrupt_record")
def recover_resynchronizes(data):
    bodies, offset = [], 0
    while offset + 8 <= len(data):
        length, checksum = struct.unpack_from(">II", data, offset)
        body = data[offset + 8 : offset + 8 + length]
        if length and len(body) == length and zlib.crc32(body) == checksum:
            bodies.append(body)
            offset += 8 + length
        else:
            offset += 1
    return bodies


@wrong_answer(hint="accepts_zeros_as_record")
def recover_accepts_zeros_as_record(data):
    bodies = []
    for _, body, is_intact in _scan_records(data):
        if not is_intact:
            break
        bodies.append(body)
    return bodies


@wrong_answer(hint="drops_intact_record")
def recover_drops_last_valid_record(data):
    bodies = []
    for _, body, is_intact in _scan_records(data):
        if not (body and is_intact):
            return bodies[:-1]
        bodies.append(body)
    return bodies


@wrong_answer(hint="strips_trailing_zeros")
def recover_strips_zeros_first(data):
    recovered = _scan_records(data.rstrip(b"\0"))
    return [body for _, body, is_intact in recovered if body and is_intact]


@wrong_answer(hint="drops_whole_log")
def recover_discards_whole_damaged_log(data):
    recovered = list(_scan_records(data))
    if not all(body and is_intact for _, body, is_intact in recovered):
        return []
    if sum(8 + len(body) for _, body, _ in recovered) != len(data):
        return []
    return [body for _, body, _ in recovered]


@wrong_answer(hint="drops_whole_log")
def recover_returns_none_on_corruption(data):
    bodies = []
    for _, body, is_intact in _scan_records(data):
        if not (body and is_intact):
            return None
        bodies.append(body)
    return bodies


@wrong_answer(hint="error")
def recover_raises_on_torn_header(data):
    bodies, offset = [], 0
    while offset < len(data):
        length, checksum = struct.unpack_from(">II", data, offset)
        body = data[offset + 8 : offset + 8 + length]
        if not body or len(body) < length or zlib.crc32(body) != checksum:
            break
        bodies.append(body)
        offset += 8 + length
    return bodies


@wrong_answer(hint="wrong_return_type")
def recover_returns_record_count(data):
    return len(recover_accepts_zeros_as_record(data))
