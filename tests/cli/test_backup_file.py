"""Tests for reading backup files: as people save them, damaged, and at their limits."""

import asyncio
import base64
import bz2
import codecs
import gzip
import json
import lzma
import os
from contextlib import AsyncExitStack
from hashlib import sha256
from random import Random

import pytest

from kvcore.cli import limits
from kvcore.cli.copy import file as backup_file
from kvcore.cli.copy.file import FileBucket
from kvcore.cli.copy.header_blocks import spell_ttl
from kvcore.cli.copy.source import CopiedMessage
from kvcore.cli.session import CommandError
from kvcore.limits import MAX_HEADER_BYTES, MAX_PENDING_OUTPUT_BYTES, MAX_SUBJECT_BYTES, SECOND_NS

CONFIG = {"name": "KV_b", "num_replicas": 1, "max_bytes": -1, "metadata": {"a": "b"}}
HEADER = {"format": "kvcore copy", "version": 1, "config": CONFIG, "first_seq": 3}
ENTRY = {"seq": 4, "time": "1970-01-01T00:00:01Z", "key": "é", "headers": {}, "value": "DQo="}
DELETION = ENTRY | {"seq": 6, "headers": {"KV-Operation": "DEL"}, "value": ""}
TRAILER = {"messages": 2, "last_seq": 7}
MESSAGES = [
    CopiedMessage(4, "$KV.b.é", b"\r\n", b"", SECOND_NS),
    CopiedMessage(6, "$KV.b.é", b"", b"NATS/1.0\r\nKV-Operation: DEL\r\n\r\n", SECOND_NS),
]


def encode(*lines):
    """Return a backup of these lines, with a valid checksum."""
    body = b"".join(json.dumps(line).encode() + b"\n" for line in lines)
    return body + json.dumps({"sha256": sha256(body).hexdigest()}).encode() + b"\n"


CLEAN = encode(HEADER, ENTRY, DELETION, TRAILER)


def load(path, after_open=lambda: None):
    """Return the file's ID, info and messages, or the error that `open` raises."""

    async def run():
        async with AsyncExitStack() as stack:
            source = FileBucket(path, "b")
            try:
                await source.open(stack)
            except CommandError as error:
                return str(error)
            after_open()
            return source.source_id, source.info, [one async for one in source.messages(1)]

    return asyncio.run(run())


@pytest.fixture
def read(tmp_path):
    def save_and_load(data, *after_open):
        (tmp_path / "b").write_bytes(data)
        return load(tmp_path / "b", *after_open)

    return save_and_load


@pytest.mark.parametrize("start", [b"", codecs.BOM_UTF8])
@pytest.mark.parametrize("newline", [b"\n", b"\r\n"])
@pytest.mark.parametrize("end", [b"", b"\n", b"\n\n"])
def test_editor_changes_give_the_same_result(read, start, newline, end):
    result = read(start + (CLEAN.rstrip() + end).replace(b"\n", newline))
    assert result == read(CLEAN)
    assert result[2] == MESSAGES


def test_every_truncation_is_named(read):
    for length in range(len('{"format": "kvcore copy"'), len(CLEAN) - 1):
        assert "is incomplete" in read(CLEAN[:length]), length


def test_every_changed_byte_is_refused(read):
    rng = Random(1)
    for at in range(len(CLEAN) - 1):
        data = bytearray(CLEAN)
        data[at] ^= 1 << rng.randrange(8)
        assert isinstance(read(data), str), at


UNUSABLE_FILES = {
    "gzip": (gzip.compress(CLEAN), "is compressed"),
    "bzip2": (bz2.compress(CLEAN), "is compressed"),
    "xz": (lzma.compress(CLEAN), "is compressed"),
    "UTF-16": (CLEAN.decode().encode("utf-16"), "is in UTF-16"),
    "empty": (b"", "is empty"),
    "other JSON": (b"[]\n", "is not a backup"),
    "two backups": (CLEAN * 2, "more text after the end"),
    "edited": (CLEAN.replace(b"DEL", b"PUT"), "checksum mismatch"),
    "newer": (encode({"format": "kvcore copy", "version": 3}), "has version 3 of the format"),
    "other bucket": (
        encode(HEADER | {"config": CONFIG | {"name": "KV_c"}}, TRAILER),
        "contains the bucket c, not b",
    ),
    "no trailer": (encode(HEADER), "last_seq"),
    "unsorted": (encode(HEADER, DELETION, ENTRY, TRAILER), "line 3: revision 4 is out of order"),
    "late entry": (encode(HEADER, ENTRY | {"seq": 8}, TRAILER), "revision 8 is out of order"),
    "command in key": (encode(HEADER, ENTRY | {"key": "a 0\r\n"}, TRAILER), "line 2"),
    "reserved key": (encode(HEADER, ENTRY | {"key": "kvcore-copy-gap"}, TRAILER), "reserved"),
}


@pytest.mark.parametrize("name", UNUSABLE_FILES)
def test_refusal_names_the_cause(read, name):
    data, cause = UNUSABLE_FILES[name]
    assert cause in read(data)


