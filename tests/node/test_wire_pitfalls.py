"""Wire protocol details that NATS clients rely on, tested with raw bytes on a single server.

See `test_cluster_pitfalls.py` for clusters, and docs/differences.md for the places where kvcore
deliberately differs from nats-server.
"""

import base64
import json
from dataclasses import dataclass

import pytest

from kvcore import limits
from kvcore.node.io import ClientConnected
from tests.support.node_harness import NodeHarness, bucket_config


@dataclass(frozen=True)
class WireMessage:
    """A MSG or HMSG received by a client."""

    subject: str
    reply: str
    header: bytes
    payload: bytes

    @property
    def body(self) -> dict:
        return json.loads(self.payload)

    @property
    def fields(self) -> dict[str, str]:
        lines = self.header.decode().split("\r\n")[1:]
        return dict(line.split(": ", 1) for line in lines if line)


def messages(data: bytes) -> list[WireMessage]:
    """Parse the messages in a server's output, skipping other lines."""
    found = []
    while data:
        line, _, data = data.partition(b"\r\n")
        words = line.decode().split()
        if words[:1] in (["MSG"], ["HMSG"]):
            sizes = 2 if words[0] == "HMSG" else 1
            total = int(words[-1])
            head = int(words[-2]) if sizes == 2 else 0
            reply = words[3] if len(words) == 4 + sizes else ""
            found.append(WireMessage(words[1], reply, data[:head], data[head:total]))
            assert data[total : total + 2] == b"\r\n", "a message ends with a line's end"
            data = data[total + 2 :]
    return found


@pytest.fixture
def server():
    driver = NodeHarness()
    driver.sync()
    driver.client()
    answer = driver.request("$JS.API.STREAM.CREATE.KV_b", bucket_config(allow_rollup_hdrs=True))
    assert "error" not in answer
    driver.take_output()
    return driver


def send_request(
    server, subject: str, payload: bytes = b"", header: bytes = b""
) -> list[WireMessage]:
    """Send a request, complete any fsync and return the replies."""
    server.take_output()
    line = f"HPUB {subject} _I.r {len(header)} {len(header) + len(payload)}\r\n".encode()
    server.send_raw(line + header + payload + b"\r\n")
    server.sync()
    return [received for received in messages(server.take_output()) if received.subject == "_I.r"]


def put(server, key: str, payload: bytes = b"v", **headers: object) -> dict:
    """Store a value and return the PubAck."""
    header = b""
    if headers:
        lines = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in headers.items())
        header = f"NATS/1.0\r\n{lines}\r\n".encode()
    (received,) = send_request(server, f"$KV.b.{key}", payload, header)
    return received.body


def api(server, endpoint: str, body: object = None) -> dict:
    payload = b"" if body is None else json.dumps(body).encode()
    (received,) = send_request(server, f"$JS.API.{endpoint}", payload)
    return received.body


def watch(server, to="_I.w", subject="$JS.API.CONSUMER.CREATE.KV_b", **config) -> dict:
    """Make an ordered consumer as nats-py does."""
    requested = {"deliver_subject": to, "ack_policy": "none", "max_deliver": 1}
    requested |= {"idle_heartbeat": 5 * limits.SECOND_NS, **config}
    payload = json.dumps({"stream_name": "KV_b", "config": requested}).encode()
    server.take_output()
    server.publish(subject, payload, "_I.r")
    server.sync()
    received = messages(server.take_output())
    server.left = [one for one in received if one.subject != "_I.r"]
    (answer,) = [one for one in received if one.subject == "_I.r"]
    return answer.body


def test_headers_are_advertised_and_stripped_for_clients_without_support(server):
    server.iterate(ClientConnected(5, "127.0.0.1", 5005))
    assert json.loads(server.take_output(5).removeprefix(b"INFO "))["headers"] is True
    server.send_raw(b'CONNECT {"verbose":false,"headers":false}\r\nSUB x 1\r\n', 5)
    server.send_raw(b"HPUB x 18 19\r\nNATS/1.0\r\nA: b\r\n\r\nv\r\n")
    assert server.take_output(5) == b"MSG x 1 1\r\nv\r\n"


