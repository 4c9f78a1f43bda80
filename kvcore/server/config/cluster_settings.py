r"""Read and validate a server's cluster settings from flags and the configuration file.

    kvcore serve -n n1 --cluster nats://127.0.0.1:6222 --cluster_name c \
        --routes nats://127.0.0.1:6222,nats://127.0.0.1:6223,nats://127.0.0.1:6224

    cluster {
        name: c, listen: 127.0.0.1:6222
        routes: [ nats://127.0.0.1:6223, nats://127.0.0.1:6224 ]
        authorization { user: ann, password: …, timeout: 2 }    # or secret_file: …
        tls { cert_file: …, key_file: …, ca_file: … }           # or both
    }

These options have the same meaning as in nats-server; `secret_file`, `size` and `timers` are kvcore
extensions. The routes may include the server's own address, so that all servers can share one list.
Bootstrap needs every route and at least two servers, unless `size` sets a number.

The password is the key for mutual authentication and is never sent, so it cannot be stored as a
hash.
"""

import stat
from ipaddress import ip_address
from pathlib import Path
from typing import Literal, TypeAlias, get_args
from urllib.parse import unquote, urlsplit

from msgspec.structs import replace

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.nats.integers import parse_integer
from kvcore.node.config import NATS_TIMERS, ClusterConfig, RaftTimers
from kvcore.portable import IS_WINDOWS
from kvcore.server.config.auth_settings import TlsSettings, choose_auth_timeout, read_tls
from kvcore.server.config.conf import (
    ConfError,
    ConfigEntry,
    OptionReader,
    SettingsBuilder,
    as_block,
    as_list,
    as_text,
    duration_reader,
    number_reader,
    text_reader,
)
from kvcore.server.config.input_limits import MAX_NAME_BYTES, MAX_ROUTES
from kvcore.server.secrets import is_hash
from kvcore.structs import FrozenStruct, repr_without

TimersName: TypeAlias = Literal["kvcore", "nats"]
_TIMERS: dict[str, RaftTimers] = {"kvcore": RaftTimers(), "nats": NATS_TIMERS}


class ClusterError(Exception):
    """The cluster settings are invalid."""


class RouteAddress(FrozenStruct):
    """A peer's address, with optional credentials that override the cluster's."""

    host: str
    port: int
    user: str = ""
    password: str = ""

    def __repr__(self) -> str:
        return repr_without(self, "password")

    @property
    def address(self) -> str:
        """The address as `host:port`, with an IPv6 host in brackets."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class ClusterSettings(FrozenStruct):
    """One server's cluster settings: listen address, routes, credentials and timers."""

    name: str = ""
    host: str = "127.0.0.1"
    port: int = limits.CLUSTER_PORT
    advertise: str = ""  # host or host:port announced to peers; "" for the listen address
    routes: tuple[RouteAddress, ...] = ()
    size: int = 0  # 0: every route, and at least two servers
    timers: TimersName = "kvcore"
    user: str = ""
    password: str = ""
    secret_file: str = ""
    secret: bytes = b""
    timeout: Nanos = limits.PEER_AUTH_TIMEOUT_NS
    tls: TlsSettings | None = None

    def __repr__(self) -> str:
        return repr_without(self, "password", "secret")

    @property
    def is_enabled(self) -> bool:
        """Whether there is a port or a peer. As in nats-server, a name alone opens no port."""
        return bool(self.port or self.routes or self.size)

    @property
    def has_secret(self) -> bool:
        """Whether peers are authenticated, by a secret, a password or TLS."""
        return bool(self.secret or self.password or self.tls is not None)

    def derive_key(self, route: RouteAddress | None = None) -> bytes:
        """Return the handshake's HMAC key, from the route's credentials or else the cluster's."""
        if route is not None and route.user:
            return _encode_credentials(route.user, route.password)
        if self.secret:
            return b"secret\n" + self.secret
        return _encode_credentials(self.user, self.password) if self.password else b""

    def to_config(self) -> ClusterConfig:
        """Return the part of these settings that the node needs."""
        routes = tuple(dict.fromkeys(route.address for route in self.routes))
        return ClusterConfig(self.name, self.size, timers=_TIMERS[self.timers], routes=routes)


_UNSET = ClusterSettings(port=0, timeout=0)  # `validate` replaces the zeros with defaults


def _encode_credentials(user: str, password: str) -> bytes:
    return f"user\n{user}\n{password}".encode(errors="surrogateescape")


# The command line.


