"""Per-connection state and traffic counters.

A `Client` combines a connection's address, parser and session. When a connection closes, its
session's counters are added to the server's totals.
"""

import base64
from collections.abc import Mapping
from random import Random

from msgspec import Struct

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.nats.auth import Authenticator, Identity, UserCredentials
from kvcore.nats.parser import Parser
from kvcore.nats.permissions import Permissions, Rule
from kvcore.nats.session import Session, SessionState
from kvcore.node.config import NodeConfig
from kvcore.structs import FrozenStruct

# Subjects reserved for the system account, and denied to anonymous clients.
SYSTEM_SUBJECTS = ("$SYS.REQ.SERVER.>", "$JS.API.META.LEADER.STEPDOWN", "$JS.API.SERVER.REMOVE")
API_LEVEL = 1  # the JetStream API level of nats-server 2.11
ACCOUNT = "$G"  # nats-server's name for the account of a server without accounts


class Client:
    """One client connection.

    Attributes:
        last_in: When data was last received, in nanoseconds.
        warned: Whether the message being parsed has already caused an invalid-subject error.
    """

    __slots__ = ("host", "last_in", "parser", "port", "session", "since", "warned")

    def __init__(self, session: Session, parser: Parser, host: str, port: int, now: Nanos) -> None:
        self.session = session
        self.parser = parser
        self.host = host
        self.port = port
        self.since = now
        self.last_in = now
        self.warned = False

    def __repr__(self) -> str:
        return f"Client({self.conn}, {self.session.state.value}, {self.session.options.name!r})"

    @property
    def conn(self) -> int:
        """The connection ID assigned by the driver, which INFO reports as `client_id`."""
        return self.session.conn

    @property
    def needs_auth(self) -> bool:
        """Whether the client has yet to send a CONNECT with valid credentials."""
        return self.session.state is SessionState.AWAITING_AUTH


class Stats(FrozenStruct):
    """A server's client statistics.

    Byte counts cover headers and payloads. Internal subscriptions are not counted.
    """

    in_msgs: int = 0
    in_bytes: int = 0
    out_msgs: int = 0
    out_bytes: int = 0
    connections: int = 0
    total_connections: int = 0
    subscriptions: int = 0
    slow_consumers: int = 0


class Traffic(Struct):
    """Message and byte counts, summed over client connections."""

    in_msgs: int = 0
    in_bytes: int = 0
    out_msgs: int = 0
    out_bytes: int = 0

    def add(self, session: Session) -> None:
        """Add a session's counters to the totals."""
        self.in_msgs += session.in_msgs
        self.in_bytes += session.in_bytes
        self.out_msgs += session.out_msgs
        self.out_bytes += session.out_bytes


_ANONYMOUS = Identity(permissions=Permissions(Rule(deny=SYSTEM_SUBJECTS)))


def build_authenticator(config: NodeConfig) -> Authenticator:
    """Build the client authenticator from the configured users, NKeys and token."""
    users = {
        user.name: UserCredentials(Identity(user.name, user.permissions), user.password)
        for user in config.users
    }
    nkeys = {
        user.public: UserCredentials(Identity(user.public, user.permissions))
        for user in config.nkeys
    }
    return Authenticator(
        users,
        config.token,
        config.check_secret,
        nkeys,
        config.check_signature,
        config.no_auth_user,
        _ANONYMOUS if config.allows_anonymous else None,
    )


def new_nonce(config: NodeConfig, rng: Random) -> bytes:
    """Return a random nonce for NKey clients to sign, or b"" if no NKeys are configured."""
    if not config.nkeys:
        return b""
    return base64.urlsafe_b64encode(rng.randbytes(limits.NONCE_BYTES)).rstrip(b"=")


def build_info_fields(config: NodeConfig) -> Mapping[str, object]:
    """Return the INFO fields that are the same for every client."""
    fields: dict[str, object] = {
        "server_id": config.server_id,
        "server_name": config.server_name,
        "version": config.version,
        "proto": 1,
        "go": "python",
        "host": config.host,
        "port": config.port,
        "headers": True,
    }
    if config.auth_required:
        fields["auth_required"] = True
    if config.tls_required:
        fields["tls_required"] = True
    if config.tls_verify:
        fields["tls_verify"] = True
    if config.cluster is not None:
        fields["cluster"] = config.cluster.name
    fields["max_payload"] = config.max_payload
    if config.jetstream:
        fields["jetstream"] = True
    fields["api_lvl"] = API_LEVEL
    return fields
