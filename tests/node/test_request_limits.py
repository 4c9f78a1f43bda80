"""Requests beyond a limit are refused, and a store that already holds one still opens."""

import json
import tracemalloc
from random import Random

import pytest

from kvcore import limits
from kvcore.limits import MIB
from kvcore.nats.subject import any_overlap
from tests.support.node_harness import NodeHarness, bucket_config


def build_pattern(tokens: int) -> str:
    return "$KV.b" + ".*" * (tokens - 2)


def call(server: NodeHarness, endpoint: str, body: dict | None = None) -> dict:
    return server.request(f"$JS.API.{endpoint}", body)


def create(**config) -> tuple[str, dict]:
    return "STREAM.CREATE.s", {"name": "s", **config}


def consume(**config) -> tuple[str, dict]:
    return "CONSUMER.CREATE.KV_b.c", {"stream_name": "KV_b", "config": config}


def build_origin(source: str, target: str) -> dict:
    return {"name": "KV_b", "subject_transforms": [{"src": source, "dest": target}]}


TRANSFORMS = {
    "subject_transform": lambda src, dest: {"subject_transform": {"src": src, "dest": dest}},
    "republish": lambda src, dest: {"republish": {"src": src, "dest": dest}},
    "mirror": lambda src, dest: {"mirror": build_origin(src, dest)},
    "sources": lambda src, dest: {"sources": [build_origin(src, dest)]},
}
# Every field that holds a pattern, except those of direct gets.
REQUESTS = [
    lambda text: ("STREAM.UPDATE.KV_b", bucket_config(subjects=[text])),
    lambda text: create(subjects=[text.replace("$KV", "abc")]),
    lambda text: create(mirror={"name": "KV_b", "filter_subject": text}),
    *(lambda text, build=build: create(**build(text, "x")) for build in TRANSFORMS.values()),
    lambda text: consume(filter_subject=text),
    lambda text: consume(filter_subjects=["x", text]),
    lambda text: ("STREAM.INFO.KV_b", {"subjects_filter": text}),
    lambda text: ("STREAM.NAMES", {"subject": text}),
    lambda text: ("STREAM.PURGE.KV_b", {"filter": text}),
    lambda text: ("STREAM.MSG.GET.KV_b", {"last_by_subj": text}),
    lambda text: ("STREAM.MSG.GET.KV_b", {"next_by_subj": text}),
]


@pytest.fixture
def server(server):
    call(server, "STREAM.CREATE.KV_b", bucket_config())
    return server


def assert_refused(server: NodeHarness, request: tuple[str, dict], unit: str, most: int) -> None:
    error = call(server, *request)["error"]
    assert error["err_code"] == 10003
    assert error["description"].endswith(f"has too many {unit}, maximum allowed is {most}")


@pytest.mark.parametrize("build", REQUESTS)
def test_every_pattern_field_has_limits(server, build):
    assert_refused(server, build(build_pattern(129)), "tokens", 128)
    assert_refused(server, build("$KV.b." + "é" * 32_765), "bytes", 65_535)

    server.request(build_pattern(128).replace("*", "k"))
    assert "error" not in call(server, *build(build_pattern(128)))


@pytest.mark.parametrize("kind", TRANSFORMS)
def test_transform_destination_has_limits(server, kind):
    def build(target):
        return create(**TRANSFORMS[kind]("a.*", target))

    assert_refused(server, build("x" + ".$1" * 128), "tokens", 128)
    assert_refused(server, build("x" * 1025), "bytes", 1024)
    assert "error" not in call(server, *build("x" * 643 + ".$1" * 127))


def test_items_are_limited_but_not_the_text_of_strings(server):
    assert_refused(server, consume(backoff=[1] * 50_001), "items", 50_000)
    metadata = {"subject": "*." * 200, "text": "," * 60_000}
    assert "error" not in call(server, *consume(metadata=metadata, backoff=[1] * 1000))


@pytest.mark.parametrize(
    ("subject", "body", "reply"),
    [
        ("$JS.API.DIRECT.GET.KV_b", {"multi_last": [build_pattern(129)]}, b"too many tokens"),
        ("$JS.API.DIRECT.GET.KV_b.$KV.b.k", {"x": [1] * 50_001}, b"408 Bad Request - request"),
        ("$JS.API.CONSUMER.MSG.NEXT.KV_b.c", {"x": [1] * 50_001}, b"400 Bad Request - request"),
        ("$SYS.REQ.SERVER.PING", {"tags": [1] * 50_001}, b"more than 50000 items"),
        ("$SYS.REQ.SERVER.PING.SUBSZ", {"test": "x" * 65_536}, b"more than 65535 characters"),
    ],
)
def test_other_requests_name_the_limit(server, subject, body, reply):
    call(server, *consume())
    server.publish(subject, json.dumps(body).encode())
    server.wait(0.01)
    assert reply in server.take_output()