@pytest.mark.parametrize("subject", ["$KV.none.k", "$JS.API.BOGUS", "$JS.API.DIRECT.GET.NONE"])
def test_unserved_subject_returns_no_responders(server, subject):
    (received,) = send_request(server, subject, b"v")
    assert received.header.startswith(b"NATS/1.0 503\r\n")
    assert received.payload == b""


def test_accepts_empty_headers_missing_reply_and_extra_whitespace(server):
    for line in (
        b"HPUB $KV.b.k _I.r 0 1\r\nv\r\n",
        b"HPUB $KV.b.k 0 1\r\nv\r\n",
        b"PUB $KV.b.k  1\r\nv\r\n",
        b"PUB\t$KV.b.k \t 1\r\nv\r\n",
    ):
        server.send_raw(line)
    server.sync()
    assert api(server, "STREAM.INFO.KV_b")["state"]["last_seq"] == 4
    found = api(server, "STREAM.MSG.GET.KV_b", {"seq": 4})["message"]
    assert "hdrs" not in found


def test_direct_get_header_framing_and_case(server):
    put(server, "k", b"value", X_Mine="1")
    (received,) = send_request(server, "$JS.API.DIRECT.GET.KV_b.$KV.b.k")
    assert received.header.endswith(b"\r\n\r\n")
    assert received.payload == b"value"
    names = ["X-Mine", "Nats-Stream", "Nats-Subject", "Nats-Sequence", "Nats-Time-Stamp"]
    assert list(received.fields) == names


def test_empty_value_differs_from_missing_key(server):
    put(server, "k", b"")
    (found,) = send_request(server, "$JS.API.DIRECT.GET.KV_b.$KV.b.k")
    assert found.header.startswith(b"NATS/1.0\r\n")
    (missed,) = send_request(server, "$JS.API.DIRECT.GET.KV_b.$KV.b.other")
    assert missed.header.startswith(b"NATS/1.0 404 Message Not Found\r\n")


def test_message_get_has_full_header_block_and_omits_empty_data(server):
    put(server, "k", b"", KV_Operation="DEL")
    found = api(server, "STREAM.MSG.GET.KV_b", {"last_by_subj": "$KV.b.k"})["message"]
    block = base64.b64decode(found["hdrs"])
    assert block == b"NATS/1.0\r\nKV-Operation: DEL\r\n\r\n"
    assert "data" not in found


def test_delivery_waits_for_subscription_and_counts_pending_down(server):
    for at in range(5):
        put(server, f"k{at}")
    answer = watch(server, to="later")
    assert answer["num_pending"] == 5
    server.send_raw(b"SUB later 7\r\n")
    received = messages(server.take_output())
    counts = [[int(token) for token in one.reply.split(".")[5:]] for one in received]
    assert [one.subject for one in received] == [f"$KV.b.k{at}" for at in range(5)]
    assert [(seq, consumer_seq, pending) for seq, consumer_seq, _, pending in counts] == [
        (at, at, 5 - at) for at in range(1, 6)
    ]


def test_idle_heartbeat_carries_last_sequences(server):
    put(server, "k")
    watch(server, idle_heartbeat=5 * limits.SECOND_NS)
    server.wait(4.9)
    assert not messages(server.take_output())
    server.wait(0.2)
    (beat,) = messages(server.take_output())
    assert beat.header.startswith(b"NATS/1.0 100 Idle Heartbeat\r\n")
    assert beat.fields == {"Nats-Last-Consumer": "1", "Nats-Last-Stream": "1"}
    assert beat.reply == ""


def test_flow_control_reply_resumes_delivery(server):
    for at in range(40):
        put(server, f"k{at}", b"x" * 100_000)
    watch(server, flow_control=True, idle_heartbeat=5 * limits.SECOND_NS)
    received = list(server.left)
    for _ in range(20):
        server.iterate()
        fresh = messages(server.take_output())
        received += fresh
        for one in received:
            if one.reply.startswith("$JS.FC.KV_b."):
                server.publish(one.reply, b"", "")
    values = [one for one in received if one.payload]
    assert len(values) == 40
    assert any(b"100 FlowControl Request" in one.header for one in received)


