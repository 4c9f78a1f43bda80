"""Core NATS routing: clients see the same behavior on every server of a cluster.

Most tests run with several seeds, which fragment and interleave the link traffic differently.
"""

import re
from collections import Counter
from random import Random

import pytest

from kvcore import limits
from kvcore.nats.permissions import Permissions, Rule
from kvcore.nats.subject import matches
from kvcore.node.config import User
from tests.support.route_harness import HELLO, RouteHarness

SEEDS = pytest.mark.parametrize("seed", range(4))
BLOCK = b"NATS/1.0\r\nA: 1\r\n\r\n"


def payloads(received: bytes) -> list[bytes]:
    """Extract the single-word payloads from a client's output."""
    bare = received.replace(BLOCK, b"")
    return re.findall(rb"(?:^|\r\n)H?MSG [^\r]*\r\n([^\r]*)(?=\r\n)", bare)


def frames_out(servers: RouteHarness) -> dict[tuple[str, str], int]:
    """Return the number of messages that each server has sent to each peer."""
    return {
        (name, link.peer): link.out_msgs
        for name, node in servers.nodes.items()
        for link in node.routes.links.values()
    }


@SEEDS
def test_queue_group_over_three_servers_gets_each_message_once(seed):
    servers = RouteHarness("a", "b", "c", seed=seed)
    members = [servers.client(name) for name in "bbcc"]
    for conn in members:
        servers.send_raw(conn, b"SUB work.* q 1\r\n")
    publisher = servers.client("a")
    for number in range(100):
        servers.publish(publisher, f"work.{number}", b"%d" % number)
    got = [payloads(servers.take_output(conn)) for conn in members]
    assert sorted(int(each) for all_of in got for each in all_of) == list(range(100))
    assert all(got), "every member has a share"


@SEEDS
def test_local_queue_member_is_preferred(seed):
    servers = RouteHarness("a", "b", "c", seed=seed)
    near, far, publisher = (servers.client(name) for name in "aba")
    for conn in (near, far):
        servers.send_raw(conn, b"SUB work q 1\r\n")
    for _ in range(20):
        servers.publish(publisher, "work", b"x")
    assert len(payloads(servers.take_output(near))) == 20
    servers.leave(near)
    servers.publish(publisher, "work", b"x")
    assert len(payloads(servers.take_output(far))) == 1


@SEEDS
def test_subscribers_on_one_peer_share_one_frame(seed):
    servers = RouteHarness("a", "b", seed=seed)
    conns = [servers.client("b") for _ in range(4)]
    lines = [b"SUB x 1\r\n", b"SUB x q 1\r\n", b"SUB x.> r 1\r\n", b"SUB * r 1\r\n"]
    for conn, line in zip(conns, lines, strict=True):
        servers.send_raw(conn, line)
    servers.publish(servers.client("a"), "x", b"hi")
    assert [payloads(servers.take_output(conn)) for conn in conns] == [
        [b"hi"],
        [b"hi"],
        [],
        [b"hi"],
    ]
    assert frames_out(servers)["a", "b"] == 1


@SEEDS
def test_local_and_remote_queue_groups_both_receive(seed):
    servers = RouteHarness("a", "b", "c", seed=seed)
    ours, theirs, others = (servers.client(name) for name in "abc")
    servers.send_raw(ours, b"SUB x q 1\r\n")
    servers.send_raw(theirs, b"SUB x q 1\r\nSUB x r 2\r\n")
    servers.send_raw(others, b"SUB x q 1\r\n")
    for _ in range(10):
        servers.publish(ours, "x", b"hi")
    assert servers.take_output(ours) == b"MSG x 1 2\r\nhi\r\n" * 10
    assert servers.take_output(theirs) == b"MSG x 2 2\r\nhi\r\n" * 10
    assert servers.take_output(others) == b""


