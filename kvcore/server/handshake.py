"""Mutual authentication of two servers at the start of a route connection.

Without it, anyone who can reach the cluster port could vote and append log entries. A link
therefore starts with a short challenge-response exchange, and no frame is processed until both ends
have proved that they know the cluster secret. The secret itself is never sent.

    dialer    KVCORE-ROUTE 2 CLUSTER SERVER INSTANCE NONCE ADDRESS CLUSTER-ID
    listener  KVCORE-ROUTE 2 CLUSTER SERVER INSTANCE NONCE ADDRESS CLUSTER-ID
    dialer    PROOF  hex of HMAC-SHA256(key, "dialer"   + both lines)
    listener  PROOF  hex of HMAC-SHA256(key, "listener" + both lines)
    dialer    LINK                                   if its name is the smaller one

Each proof covers the protocol version, the cluster name, both server names and both nonces, so it
cannot be replayed on another link or in the other direction. The dialer proves itself first, so an
unauthenticated client never sees a proof. Either end may send `REFUSED <code>` and close.

If two servers dial each other simultaneously, the one with the smaller name chooses which link to
keep. Its last line (PROOF as listener, LINK as dialer) establishes the link.

The key is the shared secret, or the user and password from `cluster{authorization}`. With neither,
the key is empty and proves nothing, so the mesh accepts only loopback peers. With TLS, a server's
name must also appear in its certificate.

The handshake does not encrypt later traffic; that requires TLS. A recorded proof allows offline
guessing, so secrets have a minimum length.
"""

import hmac
from collections.abc import Callable
from typing import Final, Literal, TypeAlias

from kvcore import limits
from kvcore.structs import FrozenStruct

VERSION = 2
_GREETING: Final = "KVCORE-ROUTE"

RejectionCode: TypeAlias = Literal[
    "", "version", "cluster", "self", "name", "certificate", "proof", "duplicate", "silence"
]
_REJECTION_MESSAGES: dict[str, str] = {
    "version": "route protocol version mismatch: run the same kvcore version on all servers",
    "cluster": "cluster name mismatch: check --cluster_name on both servers",
    "self": "the route points to this server itself",
    "name": "duplicate server name: give each server a unique --server_name",
    "certificate": "the certificate does not match the server name",
    "proof": "authentication failed: check the cluster's secret file, or user and password",
    "duplicate": "Duplicate Route",
    "silence": "blocked by an injected partition",
}


class HandshakeError(Exception):
    """A peer link was rejected. `code` is sent to the peer, and the message is logged."""

    def __init__(self, code: str, text: str = "") -> None:
        super().__init__(text or _REJECTION_MESSAGES.get(code, code))
        self.code = code


class Introduction(FrozenStruct):
    """A server's identity, as sent in its first handshake line. `instance` is new on each start."""

    cluster: str
    server: str
    instance: str
    nonce: str
    address: str  # the cluster listen address; the host is * for all interfaces
    cluster_id: str = ""  # sent as "-" while the server has none

    def line(self) -> bytes:
        """Encode the introduction as a handshake line, without the newline."""
        words = (_GREETING, str(VERSION), self.cluster, self.server, self.instance)
        return " ".join((*words, self.nonce, self.address, self.cluster_id or "-")).encode()


def read_introduction(line: bytes) -> Introduction:
    """Parse a peer's first handshake line.

    Raises:
        HandshakeError: The line is malformed or has a different protocol version.
    """
    try:
        words = line.decode().split(" ")
    except UnicodeDecodeError:
        raise HandshakeError("version", "the peer is not a kvcore server") from None
    if words[0] != _GREETING:
        raise HandshakeError("version", "the peer is not a kvcore server")
    if words[1:2] != [str(VERSION)]:
        raise HandshakeError(code="version")
    if len(words) != 8 or not all(word and word.isprintable() for word in words):
        raise HandshakeError("version", "malformed handshake introduction")
    port = words[6].rpartition(":")[2]
    if not port.isdecimal() or int(port) > 65535:
        raise HandshakeError("version", "invalid peer address in handshake")
    words[7] = words[7].removeprefix("-")
    return Introduction(*words[2:])


