"""The protocol state machine of one client connection.

The server first sends INFO. If it requires authentication, it then accepts only a valid CONNECT.
Otherwise the client may publish and subscribe immediately, with default options. The first PING
after CONNECT completes the handshake, after which the server may send INFO at any time.

                  CONNECT              PING
    awaiting auth ──────┐
                        ├─► connected ──────► ready
    greeted ────────────┘
        any state ── end ──► closed

A session reaches other clients only through the router. Its output is buffered in `out` until the
end of the event-loop iteration. Sessions with output add themselves to a shared `dirty` list, so
that only those are flushed.

A fatal protocol violation raises `ProtocolError`.
"""

from collections.abc import Callable, Mapping
from enum import Enum

from kvcore.limits import Nanos
from kvcore.nats import replies
from kvcore.nats.auth import Authenticator, Identity
from kvcore.nats.connect import ConnectOptions, update_options
from kvcore.nats.ops import Pub, Sub, Unsub
from kvcore.nats.permissions import PermissionChecker
from kvcore.nats.subject import is_too_deep, is_well_formed

AUTHORIZATION_VIOLATION = "Authorization Violation"
INVALID_PROTOCOL = "invalid client protocol"
NEEDS_HEADERS = "no responders requires headers support"
INVALID_SUBJECT = "Invalid Subject"

# Prefixes reserved for server-to-server traffic and consumer acks. Clients may not use them as
# publish subjects and reply subjects, respectively.
_RESERVED = ("$NRG.", "_GR_.", "$GR.")
_RESERVED_REPLIES = ("_R_.", "$JS.ACK.", "_GR_.", "$GR.")
_RESERVED_QUEUE = "_sys_"
_VIOLATION = "Permissions Violation for"


class SessionState(Enum):
    """The handshake state of a client connection."""

    AWAITING_AUTH = "awaiting auth"
    GREETED = "greeted"
    CONNECTED = "connected"
    READY = "ready"
    CLOSED = "closed"


class SessionEvent(Enum):
    """An event that changes a connection's `SessionState`."""

    CONNECT = "CONNECT"
    PING = "PING"
    END = "end"


TRANSITIONS: Mapping[tuple[SessionState, SessionEvent], SessionState] = {
    (SessionState.AWAITING_AUTH, SessionEvent.CONNECT): SessionState.CONNECTED,
    (SessionState.GREETED, SessionEvent.CONNECT): SessionState.CONNECTED,
    (SessionState.GREETED, SessionEvent.PING): SessionState.GREETED,
    (SessionState.CONNECTED, SessionEvent.CONNECT): SessionState.CONNECTED,
    (SessionState.CONNECTED, SessionEvent.PING): SessionState.READY,
    (SessionState.READY, SessionEvent.CONNECT): SessionState.READY,
    (SessionState.READY, SessionEvent.PING): SessionState.READY,
    (SessionState.AWAITING_AUTH, SessionEvent.END): SessionState.CLOSED,
    (SessionState.GREETED, SessionEvent.END): SessionState.CLOSED,
    (SessionState.CONNECTED, SessionEvent.END): SessionState.CLOSED,
    (SessionState.READY, SessionEvent.END): SessionState.CLOSED,
}


class ProtocolError(Exception):
    """A client error that closes the connection. `text`, if not empty, is sent as -ERR first."""

    def __init__(self, text: str) -> None:
        super().__init__(text or "malformed command")
        self.text = text


class Subscription:
    """A client's subscription, with its delivery count and auto-unsubscribe limit."""

    __slots__ = ("delivered", "filter", "max", "queue", "session", "sid", "subject", "wire_sid")
    is_local = False  # peers may serve it
    is_server = False  # owned by a client

    def __init__(self, session: "Session", op: Sub) -> None:
        self.session = session
        self.subject = op.subject
        self.queue = op.queue
        self.sid = op.sid
        self.wire_sid = op.sid.encode("utf-8", "surrogateescape")
        self.delivered = 0  # messages since SUB
        self.max = 0  # unsubscribe when `delivered` reaches this; 0 is unlimited
        self.filter: PermissionChecker | None = None  # set if some matching subjects are denied

    def __repr__(self) -> str:
        return f"Subscription({self.subject!r}, {self.queue!r}, sid={self.sid})"


