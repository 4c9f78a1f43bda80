"""A table-driven parser for nats-server's command-line flags.

Test suites written for nats-server start kvcore with its flags, so every form that Go's flag
package accepts must work: `-p 4222`, `--port=4222`, `-js`, `-js=false`. A boolean flag never
consumes the next argument. Positional arguments are rejected.

Each row of `FLAGS` gives a flag's names, setting, type and `--help` text. Unsupported and ignored
nats-server flags are listed too, so that they are not reported as typos.
"""

from collections.abc import Sequence
from typing import Literal, TypeAlias

from kvcore.jetstream.go_format import parse_duration
from kvcore.nats.integers import parse_integer
from kvcore.server.config.input_limits import MAX_VALUE_CHARS
from kvcore.structs import FrozenStruct

FlagKind: TypeAlias = Literal["text", "number", "switch", "duration", "unsupported"]
FlagValue: TypeAlias = str | int | bool


class FlagError(Exception):
    """The command line is invalid."""


class Flag(FrozenStruct):
    """A command-line flag. `names` holds its primary name and aliases, without dashes."""

    names: tuple[str, ...]
    setting: str
    kind: FlagKind
    help: str


def _define_flags(kind: FlagKind, *rows: tuple[str, str, str]) -> tuple[Flag, ...]:
    return tuple(Flag(tuple(names.split()), setting, kind, text) for names, setting, text in rows)


def _ignore_flags(kind: FlagKind, *names: str) -> tuple[Flag, ...]:
    """Define flags whose options are ignored in a file too. `--help` omits them."""
    return _define_flags(kind, *((name, f"--{name.split()[-1]}", "") for name in names))


FLAGS: tuple[Flag, ...] = (
    *_define_flags(
        "text",
        ("a addr net", "host", "address to listen on (default 127.0.0.1)"),
        ("http_host", "http_host", "address for HTTP monitoring (default: same as -a)"),
        ("n name server_name", "server_name", "server name (default: generated)"),
        ("client_advertise", "advertise", "HOST:PORT to advertise to the cluster's clients"),
        ("c config", "config", "configuration file, in nats-server's syntax"),
        ("sd store_dir", "store_dir", "data directory (default ./kvcore-data)"),
        ("user", "user", "clients must log in as this user"),
        ("pass", "password", "clients must log in with this password"),
        ("auth", "token", "clients must log in with this token"),
        ("tlscert", "tls_cert", "server certificate (PEM file)"),
        ("tlskey", "tls_key", "the key that belongs to --tlscert (PEM file)"),
        ("tlscacert", "tls_ca", "CA certificate for verifying clients"),
        ("l log", "log_file", "write the log to this file"),
        ("synced-file", "synced_file", "report each log's synced length to this file"),
        ("P pid", "pid_file", "write the process ID to this file"),
        ("ports_file_dir", "ports_dir", "write <name>_<pid>.ports to this directory"),
        ("sl signal", "signal", "signal a server: ldm|stop|quit|term|reopen=PID or PIDFILE"),
        ("engine", "engine", "storage engine for file streams: file (default) or rocksdb"),
        ("sync", "sync", "fsync policy: always (before each ack; default), interval or never"),
        ("cluster cluster_listen", "cluster_listen", "address for peers: nats://HOST:PORT"),
        ("cluster_name", "cluster_name", "name of the cluster, the same on all its servers"),
        ("routes", "routes", "peers to connect to: nats://HOST:PORT,… (may include this one)"),
        ("cluster_advertise", "cluster_advertise", "HOST:PORT at which peers reach this server"),
        ("cluster_secret_file", "cluster_secret_file", "file with the cluster's shared secret"),
        ("timers", "cluster_timers", "election timeout preset: kvcore (default) or nats"),
        (
            "consensus",
            "consensus",
            "FILE:CLASS, your own consensus in place of Raft (docs/own-consensus.md)",
        ),
    ),
    *_define_flags(
        "number",
        ("p port", "port", "port for clients (default 4222; -1: any free one)"),
        (
            "m http_port",
            "http_port",
            "port for HTTP monitoring: /varz, /healthz (-1: any free one)",
        ),
        ("cluster_size", "cluster_size", "servers to bootstrap with (default: all routes, 2+)"),
        ("parent-pid", "parent_pid", "exit when this process exits"),
    ),
    *_define_flags(
        "duration", ("sync-interval", "sync_interval", "time between fsyncs with --sync interval")
    ),
    *_define_flags(
        "switch",
        ("js jetstream", "jetstream", "enable JetStream (default true)"),
        ("no-jetstream", "no_jetstream", "disable JetStream and serve only core NATS"),
        ("tls", "tls", "enable TLS (requires --tlscert and --tlskey)"),
        ("tlsverify", "tls_verify", "require and verify client certificates"),
        ("admin", "admin", "open a local admin port for injecting network partitions"),
        ("D debug", "debug", "enable debug logging"),
        ("V VV trace", "trace", "log every trace record"),
        ("DV DVV", "debug_trace", "-D and -V"),
        ("T logtime", "log_time", "timestamp log lines (default true)"),
        ("t", "check_only", "validate flags and configuration, then exit"),
        ("v version", "version", "show the version"),
        ("h help", "help", "show this help"),
    ),
    *_define_flags("unsupported", ("ms https_port", "HTTPS for monitoring", "")),
    *_ignore_flags("switch", "no_advertise", "logtime_utc", "s syslog"),
    *_ignore_flags("number", "connect_retries", "log_size_limit", "max_traced_msg_len", "profile"),
    *_ignore_flags("text", "r remote_syslog"),
)
_BY_NAME = {name: flag for flag in FLAGS for name in flag.names}
_TRUE = ("1", "t", "T", "true", "TRUE", "True")
_FALSE = ("0", "f", "F", "false", "FALSE", "False")


