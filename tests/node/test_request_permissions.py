"""The server publishes on a client's behalf only where that client's permissions allow."""

import json

import pytest

from kvcore.limits import MINUTE_NS
from kvcore.nats.permissions import Permissions, Responses, Rule
from kvcore.node.config import User
from kvcore.node.io import ClientConnected, ClientData
from tests.support.node_harness import NodeHarness, bucket_config

READER = Permissions(
    publish=Rule(("$JS.API.>",)),
    subscribe=Rule(("_I.>", "$KV.b.>", "mine.>"), ("_I.no.>",)),
)
CREATOR = Permissions(publish=Rule(("$JS.API.>", "out.>")), subscribe=Rule(("_I.>",)))
RESPONDER = Permissions(Rule(("$JS.API.>",)), Rule(("_I.>",)), Responses(-1, MINUTE_NS))
DENIED = ("$KV.b.>", "$KV.ä.>", "$JS.API.DIRECT.GET.KV_b.$KV.b.k", "$JS.API.*.*.KV_b.*.$KV.b.k")
USERS = (
    User("root", "r"),
    User("reader", "r", READER),
    User("maker", "r", CREATOR),
    User("answerer", "r", RESPONDER),
    User("outsider", "r", Permissions(Rule(deny=DENIED))),
    User("publisher", "r", Permissions(subscribe=Rule(("_I.>",)))),
)


@pytest.fixture
def server():
    driver = NodeHarness(users=USERS)
    driver.sync()
    for conn, user in enumerate(USERS, start=1):
        driver.iterate(ClientConnected(conn, "127.0.0.1", conn))
        hello = '{"verbose":false,"pedantic":false,"headers":true,"user":"%s","pass":"r"}'
        driver.iterate(ClientData(conn, b"CONNECT %b\r\n" % (hello % user.name).encode()))
        driver.iterate(ClientData(conn, b"SUB _I.> 1\r\n"))
        driver.take_output(conn)
    assert "error" not in driver.request("$JS.API.STREAM.CREATE.KV_b", bucket_config())
    driver.publish("$KV.b.k", b"v")
    driver.sync()
    driver.out.clear()
    return driver


ROOT, READ, MAKE, ANSWER, OUTSIDE, PUBLISH = range(1, 7)


def is_denied(server, conn, how, subject):
    output = server.take_output(conn)
    return output == b"-ERR 'Permissions Violation for Publish %b \"%b\"'\r\n" % (
        how.encode(),
        subject.encode(),
    )


@pytest.mark.parametrize("reply", ["other.x", "_I.no.x", "$KV.b.k", "a.>", "$JS.API.INFO"])
def test_rejects_unauthorized_reply_subject(server, reply):
    server.publish("$JS.API.STREAM.INFO.KV_b", reply=reply, conn=READ)
    server.sync()
    assert is_denied(server, READ, "with Reply of", reply)
    assert server.node.streams["KV_b"].last_seq == 1


@pytest.mark.parametrize(("conn", "reply"), [(MAKE, "out.x"), (PUBLISH, "$JS.API.INFO")])
def test_publish_permission_allows_reply_subject(server, conn, reply):
    server.publish("$JS.API.INFO", reply=reply, conn=conn)
    assert server.take_output(conn) == b""


def test_read_only_user_can_read_and_watch(server):
    assert "config" in server.request("$JS.API.STREAM.INFO.KV_b", conn=READ)
    config = {"deliver_subject": "_I.watch", "ack_policy": "none", "deliver_policy": "last"}
    body = {"stream_name": "KV_b", "config": config}
    assert "error" not in server.request("$JS.API.CONSUMER.CREATE.KV_b", body, conn=READ)
    server.publish("$KV.b.k", b"new")
    server.sync()
    server.iterate()
    assert b"new" in server.take_output(READ)


@pytest.mark.parametrize("subject", ["other.x", "_I.no.x", "$KV.b.k"])
def test_rejects_unauthorized_deliver_subject(server, subject):
    config = {"deliver_subject": subject, "ack_policy": "none"}
    body = {"stream_name": "KV_b", "config": config}
    with pytest.raises(AssertionError, match="no answer"):
        server.request("$JS.API.CONSUMER.CREATE.KV_b", body, conn=READ)
    server.iterate(ClientData(ROOT, b"SUB other.> 9\r\n"))
    assert b"MSG other.x" not in server.take_output(ROOT)


