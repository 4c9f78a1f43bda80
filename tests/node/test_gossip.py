"""Cluster topology as reported to clients in INFO and through monitoring."""

import json
import re

import pytest

from kvcore.node.io import StopMode, StopRequested
from kvcore.node.monitor.request import build_default_query
from tests.support.route_harness import HELLO, RouteHarness

OLD = HELLO.replace(b'"protocol":1', b'"protocol":0')
A, B, C = ("127.0.0.1:4222", "127.0.0.1:4223", "127.0.0.1:4224")


def infos(output: bytes) -> list[dict]:
    return [json.loads(line[5:]) for line in output.split(b"\r\n") if line.startswith(b"INFO")]


def urls(output: bytes) -> list[list[str]]:
    return [info.get("connect_urls") for info in infos(output)]


def _greeting(servers: RouteHarness, name: str) -> bytes:
    """Connect a client and return its handshake output."""
    output = []
    servers.on_iteration = lambda _name, effects: output.extend(effects.client_sends.values())
    servers.client(name)
    servers.on_iteration = lambda _name, _effects: None
    return b"".join(output)


def test_no_connect_urls_without_peers():
    servers = RouteHarness("a", "b", linked=False)
    first, second = infos(_greeting(servers, "a"))
    assert "connect_urls" not in first
    assert "connect_urls" not in second
    assert first["cluster"] == "C"


def test_topology_change_sends_one_info_with_own_url_first():
    servers = RouteHarness("a", "b", "c", linked=False)
    conn, old, no_ping = (
        servers.client("a"),
        servers.client("a", OLD),
        servers.client("a", HELLO[:-6]),
    )
    servers.link("a", "c")
    servers.settle()
    assert urls(servers.take_output(conn)) == [[A, C]]
    servers.link("a", "b")
    servers.settle()
    assert urls(servers.take_output(conn)) == [[A, B, C]]
    assert urls(_greeting(servers, "b")) == [[B, A]] * 2
    servers.unlink("a", "c")
    assert urls(servers.take_output(conn)) == [[A, B]]
    servers.unlink("a", "b")
    assert urls(servers.take_output(conn)) == [[A]]
    assert servers.take_output(old) == servers.take_output(no_ping) == b""


def test_link_without_hello_sends_no_info():
    servers = RouteHarness("a", "b", linked=False)
    conn = servers.client("a")
    servers.link("a", "b")
    servers.pipes["b", "a"].clear()
    servers.settle()
    servers.unlink("a", "b")
    assert servers.take_output(conn) == b""


@pytest.mark.parametrize("names", ["ab", "a"])
def test_lame_duck_server_is_removed_from_connect_urls(names):
    servers = RouteHarness(*names)
    own, other = servers.client("a"), servers.client("b") if "b" in names else 0
    servers.iterate("a", StopRequested(StopMode.LAME_DUCK))
    servers.settle()
    (update,) = infos(servers.take_output(own))
    assert update["ldm"]
    if not other:
        assert "connect_urls" not in update
        return
    assert update["connect_urls"] == [B]
    assert urls(servers.take_output(other)) == [[B]]
    servers.stop("a")
    assert servers.take_output(other) == b""


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({"advertise": "example.com:1", "host": "0.0.0.0"}, ["example.com:1"]),
        ({"host": "::1"}, ["[::1]:4222"]),
        ({"host": "0.0.0.0"}, []),  # no client could use it
    ],
)
def test_advertises_only_usable_client_address(settings, named):
    servers = RouteHarness("a", linked=False)
    servers.start("b", **settings)
    conn = servers.client("a")
    servers.link("a", "b")
    servers.settle()
    assert urls(servers.take_output(conn)) == [[A, *named]]


@pytest.mark.parametrize("endpoint", ["", ".VARZ", ".CONNZ", ".ROUTEZ", ".HEALTHZ", ".STATSZ"])
def test_each_server_replies_once_to_system_ping(endpoint):
    servers = RouteHarness("a", "b", "c")
    answers = servers.request(servers.client("b"), f"$SYS.REQ.SERVER.PING{endpoint}")
    assert sorted(answer["server"]["name"] for answer in answers) == ["a", "b", "c"]
    assert {answer["server"]["cluster"] for answer in answers} == {"C"}


def test_system_request_is_routed_to_named_server():
    servers = RouteHarness("a", "b", "c")
    (answer,) = servers.request(servers.client("a"), "$SYS.REQ.SERVER.ID-c.VARZ")
    assert answer["server"]["name"] == "c"
    (named,) = servers.request(servers.client("a"), "$SYS.REQ.SERVER.PING", {"server_name": "b"})
    assert named["server"]["name"] == "b"


def test_user_info_is_served_only_locally():
    servers = RouteHarness("a", "b", "c")
    (answer,) = servers.request(servers.client("b"), "$SYS.REQ.USER.INFO")
    assert answer["server"]["name"] == "b"
    assert answer["data"]["account"] == "$G"


def test_routez_reports_counters_per_peer():
    servers = RouteHarness("a", "b", "c")
    subscriber, publisher = servers.client("b"), servers.client("a")
    rows = {row["remote_name"]: row for row in _report(servers, "routez")["routes"]}
    before = rows["b"]["subscriptions"]
    servers.send_raw(subscriber, b"SUB x 1\r\nSUB x 2\r\nSUB x q 3\r\n")
    for _ in range(3):
        servers.publish(publisher, "x", b"four")
    servers.publish(subscriber, "y", b"nobody")
    document = _report(servers, "routez")
    assert (document["num_routes"], document["server_name"]) == (2, "a")
    rows = {row["remote_name"]: row for row in document["routes"]}
    assert sorted(rows) == ["b", "c"]
    assert (rows["b"]["out_msgs"], rows["b"]["out_bytes"]) == (3, 12)
    assert (rows["b"]["in_msgs"], rows["c"]["out_msgs"]) == (0, 0)
    assert rows["b"]["subscriptions"] == before + 2
    assert rows["c"]["remote_id"] == "ID-c"
    assert _report(servers, "routez", "b")["routes"][0]["in_msgs"] == 3
    varz = _report(servers, "varz")
    assert (varz["routes"], varz["remotes"], varz["cluster"]) == (2, 2, {"name": "C"})
    assert list(varz["connect_urls"]) == [A, B, C]
    stats = _report(servers, "statsz")
    assert stats["active_servers"] == 3
    assert [row["sent"]["msgs"] for row in stats["routes"]] == [3, 0]


def _report(servers: RouteHarness, about: str, name: str = "a") -> dict:
    return dict(servers.nodes[name].report(build_default_query(about), servers.now).document)


def test_standalone_server_reports_no_cluster():
    servers = RouteHarness(cluster=None)
    servers.start("a")
    assert not re.search(rb"connect_urls|cluster", _greeting(servers, "a"))
    assert _report(servers, "routez")["routes"] == []
    assert _report(servers, "varz")["cluster"] == {}
