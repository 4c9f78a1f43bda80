"""Generate the passwords and configuration files of the real clusters that notebooks start.

Every user of a machine can reach its loopback ports and read its command lines, so the servers
require a password, and read it from a private file. kvcore and nats-server accept the same file.
"""

import json
import secrets
from collections.abc import Sequence
from typing import Any
from urllib.parse import urlsplit

CONFIG_FILE = "server.conf"
_USER = "kvcore"
_RESERVED_FLAGS = ("c", "config", "user", "pass", "auth")


class Credentials:
    """A cluster's route secret and, unless it is public, its client password."""

    def __init__(self, *, is_public: bool = False) -> None:
        self._password = "" if is_public else secrets.token_hex(16)
        self._route_secret = secrets.token_hex(32)

    def format_url(self, port: int) -> str:
        """Return the client URL of a loopback port, with the user and password."""
        login = f"{_USER}:{self._password}@" if self._password else ""
        return f"nats://{login}127.0.0.1:{port}"

    def format_config(self, listen: str, routes: Sequence[str]) -> str:
        """Return a server's configuration. `routes` has every server's `host:port` for peers."""
        config: dict[str, Any] = {}
        if self._password:
            config["authorization"] = {"user": _USER, "password": self._password}
        if len(routes) > 1:
            config["cluster"] = {
                "name": "kvcore",
                "listen": listen,
                "authorization": {"user": "peer", "password": self._route_secret},
                "routes": [f"nats://peer:{self._route_secret}@{route}" for route in routes],
            }
        return json.dumps(config, indent=2) + "\n"


def split_login(urls: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return the URLs without their common user and password, and those as nats-py options.

    A client doesn't use a URL's password for the servers that it discovers, but it uses an option.
    """
    logins = {(urlsplit(url).username or "", urlsplit(url).password) for url in urls}
    user, password = logins.pop() if len(logins) == 1 else ("", None)
    if not password:
        return list(urls), {}
    bare_urls = [url.replace(f"{user}:{password}@", "") for url in urls]
    return bare_urls, {"user": user, "password": password}


def check_flags(flags: Sequence[str]) -> None:
    """Raise ValueError if a server flag would replace the generated configuration."""
    for flag in flags:
        name = flag.partition("=")[0]
        if name.startswith("-") and name.lstrip("-") in _RESERVED_FLAGS:
            raise ValueError(
                f"{name} would replace the cluster's generated configuration. "
                "To use your own, start each server with `kvcore serve`."
            )