def test_create_subject_splits_consumer_name_from_filter(server):
    put(server, "a.b.c")
    put(server, "other")
    subject = "$JS.API.CONSUMER.CREATE.KV_b.oc_1.$KV.b.a.*.>"
    answer = watch(server, subject=subject, name="oc_1", filter_subject="$KV.b.a.*.>")
    assert (answer["name"], answer["config"]["filter_subject"]) == ("oc_1", "$KV.b.a.*.>")
    assert [one.subject for one in server.left] == ["$KV.b.a.b.c"]


def test_keys_are_multi_token_and_case_sensitive(server):
    put(server, "Aa.b.C.d.e.f.g", b"deep")
    (received,) = send_request(server, "$JS.API.DIRECT.GET.KV_b.$KV.b.Aa.b.C.d.e.f.g")
    assert received.payload == b"deep"
    (missed,) = send_request(server, "$JS.API.DIRECT.GET.KV_b.$KV.b.aa.b.c.d.e.f.g")
    assert b"404" in missed.header


@pytest.mark.parametrize(
    "fields",
    [
        {"max_msgs_per_subject": 1, "discard": "new", "allow_msg_ttl": True},
        {"max_msgs": -1, "max_bytes": -1, "max_consumers": -1, "max_msg_size": -1,
         "num_replicas": 1, "max_msgs_per_subject": 1, "storage": "file", "consumer_limits": {},
         "mirror_direct": False, "no_ack": False, "discard_new_per_subject": False,
         "sealed": False, "retention": "limits"},
        {"max_msgs_per_subject": 1, "metadata": {}, "compression": "none"},
    ],
)  # fmt: skip
def test_stream_create_is_idempotent(server, fields):
    requested = {"name": "KV_c", "subjects": ["$KV.c.>"], **fields}
    first, again = (api(server, "STREAM.CREATE.KV_c", requested) for _ in range(2))
    assert "error" not in first
    assert again["config"] == first["config"]
    assert again["created"] == first["created"]


def test_server_metadata_is_ignored_in_config_comparison(server):
    mine = {"owner": "me"}
    requested = {"name": "KV_c", "subjects": ["$KV.c.>"], "metadata": mine}
    config = api(server, "STREAM.CREATE.KV_c", requested)["config"]
    assert config["metadata"].keys() > mine.keys()
    updated = api(server, "STREAM.UPDATE.KV_c", {**config, "description": "d"})["config"]
    assert updated == {**config, "description": "d"}
    forged = {**mine, "_nats.ver": "99.0.0", "_nats.level": "77", "_nats.req.level": "5"}
    again = api(server, "STREAM.CREATE.KV_c", {**updated, "metadata": forged})
    assert again["config"] == updated


ERRORS = (
    ("STREAM.INFO.NONE", None, "404/10059 stream not found"),
    ("CONSUMER.INFO.KV_b.none", None, "404/10014 consumer not found"),
    ("STREAM.MSG.GET.KV_b", {"seq": 9}, "404/10037 no message found"),
    (
        "STREAM.CREATE.KV_b",
        {"name": "KV_b", "subjects": ["z"]},
        "400/10058 stream name already in use with a different configuration",
    ),
)


@pytest.mark.parametrize(("endpoint", "body", "words"), ERRORS)
def test_error_codes_and_descriptions_match_nats_server(server, endpoint, body, words):
    error = api(server, endpoint, body)["error"]
    assert f"{error['code']}/{error['err_code']} {error['description']}" == words


def test_wrong_last_sequence_error_includes_current_sequence(server):
    put(server, "k")
    refused = put(server, "k", Nats_Expected_Last_Subject_Sequence=7)
    assert refused["error"]["err_code"] == 10071
    assert refused["error"]["description"] == "wrong last sequence: 1"


