"""An incremental parser for the NATS client protocol.

A TCP read can end anywhere. The parser buffers incomplete input, so the same bytes give the same
operations however they are split.

    PUB subject [reply] size CRLF payload CRLF          HPUB subject [reply] hlen size CRLF …
    SUB subject [queue] sid CRLF                        UNSUB sid [max] CRLF
    CONNECT {json} CRLF        PING CRLF        PONG CRLF

It is lenient for telnet users: a control line may end in a bare line feed, verbs are
case-insensitive, and arguments are separated by any run of spaces and tabs. It ignores text after
PING, and the server-only `+OK` and `INFO {}`.

It is strict about memory: sizes are checked before a payload is buffered, and an overlong line is
rejected before it ends. Unlike nats-server, it also rejects line breaks in subjects, which would
break the subscriber's framing.

Errors are fatal: a `Violation` is the last operation that a parser returns.
"""

import re
from collections.abc import Sequence

from kvcore import limits
from kvcore.nats.json_text import loads
from kvcore.nats.ops import Connect, Ignored, Op, Ping, Pong, Pub, Sub, Unsub, Violation

UNKNOWN_OPERATION = "Unknown Protocol Operation"
LINE_EXCEEDED = "maximum control line exceeded"
PAYLOAD_VIOLATION = "Maximum Payload Violation"
CLOSE_SILENTLY = ""  # disconnect without an -ERR message

_SIZE_DIGITS = 9  # longer numbers are rejected as overflows
_CR = 13

# Each verb, and whether a space or tab must follow it.
_VERBS = (
    (b"PUB", True),
    (b"HPUB", True),
    (b"SUB", True),
    (b"UNSUB", True),
    (b"CONNECT", False),
    (b"PING", False),
    (b"PONG", False),
    (b"INFO", False),
    (b"+OK", False),
    (b"-ERR", True),
)
_TAKES_NO_ARGUMENT = (b"PING", b"PONG", b"+OK")
_PUBLISHING = (b"PUB", b"HPUB")
_PING, _PONG, _IGNORED = Ping(), Pong(), Ignored()

_SUBJECTS = rb"[ \t]+([^ \t\r\n]+)[ \t]+(?:([^ \t\r\n]+)[ \t]+)?"
_PUB = re.compile(rb"PUB" + _SUBJECTS + rb"([0-9]{1,9})[ \t]*\r?\n")
_HPUB = re.compile(rb"HPUB" + _SUBJECTS + rb"([0-9]{1,9})[ \t]+([0-9]{1,9})[ \t]*\r?\n")
_BLANKS = re.compile(rb"[ \t]+")
_WORD = re.compile(rb"[^ \t\r\n]+")


class _ViolationError(Exception):
    """A parse error. `text` is the -ERR message, or "" to disconnect silently."""

    def __init__(self, text: str, *, in_connect: bool = False) -> None:
        self.text, self.in_connect = text, in_connect


class Parser:
    """The incremental protocol parser of one client connection."""

    __slots__ = (
        *("_buffer", "_has_failed", "_line_max", "_needed_bytes", "_payload_max"),
        *("awaited_subject", "awaits_headers"),
    )

    def __init__(
        self,
        max_payload: int = limits.MAX_PAYLOAD_BYTES,
        max_control_line: int = limits.MAX_CONTROL_LINE_BYTES,
    ) -> None:
        self._payload_max = max_payload
        self._line_max = max_control_line
        self._buffer = bytearray()  # the incomplete command at the end of the input
        self._needed_bytes = 0  # don't parse again until the buffer has this length
        self._has_failed = False
        self.awaited_subject = ""  # of a PUB or HPUB whose line was read, but not its payload
        self.awaits_headers = False  # an HPUB's control line was read, but not its payload

    @property
    def partial(self) -> bytes:
        """The first bytes of the buffered incomplete command."""
        return bytes(self._buffer[:8])

    def feed(self, data: bytes) -> list[Op]:
        """Parse received bytes and return the operations that they complete."""
        if self._has_failed:
            return []
        if self._buffer:
            self._buffer += data
            if len(self._buffer) < self._needed_bytes:
                return []
            data = bytes(self._buffer)
            self._buffer.clear()
        self._needed_bytes = 0
        self.awaited_subject = ""
        self.awaits_headers = False
        ops: list[Op] = []
        try:
            offset = self._parse_commands(data, ops)
        except _ViolationError as error:
            ops.append(Violation(error.text, error.in_connect))
            self._has_failed = True
        else:
            self._buffer += data[offset:] if offset else data
        return ops

    def _parse_commands(self, data: bytes, ops: list[Op]) -> int:
        """Append each complete command to `ops`; return the offset of the unparsed rest."""
        offset = 0
        while True:
            # Fast path for well-formed PUB and HPUB lines.
            pub_match = _PUB.match(data, offset) or _HPUB.match(data, offset)
            if pub_match is not None and pub_match.end() - offset <= self._line_max:
                stop = self._parse_payload(pub_match.groups(b""), data, pub_match.end(), ops)
            else:
                end = data.find(b"\n", offset)
                verb = _parse_verb(data[offset : end + 1]) if end >= 0 else b""
                end = _argument_end(verb, data, offset, end)
                if end < 0:
                    break
                line = data[offset:end]
                self._check_length(verb, line)
                if verb in _PUBLISHING:
                    stop = self._parse_payload(_parse_pub_args(verb, line), data, end + 1, ops)
                else:
                    ops.append(_parse_operation(verb, line))
                    stop = end + 1
            if stop < 0:
                self._needed_bytes -= offset
                return offset
            offset = stop
        if offset < len(data):
            self._check_partial_line(data[offset:])
        return offset

    def _parse_payload(self, head: Sequence[bytes], data: bytes, start: int, ops: list[Op]) -> int:
        """Parse the payload at `start`; return the end offset, or -1 if it is incomplete."""
        self.awaits_headers = has_header_verb = len(head) == 4
        size = int(head[-1])
        header_size = int(head[2]) if has_header_verb else 0
        if header_size > size:
            raise _ViolationError(CLOSE_SILENTLY)
        if size > self._payload_max:
            raise _ViolationError(PAYLOAD_VIOLATION)

        # Check the final CR and LF as each arrives, so that a wrong byte is rejected at once.
        stop = start + size
        if data[stop : stop + 2] != b"\r\n":
            self.awaited_subject = head[0].decode("utf-8", "surrogateescape")
            if len(data) > stop and (data[stop] != _CR or len(data) > stop + 1):
                raise _ViolationError(UNKNOWN_OPERATION)
            self._needed_bytes = stop + 1 if len(data) <= stop else stop + 2
            return -1

        self.awaits_headers = False
        header_end = start + header_size
        ops.append(
            Pub(
                head[0].decode("utf-8", "surrogateescape"),
                head[1].decode("utf-8", "surrogateescape"),
                data[start:header_end] if header_size else None,
                data[header_end:stop],
                has_header_verb,
            )
        )
        return stop + 2

    def _check_partial_line(self, line: bytes) -> None:
        """Reject an incomplete line that can no longer become valid."""
        verb = _parse_verb(line)
        if verb:
            self._check_length(verb, line)
        elif not any(known.startswith(line.upper()) for known, _ in _VERBS):
            raise _ViolationError(UNKNOWN_OPERATION, in_connect=line[:1] in (b"c", b"C"))

    def _check_length(self, verb: bytes, line: bytes) -> None:
        if verb and len(line.removesuffix(b"\r")) - len(verb) - 1 > self._line_max:
            raise _ViolationError(LINE_EXCEEDED, in_connect=verb == b"CONNECT")