def apply_flags(flag_values: dict[str, str | int | bool], values: dict[str, object]) -> None:
    """Move the cluster flags from `flag_values` into `values["cluster"]`.

    Raises:
        ClusterError: An address is invalid, or cluster flags are used without a cluster address.
    """
    names = [name for name in flag_values if name.startswith("cluster_") or name == "routes"]
    cluster_flags = {name: flag_values.pop(name) for name in names}
    from_file = values.get("cluster")
    assert from_file is None or isinstance(from_file, ClusterSettings)
    if not cluster_flags:
        return
    if cluster_flags.get("cluster_listen") == "":
        values["cluster"] = None
        return
    needs_address = any(cluster_flags[name] for name in names if name != "cluster_name")
    if needs_address and from_file is None and "cluster_listen" not in cluster_flags:
        raise ClusterError("cluster flags need a peer address: add --cluster nats://HOST:PORT")
    settings = from_file or _UNSET
    overrides: dict[str, object] = {}
    for name, value in cluster_flags.items():
        match name:
            case "cluster_listen":
                overrides |= _parse_listen_address(str(value), "--cluster")
            case "routes":
                words = filter(str.strip, str(value).split(","))
                overrides["routes"] = tuple(read_route(word, "--routes") for word in words)
            case _:
                overrides[name.removeprefix("cluster_")] = value
    values["cluster"] = replace(settings, **overrides)


def read_route(text: str, option: str, *, host: str = "", port: int | None = None) -> RouteAddress:
    """Parse an address such as `nats://user:password@host:port`, and decode its credentials.

    `option` labels errors. `host` and `port` are defaults for an address that omits them.

    Raises:
        ClusterError: The address is malformed.
    """
    # Never quote the text: in a malformed URL, any part may belong to the password.
    advice = f"{option}: expected an address such as nats://127.0.0.1:6222"
    if "@" in text:
        advice += ", with any punctuation in its user and password percent-encoded"
    text = text.strip().removesuffix("/")
    url = text if "://" in text else f"nats://{text}"  # as in nats-server, any scheme will do
    wants_free_port = url.endswith(":-1")
    try:
        parts = urlsplit(url.removesuffix(":-1"))
        if parts.port is not None:
            port = parts.port
    except ValueError:
        raise ClusterError(advice) from None

    host, port = parts.hostname or host, -1 if wants_free_port else port
    if not host or not is_valid_host(host) or parts.path or parts.query or parts.fragment:
        raise ClusterError(advice)
    if port is None:
        raise ClusterError(f"{advice}: the port is missing")
    if bool(parts.username) != bool(parts.password):
        raise ClusterError(f"{option}: user and password must be set together")
    login = (parts.username or "", parts.password or "")
    return RouteAddress(host, port, *(unquote(part, errors="surrogateescape") for part in login))


def resolve_advertise(text: str, port: int, option: str = "advertise") -> str:
    """Return the `host:port` to advertise, with the listener's `port` unless `text` has its own.

    Raises:
        ClusterError: The address is malformed.
    """
    address = read_route(text, option, port=0)
    return RouteAddress(address.host, address.port if address.port > 0 else port).address


def is_valid_name(name: str) -> bool:
    """Return whether a server, cluster or host name can be one word of the route handshake."""
    return name.isprintable() and " " not in name and len(name.encode()) <= MAX_NAME_BYTES


def is_valid_host(host: str) -> bool:
    """Return whether the resolver accepts a host, which it first encodes with IDNA."""
    try:
        return is_valid_name(host) and len(host.encode("idna")) <= MAX_NAME_BYTES
    except UnicodeError:
        return False


def _parse_listen_address(text: str, option: str) -> dict[str, object]:
    address = read_route(text, option, host=_UNSET.host)
    values: dict[str, object] = {"host": address.host, "port": address.port}
    if address.user:
        values |= {"user": address.user, "password": address.password}
    return values


# Validation.


