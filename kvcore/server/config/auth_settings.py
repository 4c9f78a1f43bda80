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
by default) and one other. If it defines only the system account, as for `nats server report`, and
no `authorization` block, other clients connect anonymously. JWTs and certificate-based identities
(`verify_and_map`) are not supported.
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
    EmptyVariable,
    Line,
    OptionReader,
    SettingsBuilder,
    as_block,
    as_duration,
    as_list,
    as_number,
    as_switch,
    as_text,
    read_switch,
    text_reader,
)
from kvcore.server.config.input_limits import MAX_BCRYPT_COST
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
    block = dict(as_block(entry))
    builder.values["has_authorization"] = True
    if "token" in block:
        builder.values["token"] = _read_secret(block["token"])
    if "timeout" in block:
        builder.values["auth_timeout"] = as_duration(block["timeout"])

    for key, read in (("user", as_text), ("password", _read_secret), ("token", _read_secret)):
        if key in block and not read(block[key]):  # as in nats-server, empty means unset
            del block[key]
    if "password" in block and "user" not in block:
        is_variable = block["password"].used and "users" in block
        if not is_variable:
            raise ConfError(entry.line, "user and password must be set together")
    if "user" in block and "password" not in block:
        builder.values["needs_sole_login"] = True

    _add_users(builder, [(block, entry.line)])
    if "default_permissions" in block and (
        "token" in block or not block.keys() & {"user", "users"}
    ):
        raise ConfError(entry.line, "default_permissions needs users in its block, and no token")


def _read_accounts(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    """Add the users of all accounts. `check_accounts` validates the accounts themselves."""
    if isinstance(entry.value, list):  # only names
        blocks = {as_text(item): ConfigEntry({}, item.line) for item in entry.value}
    else:
        blocks = as_block(entry)

    accounts: list[_Account] = []
    for name, account in blocks.items():
        block = as_block(account)
        if "jetstream" in block:
            _check_account_jetstream(block["jetstream"])
        users = as_list(block["users"]) if "users" in block else []
        accounts.append(_Account(name, account.line, len(users)))
    _add_users(builder, [(as_block(account), account.line) for account in blocks.values()])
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

    has_authorization = values.pop("has_authorization", False)
    if _count_users(values) and not (others or has_authorization or values.get("no_auth_user")):
        values["allows_anonymous"] = True


def check_certificate_users(file: dict[str, ConfigEntry], values: Mapping[str, object]) -> None:
    """Reject users without a password if an ignored block, like `websocket`, maps certificates.

    nats-server then requires a certificate of those users on every port.

    Raises:
        ConfError: Such a user could log in by name alone.
    """
    users = values.get("users", ())
    assert isinstance(users, tuple)
    if all(user.password or user.name == values.get("no_auth_user") for user in users):
        return
    for listener in file.values():
        for tls in _find_entries(listener, "tls"):
            for entry in _find_entries(tls, "verify_and_map"):
                if read_switch(as_text(entry)) is not False:
                    problem = "kvcore can't identify users by certificate (verify_and_map)"
                    raise ConfError(entry.line, f"{problem}: give every user a password")


def _find_entries(entry: ConfigEntry, name: str) -> list[ConfigEntry]:
    block = entry.value if isinstance(entry.value, dict) else {}
    return [value for key, value in block.items() if key.lower() == name]


def _check_account_jetstream(entry: ConfigEntry) -> None:
    if isinstance(entry.value, dict):
        is_unrestricted = all(limit.value == "-1" for limit in entry.value.values())
    else:
        word = as_text(entry).lower()
        is_unrestricted = word in ("enabled", "enable") or bool(read_switch(word))
    if not is_unrestricted:
        advice = "set limits in the top-level jetstream block"
        raise ConfError(entry.line, f"an account's jetstream must be enabled; {advice}")


def _add_users(builder: SettingsBuilder, blocks: list[tuple[dict[str, ConfigEntry], Line]]) -> None:
    """Add the users of `authorization` or account blocks to the `users` and `nkeys` settings."""
    known_users, known_nkeys = builder.values.get("users", ()), builder.values.get("nkeys", ())
    assert isinstance(known_users, tuple)
    assert isinstance(known_nkeys, tuple)
    users = {user.name: user for user in known_users}
    nkeys = {user.public: user for user in known_nkeys}

    for block, line in blocks:
        default = _read_permissions(block.get("default_permissions"))
        items = [ConfigEntry(block, line)] if "user" in block else []
        for item in items + (as_list(block["users"]) if "users" in block else []):
            user = _read_user(item, default)
            known, name = (users, user.name) if isinstance(user, User) else (nkeys, user.public)
            if known.setdefault(name, user) is not user:
                raise ConfError(item.line, f"user {name} is defined twice")
    builder.values.update(users=tuple(users.values()), nkeys=tuple(nkeys.values()))


def _read_user(entry: ConfigEntry, default: Permissions | None) -> User | NkeyUser:
    block = as_block(entry)
    permissions = _read_permissions(block.get("permissions")) or default
    name, nkey = (as_text(block[key]) if key in block else "" for key in ("user", "nkey"))
    password = _read_secret(block["password"]) if "password" in block else ""
    if not nkey:
        if not name:  # it would match every client that sends no credentials
            raise ConfError(entry.line, "a user needs a name or an nkey")
        return User(name, password, permissions)

    if name or password:
        raise ConfError(entry.line, "a user with an nkey can't also have a name or password")
    if public_key(nkey) is None:
        problem = "invalid public user nkey: expected U followed by 55 characters"
        raise ConfError(block["nkey"].line, problem)
    return NkeyUser(nkey, permissions)


def _read_secret(entry: ConfigEntry) -> str:
    if isinstance(entry.value, EmptyVariable):
        problem = "the environment variable of this password or token is empty"
        raise ConfError(entry.line, f'{problem}: set it, or put "" in it to require none')
    secret = as_text(entry)
    if problem := find_hash_problem(secret):
        raise ConfError(entry.line, problem)
    return secret


def find_hash_problem(secret: str) -> str:
    """Return why a password or token that resembles a bcrypt hash is unusable, or ""."""
    if not secret.startswith(("$2a$", "$2b$", "$2x$", "$2y$")):
        return ""
    match = _BCRYPT.fullmatch(secret)
    if match is not None and int(match[1]) <= MAX_BCRYPT_COST:
        return ""
    expected = f"a whole 2a, 2b or 2y bcrypt hash with a cost of at most {MAX_BCRYPT_COST}"
    return f"expected {expected}: create one with `nats server passwd`"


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


def choose_auth_timeout(tls: TlsSettings | None) -> Nanos:
    """Return nats-server's default time to authenticate, which includes the TLS handshake."""
    return limits.AUTH_TIMEOUT_NS if tls is None else tls.timeout + limits.SECOND_NS


def _read_client_tls(builder: SettingsBuilder, entry: ConfigEntry) -> None:
    builder.values["tls"] = read_tls(entry)


def read_tls(entry: ConfigEntry) -> TlsSettings:
    """Return the settings in a `tls` block."""
    values = {key: _TLS_READERS[key](value) for key, value in as_block(entry).items()}
    if not values.get("timeout"):  # 0 means the default
        values.pop("timeout", None)
    return TlsSettings(**values)  # type: ignore[arg-type]


def _read_handshake_first(entry: ConfigEntry) -> bool:
    if read_switch(as_text(entry)) is None:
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
