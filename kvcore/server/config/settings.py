"""Merge command-line flags and the configuration file into a server's settings.

As in nats-server, flags override the file. All settings are validated before anything is opened, so
an error leaves no directories behind. `options.py` lists which file options are honored, ignored or
rejected.

Two defaults deliberately differ from nats-server's: the listen address is 127.0.0.1, and writes are
acknowledged only after an fsync. JetStream is enabled by default, except when the program is run as
`nats-server`, where scripts expect to enable it explicitly.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import get_args

from msgspec.structs import replace

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.node.config import NkeyUser, User
from kvcore.node.effect_runner import SyncPolicy
from kvcore.raft.custom import MakeConsensus
from kvcore.server.config import cluster_settings, conf, flags, options
from kvcore.server.config.auth_settings import AUTH_READERS, TlsSettings, check_accounts
from kvcore.server.config.cluster_settings import ClusterError, ClusterSettings
from kvcore.server.config.conf import (
    ConfError,
    ConfigEntry,
    OptionReader,
    SettingsBuilder,
    as_duration,
    as_list,
    as_switch,
    as_text,
    duration_reader,
    number_reader,
    switch_reader,
    text_reader,
)
from kvcore.server.config.load_class import LoadError, load_class
from kvcore.structs import FrozenStruct, repr_without

DEFAULT_STORE = "./kvcore-data"


class SettingsError(Exception):
    """The flags or the configuration file are invalid."""


class Settings(FrozenStruct):
    """The settings of one server. Sizes are in bytes, times in nanoseconds; None means unset."""

    host: str = "127.0.0.1"
    port: int = 4222
    http_host: str = ""  # defaults to `host`
    http_port: int = 0  # 0 disables HTTP monitoring
    server_name: str = ""
    tags: tuple[str, ...] = ()
    store_dir: str = DEFAULT_STORE
    jetstream: bool = True
    engine: str = "file"  # the default storage engine for file streams
    sync: SyncPolicy = "always"
    sync_interval: Nanos = limits.SYNC_INTERVAL_NS
    max_memory: int = -1
    max_storage: int = -1
    advertise: str = ""
    max_payload: int = limits.MAX_PAYLOAD_BYTES
    max_control_line: int = limits.MAX_CONTROL_LINE_BYTES
    max_connections: int = limits.MAX_CONNECTIONS
    ping_interval: Nanos = limits.PING_INTERVAL_NS
    ping_max: int = limits.MAX_PINGS_OUT
    auth_timeout: Nanos = limits.AUTH_TIMEOUT_NS
    lame_duck_grace: Nanos = limits.LAME_DUCK_GRACE_NS
    lame_duck_duration: Nanos = limits.LAME_DUCK_DURATION_NS
    users: tuple[User, ...] = ()
    token: str = ""
    nkeys: tuple[NkeyUser, ...] = ()
    no_auth_user: str = ""
    allows_anonymous: bool = False  # allow anonymous clients, if only system users exist
    tls: TlsSettings | None = None
    cluster: ClusterSettings | None = None
    ports_dir: str = ""
    pid_file: str = ""
    log_file: str = ""
    log_time: bool = True
    debug: bool = False
    trace: bool = False
    consensus: MakeConsensus | None = None
    admin: bool = False
    parent_pid: int = 0
    synced_file: str = ""
    check_only: bool = False
    warnings: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return repr_without(self, "token")


def read(
    flag_values: dict[str, flags.FlagValue], name: str, environment: Mapping[str, str]
) -> Settings:
    """Return validated settings from the flags and their configuration file, if any.

    `name` is the program name, and `environment` supplies variables for the file.

    Raises:
        SettingsError: A setting is invalid, or a file cannot be read.
    """
    flag_values = dict(flag_values)
    values: dict[str, object] = {}
    warnings: list[str] = []
    path = str(flag_values.pop("config", ""))
    if path:
        _apply_file(path, values, warnings, environment)
    if name == "nats-server":
        values.setdefault("jetstream", False)
    _apply_flags(flag_values, values)

    settings = replace(Settings(), **values, warnings=tuple(warnings))
    settings = replace(settings, http_host=settings.http_host or settings.host)
    _validate(settings)
    if settings.cluster is None:
        return settings

    name, jetstream = settings.server_name, settings.jetstream
    try:
        cluster = cluster_settings.validate(settings.cluster, name, jetstream=jetstream)
    except ClusterError as error:
        raise SettingsError(str(error)) from error
    has_logins = settings.users or settings.nkeys or settings.token
    if has_logins and not settings.allows_anonymous and not cluster.has_secret:
        raise SettingsError(
            "a cluster with client authentication requires a route secret, or any local user could "
            "join it: set --cluster_secret_file, or `authorization` or `tls` in the cluster block"
        )
    return replace(settings, cluster=cluster)


def _apply_flags(flag_values: dict[str, flags.FlagValue], values: dict[str, object]) -> None:
    if "sync" in flag_values and flag_values["sync"] not in get_args(SyncPolicy):
        raise SettingsError(
            f"--sync must be always, interval or never, not {flag_values['sync']!r}"
        )
    if "sync_interval" in flag_values and flag_values.get("sync", values.get("sync")) != "interval":
        raise SettingsError("--sync-interval requires --sync interval")

    if "user" in flag_values or "token" in flag_values:
        values.pop("allows_anonymous", None)  # credentials in flags apply to all clients
    if ("user" in flag_values) != ("password" in flag_values):
        raise SettingsError("--user and --pass must be set together")
    if "user" in flag_values:
        values["users"] = (User(str(flag_values.pop("user")), str(flag_values.pop("password"))),)

    _apply_tls_flags(flag_values, values)
    try:
        cluster_settings.apply_flags(flag_values, values)
    except ClusterError as error:
        raise SettingsError(str(error)) from error
    if "consensus" in flag_values:
        try:
            values["consensus"] = load_class(str(flag_values.pop("consensus")))
        except LoadError as error:
            raise SettingsError(f"--consensus: {error}") from error

    if flag_values.pop("no_jetstream", False):
        flag_values["jetstream"] = False
    if flag_values.pop("debug_trace", False):
        flag_values["debug"] = flag_values["trace"] = True
    values.update(flag_values)


def _apply_tls_flags(flag_values: dict[str, flags.FlagValue], values: dict[str, object]) -> None:
    """Apply the TLS flags: `--tls=false` disables TLS, and any other TLS flag enables it."""
    from_file = values.get("tls")
    assert from_file is None or isinstance(from_file, TlsSettings)
    names = {"tls_cert": "cert_file", "tls_key": "key_file", "tls_ca": "ca_file"}
    names["tls_verify"] = "verify"
    overrides = {names[key]: flag_values.pop(key) for key in names if key in flag_values}
    is_enabled = flag_values.pop("tls", None)  # None if the flag was not given
    if is_enabled is False:
        values["tls"] = None
    elif is_enabled or overrides:
        values["tls"] = replace(from_file or TlsSettings(), **overrides)


def _validate(settings: Settings) -> None:
    for port in (settings.port, settings.http_port):
        if not -1 <= port <= 65535:
            raise SettingsError(f"port {port} is not between -1 and 65535")
    _validate_sizes(settings)
    if settings.engine not in ("file", "rocksdb"):
        raise SettingsError(f"--engine must be file or rocksdb, not {settings.engine!r}")
    if settings.sync_interval <= 0:
        raise SettingsError("the sync interval must be greater than 0")
    users = [user.name for user in settings.users] + [user.public for user in settings.nkeys]
    if settings.no_auth_user and settings.no_auth_user not in users:
        raise SettingsError(f"no_auth_user {settings.no_auth_user} is not a configured user")
    if (tls := settings.tls) is not None and not (tls.cert_file and tls.key_file):
        raise SettingsError("TLS needs a certificate and its key: --tlscert and --tlskey")
    if any(char.isspace() for char in settings.server_name):
        raise SettingsError("the server name must not contain whitespace")


def _validate_sizes(settings: Settings) -> None:
    for size in ("max_payload", "max_control_line", "max_connections", "ping_interval"):
        if getattr(settings, size) <= 0:
            raise SettingsError(f"{size} must be greater than 0")
    if settings.max_control_line > limits.MAX_SUBJECT_BYTES:  # a subject may fill the whole line
        raise SettingsError(f"max_control_line must be at most {limits.MAX_SUBJECT_BYTES} bytes")
    if settings.max_payload > limits.MAX_PENDING_OUTPUT_BYTES:
        raise SettingsError(f"max_payload must be at most {limits.MAX_PENDING_OUTPUT_BYTES} bytes")
    if settings.cluster is not None and settings.max_payload > limits.MAX_CLUSTER_PAYLOAD_BYTES:
        limit = limits.MAX_CLUSTER_PAYLOAD_BYTES
        raise SettingsError(f"max_payload must be at most {limit} bytes in a cluster")


# The configuration file: one reader per key.


def _apply_file(
    path: str, values: dict[str, object], warnings: list[str], environment: Mapping[str, str]
) -> None:
    try:
        SettingsBuilder(values).read_block(
            options.normalize(conf.parse(Path(path), environment), warnings), _TOP_LEVEL_READERS
        )
        check_accounts(values)
    except OSError as error:
        raise SettingsError(f"can't read configuration file {path}: {error.strerror}") from error
    except ConfError as error:
        raise SettingsError(f"{error.line}: {error}") from error


def _address_reader(key: str, host_setting: str, port_setting: str) -> OptionReader:
    """Return an option reader for `HOST:PORT` or a bare port."""

    def read_address(builder: SettingsBuilder, entry: ConfigEntry) -> None:
        host, colon, port = as_text(entry).rpartition(":")
        if not port.removeprefix("-").isdecimal():
            raise ConfError(entry.line, f"{key} must be HOST:PORT or a port")
        builder.values[port_setting] = int(port)
        if colon and host:
            builder.values[host_setting] = host.strip("[]")

    return read_address


def _read_tags(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    builder.values["tags"] = tuple(as_text(item) for item in as_list(entry))


def _read_jetstream(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    if isinstance(entry.value, dict):
        builder.values["jetstream"] = True
        builder.read_block(entry.value, _JETSTREAM_READERS)
    elif entry.value in ("enabled", "enable", "disabled", "disable"):
        builder.values["jetstream"] = str(entry.value).startswith("enable")
    else:
        builder.values["jetstream"] = as_switch(entry)


def _read_sync_interval(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    if entry.value == "always":
        builder.values["sync"] = "always"
    else:
        builder.values["sync"] = "interval"
        builder.values["sync_interval"] = as_duration(entry)


_JETSTREAM_READERS: dict[str, OptionReader] = {
    "enabled": switch_reader("jetstream"),
    "store_dir": text_reader("store_dir"),
    "max_file_store": number_reader("max_storage"),
    "max_memory_store": number_reader("max_memory"),
    "sync_interval": _read_sync_interval,
}
_TOP_LEVEL_READERS: dict[str, OptionReader] = {
    "port": number_reader("port"),
    "host": text_reader("host"),
    "listen": _address_reader("listen", "host", "port"),
    "http": _address_reader("http", "http_host", "http_port"),
    "http_host": text_reader("http_host"),
    "http_port": number_reader("http_port"),
    "server_name": text_reader("server_name"),
    "server_tags": _read_tags,
    "client_advertise": text_reader("advertise"),
    "max_payload": number_reader("max_payload"),
    "max_control_line": number_reader("max_control_line"),
    "max_connections": number_reader("max_connections"),
    "ping_interval": duration_reader("ping_interval"),
    "ping_max": number_reader("ping_max"),
    "ports_file_dir": text_reader("ports_dir"),
    "store_dir": text_reader("store_dir"),
    "pid_file": text_reader("pid_file"),
    "log_file": text_reader("log_file"),
    "logtime": switch_reader("log_time"),
    "debug": switch_reader("debug"),
    "trace": switch_reader("trace"),
    "lame_duck_duration": duration_reader("lame_duck_duration"),
    "lame_duck_grace_period": duration_reader("lame_duck_grace"),
    **AUTH_READERS,
    "jetstream": _read_jetstream,
    "cluster": cluster_settings.read_cluster,
}