@pytest.mark.parametrize(("endpoint", "body"), [each[:2] for each in ERRORS])
def test_error_response_type_matches_request(server, endpoint, body):
    words = {"STREAM.INFO": "stream_info", "CONSUMER.INFO": "consumer_info"}
    words |= {"STREAM.MSG.GET": "stream_msg_get", "STREAM.CREATE": "stream_create"}
    kind = next(name for start, name in words.items() if endpoint.startswith(start))
    assert api(server, endpoint, body)["type"] == f"io.nats.jetstream.api.v1.{kind}_response"


def test_error_ack_has_error_stream_and_seq(server):
    refused = put(server, "k", Nats_Expected_Last_Subject_Sequence=7)
    assert refused.keys() == {"error", "stream", "seq"}
    assert (refused["stream"], refused["seq"]) == ("KV_b", 0)
    assert put(server, "k") == {"stream": "KV_b", "seq": 1}


def test_create_fails_until_tombstone_is_purged(server):
    create = {"Nats_Expected_Last_Subject_Sequence": 0}
    put(server, "k", **create)
    put(server, "k", b"", KV_Operation="DEL")
    assert put(server, "k", **create)["error"]["description"] == "wrong last sequence: 2"
    assert api(server, "STREAM.PURGE.KV_b", {"filter": "$KV.b.k"})["purged"] == 1
    assert put(server, "k", **create)["seq"] == 3


def test_rollup_keeps_its_marker_and_touches_no_other_key(server):
    api(server, "STREAM.UPDATE.KV_b", bucket_config(allow_rollup_hdrs=True, max_msgs_per_subject=5))
    for key in ("a", "a", "b", "a"):
        put(server, key)
    put(server, "a", b"", KV_Operation="PURGE", Nats_Rollup="sub")
    details = api(server, "STREAM.INFO.KV_b", {"deleted_details": True, "subjects_filter": ">"})
    assert details["state"]["subjects"] == {"$KV.b.a": 1, "$KV.b.b": 1}
    assert (details["state"]["first_seq"], details["state"]["deleted"]) == (3, [4])


def test_exactly_one_concurrent_create_wins(server):
    header = b"NATS/1.0\r\nNats-Expected-Last-Subject-Sequence: 0\r\n\r\n"
    lines = b"".join(
        b"HPUB $KV.b.lock _I.%d %d %d\r\n%bv\r\n" % (at, len(header), len(header) + 1, header)
        for at in range(60)
    )
    server.send_raw(lines)
    server.sync()
    answers = [one.body for one in messages(server.take_output())]
    errors = [answer["error"] for answer in answers if "error" in answer]
    assert (len(answers), len(errors)) == (60, 59)
    expected = {"code": 400, "err_code": 10071, "description": "wrong last sequence: 1"}
    assert all(error == expected for error in errors)


@pytest.mark.slow
def test_stream_list_pagination(server):
    count = limits.MAX_INFOS_PER_PAGE + 3
    for at in range(count):
        requested = json.dumps({"name": f"S{at:04}", "storage": "memory", "subjects": [f"s{at}"]})
        server.publish(f"$JS.API.STREAM.CREATE.S{at:04}", requested.encode(), "")
    server.sync()
    found: list[str] = []
    while True:
        page = api(server, "STREAM.LIST", {"offset": len(found)})
        assert (page["total"], page["limit"]) == (count + 1, limits.MAX_INFOS_PER_PAGE)
        found += [one["config"]["name"] for one in page["streams"]]
        if len(found) >= page["total"]:
            break
    assert found == sorted(["KV_b", *(f"S{at:04}" for at in range(count))])
    assert api(server, "STREAM.NAMES", {"offset": count})["streams"] == [found[-1]]


def test_subject_counts_are_opt_in_and_paginated(server, monkeypatch):
    for key in "abc":
        put(server, key)
    plain = api(server, "STREAM.INFO.KV_b")
    assert (plain["total"], plain["offset"], plain["limit"]) == (0, 0, 0)
    assert "subjects" not in plain["state"]
    monkeypatch.setattr(limits, "MAX_SUBJECTS_PER_PAGE", 2)
    shown: dict[str, int] = {}
    for offset in (0, 2):
        page = api(server, "STREAM.INFO.KV_b", {"subjects_filter": ">", "offset": offset})
        assert (page["total"], page["offset"], page["limit"]) == (3, offset, 2)
        shown |= page["state"]["subjects"]
    assert shown == {"$KV.b.a": 1, "$KV.b.b": 1, "$KV.b.c": 1}
    beyond = api(server, "STREAM.INFO.KV_b", {"subjects_filter": ">", "offset": 9})
    assert (beyond["total"], "subjects" in beyond["state"]) == (3, False)