@SEEDS
def test_request_reply_across_servers(seed):
    servers = RouteHarness("a", "b", "c", seed=seed)
    requester, responder = servers.client("a"), servers.client("c")
    servers.send_raw(responder, b"SUB help h 1\r\n")
    servers.send_raw(requester, b"SUB _INBOX.z.* 1\r\nPUB help _INBOX.z.7 1\r\n?\r\n")
    assert servers.take_output(responder) == b"MSG help 1 _INBOX.z.7 1\r\n?\r\n"
    servers.publish(responder, "_INBOX.z.7", b"!")
    assert servers.take_output(requester) == b"MSG _INBOX.z.7 1 1\r\n!\r\n"


@SEEDS
def test_no_responders_is_immediate_in_cluster(seed):
    servers = RouteHarness("a", "b", seed=seed)
    requester, other = servers.client("a"), servers.client("b")
    servers.send_raw(requester, b"SUB _I.* 1\r\n")
    servers.send_raw(requester, b"PUB help _I.7 0\r\n\r\n", settle=False)
    assert servers.take_output(requester).startswith(b"HMSG _I.7 1 ")
    servers.send_raw(other, b"SUB help 1\r\n")
    servers.publish(requester, "help", b"", "_I.7")
    assert servers.take_output(requester) == b""
    servers.send_raw(other, b"UNSUB 1\r\n")
    servers.publish(requester, "help", b"", "_I.7")
    assert b"NATS/1.0 503" in servers.take_output(requester)


@SEEDS
def test_disconnect_removes_remote_interest(seed):
    servers = RouteHarness("a", "b", seed=seed)
    one, other, publisher = servers.client("b"), servers.client("b"), servers.client("a")
    for conn in (one, other):
        servers.send_raw(conn, b"SUB x 1\r\nSUB x 2\r\nSUB y q 3\r\n")
    servers.leave(one)
    assert servers.nodes["a"].broker.has_client("x")
    servers.leave(other)
    assert not servers.nodes["a"].broker.has_interest("x")
    assert not servers.nodes["a"].broker.has_interest("y")
    servers.publish(publisher, "x")
    assert not any(frames_out(servers).values())


@SEEDS
def test_auto_unsubscribe_counts_local_and_remote_messages(seed):
    servers = RouteHarness("a", "b", "c", seed=seed)
    subscriber, near, far = (servers.client(name) for name in "aab")
    servers.send_raw(subscriber, b"SUB x 1\r\nUNSUB 1 3\r\n")
    for number in range(4):
        servers.publish((near, far)[number % 2], "x", b"%d" % number)
    assert payloads(servers.take_output(subscriber)) == [b"0", b"1", b"2"]
    assert not servers.nodes["b"].broker.has_interest("x")
    assert not servers.nodes["c"].broker.has_interest("x")


@SEEDS
def test_receiving_server_drops_messages_beyond_unsub_max(seed):
    servers = RouteHarness("a", "b", seed=seed)
    subscriber, publisher = servers.client("a"), servers.client("b")
    servers.send_raw(subscriber, b"SUB x 1\r\nUNSUB 1 3\r\n")
    servers.send_raw(publisher, b"".join(b"PUB x 1\r\n%d\r\n" % number for number in range(9)))
    assert payloads(servers.take_output(subscriber)) == [b"0", b"1", b"2"]


@SEEDS
def test_no_echo_applies_only_to_own_connection(seed):
    servers = RouteHarness("a", "b", seed=seed)
    quiet = servers.client("a", HELLO.replace(b'"headers"', b'"echo":false,"headers"'))
    twin = servers.client("b", HELLO.replace(b'"headers"', b'"echo":false,"headers"'))
    for conn in (quiet, twin):
        servers.send_raw(conn, b"SUB x 1\r\nSUB y q 2\r\n")
    servers.publish(quiet, "x", b"hi")
    assert (servers.take_output(quiet), servers.take_output(twin)) == (b"", b"MSG x 1 2\r\nhi\r\n")
    servers.publish(quiet, "y", b"hi")  # the local member has echo off, so the remote one gets it
    assert (servers.take_output(quiet), servers.take_output(twin)) == (b"", b"MSG y 2 2\r\nhi\r\n")


