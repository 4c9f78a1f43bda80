"""Generate the Compose cluster's credentials on first start, and print the client URLs.

    secret.py SERVERS CLIENTS n1=4222 n2=4223 n3=4224

    SERVERS/peers          the shared secret that authenticates servers to each other
    SERVERS/server.conf    the client user and password
    CLIENTS/url            URLs with credentials, for clients on the Compose network

Both directories are volumes, so later starts reuse the files. `docker compose logs secret` shows
the URLs again. Password rotation is not supported; `down -v` deletes the password and the data.
"""

import os
import re
import secrets
import sys
from collections.abc import Sequence
from pathlib import Path

USER = "kvcore"
_PASSWORD = re.compile(r'password: "([0-9a-f]+)"')


def ensure_credentials(servers: Path, clients: Path, names: Sequence[str]) -> str:
    """Write any missing credential files, and return the client password."""
    if not (servers / "peers").exists():
        _write_secret(servers / "peers", secrets.token_hex(32))
    conf = servers / "server.conf"
    if not conf.exists():
        _write_secret(
            conf, f'authorization {{ user: {USER}, password: "{secrets.token_hex(16)}" }}'
        )
    match = _PASSWORD.search(conf.read_text("utf-8"))
    assert match is not None, f"{conf} does not contain a generated password"
    _write_secret(
        clients / "url", ",".join(f"nats://{USER}:{match[1]}@{name}:4222" for name in names)
    )
    return match[1]


def _write_secret(path: Path, text: str) -> None:
    """Write a file atomically, readable only by its owner."""
    part = path.with_suffix(".part")
    part.unlink(missing_ok=True)
    with os.fdopen(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o400), "w") as file:
        file.write(text + "\n")
        file.flush()
        os.fsync(file.fileno())
    part.rename(path)


def main() -> None:
    servers, clients, *published = sys.argv[1:]
    ports = dict(mapping.split("=") for mapping in published)
    password = ensure_credentials(Path(servers), Path(clients), list(ports))
    urls = ",".join(f"nats://{USER}:{password}@127.0.0.1:{port}" for port in ports.values())
    sys.stdout.write(f"clients on this machine: export NATS_URL={urls}\n")


if __name__ == "__main__":
    main()
