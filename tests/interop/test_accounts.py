"""Account configurations admit the same clients as on nats-server.

Only authentication is compared, because kvcore puts all users in one account.
"""

import json
from functools import cache

import pytest

from tests.support.raw_client import RawClient
from tests.support.require import require
from tests.support.servers import running

pytestmark = pytest.mark.nats

SYSTEM = "users: [{user: admin, password: s}]"
APP = "APP { jetstream: enabled, users: [{user: app, password: a}] }"
CONFIGS = {
    "the system account alone": f"accounts {{ $SYS {{ {SYSTEM} }} }}",
    "a system account of another name": f"accounts {{ OPS {{ {SYSTEM} }} }}\nsystem_account: OPS",
    "an application's account beside it": f"accounts {{ $SYS {{ {SYSTEM} }}\n {APP} }}",
    "an application's account alone": f"accounts {{ {APP} }}",
    "an application's account that is open": f"accounts {{ {APP} }}\nno_auth_user: app",
}
CLIENTS = {
    "no name": {},
    "the application": {"user": "app", "pass": "a"},
    "the system": {"user": "admin", "pass": "s"},
    "an unknown user": {"user": "eve", "pass": "x"},
}


def greeting(port, options):
    """Return the server's reply to a client's first PING."""
    with RawClient(port) as client:
        client.frame()
        client.send(f"CONNECT {json.dumps(options | {'verbose': False})}\r\nPING\r\n".encode())
        return str(client.frame())


@cache
def greetings(kind, config):
    with running(kind, config=CONFIGS[config]) as server:
        return {name: greeting(server.port, options) for name, options in CLIENTS.items()}


@pytest.mark.parametrize("config", CONFIGS)
def test_authentication_matches_nats_server(config):
    require("go")
    ours = greetings("kvcore", config)
    assert ours == greetings("nats-server", config)
    assert "PONG" in ours.values()
    assert "-ERR 'Authorization Violation'" in ours.values()