@SEEDS
def test_routed_headers_reach_only_clients_with_header_support(seed):
    servers = RouteHarness("a", "b", seed=seed)
    full, bare, publisher = (
        servers.client("b"),
        servers.client("b", b'CONNECT {"verbose":false}\r\n'),
        0,
    )
    publisher = servers.client("a")
    for conn in (full, bare):
        servers.send_raw(conn, b"SUB x 1\r\n")
    size = len(BLOCK)
    servers.send_raw(publisher, b"HPUB x r %d %d\r\n%bhi\r\n" % (size, size + 2, BLOCK))
    assert servers.take_output(full) == b"HMSG x 1 r %d %d\r\n%bhi\r\n" % (size, size + 2, BLOCK)
    assert servers.take_output(bare) == b"MSG x 1 r 2\r\nhi\r\n"


@SEEDS
def test_routes_non_utf8_and_literal_wildcard_subjects(seed):
    servers = RouteHarness("a", "b", seed=seed)
    subscriber, publisher = servers.client("b"), servers.client("a")
    servers.send_raw(subscriber, b"SUB a.* 1\r\nSUB \xff\xfe 2\r\n")
    servers.send_raw(publisher, b"PUB a.* 1\r\nx\r\nPUB \xff\xfe 1\r\ny\r\n")
    assert servers.take_output(subscriber) == b"MSG a.* 1 1\r\nx\r\nMSG \xff\xfe 2 1\r\ny\r\n"


@SEEDS
@pytest.mark.parametrize("count", [2, 3, 5])
def test_every_subscription_of_any_number_of_servers_gets_each_message_once(seed, count):
    names = "abcde"[:count]
    servers, rng = RouteHarness(*names, seed=seed), Random(seed)
    patterns = ["x.*", "x.y", ">", "*.y", "y.>", "x.y.z"]
    wanted = {}
    for conn in [servers.client(name) for name in names for _ in range(2)]:
        wanted[conn] = rng.choices(patterns, k=3)
        for sid, pattern in enumerate(wanted[conn]):
            servers.send_raw(conn, f"SUB {pattern} {sid}\r\n".encode(), settle=False)
    servers.settle()
    sent = [rng.choice(["x.y", "y.y", "x.y.z", "z"]) for _ in range(40)]
    for number, subject in enumerate(sent):
        line = f"PUB {subject} {len(str(number))}\r\n{number}\r\n".encode()
        servers.send_raw(rng.choice(list(wanted)), line, settle=False)
    servers.settle()
    for conn, subscribed in wanted.items():
        expected = Counter(
            str(number).encode()
            for number, subject in enumerate(sent)
            for pattern in subscribed
            if matches(pattern, subject)
        )
        assert Counter(payloads(servers.take_output(conn))) == expected
    for (name, _), carried in frames_out(servers).items():
        assert carried <= len(sent), name


@SEEDS
def test_messages_of_one_client_arrive_in_order_everywhere(seed):
    servers = RouteHarness("a", "b", seed=seed)
    subscriber, publisher = servers.client("b"), servers.client("a")
    servers.send_raw(subscriber, b"SUB > 1\r\n")
    for number in range(50):
        servers.send_raw(publisher, b"PUB x 2\r\n%02d\r\n" % number, settle=False)
    servers.settle()
    assert payloads(servers.take_output(subscriber)) == [b"%02d" % number for number in range(50)]


