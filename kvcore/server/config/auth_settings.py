"""Read the authentication, authorization and TLS blocks of a configuration file.

    authorization {
        default_permissions { subscribe: "_INBOX.>" }
        users: [ { user: ann, password: $2b$11$…, permissions { publish: ["orders.>"] } }
                 { nkey: UB…, permissions { publish { deny: "admin.>" } allow_responses: true } } ]
        timeout: 2
    }
    no_auth_user: ann
    accounts { $SYS { users: [ { user: admin, password: … } ] }
               APP { jetstream: enabled, users: [ { user: app, password: … } ] } }
    tls { cert_file: …, key_file: …, ca_file: …, verify: true, handshake_first: true, timeout: 2 }

These options have the same meaning as in nats-server. `default_permissions` applies to users
without their own permissions. Unsupported options are rejected, because an operator would otherwise
rely on a restriction that is not enforced.

All users share one account, so a file may define only the system account (`system_account`, `$SYS`
by default) and one other. If only the system account has users, as for `nats server report`, other
clients connect anonymously. JWTs and certificate-based identities (`verify_and_map`) are not
supported.
"""

import re
from collections.abc import Callable, Mapping
from typing import Literal, TypeAlias

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.nats.nkeys import public_key
from kvcore.nats.permissions import Permissions, Responses, Rule, is_valid_entry
from kvcore.node.config import NkeyUser, User
from kvcore.server.config.conf import (
    ConfError,
    ConfigEntry,
    Line,
    OptionReader,
    SettingsBuilder,
    as_block,
    as_duration,
    as_list,
    as_number,
    as_switch,
    as_text,
    text_reader,
)
from kvcore.structs import FrozenStruct

Version: TypeAlias = Literal["1.2", "1.3"]
_BCRYPT = re.compile(r"\$2[aby]\$(0[4-9]|[12]\d|3[01])\$[./A-Za-z0-9]{53}")


class TlsSettings(FrozenStruct):
    """TLS settings for one port. With `handshake_first`, the handshake precedes INFO."""

    cert_file: str = ""
    key_file: str = ""
    ca_file: str = ""
    verify: bool = False
    handshake_first: bool = False
    timeout: Nanos = limits.TLS_TIMEOUT_NS
    min_version: Version = "1.2"