def test_mirror_info_has_positive_active_and_non_negative_lag(server):
    api(server, "STREAM.CREATE.M", {"name": "M", "mirror": {"name": "KV_b"}})
    put(server, "k")
    server.sync()
    info = api(server, "STREAM.INFO.M")
    assert info["mirror"]["active"] > 0
    assert info["mirror"]["lag"] >= 0
    assert "replicas" not in info["cluster"]


def test_replies_do_not_wait_for_timer(server):
    before = server.now
    for endpoint in ("INFO", "STREAM.INFO.KV_b", "STREAM.NAMES", "CONSUMER.LIST.KV_b"):
        assert "error" not in api(server, endpoint)
    put(server, "k")
    assert server.now - before < limits.MILLISECOND_NS


def test_large_watch_does_not_block_ping(server):
    count = 4 * limits.MAX_DELIVERIES_PER_ITERATION
    server.send_raw(b"".join(b"PUB $KV.b.k%d 1\r\nv\r\n" % at for at in range(count)))
    server.sync()
    watch(server)
    seen = len(server.left)
    server.send_raw(b"PING\r\n")
    output = server.take_output()
    assert b"PONG\r\n" in output
    assert seen + len(messages(output)) < count


def test_slow_consumer_is_closed_without_affecting_others(server, monkeypatch):
    monkeypatch.setattr(limits, "MAX_PENDING_OUTPUT_BYTES", 10_000)
    server.client(2)
    server.send_raw(b"SUB big 2\r\n", 2)
    effects = server.send_raw(
        b"PUB big 6000\r\n" + b"x" * 6000 + b"\r\n" + b"PUB big 6000\r\n" + b"x" * 6000 + b"\r\n"
    )
    assert effects.closes == (2,)
    assert b"-ERR 'Slow Consumer'" in server.take_output(2)
    assert put(server, "k")["seq"] == 1


def test_missing_key_is_404_and_unavailable_direct_get_is_503(server):
    (missing,) = send_request(server, "$JS.API.DIRECT.GET.KV_b.$KV.b.k")
    assert b"NATS/1.0 404" in missing.header
    api(server, "STREAM.CREATE.KV_c", bucket_config("c", allow_direct=False))
    for name in ("KV_c.$KV.c.k", "KV_none.$KV.none.k"):
        (no_responders,) = send_request(server, f"$JS.API.DIRECT.GET.{name}")
        assert b"NATS/1.0 503" in no_responders.header


@pytest.mark.parametrize("subject", ["$KV.b.a..b", "$KV.b.", "$KV.b"])
def test_key_with_empty_token_has_no_responders(server, subject):
    (received,) = send_request(server, subject, b"v")
    assert b"NATS/1.0 503" in received.header


@pytest.mark.parametrize("key", ["x.*", "x.>"])
def test_key_with_a_wildcard_is_stored_under_its_literal_text(server, key):
    assert put(server, key)["seq"] == 1
    (received,) = send_request(server, f"$JS.API.DIRECT.GET.KV_b.$KV.b.{key}")
    assert f"Nats-Subject: $KV.b.{key}".encode() in received.header


def test_unused_bucket_reports_go_zero_timestamps(server):
    state = api(server, "STREAM.INFO.KV_b")["state"]
    assert state["first_ts"] == state["last_ts"] == "0001-01-01T00:00:00Z"
    put(server, "k")
    state = api(server, "STREAM.INFO.KV_b")["state"]
    assert state["first_ts"] == state["last_ts"] > "2026"


def test_api_level_lets_clients_ask_for_limit_markers(server):
    assert api(server, "INFO")["api"]["level"] >= 1