@SEEDS
def test_interest_is_resynced_after_reconnect(seed):
    servers = RouteHarness("a", "b", seed=seed)
    subscriber, publisher = servers.client("b"), servers.client("a")
    servers.send_raw(subscriber, b"SUB x 1\r\nSUB y q 2\r\nSUB z 3\r\n")
    servers.unlink("a", "b")
    servers.publish(publisher, "x", b"lost")
    servers.send_raw(subscriber, b"UNSUB 3\r\nSUB w 4\r\n")
    servers.link("a", "b")
    servers.settle()
    for subject in "wxyz":
        servers.publish(publisher, subject, subject.encode())
    assert payloads(servers.take_output(subscriber)) == [b"w", b"x", b"y"]
    one, other = (servers.nodes[name].broker.router.remote for name in "ab")
    assert len(one.interest) == len(other._local_counts)


@SEEDS
def test_new_link_replaces_half_open_link(seed):
    servers = RouteHarness("a", "b", seed=seed)
    subscriber, publisher = servers.client("b"), servers.client("a")
    servers.send_raw(subscriber, b"SUB x 1\r\n")
    servers.pipes.clear()
    servers.link("a", "b")
    servers.settle()
    servers.publish(publisher, "x", b"hi")
    assert payloads(servers.take_output(subscriber)) == [b"hi"]
    assert servers.unlinked == []


@SEEDS
def test_interest_converges_under_random_changes(seed):
    servers, rng = RouteHarness("a", "b", seed=seed), Random(seed)
    conns = [servers.client(name) for name in "ab"]
    for step in range(300):
        conn, sid = rng.choice(conns), rng.randrange(8)
        line = rng.choice([f"SUB {rng.choice('xyz')}.* {sid}", f"UNSUB {sid}"])
        servers.send_raw(conn, line.encode() + b"\r\n", settle=False)
        if step % 50 == 49:
            servers.unlink("a", "b")
            servers.link("a", "b")
    servers.settle()
    for one, other in ("ab", "ba"):
        remote = servers.nodes[one].broker.router.remote
        (theirs,) = remote._peer_subscriptions.values()
        assert set(theirs) == set(servers.nodes[other].broker.router.remote._local_counts)
        assert len(remote.interest) == len(theirs)
    assert servers.unlinked == []


@SEEDS
def test_interest_added_before_hello_is_sent_once(seed):
    servers = RouteHarness("a", "b", seed=seed, linked=False)
    subscriber, publisher = servers.client("a"), servers.client("b")
    servers.link("a", "b")
    servers.send_raw(subscriber, b"SUB x 1\r\nSUB y 2\r\nUNSUB 2\r\n", settle=False)
    servers.settle()
    for subject in "xy":
        servers.publish(publisher, subject, subject.encode())
    assert payloads(servers.take_output(subscriber)) == [b"x"]
    assert servers.unlinked == []


def test_interest_sync_is_batched_and_handles_concurrent_changes(monkeypatch):
    monkeypatch.setattr(limits, "MAX_INTEREST_PER_ITERATION", 10)
    servers = RouteHarness("a", "b", linked=False)
    subscriber, requester, publisher = servers.client("a"), servers.client("a"), servers.client("b")
    servers.send_raw(subscriber, b"".join(b"SUB x.%d %d\r\n" % (n, n) for n in range(95)))
    servers.link("a", "b")
    while not servers.nodes["a"].routes.names:
        servers._step()
    servers.send_raw(requester, b"SUB new 1\r\n", settle=False)
    servers.send_raw(
        subscriber, b"UNSUB 94\r\nUNSUB 0\r\nSUB x.94 200\r\nSUB x.94 201\r\n", settle=False
    )
    sizes = []
    servers.on_iteration = lambda name, effects: sizes.append(len(effects.peer_sends.get("b", b"")))
    servers.settle()
    assert max(sizes) < 40 * 10
    assert servers.unlinked == []
    for number in (0, 1, 94):
        servers.publish(publisher, f"x.{number}", b"%d" % number)
    servers.publish(publisher, "new", b"n")
    assert sorted(payloads(servers.take_output(subscriber))) == [b"1", b"94", b"94"]
    assert payloads(servers.take_output(requester)) == [b"n"]


