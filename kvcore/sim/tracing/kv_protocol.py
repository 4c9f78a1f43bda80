"""Recognize key-value operations in NATS requests and replies (NATS ADR-8 and ADR-31)."""

import json
import re
from base64 import b64decode
from typing import Any, Literal

from kvcore.jetstream.stream.publish_headers import read_sequence
from kvcore.structs import FrozenStruct

UPDATE_OF_ABSENT_KEY = "00"  # Servers read it as the "0" that a create sends.

_GET = re.compile(r"\$JS\.API\.(?:STREAM\.MSG|DIRECT)\.GET\.KV_(?P<bucket>[^.]+)\.?(?P<subject>.*)")
_KEY = re.compile(r"\$KV\.(?P<bucket>[^.]+)\.(?P<key>.+)")
_EXPECTED = re.compile(rb"Nats-Expected-Last-Subject-Sequence: *(\S(?:[^\r\n]*\S)?)", re.IGNORECASE)
_SEQUENCE = re.compile(rb"Nats-Sequence: *(\d+)", re.IGNORECASE)
_TOMBSTONE = re.compile(rb"KV-Operation: *(\w+)", re.IGNORECASE)
_STATUS = re.compile(rb"NATS/1\.0 (\d{3})")
_NOT_FOUND = "404"


class KeyRequest(FrozenStruct):
    """A request about one key. A get by revision has a key such as "#7"."""

    op: str  # get, put, create, update, delete or purge
    bucket: str
    key: str
    value: bytes | None = None
    expected: int | None = None  # the revision that a compare-and-set requires; -1 if invalid
    condition: str = ""  # `expected` as the client wrote it

    @property
    def key_label(self) -> str:
        """The key for pictures and traces, which write "#7" as "rev 7"."""
        return self.key.replace("#", "rev ")


class KeyReply(FrozenStruct):
    """A server's reply; `value` is None unless it carries an entry."""

    outcome: Literal["ok", "failed", "unknown"]
    revision: int | None = None
    value: bytes | None = None
    is_tombstone: bool = False
    error: str | None = None
    is_duplicate: bool = False  # `revision` belongs to an earlier write with the same message ID


KEY_NOT_FOUND = KeyReply("failed", error="key not found")
NO_RESPONDERS = KeyReply("failed", error="503")


def parse_request(subject: str, headers: bytes, payload: bytes) -> KeyRequest | None:
    """Return the operation that a message requests, or None if it is not about one key."""
    if write := _KEY.fullmatch(subject):
        header = _EXPECTED.search(headers)
        expected = read_sequence(header[1]) if header else None
        condition = header[1].decode(errors="replace") if header else ""
        if tombstone := _TOMBSTONE.search(headers):
            op = "delete" if tombstone[1] == b"DEL" else "purge"
            return KeyRequest(op, write["bucket"], write["key"], None, expected, condition)
        op = {None: "put", 0: "create"}.get(expected, "update")
        return KeyRequest(op, write["bucket"], write["key"], payload, expected, condition)
    if get := _GET.fullmatch(subject):
        query = parse_object(payload)
        if "seq" in query:
            return KeyRequest("get", get["bucket"], f"#{query['seq']}")
        if key := _KEY.fullmatch(get["subject"] or str(query.get("last_by_subj"))):
            return KeyRequest("get", get["bucket"], key["key"])
    return None


def parse_reply(headers: bytes, payload: bytes) -> KeyReply:
    """Parse the reply to a write, a direct get or a get through the stream API."""
    if status := _STATUS.match(headers):
        return _parse_error(status[1].decode(), "")
    if sequence := _SEQUENCE.search(headers):
        return KeyReply("ok", int(sequence[1]), payload, bool(_TOMBSTONE.search(headers)))
    match parse_object(payload):
        case {"error": {"code": code} as error}:
            return _parse_error(str(code), error.get("description", ""))
        case {"message": {"seq": int(revision)} as message}:
            value, stored_headers = (b64decode(message.get(name, "")) for name in ("data", "hdrs"))
            return KeyReply("ok", revision, value, bool(_TOMBSTONE.search(stored_headers)))
        case {"seq": int(revision)} as ack:
            return KeyReply("ok", revision, is_duplicate=bool(ack.get("duplicate")))
    return KeyReply("ok")


def _parse_error(code: str, description: str) -> KeyReply:
    return KEY_NOT_FOUND if code == _NOT_FOUND else KeyReply("failed", error=description or code)


def parse_object(text: bytes) -> dict[str, Any]:
    """Return the JSON object in `text`, or an empty one if there is none."""
    try:
        value = json.loads(text)
    except ValueError:
        return {}
    return value if isinstance(value, dict) else {}
