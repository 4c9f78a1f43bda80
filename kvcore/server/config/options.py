"""Every nats-server configuration option, and whether kvcore honors, ignores or rejects it.

`normalize` applies this table to a parsed file, so the code that builds the settings sees only
honored options under their canonical names. An option may be ignored only if that gives no client
more access than it would have on nats-server.

docs/configuration.md shows the table; `python -m scripts.options_table` updates it.
"""

import json
from functools import cache
from typing import Literal

from kvcore.server.config.conf import ConfError, ConfigEntry, parse_size, read_switch
from kvcore.structs import FrozenStruct


class Option(FrozenStruct):
    """A configuration option and how kvcore treats it."""

    names: list[str]  # the canonical name, then its aliases
    status: Literal[
        "honored", "ignored", "rejected", "rejected unless off", "rejected unless empty"
    ]
    note: str = ""
    section: str = ""  # the key in SECTIONS that describes this option's block


def _honor(names: str, note: str = "", *, section: str = "") -> Option:
    return Option(names.split(), "honored", note, section)


def _ignore(note: str, *options: str) -> list[Option]:
    return [Option(names.split(), "ignored", note) for names in options]


def _reject(note: str, *options: str) -> list[Option]:
    return [Option(names.split(), "rejected", note) for names in options]


def _reject_unless_off(note: str, *options: str) -> list[Option]:
    return [Option(names.split(), "rejected unless off", note) for names in options]


def _reject_unless_empty(note: str, *options: str) -> list[Option]:
    return [Option(names.split(), "rejected unless empty", note) for names in options]


_EXTENSION = "kvcore only"
_TUNING = "it tunes nats-server's internals"
_UNENFORCED = "kvcore can't enforce this restriction"
_NO_MAPPING = "kvcore has no subject mapping"
_NO_OCSP = "kvcore has no OCSP support"
_FIXED_BUFFER = "slow connections are closed at a fixed buffer size"

