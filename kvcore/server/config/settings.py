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
from kvcore.nats.integers import parse_integer
from kvcore.node.config import NkeyUser, User
from kvcore.node.effect_runner import SyncPolicy
from kvcore.raft.custom import MakeConsensus
from kvcore.server.config import cluster_settings, conf, flags, options
from kvcore.server.config.auth_settings import (
    AUTH_READERS,
    TlsSettings,
    check_accounts,
    check_certificate_users,
    choose_auth_timeout,
    find_hash_problem,
)
from kvcore.server.config.cluster_settings import ClusterError, ClusterSettings
from kvcore.server.config.conf import (
    ConfError,
    ConfigEntry,
    OptionReader,
    SettingsBuilder,
    as_duration,
    as_list,
    as_storage_size,
    as_switch,
    as_text,
    duration_reader,
    number_reader,
    switch_reader,
    text_reader,
)
from kvcore.server.config.input_limits import MAX_NAME_BYTES, MAX_TAGS
from kvcore.server.config.load_class import LoadError, load_class
from kvcore.structs import FrozenStruct, repr_without

DEFAULT_STORE = "./kvcore-data"

# As in nats-server, 0 selects the default of these settings.
_DEFAULT_IF_ZERO = (
    "port",
    "max_payload",
    "max_control_line",
    "ping_interval",
    "ping_max",
    "auth_timeout",
    "lame_duck_grace",
    "lame_duck_duration",
)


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
    warnings += flags.take_ignored(flag_values)
    try:
        _apply_flags(flag_values, values)
        settings = _build_settings(values, warnings)
        _validate(settings)
        return _validate_cluster(settings)
    except ClusterError as error:
        raise SettingsError(str(error)) from error


def _build_settings(values: dict[str, object], warnings: list[str]) -> Settings:
    """Apply the defaults, and warn about settings that probably don't do what was intended."""
    needs_sole_login = values.pop("needs_sole_login", False)
    values = {key: value for key, value in values.items() if value or key not in _DEFAULT_IF_ZERO}
    settings = replace(Settings(), **values)
    if "auth_timeout" not in values:
        settings = replace(settings, auth_timeout=choose_auth_timeout(settings.tls))

    # Beside another login, nats-server rejects the file or this user.
    if needs_sole_login and (settings.token or len(settings.users) + len(settings.nkeys) > 1):
        raise SettingsError("user and password must be set together if there are other logins")
    warnings += [
        f"user {user.name} has no password: the name alone logs a client in"
        for user in settings.users
        if not user.password and user.name != settings.no_auth_user
    ]
    if settings.max_connections <= 0:
        warnings.append("max_connections is not positive, so every client is refused")
        settings = replace(settings, max_connections=-1)
    if settings.cluster is not None and not settings.cluster.is_enabled:
        warnings.append("the cluster has no port and no routes, so this server runs alone")
        settings = replace(settings, cluster=None)
    http_host = settings.http_host or settings.host
    return replace(settings, http_host=http_host, warnings=tuple(warnings))


def _validate_cluster(settings: Settings) -> Settings:
    if settings.cluster is None:
        return settings
    name, jetstream = settings.server_name, settings.jetstream
    cluster = cluster_settings.validate(settings.cluster, name, jetstream=jetstream)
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

    _apply_login_flags(flag_values, values)
    _apply_tls_flags(flag_values, values)
    cluster_settings.apply_flags(flag_values, values)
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


def _apply_login_flags(flag_values: dict[str, flags.FlagValue], values: dict[str, object]) -> None:
    for key, flag in (("user", "--user"), ("password", "--pass"), ("token", "--auth")):
        if flag_values.get(key) == "":  # an unset shell variable must not turn a login off
            raise SettingsError(f"{flag} is empty: give it a value, or omit it")

    user, password = str(flag_values.pop("user", "")), str(flag_values.pop("password", ""))
    token = str(flag_values.get("token", ""))
    if problem := find_hash_problem(password) or find_hash_problem(token):
        raise SettingsError(f"--pass or --auth: {problem}")
    if bool(user) != bool(password):
        raise SettingsError("--user and --pass must be set together")

    if user or token:
        values.pop("allows_anonymous", None)  # credentials in flags apply to all clients
    if user:
        values["users"] = (User(user, password),)
        values.pop("needs_sole_login", None)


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
    _validate_names(settings)