def validate(settings: ClusterSettings, server_name: str, *, jetstream: bool) -> ClusterSettings:
    """Validate cluster settings, and return them with defaults applied and the secret loaded.

    Raises:
        ClusterError: A setting is missing or invalid, or the secret file is unusable.
    """
    if jetstream:
        _check_jetstream_settings(settings, server_name)
    if not -1 <= settings.port <= 65535:
        raise ClusterError(f"the cluster's port {settings.port} is not between -1 and 65535")
    if len(settings.routes) > MAX_ROUTES:
        raise ClusterError(f"there are more than {MAX_ROUTES:,} routes: list only a few seeds")
    if not 0 <= settings.size <= MAX_ROUTES:
        raise ClusterError(f"--cluster_size must be 1 or more, and at most {MAX_ROUTES:,}")
    if settings.timers not in get_args(TimersName):
        raise ClusterError(f"--timers must be kvcore or nats, not {settings.timers!r}")

    if settings.password and settings.secret_file:
        raise ClusterError("set either a cluster secret file or a user and password, not both")
    if is_hash(settings.password):
        advice = "store it as plain text in a private file, or use --cluster_secret_file"
        raise ClusterError(f"the cluster password can't be a hash: {advice}")
    tls = settings.tls
    if tls is not None and not (tls.cert_file and tls.key_file and tls.ca_file):
        raise ClusterError("a cluster's TLS needs cert_file, key_file and ca_file")

    if settings.advertise:
        resolve_advertise(settings.advertise, settings.port, "--cluster_advertise")
    return replace(
        settings,
        name=settings.name or "kvcore",
        port=settings.port or limits.CLUSTER_PORT,
        secret=_read_secret(settings.secret_file) if settings.secret_file else b"",
        timeout=settings.timeout or choose_auth_timeout(tls),
    )


def _check_jetstream_settings(settings: ClusterSettings, server_name: str) -> None:
    if not server_name:
        missing = "a server name: -n or --server_name"
    elif not settings.name:
        missing = "a name: --cluster_name"
    elif not settings.routes and not settings.size:
        missing = (
            "configured routes: --routes, or --cluster_size 1 for a new cluster's first server"
        )
    else:
        return
    advice = "or run without JetStream: --no-jetstream"
    raise ClusterError(f"a JetStream cluster requires {missing}; {advice}")


def _read_secret(path: str) -> bytes:
    try:
        mode = Path(path).stat().st_mode
        with Path(path).open("rb") as file:
            secret = file.read(limits.MAX_CLUSTER_SECRET_BYTES + 1).strip()
    except OSError as error:
        raise ClusterError(f"can't read the secret file {path}: {error.strerror}") from error
    if stat.S_IMODE(mode) & 0o077 and not IS_WINDOWS:  # Windows uses access control lists
        raise ClusterError(f"other users can access the secret file {path}: chmod 600 {path}")
    min_bytes, max_bytes = limits.MIN_CLUSTER_SECRET_BYTES, limits.MAX_CLUSTER_SECRET_BYTES
    if not min_bytes <= len(secret) <= max_bytes:
        advice = f"openssl rand -hex 32 > {path}"
        raise ClusterError(
            f"the secret in {path} must have {min_bytes} to {max_bytes} bytes: {advice}"
        )
    return secret


def is_loopback_ip(host: str) -> bool:
    """Return whether a numeric socket address is a loopback address."""
    try:
        address = ip_address(host.partition("%")[0])
    except ValueError:
        return False
    mapped = getattr(address, "ipv4_mapped", None)
    return (mapped or address).is_loopback


# The configuration file.


def read_cluster(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    """Read the `cluster` block into `builder`."""
    inner = SettingsBuilder({})
    inner.read_block(as_block(entry), _CLUSTER_READERS)
    builder.values["cluster"] = replace(_UNSET, **inner.values)


def _add_error_location(reader: OptionReader) -> OptionReader:
    """Wrap an option reader so that its errors include the file and line."""

    def read(builder: SettingsBuilder, entry: ConfigEntry) -> None:
        try:
            reader(builder, entry)
        except ClusterError as error:
            raise ConfError(entry.line, str(error)) from error

    return read


def _read_listen(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    text = as_text(entry).removeprefix(":")
    if (port := parse_integer(text)) is not None:
        builder.values["port"] = port
    else:
        builder.values.update(_parse_listen_address(as_text(entry), "listen"))


def _read_routes(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    routes = [read_route(as_text(item), "routes") for item in as_list(entry)]
    builder.values["routes"] = tuple(routes)


def _read_authorization(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    readers = {
        "user": text_reader("user"),
        "password": text_reader("password"),
        "timeout": duration_reader("timeout"),
    }
    builder.read_block(as_block(entry), readers)
    if bool(builder.values.get("user")) != bool(builder.values.get("password")):
        raise ConfError(entry.line, "user and password must be set together")


def _read_tls(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    builder.values["tls"] = replace(read_tls(entry), verify=True)


_CLUSTER_READERS: dict[str, OptionReader] = {
    "name": text_reader("name"),
    "host": text_reader("host"),
    "port": number_reader("port"),
    "listen": _add_error_location(_read_listen),
    "advertise": text_reader("advertise"),
    "routes": _add_error_location(_read_routes),
    "authorization": _read_authorization,
    "secret_file": text_reader("secret_file"),
    "size": number_reader("size"),
    "timers": text_reader("timers"),
    "tls": _read_tls,
}