def test_subscriptions_have_limits(server, monkeypatch):
    def subscribe(subject, sid):
        server.send_raw(f"SUB {subject} {sid}\r\n".encode())
        return server.take_output()

    assert subscribe(build_pattern(129), 2).endswith(b", too many tokens'\r\n")
    assert subscribe(build_pattern(128), 2) == subscribe("k." * 2000 + "k", 3) == b""

    monkeypatch.setattr(limits, "MAX_SUBSCRIPTIONS_CHARACTERS", 4500)
    assert subscribe("y" * 1000, 5) == b""
    assert subscribe("x", 4) == b"-ERR 'maximum subscriptions exceeded'\r\n"
    server.send_raw(b"UNSUB 5\r\n")

    monkeypatch.setattr(limits, "MAX_SUBSCRIPTIONS", len(server.node.broker.router.interest))
    assert subscribe("x", 4) == b"-ERR 'maximum subscriptions exceeded'\r\n"
    server.send_raw(b"UNSUB 3\r\n")
    assert subscribe("x", 4) == b""


@pytest.mark.parametrize("seed", range(5))
def test_key_of_any_depth_can_be_read_watched_and_purged(server, seed):
    rng = Random(seed)
    key = "$KV.b." + ".".join(rng.choices("ab", k=rng.randint(127, 2000)))
    assert server.request(key)["seq"] == 1

    server.publish(f"$JS.API.DIRECT.GET.KV_b.{key}")
    assert b"Nats-Sequence: 1\r\n" in server.take_output()
    endpoint, body = consume(filter_subject=key, deliver_subject="_I.watch")
    assert call(server, f"{endpoint}.{key}", body)["num_pending"] == 1
    assert call(server, "STREAM.PURGE.KV_b", {"filter": key})["purged"] == 1


@pytest.mark.parametrize("kind", TRANSFORMS)
def test_transform_from_before_the_limits_needs_little_memory(server, monkeypatch, kind):
    config = TRANSFORMS[kind]("*.*.*", "x" + ".$3" * 30_000)
    is_copy = kind in ("mirror", "sources")
    with monkeypatch.context() as earlier:
        earlier.setattr(limits, "MAX_PATTERN_TOKENS", MIB)
        earlier.setattr(limits, "MAX_TRANSFORM_BYTES", MIB)
        assert "error" not in call(server, *create(**config, subjects=[] if is_copy else ["s.b.*"]))

    tracemalloc.start()
    try:
        subject = ("$KV" if is_copy else "s") + ".b." + "k" * 3900  # the result would be 117 MB
        server.publish(subject)
        server = NodeHarness(server.stores)
        server.sync()
        server.wait(0.01)
        assert tracemalloc.get_traced_memory()[1] < 10 * MIB
    finally:
        tracemalloc.stop()

    server.client()
    assert call(server, "STREAM.MSG.GET.s", {"seq": 1})["message"]["subject"] == subject
    assert call(server, "STREAM.INFO.s")["state"]["bytes"] < 10_000
    assert call(server, "STREAM.DELETE.s")["success"]


def test_limits_the_total_size_of_stream_configurations(server, monkeypatch):
    def request(node, verb, name, size):
        body = {"name": name, "description": "x" * size}
        response = node.request(f"$JS.API.STREAM.{verb}.{name}", body)
        return response.get("error", {}).get("err_code")

    monkeypatch.setattr(limits, "MAX_CONFIGS_BYTES", 7000)
    assert request(server, "CREATE", "A", 4000) is None
    assert request(server, "CREATE", "B", 4000) == 10023
    assert request(server, "CREATE", "B", 0) is None
    assert request(server, "UPDATE", "B", 4000) == 10023

    # A store from before the limit opens, and its streams can shrink.
    monkeypatch.setattr(limits, "MAX_CONFIGS_BYTES", 3000)
    restarted = NodeHarness(server.stores)
    restarted.sync()
    restarted.client()
    assert request(restarted, "CREATE", "C", 0) == 10023
    assert request(restarted, "UPDATE", "A", 3000) is None
    assert restarted.request("$JS.API.STREAM.DELETE.A")["success"]
    assert request(restarted, "CREATE", "C", 0) is None


def test_overlap_check_does_not_split_the_stored_subjects_whole():
    taken = [f"{number}." + "ab." * 20_000 + "z" for number in range(20)]
    tracemalloc.start()
    assert not any_overlap(["$KV.b.>"], taken)
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak_bytes < sum(map(len, taken))