def test_permission_error_names_subject(server):
    payload = b'{"config":{"deliver_subject":"other.x"}}'
    server.publish("$JS.API.CONSUMER.CREATE.KV_b", payload, "_I.answer", conn=READ)
    assert is_denied(server, READ, "to", "other.x")


@pytest.mark.parametrize(
    ("dest", "may"),
    [
        ("out.>", True),
        ("out.{{wildcard(1)}}", True),
        ("{{wildcard(1)}}.x", False),
        (">", False),
        ("_I.x", False),
        ("$KV.b.k", False),
    ],
)
def test_republish_requires_publish_permission(server, dest, may):
    source = "in.>" if dest.endswith(">") else "in.*"
    config = {"name": "S", "subjects": ["in.>"], "republish": {"src": source, "dest": dest}}
    if may:
        assert "error" not in server.request("$JS.API.STREAM.CREATE.S", config, conn=MAKE)
        return
    with pytest.raises(AssertionError, match="no answer"):
        server.request("$JS.API.STREAM.CREATE.S", config, conn=MAKE)
    assert "S" not in server.node.streams


def test_unrestricted_user_may_use_any_reply_subject(server):
    server.publish("$JS.API.INFO", reply="other.x", conn=ROOT)
    assert server.take_output(ROOT) == b""


def test_response_permission_allows_reply(server):
    server.publish("_I.ask", reply="r.1", conn=ROOT)
    assert b"MSG _I.ask" in server.take_output(ANSWER)
    server.iterate(ClientData(ROOT, b"SUB r.1 9\r\n"))
    server.take_output(ROOT)
    server.publish("r.1", b"yes", "_I.x", conn=ANSWER)
    assert server.take_output(ANSWER) == b""
    assert b"yes" in server.take_output(ROOT)


@pytest.mark.parametrize(
    ("dest", "denied"),
    [
        ("$KV.{{\nwildcard(1)}}.k", "$KV.*.k"),
        ("$KV.$0.k", "$KV.*.k"),
        ("$KV.\udcc3\udca4.k", "$KV.ä.k"),  # the API reads these escapes as UTF-8
        ("$JS.API.STREAM.CREATE.T", "$JS.API.STREAM.CREATE.T"),  # an unchecked request
    ],
)
def test_checks_the_republish_destination_that_the_stream_would_use(server, dest, denied):
    config = {"name": "S", "subjects": ["in.*"], "republish": {"src": "in.*", "dest": dest}}
    server.publish("$JS.API.STREAM.CREATE.S", json.dumps(config).encode(), conn=OUTSIDE)
    assert is_denied(server, OUTSIDE, "to", denied)


@pytest.mark.parametrize("endpoint", ["DIRECT.GET.KV_b.$KV.b.*", "CONSUMER.CREATE.KV_b.c.$KV.b.>"])
def test_wildcard_in_api_subject_does_not_reach_a_denied_key(server, endpoint):
    server.publish(f"$JS.API.{endpoint}", conn=OUTSIDE)
    assert is_denied(server, OUTSIDE, "to", f"$JS.API.{endpoint}")


@pytest.mark.parametrize(
    ("endpoint", "body"),
    [
        ("CONSUMER.CREATE.KV_b", {"stream_name": "KV_b", "config": {"Deliver_Subject": "x"}}),
        ("CONSUMER.CREATE.KV_b", {"stream_name": "KV_b", "Config": {"deliver_subject": "x"}}),
        ("STREAM.CREATE.S", {"name": "S", "Republish": {"dest": "x", "src": "S"}}),
        ("STREAM.CREATE.S", {"name": "S", "republish": {"Dest": "x", "src": "S"}}),
        ("STREAM.CREATE.S", {"name": "S", "republish": {"dest": "x.$1", "src": "S"}}),
    ],
)
def test_api_rejects_targets_that_the_check_does_not_recognize(server, endpoint, body):
    assert "error" in server.request(f"$JS.API.{endpoint}", body, conn=READ)
