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
from urllib.parse import urlsplit

from msgspec.structs import replace

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.node.config import NATS_TIMERS, ClusterConfig, RaftTimers
from kvcore.portable import IS_WINDOWS
from kvcore.server.config.auth_settings import TlsSettings, read_tls
from kvcore.server.config.conf import (
    ConfError,
    ConfigEntry,
    OptionReader,
    SettingsBuilder,
    as_block,
    as_list,
    as_number,
    as_text,
    duration_reader,
)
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
    advertise: str = ""  # host:port announced to peers; "" for the listen address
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


def _encode_credentials(user: str, password: str) -> bytes:
    return f"user\n{user}\n{password}".encode()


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
    if from_file is None and "cluster_listen" not in cluster_flags:
        raise ClusterError("cluster flags need a peer address: add --cluster nats://HOST:PORT")
    settings = from_file or ClusterSettings()
    overrides: dict[str, object] = {}
    for name, value in cluster_flags.items():
        match name:
            case "cluster_listen":
                overrides |= _parse_listen_address(str(value), "--cluster")
            case "routes":
                words = str(value).split(",")
                overrides["routes"] = tuple(read_route(word.strip(), "--routes") for word in words)
            case _:
                overrides[name.removeprefix("cluster_")] = value
    values["cluster"] = replace(settings, **overrides)


def read_route(text: str, option: str) -> RouteAddress:
    """Parse an address such as `nats://user:password@host:port`; `option` labels errors.

    Raises:
        ClusterError: The address is malformed.
    """
    # Never quote the text: in a malformed URL, any part may belong to the password.
    advice = f"{option}: expected an address such as nats://127.0.0.1:6222"
    try:
        parts = urlsplit(text if "://" in text else f"nats://{text}")
        port = parts.port
    except ValueError:
        if text.endswith(":-1"):  # any free port
            return replace(read_route(text.removesuffix(":-1") + ":0", option), port=-1)
        raise ClusterError(advice) from None
    if parts.scheme not in ("nats", "nats-route", "tls") or not parts.hostname or parts.path:
        raise ClusterError(advice)
    if port is None:
        raise ClusterError(f"{advice}: the port is missing")
    if bool(parts.username) != bool(parts.password):
        raise ClusterError(f"{option}: user and password must be set together")
    return RouteAddress(parts.hostname, port, parts.username or "", parts.password or "")


def _parse_listen_address(text: str, option: str) -> dict[str, object]:
    address = read_route(text, option)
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
    if jetstream and not server_name:
        raise ClusterError("a JetStream cluster requires a server name: -n or --server_name")
    if jetstream and not settings.name:
        raise ClusterError("a JetStream cluster requires a name: --cluster_name")
    if any(char.isspace() for char in settings.name):
        raise ClusterError("the cluster name must not contain whitespace")
    if not -1 <= settings.port <= 65535:
        raise ClusterError(f"the cluster's port {settings.port} is not between -1 and 65535")
    if jetstream and not settings.routes and not settings.size:
        advice = "--routes, or --cluster_size 1 for the first server of a new cluster"
        raise ClusterError(f"a JetStream cluster requires configured routes: {advice}")
    if settings.size < 0:
        raise ClusterError(
            "--cluster_size must be 1 or more (the number of servers to bootstrap with)"
        )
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
        read_route(settings.advertise, "--cluster_advertise")
    secret = _read_secret(settings.secret_file) if settings.secret_file else b""
    return replace(settings, name=settings.name or "kvcore", secret=secret)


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
    builder.values["cluster"] = ClusterSettings(**inner.values)  # type: ignore[arg-type]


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
    if text.removeprefix("-").isdecimal():
        builder.values["port"] = int(text)
    else:
        builder.values.update(_parse_listen_address(text, "listen"))


def _read_routes(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    routes = [read_route(as_text(item), "routes") for item in as_list(entry)]
    builder.values["routes"] = tuple(routes)


def _read_authorization(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    readers = {
        "user": _text_reader("user"),
        "password": _text_reader("password"),
        "timeout": duration_reader("timeout"),
    }
    builder.read_block(as_block(entry), readers)
    if bool(builder.values.get("user")) != bool(builder.values.get("password")):
        raise ConfError(entry.line, "user and password must be set together")


def _read_tls(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    builder.values["tls"] = replace(read_tls(entry), verify=True)


def _text_reader(setting: str) -> OptionReader:
    return lambda builder, entry: builder.values.update({setting: as_text(entry)})


def _number_reader(setting: str) -> OptionReader:
    return lambda builder, entry: builder.values.update({setting: as_number(entry)})


_CLUSTER_READERS: dict[str, OptionReader] = {
    "name": _text_reader("name"),
    "host": _text_reader("host"),
    "port": _number_reader("port"),
    "listen": _add_error_location(_read_listen),
    "advertise": _text_reader("advertise"),
    "routes": _add_error_location(_read_routes),
    "authorization": _read_authorization,
    "secret_file": _text_reader("secret_file"),
    "size": _number_reader("size"),
    "timers": _text_reader("timers"),
    "tls": _read_tls,
}