def parse(argv: Sequence[str]) -> dict[str, FlagValue]:
    """Parse command-line arguments into values keyed by setting name.

    Raises:
        FlagError: A flag is unknown or unsupported, or its value is missing or invalid.
    """
    values: dict[str, FlagValue] = {}
    arguments = list(argv)
    position = 0
    while position < len(arguments):
        argument = arguments[position]
        position += 1
        _check_length(argument.partition("=")[0], "a flag's name")
        if argument == "--" or not argument.startswith("-") or argument == "-":
            # The word may be part of an unquoted password, so only its position is reported.
            raise FlagError(f"argument {position} is not a flag: `kvcore serve` takes flags only")
        name, equals, value = argument.lstrip("-").partition("=")
        flag = _BY_NAME.get(name)
        if flag is None:
            raise FlagError(
                f"unknown flag {argument.split('=')[0]}: `kvcore serve --help` lists them"
            )
        if flag.kind == "unsupported":
            raise FlagError(f"{flag.setting} is not supported: remove {_format_flag(name)}")
        if flag.kind == "switch":
            _check_length(value, f"flag {_format_flag(name)}")
            values[flag.setting] = _parse_switch(name, value) if equals else True
            continue
        if not equals:
            if position == len(arguments) or _is_flag_with_value(arguments[position]):
                raise FlagError(f"flag {_format_flag(name)} needs a value")
            value = arguments[position]
            position += 1
        _store_value(values, flag, name, value)
    return values


def take_ignored(values: dict[str, FlagValue]) -> list[str]:
    """Remove the flags that have no effect from `values`, and return a warning for each."""
    names = [name for name in values if name.startswith("--")]
    for name in names:
        del values[name]
    return [f"{name} is ignored: kvcore has no such setting" for name in names]


def _check_length(text: str, subject: str) -> None:
    if len(text) > MAX_VALUE_CHARS:
        raise FlagError(f"{subject} has over {MAX_VALUE_CHARS:,} characters")


def _is_flag_with_value(argument: str) -> bool:
    """Detect `--pass=secret` after a flag that lacks its value, where an error would quote it."""
    name, equals, _ = argument.lstrip("-").partition("=")
    return argument.startswith("-") and bool(equals) and name in _BY_NAME


def _format_flag(name: str) -> str:
    """Format a flag name with its conventional dashes. The parser accepts one or two."""
    return f"-{name}" if len(name) <= 2 else f"--{name}"


def _parse_switch(name: str, value: str) -> bool:
    if value in _TRUE:
        return True
    if value in _FALSE:
        return False
    raise FlagError(f"flag {_format_flag(name)} must be true or false, not {value!r}")


def _store_value(values: dict[str, FlagValue], flag: Flag, name: str, value: str) -> None:
    for part in value.split(",") if flag.setting == "routes" else [value]:
        _check_length(part, f"flag {_format_flag(name)}")
    if flag.kind == "number":
        if (number := parse_integer(value.strip())) is None:
            raise FlagError(f"flag {_format_flag(name)} must be a number, not {value!r}")
        values[flag.setting] = number
    elif flag.kind == "duration":
        duration = parse_duration(value)
        if duration is None or duration < 0:
            raise FlagError(
                f"flag {_format_flag(name)} must be a duration such as 250ms or 2m, not {value!r}"
            )
        values[flag.setting] = duration
    else:
        values[flag.setting] = value


def usage() -> str:
    """Return the `--help` text."""
    lines = ["usage: kvcore serve [flags]", "", "Serves NATS clients and Key-Value buckets.", ""]
    for flag in FLAGS:
        if not flag.help:
            continue
        names = ", ".join(map(_format_flag, flag.names))
        metavar = "" if flag.kind == "switch" else f" <{flag.kind}>"
        lines.append(f"  {names + metavar:<34} {flag.help}")
    return "\n".join(lines) + "\n"