def _parse_pub_args(verb: bytes, line: bytes) -> Sequence[bytes]:
    """Split a PUB or HPUB line into subject, reply (b"" if none) and one or two sizes."""
    words = _BLANKS.split(_extract_argument(verb, line).strip(b" \t"))
    sizes_count = 2 if verb == b"HPUB" else 1
    if len(words) == sizes_count + 1:
        words.insert(1, b"")
    if len(words) != sizes_count + 2 or any(_parse_size(word) < 0 for word in words[2:]):
        raise _ViolationError(CLOSE_SILENTLY)
    if any(b"\r" in word or b"\n" in word for word in words):
        raise _ViolationError(CLOSE_SILENTLY)
    return words


def _parse_operation(verb: bytes, line: bytes) -> Op:
    """Parse a control line other than PUB and HPUB."""
    rest = _extract_argument(verb, line)
    match verb:
        case b"PING":
            return _PING
        case b"PONG":
            return _PONG
        case b"SUB" | b"UNSUB":
            return _parse_subscription(verb, [_decode_text(word) for word in _WORD.findall(rest)])
        case b"CONNECT":
            return Connect(rest.strip(b" \t\r\n"))
        case b"+OK":
            return _IGNORED
        case b"INFO" if _is_json_object(rest):
            return _IGNORED
        case b"INFO" | b"-ERR":
            raise _ViolationError(CLOSE_SILENTLY)
        case _:
            raise _ViolationError(UNKNOWN_OPERATION, in_connect=line[:1] in (b"c", b"C"))


def _parse_subscription(verb: bytes, words: list[str]) -> Op:
    match verb, words:
        case b"SUB", [subject, sid]:
            return Sub(subject, "", sid)
        case b"SUB", [subject, queue, sid]:
            return Sub(subject, queue, sid)
        case b"UNSUB", [sid]:
            return Unsub(sid, 0)
        case b"UNSUB", [sid, max_messages]:
            return Unsub(sid, max(_parse_size(max_messages.encode("utf-8", "surrogateescape")), 0))
        case _:
            raise _ViolationError(CLOSE_SILENTLY)


def _argument_end(verb: bytes, data: bytes, offset: int, end: int) -> int:
    """Return the line's end. A line feed right after the separators is part of the argument."""
    if verb and verb not in _TAKES_NO_ARGUMENT and not data[offset + len(verb) : end].strip(b" \t"):
        return data.find(b"\n", end + 1)
    return end


def _extract_argument(verb: bytes, line: bytes) -> bytes:
    """Return the text after the verb. As in NATS, a CR after its first byte drops the last byte."""
    rest = line[len(verb) :].lstrip(b" \t")
    return rest[:-1] if b"\r" in rest[1:] else rest


def _parse_verb(line: bytes) -> bytes:
    """Return the line's protocol verb in uppercase, or b"" if it has none."""
    for verb, needs_space in _VERBS:
        if line[: len(verb)].upper() == verb:
            next_byte = line[len(verb) : len(verb) + 1]
            return verb if not needs_space or next_byte in (b" ", b"\t") else b""
    return b""


def _parse_size(word: bytes) -> int:
    """Parse a decimal size, or return -1 if it is invalid or has too many digits."""
    return int(word) if len(word) <= _SIZE_DIGITS and word.isdigit() else -1


def _decode_text(word: bytes) -> str:
    return word.decode("utf-8", "surrogateescape")


def _is_json_object(raw: bytes) -> bool:
    try:
        return isinstance(loads(raw), dict)
    except ValueError:
        return False