SECTIONS: dict[str, list[Option]] = {
    "top level": [
        _honor("listen"),
        _honor("host net", "default 127.0.0.1; `0.0.0.0` and `::` both mean IPv4 and IPv6"),
        _honor("port"),
        _honor("client_advertise"),
        _honor("server_name"),
        _honor("server_tags"),
        _honor("http"),
        _honor("http_host", _EXTENSION),
        _honor("http_port monitor_port"),
        _honor("max_payload"),
        _honor("max_control_line"),
        _honor(
            "max_connections max_conn", "lowered to fit the open file limit; 0 or less refuses all"
        ),
        _honor("ping_interval"),
        _honor("ping_max"),
        _honor("lame_duck_duration"),
        _honor("lame_duck_grace_period"),
        _honor("store_dir storedir"),
        _honor("ports_file_dir"),
        _honor("pid_file pidfile"),
        _honor("log_file logfile"),
        _honor("logtime"),
        _honor("debug"),
        _honor("trace"),
        _honor("no_auth_user"),
        _honor("system_account system", "not isolated: use permissions to restrict `$SYS.>`"),
        _honor("accounts", "the system account and at most one other", section="account"),
        _honor("authorization", section="authorization"),
        _honor("tls", section="tls"),
        _honor("jetstream", section="jetstream"),
        _honor("cluster", section="cluster"),
        *_ignore(
            "kvcore opens no port or connection for it",
            "leafnodes leaf",
            "websocket ws",
            "mqtt",
            "prof_port",
        ),
        *_ignore(_FIXED_BUFFER, "write_deadline", "write_timeout", "max_pending"),
        *_ignore(
            "the log format is fixed",
            "logtime_utc",
            "trace_verbose",
            "trace_headers",
            "max_traced_msg_len",
            "connect_error_reports",
            "reconnect_error_reports",
        ),
        *_ignore("kvcore logs to stderr or log_file", "syslog", "remote_syslog"),
        *_ignore(
            "rotate the log externally, then send SIGUSR1",
            "logfile_size_limit log_size_limit",
            "logfile_max_num log_max_num",
        ),
        *_ignore(
            _TUNING,
            "disable_sublist_cache no_sublist_cache",
            "no_fast_producer_stall",
            "max_closed_clients",
            "prof_block_rate",
            "feature_flags",
            "ocsp_cache",
        ),
        *_ignore("with a tls block, every client must use TLS", "allow_non_tls"),
        *_ignore("monitoring is served at /", "http_base_path"),
        *_ignore("headers are always supported", "no_header_support"),
        *_ignore("kvcore reports only server_tags", "server_metadata"),
        *_ignore("kvcore has no JetStream domains", "default_js_domain"),
        *_reject(
            "kvcore has no JWT authentication",
            "operator operators root roots root_operator root_operators",
            "trusted trusted_keys",
            "resolver account_resolver accounts_resolver",
            "resolver_tls",
            "resolver_preload",
            "resolver_pinned_accounts",
            "default_sentinel",
        ),
        *_reject_unless_empty("kvcore can't join a supercluster", "gateway"),
        *_reject_unless_empty(_NO_MAPPING, "mappings maps"),
        *_reject(_UNENFORCED, "proxies"),
        *_reject_unless_off("put a TLS proxy in front of http_port", "https", "https_port"),
        *_reject_unless_off(
            _UNENFORCED,
            "max_subscriptions max_subs",
            "max_subscription_tokens max_sub_tokens",
            "no_system_account no_system no_sys_acc",
        ),
        *_reject_unless_off("kvcore can't parse PROXY headers", "proxy_protocol"),
        *_reject_unless_off(_NO_OCSP, "ocsp"),
    ],
    "jetstream": [
        _honor("enabled enable"),
        _honor("store_dir storedir store"),
        _honor("max_memory_store max_mem_store max_mem", "0 forbids memory streams"),
        _honor("max_file_store max_file", "0 forbids file streams"),
        _honor("sync_interval sync", "default `always`"),
        *_ignore("kvcore has no JetStream domains", "domain", "extension_hint"),
        *_ignore("request validation is not configurable", "strict"),
        *_ignore(
            _TUNING,
            "max_outstanding_catchup",
            "max_buffered_size",
            "max_buffered_msgs",
            "request_queue_limit",
            "info_queue_limit",
            "meta_compact",
            "meta_compact_size",
            "meta_compact_sync",
            "max_concurrent_io",
        ),
        *_reject(
            "kvcore has no encryption at rest; use an encrypted file system",
            "key ek encryption_key",
            "prev_key prev_ek prev_encryption_key",
            "cipher",
            "tpm",
        ),
        *_reject_unless_empty(_UNENFORCED, "limits", "unique_tag"),
    ],
    "cluster": [
        _honor("name"),
        _honor("listen"),
        _honor("host net", "default 127.0.0.1"),
        _honor("port"),
        _honor("advertise cluster_advertise"),
        _honor("routes"),
        _honor("authorization", section="cluster authorization"),
        _honor("tls", "peers are always verified", section="tls"),
        _honor("secret_file", _EXTENSION),
        _honor("size", _EXTENSION),
        _honor("timers", _EXTENSION),
        *_ignore("client URLs are always advertised", "no_advertise"),
        *_ignore(
            "route timing is fixed",
            "connect_retries",
            "connect_backoff",
            "ping_interval",
            "ping_max",
        ),
        *_ignore(
            "two servers share one uncompressed connection", "pool_size", "accounts", "compression"
        ),
        *_ignore(_FIXED_BUFFER, "write_deadline", "write_timeout"),
        *_reject_unless_empty(_UNENFORCED, "permissions"),
    ],
    "cluster authorization": [
        _honor("user username"),
        _honor("password pass", "plain text only"),
        _honor("timeout"),
        *_reject("routes use one user and password", "token", "users", "auth_callout auth_hook"),
        *_reject(_UNENFORCED, "permissions default_permissions default_permission"),
        *_reject_unless_off(_UNENFORCED, "proxy_required"),
    ],
    "authorization": [
        _honor("user username"),
        _honor("password pass", "plain text or a bcrypt hash"),
        _honor("token", "plain text or a bcrypt hash"),
        _honor("timeout"),
        _honor("users", section="user"),
        _honor(
            "default_permissions default_permission permissions",
            "needs `user` or `users` in the same block",
            section="permissions",
        ),
        *_reject(_UNENFORCED, "auth_callout auth_hook"),
        *_reject_unless_off(_UNENFORCED, "proxy_required"),
    ],
    "account": [
        _honor("users", section="user"),
        _honor("default_permissions", section="permissions"),
        _honor("jetstream", "only `enabled`, which is the default, or limits of -1"),
        *_ignore("kvcore has no message tracing", "msg_trace trace_dest"),
        *_reject("all users share one account", "nkey"),
        *_reject_unless_empty("all users share one account", "imports", "exports"),
        *_reject_unless_empty(_NO_MAPPING, "mappings maps"),
        *_reject_unless_empty(_UNENFORCED, "limits"),
    ],
    "user": [
        _honor("user username"),
        _honor("password pass", "plain text or a bcrypt hash"),
        _honor("nkey"),
        _honor("permissions permission authorization", section="permissions"),
        *_reject_unless_empty(_UNENFORCED, "allowed_connection_types connection_types clients"),
        *_reject_unless_off(_UNENFORCED, "proxy_required"),
    ],
    "permissions": [
        _honor("publish pub import", section="subject rule"),
        _honor("subscribe sub export", section="subject rule"),
        _honor("allow_responses publish_allow_responses", section="allow_responses"),
    ],
    "subject rule": [_honor("allow"), _honor("deny")],
    "allow_responses": [
        _honor("max max_msgs max_messages max_responses"),
        _honor("expires expiration ttl"),
    ],
    "tls": [
        _honor("cert_file"),
        _honor("key_file"),
        _honor("ca_file"),
        _honor("verify"),
        _honor("timeout"),
        _honor("min_version"),
        _honor("handshake_first first immediate", "only true or false"),
        *_ignore("insecure cipher suites stay disabled", "allow_insecure_cipher_suites"),
        *_reject(_UNENFORCED, "cipher_suites", "curve_preferences"),
        *_reject_unless_empty(_UNENFORCED, "pinned_certs"),
        *_reject(
            "use cert_file, key_file and ca_file",
            "certs certificates",
            "cert_store",
            "cert_match",
            "cert_match_by",
            "cert_match_skip_invalid",
            "ca_certs_match",
        ),
        *_reject_unless_off(
            _UNENFORCED,
            "verify_and_map",
            "verify_cert_and_check_known_urls",
            "connection_rate_limit",
        ),
        *_reject_unless_off(_NO_OCSP, "ocsp_peer"),
        *_reject_unless_off("certificate verification can't be skipped", "insecure"),
    ],
}