def test_bad_field_is_refused_before_any_message_is_read(read):
    values = [None, True, -1, 1.5, 10**400, "", "\ud800", "x" * 70_000, [], [[1]], {"a": 1}]
    rng = Random(2)
    refused = 0
    for _ in range(300):
        lines = json.loads(json.dumps([HEADER, ENTRY, DELETION, TRAILER]))
        fields = rng.choice([*lines, lines[0]["config"]])
        fields[rng.choice(list(fields))] = rng.choice(values)
        refused += isinstance(read(encode(*lines)), str)  # a later error would propagate
    assert 200 < refused < 300


@pytest.mark.parametrize(
    ("settings", "headers", "expected"),
    [
        ({}, {}, [3, 4, 5, 6]),
        ({"max_msgs_per_subject": 1}, {}, [4, 6]),
        ({"max_msgs_per_subject": 2}, {}, [4, 5, 6]),
        ({"allow_rollup_hdrs": True}, {"Nats-Rollup": "sub"}, [4, 6]),
        ({"allow_rollup_hdrs": True}, {"Nats-Rollup": "ALL"}, [6]),
        ({}, {"Nats-Rollup": "all"}, [3, 4, 5, 6]),
    ],
)
def test_skips_revisions_that_were_replaced_during_the_backup(read, settings, headers, expected):
    entries = [ENTRY | {"seq": seq, "key": key} for seq, key in enumerate("abaa", 3)]
    entries[-1]["headers"] = headers
    *_, messages = read(encode(HEADER | {"config": CONFIG | settings}, *entries, TRAILER))
    assert [message.seq for message in messages] == expected


def test_skips_revisions_that_a_wildcard_purge_replaced_during_the_backup(read):
    entries = [ENTRY | {"seq": seq, "key": key} for seq, key in enumerate(("a.1", "b", "a.*"), 3)]
    entries[-1]["headers"] = {"Nats-Rollup": "sub"}
    header = HEADER | {"config": CONFIG | {"allow_rollup_hdrs": True}}
    assert [message.seq for message in read(encode(header, *entries, TRAILER))[2]] == [4, 5]


@pytest.mark.parametrize(
    ("limit", "cause"),
    [("MAX_ENCODED_MESSAGE_BYTES", "line 2 has more than"), ("MAX_BACKUP_FIELDS_BYTES", "line 2")],
)
def test_line_past_a_limit_is_refused(read, monkeypatch, limit, cause):
    monkeypatch.setattr(backup_file, limit, 1000)
    assert cause in read(encode(HEADER, ENTRY | {"headers": {"a": "b" * 1000}}, TRAILER))


def test_line_limit_fits_the_largest_message():
    value_bytes = len(base64.b64encode(b"abc")) * (MAX_PENDING_OUTPUT_BYTES // 3 + 1)
    escaped_bytes = 6 * (MAX_SUBJECT_BYTES + MAX_HEADER_BYTES)
    assert escaped_bytes < limits.MAX_BACKUP_FIELDS_BYTES
    assert value_bytes + limits.MAX_BACKUP_FIELDS_BYTES < limits.MAX_ENCODED_MESSAGE_BYTES


@pytest.mark.skipif(not hasattr(os, "mkfifo"), reason="it needs POSIX files")
def test_restore_reads_only_the_file_that_it_verified(read, tmp_path):
    os.mkfifo(tmp_path / "pipe")
    assert "is not a regular file" in load(tmp_path / "pipe")

    (tmp_path / "newer").write_bytes(encode(HEADER, TRAILER))
    assert read(CLEAN, lambda: (tmp_path / "newer").replace(tmp_path / "b"))[2] == MESSAGES

    large = encode(HEADER, ENTRY | {"value": "AAAA" * 100_000}, TRAILER)  # exceeds the read buffer
    with pytest.raises(CommandError, match="truncated during the copy"):
        read(large, lambda: os.truncate(tmp_path / "b", 0))


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("90", 90), ("1m30s", 90), ("NEVER", None), ("00", None), ("", None), ("9" * 18, 9223372036)],
)
def test_ttl_header_is_read_as_the_server_reads_it(text, seconds):
    message = CopiedMessage(1, "k", b"", f"NATS/1.0\r\nNats-TTL: {text}\r\n\r\n".encode(), 0)
    assert message.ttl == (seconds and seconds * SECOND_NS)


@pytest.mark.parametrize(
    ("original", "seconds_left", "expected"),
    [(" 10m", 50, " 50"), (" 1h", 999, "999"), (" 1h", 1801, "31m"), ("2h", 1801, "1h")],
)
def test_remaining_ttl_is_rounded_up_only_to_fit(original, seconds_left, expected):
    block = b"NATS/1.0\r\nNats-TTL:%s\r\nNats-TTL: 5s\r\n\r\n"
    stored = block % original.encode()
    blocks = spell_ttl(stored, seconds_left * SECOND_NS - 1)
    assert next(it for it in blocks if len(it) <= len(stored)) == block % expected.encode()