class Session:
    """One client connection's protocol state and buffered output."""

    __slots__ = (
        "authenticator",
        "clock",
        "conn",
        "dirty",
        "in_bytes",
        "in_msgs",
        "nonce",
        "options",
        "out",
        "out_bytes",
        "out_msgs",
        "pending_bytes",
        "pings_out",
        "rights",
        "state",
        "subscriptions",
        "user",
    )

    def __init__(
        self,
        conn: int,
        authenticator: Authenticator,
        dirty: "list[Session]",
        clock: Callable[[], Nanos] = int,
        nonce: bytes = b"",
    ) -> None:
        self.conn = conn
        self.authenticator = authenticator
        self.dirty = dirty
        self.clock = clock  # for expiring response permissions
        self.nonce = nonce  # to be signed by an nkey's owner
        self.user = ""
        self.rights: PermissionChecker | None = None  # None means unrestricted
        self.state = (
            SessionState.AWAITING_AUTH
            if authenticator.default_identity is None
            else SessionState.GREETED
        )
        self._set_identity(authenticator.default_identity or Identity())
        self.options = ConnectOptions()
        self.subscriptions: dict[str, Subscription] = {}
        self.out: list[bytes] = []
        self.pending_bytes = 0  # of `out`, deliveries only
        self.pings_out = 0  # sent and not answered
        self.in_msgs = self.in_bytes = self.out_msgs = self.out_bytes = 0

    def send(self, data: bytes) -> None:
        """Buffer bytes to send to the client at the end of the event-loop iteration."""
        if not self.out:
            self.dirty.append(self)
        self.out.append(data)

    def take_output(self) -> bytes:
        """Return and clear the buffered output."""
        data = b"".join(self.out)
        self.out.clear()
        self.pending_bytes = 0
        return data

    def acknowledge(self) -> None:
        """Send `+OK` if the client is in verbose mode."""
        if self.options.verbose:
            self.send(replies.OK)

    def connect(self, raw: bytes) -> None:
        """Handle a first or repeated CONNECT, authenticating before checking other options.

        Raises:
            ProtocolError: The options are invalid, or authentication failed.
        """
        try:
            self.options = update_options(self.options, raw)
        except ValueError as error:
            raise ProtocolError("") from error
        identity = self.authenticator.authenticate(self.options, self.nonce)
        if identity is None:
            raise ProtocolError(AUTHORIZATION_VIOLATION)
        self._transition(SessionEvent.CONNECT)
        self._set_identity(identity)
        if self.options.protocol not in (0, 1):
            raise ProtocolError(INVALID_PROTOCOL)
        if self.options.no_responders and not self.options.headers:
            raise ProtocolError(NEEDS_HEADERS)
        self.acknowledge()

    def ping(self) -> bool:
        """Reply to a PING, and return whether an updated INFO should follow."""
        self.send(replies.PONG)
        before = self.state
        self._transition(SessionEvent.PING)
        return before is not self.state and self.accepts_async_info

    @property
    def accepts_async_info(self) -> bool:
        """Whether the client is ready for asynchronous INFO messages."""
        return self.state is SessionState.READY and self.options.protocol >= 1

    def may_publish(self, op: Pub) -> bool:
        """Return whether a PUB is permitted, and send a permissions violation if not."""
        rights = self.rights
        if op.subject.startswith(_RESERVED) or (
            rights is not None and not rights.may_publish(op.subject)
        ):
            return self.deny_publish(op.subject)
        return not op.reply.startswith(_RESERVED_REPLIES) or self.deny_reply(op.reply)

    def deny_publish(self, subject: str) -> bool:
        """Send a permissions violation for a publish subject, and return False."""
        self.send(replies.err(f"{_VIOLATION} Publish to {replies.quoted(subject)}"))
        return False

    def deny_reply(self, reply: str) -> bool:
        """Send a permissions violation for a reply subject, and return False."""
        self.send(replies.err(f"{_VIOLATION} Publish with Reply of {replies.quoted(reply)}"))
        return False

    def subscribe(self, op: Sub) -> Subscription | None:
        """Handle SUB and return the new subscription.

        Return None if it is denied or invalid, or if the sid is in use, which is not an error.
        """
        subscription = None
        rights = self.rights
        if op.queue == _RESERVED_QUEUE or (
            rights is not None and not rights.may_subscribe(op.subject, op.queue)
        ):
            using = f" using queue {replies.quoted(op.queue)}" if op.queue else ""
            text = f"{_VIOLATION} Subscription to {replies.quoted(op.subject)}{using}"
            self.send(replies.err(text))
            return None
        if op.sid not in self.subscriptions:
            if not is_well_formed(op.subject):
                self.send(replies.err(INVALID_SUBJECT))
                return None
            if is_too_deep(op.subject):  # nats-server's error for `max_sub_tokens`
                text = f"{_VIOLATION} Subscription to {replies.quoted(op.subject)}, too many tokens"
                self.send(replies.err(text))
                return None
            subscription = self.subscriptions[op.sid] = Subscription(self, op)
            if rights is not None and rights.needs_filter(op.subject, op.queue):
                subscription.filter = rights
        self.acknowledge()
        return subscription

    def unsubscribe(self, op: Unsub) -> Subscription | None:
        """Handle UNSUB. Return the subscription if it ends now, otherwise None."""
        sub = self.subscriptions.get(op.sid)
        if sub is not None:
            sub.max = op.max if op.max > sub.delivered else 0
            if not sub.max:
                del self.subscriptions[op.sid]
        self.acknowledge()
        return sub if sub is not None and not sub.max else None

    def take_subscriptions(self) -> list[Subscription]:
        """Remove and return all subscriptions, on disconnect or a repeated CONNECT."""
        ended = list(self.subscriptions.values())
        self.subscriptions.clear()
        return ended

    def end(self) -> None:
        """Mark the session as closed."""
        self._transition(SessionEvent.END)

    def _set_identity(self, identity: Identity) -> None:
        granted = identity.permissions
        self.user = identity.name
        self.rights = None if granted is None else PermissionChecker(granted, self.clock)

    def _transition(self, event: SessionEvent) -> None:
        assert (self.state, event) in TRANSITIONS, f"{event} in {self.state}"
        self.state = TRANSITIONS[self.state, event]