def normalize(
    block: dict[str, ConfigEntry], warnings: list[str], section: str = "top level", prefix: str = ""
) -> dict[str, ConfigEntry]:
    """Return the honored options of a block under their canonical names, at every depth.

    Args:
        block: A parsed block. It is not modified.
        warnings: Receives one line for each ignored option.
        section: The key in `SECTIONS` that describes the block.
        prefix: The block's path in messages, such as "cluster.tls.".

    Raises:
        ConfError: An option is rejected, unknown, or set differently under two of its names.
    """
    options = _index_options(section)
    honored: dict[str, ConfigEntry] = {}
    for key, entry in block.items():
        option, path = options.get(key.lower()), prefix + key
        if option is None:
            if not entry.used:
                raise ConfError(entry.line, _describe_unknown(key, entry, list(options)))
        elif option.status == "honored":
            name, normalized = option.names[0], _descend(entry, warnings, option.section, path)
            if honored.setdefault(name, normalized).value != normalized.value:
                raise ConfError(entry.line, f"{path} is already set at {honored[name].line}")
        elif option.status == "ignored":
            warnings.append(f"{entry.line}: {path} is ignored: {option.note}")
        elif not _is_inactive(option, entry):
            advice = "remove it to run without it"
            raise ConfError(entry.line, f"{path} is not supported: {option.note}; {advice}")
    return honored


@cache
def _index_options(section: str) -> dict[str, Option]:
    return {name: option for option in SECTIONS[section] for name in option.names}


def _descend(entry: ConfigEntry, warnings: list[str], section: str, path: str) -> ConfigEntry:
    value = entry.value
    if not section or isinstance(value, str):
        return entry
    if isinstance(value, list):
        return ConfigEntry([_descend(item, warnings, section, path) for item in value], entry.line)
    if path.lower() == "accounts":  # its keys are account names or variables, not options
        accounts = {
            name: _descend(account, warnings, section, f"{path}.{name}")
            for name, account in value.items()
            if not account.used
        }
        return ConfigEntry(accounts, entry.line)
    return ConfigEntry(normalize(value, warnings, section, f"{path}."), entry.line)


def _is_inactive(option: Option, entry: ConfigEntry) -> bool:
    """Return whether an unsupported option has a value with which nats-server does nothing."""
    value = entry.value
    if option.status == "rejected unless empty":
        return not value
    if option.status == "rejected" or not isinstance(value, str):
        return False
    is_unlimited = value == "-1" and "max_subs" in option.names
    return is_unlimited or parse_size(value) == 0 or read_switch(value) is False


def _describe_unknown(key: str, entry: ConfigEntry, known: list[str]) -> str:
    from difflib import get_close_matches

    if entry.may_be_secret:
        return "unexpected text after a value: quote values that contain spaces or punctuation"
    matches = get_close_matches(key.lower(), known, n=1)
    advice = f'did you mean "{matches[0]}"?' if matches else "kvcore has no such setting"
    return f"unknown field {json.dumps(key)}: {advice}"  # the escapes show invisible characters