def _read_authorization(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    block = as_block(entry)
    if "token" in block:
        builder.values["token"] = as_text(block["token"])
    if "timeout" in block:
        builder.values["auth_timeout"] = as_duration(block["timeout"])
    if "password" in block and "user" not in block:
        is_variable = block["password"].used and "users" in block
        if not is_variable:
            raise ConfError(entry.line, "user and password must be set together")
    _add_users(builder, block, entry.line)
    if "default_permissions" in block and (
        "token" in block or not block.keys() & {"user", "users"}
    ):
        raise ConfError(entry.line, "default_permissions needs users in its block, and no token")


def _read_accounts(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    """Add the users of all accounts. `check_accounts` validates the accounts themselves."""
    accounts: list[_Account] = []
    for name, account in as_block(entry).items():
        users_before = _count_users(builder.values)
        block = as_block(account)
        if "jetstream" in block:
            _check_account_jetstream(block["jetstream"])
        _add_users(builder, block, account.line)
        accounts.append(_Account(name, account.line, _count_users(builder.values) - users_before))
    builder.values["accounts"] = accounts


class _Account(FrozenStruct):
    name: str
    line: Line
    users: int


def _count_users(values: Mapping[str, object]) -> int:
    users, nkeys = values.get("users", ()), values.get("nkeys", ())
    assert isinstance(users, tuple)
    assert isinstance(nkeys, tuple)
    return len(users) + len(nkeys)


def check_accounts(values: dict[str, object]) -> None:
    """Validate the accounts in `values` and convert them to single-account settings, in place.

    This runs last, because `system_account` may appear anywhere in the file.

    Raises:
        ConfError: The configuration requires isolation between accounts.
    """
    accounts = values.pop("accounts", [])
    system = values.pop("system_account", "$SYS")
    assert isinstance(accounts, list)
    others = [account for account in accounts if account.name != system]
    if len(others) > 1:
        names = f"{others[0].name} and {others[1].name}"
        raise ConfError(others[1].line, f"accounts {names}: only one non-system account is allowed")
    has_global_users = _count_users(values) > sum(account.users for account in accounts)
    if others and others[0].users and (has_global_users or values.get("token")):
        problem = f"kvcore can't isolate accounts.{others[0].name} from the authorization block"
        raise ConfError(others[0].line, f"{problem}: define all users in one of them")
    system_users = sum(account.users for account in accounts if account.name == system)
    has_only_system_users = 0 < system_users == _count_users(values)
    if has_only_system_users and not (values.get("token") or values.get("no_auth_user")):
        values["allows_anonymous"] = True


def _check_account_jetstream(entry: ConfigEntry) -> None:
    if entry.value not in ("enabled", "enable", "true", "on", "yes", True):
        raise ConfError(
            entry.line, "an account's jetstream must be enabled; set limits in jetstream{}"
        )


def _add_users(builder: SettingsBuilder, block: dict[str, ConfigEntry], line: Line) -> None:
    default = _read_permissions(block.get("default_permissions"))
    if "user" in block:
        _add_user(builder, block, line, default)
    if "users" in block:
        for item in as_list(block["users"]):
            _add_user(builder, as_block(item), item.line, default)


def _add_user(
    builder: SettingsBuilder, block: dict[str, ConfigEntry], line: Line, default: Permissions | None
) -> None:
    permissions = _read_permissions(block.get("permissions")) or default
    name, password, nkey = block.get("user"), block.get("password"), block.get("nkey")
    if nkey is not None:
        if name is not None or password is not None:
            raise ConfError(line, "a user with an nkey can't also have a name or password")
        if public_key(as_text(nkey)) is None:
            raise ConfError(
                nkey.line, "invalid public user nkey: expected U followed by 55 characters"
            )
        _append_unique_user(builder, "nkeys", NkeyUser(as_text(nkey), permissions), nkey)
        return
    if name is None or password is None:
        raise ConfError(line, "user and password must be set together")
    secret = as_text(password)
    if secret.startswith("$2") and _BCRYPT.fullmatch(secret) is None:
        raise ConfError(password.line, "a password that begins with $2 must be a valid bcrypt hash")
    _append_unique_user(builder, "users", User(as_text(name), secret, permissions), name)


def _append_unique_user(
    builder: SettingsBuilder, setting: str, user: User | NkeyUser, entry: ConfigEntry
) -> None:
    known = builder.values.get(setting, ())
    assert isinstance(known, tuple)
    name = as_text(entry)
    if any(name == (other.name if isinstance(other, User) else other.public) for other in known):
        raise ConfError(entry.line, f"user {name} is defined twice")
    builder.values[setting] = (*known, user)


# Permissions.


def _read_permissions(entry: ConfigEntry | None) -> Permissions | None:
    if entry is None:
        return None
    block = as_block(entry)
    publish = _read_rule(block["publish"], allows_queue=False) if "publish" in block else Rule()
    subscribe = (
        _read_rule(block["subscribe"], allows_queue=True) if "subscribe" in block else Rule()
    )
    responses = _read_responses(block["allow_responses"]) if "allow_responses" in block else None
    if responses is not None and publish.allow is None:
        publish = Rule((), publish.deny)  # allow_responses alone permits only replies
    return Permissions(publish, subscribe, responses)


def _read_rule(entry: ConfigEntry, *, allows_queue: bool) -> Rule:
    """Read a subject rule: a list of allowed subjects, or a block with `allow` and `deny`."""
    if not isinstance(entry.value, dict):
        return Rule(_read_subjects(entry, allows_queue=allows_queue))
    lists = {
        key: _read_subjects(value, allows_queue=allows_queue) for key, value in entry.value.items()
    }
    return Rule(lists.get("allow"), lists.get("deny", ()))


def _read_subjects(entry: ConfigEntry, *, allows_queue: bool) -> tuple[str, ...]:
    subjects = []
    for item in as_list(entry):
        subject = as_text(item)
        if not is_valid_entry(subject, allows_queue=allows_queue):
            raise ConfError(item.line, f'"{subject}" is not a valid subject')
        subjects.append(subject)
    if not subjects:  # nats-server would allow everything, but the author may mean the opposite
        raise ConfError(entry.line, 'an empty list is ambiguous: omit it, or deny ">"')
    return tuple(subjects)


def _read_responses(entry: ConfigEntry) -> Responses | None:
    if not isinstance(entry.value, dict):
        return Responses() if as_switch(entry) else None
    count, time = Responses().count, Responses().time
    if "max" in entry.value:
        count = as_number(entry.value["max"]) or count
    if (expires := entry.value.get("expires")) is not None:
        time = -1 if as_text(expires).startswith("-") else as_duration(expires) or time
    return Responses(count, time)


# TLS.


def _read_client_tls(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    builder.values["tls"] = read_tls(entry)


def read_tls(entry: ConfigEntry) -> TlsSettings:
    """Return the settings in a `tls` block."""
    values = {key: _TLS_READERS[key](value) for key, value in as_block(entry).items()}
    return TlsSettings(**values)  # type: ignore[arg-type]


def _read_handshake_first(entry: ConfigEntry) -> bool:
    word = as_text(entry).lower()
    if word not in ("true", "false", "on", "off", "yes", "no"):
        raise ConfError(entry.line, "handshake_first must be true or false; kvcore has no fallback")
    return as_switch(entry)


def _read_min_version(entry: ConfigEntry) -> str:
    word = as_text(entry)
    if word not in ("1.2", "1.3"):
        raise ConfError(entry.line, "min_version must be 1.2 or 1.3")
    return word


_TLS_READERS: dict[str, Callable[[ConfigEntry], str | bool | int]] = {
    "cert_file": as_text,
    "key_file": as_text,
    "ca_file": as_text,
    "verify": as_switch,
    "handshake_first": _read_handshake_first,
    "timeout": as_duration,
    "min_version": _read_min_version,
}


AUTH_READERS: Mapping[str, OptionReader] = {
    "authorization": _read_authorization,
    "no_auth_user": text_reader("no_auth_user"),
    "accounts": _read_accounts,
    "system_account": text_reader("system_account"),
    "tls": _read_client_tls,
}
