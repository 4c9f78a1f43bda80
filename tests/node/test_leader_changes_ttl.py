"""Message expiry and consumer acks across leader changes."""

import json

import pytest

from kvcore.limits import SECOND_NS
from tests.support.cluster_harness import ClusterHarness


def fail_over(servers, how):
    """Replace the bucket's leader and return the old leader's name."""
    before = servers.leader("b")
    if how == "crash":
        servers.crash(before)
    else:
        servers.nodes[before].groups["KV_b"].transfer(servers.follower("b"))
        servers.iterate(before)
    servers.until(lambda: servers.leader("b") not in ("", before))
    return before


def converged_messages(servers):
    """Assert that all replicas converge, and return their messages."""
    servers.until(lambda: servers.is_caught_up("b"))
    found = [servers.contents(name, "b") for name in servers.replicas("b")]
    assert all(each == found[0] for each in found)
    return found[0]


@pytest.mark.parametrize(
    ("storage", "how", "marker"),
    [
        ("file", "crash", 0),
        ("memory", "transfer", 0),
        pytest.param("file", "transfer", 60 * SECOND_NS, marks=pytest.mark.slow),
        pytest.param("memory", "crash", 60 * SECOND_NS, marks=pytest.mark.soak),
    ],
)
def test_new_leader_enforces_ttl(storage, how, marker):
    servers = ClusterHarness()
    more = {"subject_delete_marker_ttl": marker} if marker else {}
    servers.create("b", storage=storage, allow_msg_ttl=True, allow_rollup_hdrs=True, **more)
    conn = servers.client("a" if servers.leader("b") != "a" else "b")
    ttl = 90 if marker else 5
    servers.put(conn, "b", "gone", b"v", "Nats-TTL: 1" if not marker else f"Nats-TTL: {ttl}")
    servers.put(conn, "b", "early", b"v", f"Nats-TTL: {ttl}")
    stored_at = servers.contents(servers.leader("b"), "b")[-1].time
    servers.put(conn, "b", "stays", b"v")
    if not marker:
        servers.wait(2)
    before = fail_over(servers, how)
    servers.wait(max((stored_at + ttl * SECOND_NS - servers.now) / SECOND_NS - 0.5, 0))
    assert b"early" in b" ".join(m.subject.encode() for m in converged_messages(servers))
    servers.wait(1)
    if before not in servers.nodes:
        servers.restart(before)
    servers.wait(2)
    left = [(m.subject.split(".")[-1], m.payload) for m in converged_messages(servers)]
    if marker:
        assert left == [("stays", b"v"), ("gone", b""), ("early", b"")]
        servers.wait(70)
        left = [(m.subject.split(".")[-1], m.payload) for m in converged_messages(servers)]
    assert left == [("stays", b"v")]


@pytest.mark.slow
@pytest.mark.parametrize("how", ["transfer", "crash"])
def test_messages_due_during_election_expire(how):
    servers = ClusterHarness()
    servers.create("b", max_age=3 * SECOND_NS, duplicate_window=SECOND_NS)
    conn = servers.client(servers.follower("b"))
    for number in range(50):
        servers.send(conn, f"$KV.b.k{number}", b"v")
    servers.wait(1)
    servers.put(conn, "b", "late", b"v")
    servers.wait(1.95)
    before = fail_over(servers, how)
    servers.wait(0.5)
    assert [m.subject for m in converged_messages(servers)] in (["$KV.b.late"], [])
    if before not in servers.nodes:
        servers.restart(before)
    servers.wait(3)
    assert converged_messages(servers) == []
    assert servers.replica(servers.leader("b"), "b").stream.last_seq == 51


def consumer(servers, conn, **config):
    body = {"stream_name": "KV_b", "config": config}
    answer = json.loads(
        servers.ask(conn, "$JS.API.CONSUMER.CREATE.KV_b.c", json.dumps(body).encode())
    )
    assert "error" not in answer, answer


def deliveries(output, to):
    """Return the stream sequence and ack subject of each delivered message."""
    found = []
    for line in output.split(b"\r\n"):
        words = line.split()
        if words[:1] in ([b"MSG"], [b"HMSG"]) and b"$JS.ACK." in line and words[2] == to:
            found.append((int(words[3].split(b".")[5]), words[3].decode()))
    return found


@pytest.mark.slow
@pytest.mark.parametrize(("how", "kind"), [("transfer", "pull"), ("crash", "push")])
def test_failover_redelivers_only_unacked_messages(how, kind):
    servers = ClusterHarness()
    servers.create("b")
    home = servers.follower("b")
    conn = servers.client(home)
    for number in range(10):
        servers.put(conn, "b", f"k{number}", b"v")
    servers.send_raw(conn, b"SUB _D.x 9\r\n")
    push = {"deliver_subject": "_D.x"} if kind == "push" else {}
    consumer(
        servers, servers.client(home), name="c", durable_name="c", ack_policy="explicit",
        deliver_policy="all", ack_wait=2 * SECOND_NS, **push,
    )  # fmt: skip
    got = []

    def receive(seconds=0.0):
        if kind == "pull":
            ask = json.dumps({"batch": 20, "expires": SECOND_NS}).encode()
            servers.send(conn, "$JS.API.CONSUMER.MSG.NEXT.KV_b.c", ask, "_D.x")
        servers.wait(seconds)
        new = deliveries(servers.take_output(conn), b"9")
        got.extend(new)
        return new

    servers.wait(0.1)
    receive(0.3)
    assert sorted({seq for seq, _ in got}) == list(range(1, 11))
    acked = [1, 2, 3, 6, 7]
    for seq, subject in got:
        if seq in acked:
            servers.ask(conn, subject, b"+ACK")
    servers.take_output(conn)
    before = fail_over(servers, how)
    if before == home:
        raise AssertionError("the client's server led")
    for number in range(10, 13):
        servers.until(lambda n=number: servers.put(conn, "b", f"k{n}", b"v"))
    again = []
    for _ in range(8):
        for seq, subject in receive(1.0):
            again.append(seq)
            servers.ask(conn, subject, b"+ACK")
    assert not set(again) & set(acked)
    assert set(again) == {4, 5, 8, 9, 10, 11, 12, 13}
    assert receive(3.0) == []