class Handshake:
    """A sans-I/O state machine for one end of the route handshake.

    `check_identity` is called with the peer's unauthenticated introduction. `check_duplicate` is
    called after authentication if this server chooses which link to keep. Both return a rejection
    code, or "" to accept. Once `is_done`, `rest` holds any data that followed the handshake.
    """

    def __init__(
        self,
        local: Introduction,
        key: bytes,
        *,
        is_dialer: bool,
        check_identity: Callable[[Introduction], RejectionCode],
        check_duplicate: Callable[[Introduction], RejectionCode],
    ) -> None:
        self._local = local
        self._key = key
        self._is_dialer = is_dialer
        self._check_identity = check_identity
        self._check_duplicate = check_duplicate
        self._expected_line: Literal["introduction", "proof", "link"] = "introduction"
        self._lines = (b"", b"")  # the dialer's and the listener's
        self._buffer = b""
        self.peer: Introduction | None = None
        self.is_done = False
        self.rest = b""

    def begin(self) -> bytes:
        """Return the first bytes to send: the dialer's introduction, or b"" for the listener."""
        return self._local.line() + b"\n" if self._is_dialer else b""

    def feed(self, data: bytes) -> bytes:
        """Process received data and return the bytes to send in reply.

        Raises:
            HandshakeError: Either end rejected the link.
        """
        reply = b""
        self._buffer += data
        while not self.is_done:
            line, end, rest = self._buffer.partition(b"\n")
            if len(line) > limits.MAX_PEER_LINE_BYTES:
                raise HandshakeError("version", "handshake line is too long")
            if not end:
                return reply
            self._buffer = rest
            reply += self._handle_line(line)
        self.rest, self._buffer = self._buffer, b""
        return reply

    def _handle_line(self, line: bytes) -> bytes:
        word, _, argument = line.partition(b" ")
        if word == b"REFUSED":
            code = argument.decode("ascii", "replace")
            if code not in _REJECTION_MESSAGES:
                raise HandshakeError("refused", "rejected by the peer for an unknown reason")
            raise HandshakeError(code, f"rejected by the peer: {_REJECTION_MESSAGES[code]}")
        match self._expected_line:
            case "introduction":
                return self._handle_introduction(line)
            case "proof":
                return self._handle_proof(word, argument)
            case "link":
                if line != b"LINK":
                    raise HandshakeError("version", "expected LINK at the end of the handshake")
                self.is_done = True
                return b""

    def _handle_introduction(self, line: bytes) -> bytes:
        peer = read_introduction(line)
        if peer.cluster != self._local.cluster:
            raise HandshakeError(code="cluster")
        if code := self._check_identity(peer):
            raise HandshakeError(code)
        self.peer = peer
        self._expected_line = "proof"
        if self._is_dialer:
            self._lines = (self._local.line(), line)
            return self._encode_proof("dialer")
        self._lines = (line, self._local.line())
        return self._local.line() + b"\n"

    def _handle_proof(self, word: bytes, argument: bytes) -> bytes:
        assert self.peer is not None
        peer_role = "listener" if self._is_dialer else "dialer"
        if word != b"PROOF" or not hmac.compare_digest(argument, self._compute_digest(peer_role)):
            raise HandshakeError(code="proof")
        decides = self._local.server < self.peer.server
        if decides and (code := self._check_duplicate(self.peer)):
            raise HandshakeError(code)
        if self._is_dialer:
            # If the peer decides, its proof established the link. Otherwise our LINK line does.
            self.is_done = True
            return b"LINK\n" if decides else b""
        self.is_done = decides
        self._expected_line = "link"
        return self._encode_proof("listener")

    def _encode_proof(self, role: str) -> bytes:
        return b"PROOF " + self._compute_digest(role) + b"\n"

    def _compute_digest(self, role: str) -> bytes:
        text = b"\n".join((role.encode(), *self._lines))
        return hmac.digest(self._key, text, "sha256").hex().encode()


def encode_rejection(code: str) -> bytes:
    """Return the REFUSED line to send before closing, or b"" for a local-only code."""
    return f"REFUSED {code}\n".encode() if code in _REJECTION_MESSAGES else b""