def _validate_names(settings: Settings) -> None:
    cluster = settings.cluster or ClusterSettings()
    for kind, name in (("server", settings.server_name), ("cluster", cluster.name)):
        if not cluster_settings.is_valid_name(name):
            rule = f"must not contain whitespace or control characters, or exceed {MAX_NAME_BYTES}"
            raise SettingsError(f"the {kind} name {rule} bytes")
    if not all(
        map(cluster_settings.is_valid_host, (settings.host, settings.http_host, cluster.host))
    ):
        raise SettingsError("a listen address has an invalid host: use a name or an IP address")
    if settings.advertise:
        cluster_settings.resolve_advertise(settings.advertise, settings.port, "--client_advertise")


def _validate_sizes(settings: Settings) -> None:
    for size in ("max_payload", "max_control_line"):
        if getattr(settings, size) < 0:
            raise SettingsError(f"{size} can't be negative: set a size, or 0 for the default")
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
        file = conf.parse(Path(path), environment)
        SettingsBuilder(values).read_block(options.normalize(file, warnings), _TOP_LEVEL_READERS)
        check_accounts(values)
        check_certificate_users(file, values)
    except OSError as error:
        raise SettingsError(f"can't read configuration file {path}: {error.strerror}") from error
    except ConfError as error:
        raise SettingsError(f"{error.line}: {error}") from error


def _address_reader(key: str, host_setting: str, port_setting: str) -> OptionReader:
    """Return an option reader for `HOST:PORT` or a bare port."""

    def read_address(builder: SettingsBuilder, entry: ConfigEntry) -> None:
        host, colon, digits = as_text(entry).rpartition(":")
        if (port := parse_integer(digits)) is None:
            raise ConfError(entry.line, f"{key} must be HOST:PORT or a port")
        builder.values[port_setting] = port
        if colon and host:
            builder.values[host_setting] = host.strip("[]")

    return read_address


def _read_tags(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    tags = [as_text(item).strip().lower() for item in as_list(entry)]
    if len(tags) > MAX_TAGS or not all(
        tag.isprintable() and len(tag.encode()) <= MAX_NAME_BYTES for tag in tags
    ):
        limit = f"{MAX_TAGS} printable tags of at most {MAX_NAME_BYTES} bytes"
        raise ConfError(entry.line, f"server_tags takes at most {limit}")
    builder.values["tags"] = tuple(dict.fromkeys(filter(None, tags)))


def _quota_reader(setting: str) -> OptionReader:
    """Return an option reader for a storage size. Any negative size means unlimited."""
    return lambda builder, entry: builder.values.update({setting: max(as_storage_size(entry), -1)})


def _read_jetstream(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    if isinstance(entry.value, dict):
        builder.values["jetstream"] = True
        builder.read_block(entry.value, _JETSTREAM_READERS)
    elif (word := as_text(entry).lower()) in ("enabled", "enable", "disabled", "disable"):
        builder.values["jetstream"] = word.startswith("enable")
    else:
        builder.values["jetstream"] = as_switch(entry)


def _read_sync_interval(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    if as_text(entry).lower() == "always" or not as_duration(entry):  # 0 means the default
        builder.values["sync"] = "always"
    else:
        builder.values["sync"] = "interval"
        builder.values["sync_interval"] = as_duration(entry)


_JETSTREAM_READERS: dict[str, OptionReader] = {
    "enabled": switch_reader("jetstream"),
    "store_dir": text_reader("store_dir"),
    "max_file_store": _quota_reader("max_storage"),
    "max_memory_store": _quota_reader("max_memory"),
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