def test_lost_peer_interest_is_disabled_immediately_and_cleared_in_batches(monkeypatch):
    monkeypatch.setattr(limits, "MAX_INTEREST_PER_ITERATION", 10)
    servers = RouteHarness("a", "b")
    subscriber, publisher = servers.client("b"), servers.client("a")
    lines = [b"SUB x.%d %d\r\nSUB x.> q%d %d\r\n" % (n, n, n, n + 100) for n in range(95)]
    servers.send_raw(subscriber, b"".join(lines))
    broker = servers.nodes["a"].broker
    assert broker.has_client("x.94")
    servers.unlink("a", "b")
    assert len(broker.router.remote.interest) > 100
    assert not broker.has_client("x.94")
    assert not broker.has_interest("x.94")
    assert broker.find_subscribers("x.94") == []
    servers.send_raw(publisher, b"SUB _I 1\r\nPUB x.94 _I 0\r\n\r\n", settle=False)
    assert b"503" in servers.take_output(publisher)
    servers.link("a", "b")
    servers.settle()
    servers.publish(publisher, "x.94", b"hi")
    assert payloads(servers.take_output(subscriber)) == [b"hi"] * 96
    assert len(broker.router.remote._peer_subscriptions) == 1


def test_peer_over_pending_limit_is_dropped(monkeypatch):
    monkeypatch.setattr(limits, "MAX_PEER_PENDING_BYTES", 5000)
    servers = RouteHarness("a", "b")
    subscriber, publisher = servers.client("b"), servers.client("a")
    servers.send_raw(subscriber, b"SUB x 1\r\n")
    servers.send_raw(publisher, b"PUB x 1000\r\n%b\r\n" % bytes(1000) * 4)
    assert servers.unlinked == []
    kept = []
    servers.on_iteration = lambda name, effects: kept.append(len(effects.peer_sends.get("b", b"")))
    servers.send_raw(publisher, b"PUB x 1000\r\n%b\r\n" % bytes(1000) * 40)
    assert servers.unlinked == [("a", "b")]
    assert max(kept) <= 5000
    assert servers.nodes["a"].routes.names == ()


def test_routes_max_payload_intact():
    servers = RouteHarness("a", "b")
    subscriber, publisher = servers.client("b"), servers.client("a")
    servers.send_raw(subscriber, b"SUB x 1\r\n")
    payload = bytes(limits.MAX_PAYLOAD_BYTES)
    servers.publish(publisher, "x", payload)
    assert servers.take_output(subscriber) == b"MSG x 1 %d\r\n%b\r\n" % (len(payload), payload)


WEAK = Permissions(Rule(("ask.>", "x")), Rule(deny=("no.>",)))
USERS = (User("root", "r"), User("weak", "r", WEAK))


def as_user(name: str) -> bytes:
    return HELLO.replace(b"{", b'{"user":"%b","pass":"r",' % name.encode(), 1)


def test_permissions_are_enforced_on_clients_own_server():
    servers = RouteHarness("a", "b", users=USERS)
    weak, root, subscriber = (
        servers.client(n, as_user(u)) for n, u in [("a", "weak"), ("a", "root"), ("b", "weak")]
    )
    servers.send_raw(subscriber, b"SUB > 1\r\nSUB no.x 2\r\n")
    assert b"Permissions Violation" in servers.take_output(subscriber)
    for conn in (weak, root):
        for subject in ("x", "y", "no.x"):
            servers.publish(conn, subject, subject.encode())
    assert payloads(servers.take_output(subscriber)) == [b"x", b"x", b"y"]


# Consumer deliveries and internal subscriptions.


def deliver_batch(servers: RouteHarness, name: str, to: str, count: int) -> None:
    """Send `count` consumer deliveries from the named server."""
    run = [(to, f"s.{number}", "$JS.ACK.r", BLOCK, b"%d" % number) for number in range(count)]
    servers.nodes[name].broker.deliver(run)
    servers.iterate(name)
    servers.settle()


