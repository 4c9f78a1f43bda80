"""New servers form one cluster, and join only the cluster that they are meant for."""

from itertools import permutations
from random import Random

import pytest
from msgspec.structs import replace

from kvcore.node.config import ClusterConfig, NodeConfig
from kvcore.node.membership.bootstrap import Bootstrap, Join, Support, Wait, next_step
from kvcore.node.routing.routes import build_hello
from tests.support.route_harness import RouteHarness

ABC = ("a", "b", "c")


def new(name, routes="", size=0, **fields):
    hello = build_hello(NodeConfig(name, name, cluster=ClusterConfig("c", size)))
    return replace(hello, routes=tuple(routes), **fields)


def member(name, cluster_id="ours", members=ABC, has_leader=True, **fields):
    return new(
        name,
        is_fresh=False,
        cluster_id=cluster_id,
        members=members,
        has_leader=has_leader,
        **fields,
    )


def test_seed_needs_a_second_server_with_jetstream():
    assert next_step(new("a", "a"), []).subject == "1 more server"
    assert next_step(new("a", "a"), [new("b", "a", jetstream=False)]).subject == "1 more server"


def test_seed_gives_an_existing_cluster_time_to_dial_it():
    seed, peers = new("a", "a", coordinator="a"), [new("b", "a", coordinator="a")]
    assert isinstance(next_step(seed, peers, is_discovering=True), Wait)
    assert next_step(seed, peers) == Bootstrap(("a", "b"))


def test_every_route_must_respond_unless_size_is_explicit():
    routes = ("a", "b", "")
    assert "every configured route" in next_step(new("a", routes), [new("b", "a")]).subject
    assert "every configured route" in next_step(new("b", "a"), [new("a", routes)]).subject
    assert next_step(new("a", routes, 2), [new("b", "a")]) == Support("a")


def test_size_of_a_stray_server_does_not_override_the_routes():
    step = next_step(new("a", ("a", "", "")), [new("x", "a", 2)])
    assert "every configured route" in step.subject


def test_undecided_server_forwards_no_write_to_a_stray_cluster():
    servers = RouteHarness(jetstream=True)
    stray = servers.start("x", cluster=ClusterConfig("C", 1))
    servers.start("a", cluster=ClusterConfig("C", 0, routes=("down:6222",)))
    servers.wait(3)
    servers.send_raw(servers.client("x"), b'PUB $JS.API.STREAM.CREATE.S r 12\r\n{"name":"S"}\r\n')
    servers.link("a", "x")
    servers.wait(1)
    for name in ("a", "x"):
        servers.send_raw(servers.client(name), b"PUB S r 1\r\nv\r\n")
    assert stray.streams["S"].last_seq == 1


def test_explicit_cluster_of_one_needs_no_peer():
    assert next_step(new("a", "a", 1, coordinator="a"), [], is_discovering=True) == Bootstrap(
        ("a",)
    )


def test_support_is_withdrawn_when_a_cluster_appears():
    assert next_step(new("d", "a", coordinator="a"), [member("b")]) == Support("")


def test_late_founder_votes_only_if_it_kept_its_disk_and_none_has_seen_a_commit():
    lagging = member("a", has_leader=False, founders=ABC)
    assert next_step(new("c"), [lagging, new("b")], vote="a") == Bootstrap(ABC, "ours")
    assert isinstance(next_step(new("c"), [lagging, new("b")]), Wait)
    assert isinstance(next_step(new("c"), [lagging], vote="a"), Wait)
    assert next_step(new("c"), [lagging, member("b")], vote="a") == Join("ours")


@pytest.mark.parametrize(
    "stray",
    [
        member("b", "theirs", has_leader=False),
        member("b", "theirs", ("b",), was_standalone=True),
        member("x", "theirs", ("x",)),
    ],
    ids=["foreign store", "standalone store", "not in the routes"],
)
@pytest.mark.parametrize("name", ["c", "d"])
def test_stray_server_does_not_capture_an_empty_one(name, stray):
    me = new(name, "ab")
    assert isinstance(next_step(me, [stray]), Wait)
    assert next_step(me, [stray, member("a")]) == Join("ours")


def test_routes_to_two_working_clusters_join_neither():
    peers = [member("a"), member("x", "theirs", ("x",))]
    assert "one cluster to join" in next_step(new("d", "ax"), peers).subject


def count_clusters(hellos, seed):
    """Deliver HELLOs in random order, FIFO per link, and count the clusters that are created."""
    rng = Random(seed)
    servers = {each.name: each for each in hellos}
    known = {name: {} for name in servers}
    votes = dict.fromkeys(servers, "")
    links = {(sender, to): [servers[sender]] for sender, to in permutations(servers, 2)}
    while busy := [pair for pair, queue in links.items() if queue]:
        sender, to = rng.choice(busy)
        known[to][sender] = links[sender, to].pop(0)
        while (me := servers[to]).jetstream and not me.cluster_id:
            match next_step(me, known[to].values(), vote=votes[to]):
                case Support(coordinator):
                    servers[to] = replace(me, coordinator=coordinator)
                    votes[to] = coordinator or votes[to]
                case Bootstrap(founders, cluster_id):
                    servers[to] = member(to, cluster_id or to, founders, founders=founders)
                case Join(cluster_id):
                    servers[to] = member(to, cluster_id, ())
                case Wait():
                    break
            for other in servers.keys() - {to}:
                links[to, other].append(servers[to])
    cluster_ids = {each.cluster_id for each in servers.values() if each.jetstream}
    assert "" not in cluster_ids, seed
    return len(cluster_ids)


LAYOUTS = {
    "one seed": [new(name, "d") for name in "abcde"],
    "two seeds": [new(name, "ce") for name in "abcde"],
    "full list": [new(name, "abcde") for name in "abcde"],
    "all others": [new(name, "abcde".replace(name, "")) for name in "abcde"],
    "ring": list(map(new, "abcde", "bcdea")),
    "chain": list(map(new, "abcde", "bcdee")),
    "exact size": [new(name, size=5) for name in "abcde"],
    "more servers than the size": [new(name, size=3) for name in "abcde"],
    "size on the seed only": [new("a", "c"), new("b", "c"), new("c", "c", 3)],
    "seed without JetStream": [new(name, "a", jetstream=name != "a") for name in "abcd"],
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_any_message_order_forms_exactly_one_cluster(layout):
    assert {count_clusters(LAYOUTS[layout], seed) for seed in range(100)} == {1}