def test_consumer_deliveries_reach_remote_client():
    servers = RouteHarness("a", "b", "c")
    broker, watcher = servers.nodes["a"].broker, servers.client("c")
    changes = []
    broker.router.remote._on_interest = lambda subject, **_: changes.append(subject)
    assert not broker.has_client("_I.w")
    servers.send_raw(watcher, b"SUB _I.w 5\r\n")
    assert changes == ["_I.w"]
    assert broker.has_client("_I.w")
    deliver_batch(servers, "a", "_I.w", 3)
    line = b"HMSG s.%d 5 $JS.ACK.r 18 19\r\n%b%d\r\n"
    assert servers.take_output(watcher) == b"".join(line % (n, BLOCK, n) for n in range(3))
    assert frames_out(servers)["a", "c"] == 3
    servers.send_raw(watcher, b"UNSUB 5\r\n")
    assert changes == ["_I.w"] * 2
    assert not broker.has_client("_I.w")


@pytest.mark.parametrize("near", ["", "SUB d 1", "SUB d q 1", "SUB d 1\r\nSUB * 2"])
@pytest.mark.parametrize("far", ["SUB d 1", "SUB d q 1", "SUB d 1\r\nSUB d r 2\r\nSUB > 3"])
@pytest.mark.parametrize("is_one", [True, False])
def test_deliveries_reach_the_same_clients_wherever_they_are(near, far, is_one):
    servers = RouteHarness("a", "b", "c")
    ones = {"a": near, "b": far, "c": "" if is_one else far}
    conns = {name: servers.client(name) for name in ones}
    for name, lines in ones.items():
        servers.send_raw(conns[name], lines.encode() + b"\r\n")
    deliver_batch(servers, "a", "d", 4)
    got = {name: Counter(payloads(servers.take_output(conn))) for name, conn in conns.items()}
    plain = {
        name: ones[name].count("SUB") - len(re.findall(r" [qr] ", ones[name])) for name in ones
    }
    groups = {group for lines in ones.values() for group in re.findall(r" ([qr]) ", lines)}
    for number in range(4):
        word = b"%d" % number
        assert all(got[name][word] >= plain[name] for name in ones)
        assert sum(each[word] for each in got.values()) == sum(plain.values()) + len(groups)


def test_internal_subscriptions_receive_no_consumer_deliveries():
    servers = RouteHarness("a", "b")
    received = []
    for name in "ab":
        servers.nodes[name].broker.subscribe("d", received.append)
        servers.nodes[name].broker.subscribe("d", received.append, "q")
        servers.iterate(name)
    servers.settle()
    assert not servers.nodes["a"].broker.has_client("d")
    deliver_batch(servers, "a", "d", 3)
    assert received == []
    servers.nodes["a"].broker.publish("d", "", None, b"")
    servers.iterate("a")
    servers.settle()
    assert len(received) == 3  # two plain ones, and one of the group


def test_local_only_subscription_is_not_propagated():
    servers = RouteHarness("a", "b")
    received = []
    for name in "ab":
        servers.nodes[name].broker.subscribe(
            "g.>", lambda m, n=name: received.append(n), is_local=True
        )
        servers.iterate(name)
    servers.settle()
    assert not servers.nodes["a"].broker.is_served("g.x")
    servers.publish(servers.client("b"), "g.x")
    assert received == ["b"]


def test_remote_internal_subscription_is_service_not_client():
    servers = RouteHarness("a", "b")
    sub = servers.nodes["b"].broker.subscribe("s.>", lambda _message: None)
    servers.iterate("b")
    servers.settle()
    broker = servers.nodes["a"].broker
    assert broker.is_served("s.x")
    assert broker.has_interest("s.x")
    assert not broker.has_client("s.x")
    servers.nodes["b"].broker.unsubscribe(sub)
    servers.iterate("b")
    servers.settle()
    assert not broker.is_served("s.x")
