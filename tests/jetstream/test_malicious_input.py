"""Applying client input never raises, because an exception would stop every replica."""

import json

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvcore.jetstream.commands import (
    CreateConsumer,
    CreateStream,
    DeleteConsumer,
    DeleteStream,
    Publish,
    Purge,
    UpdateStream,
)
from kvcore.jetstream.meta import Meta
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.nats import subject as subjects
from kvcore.nats.subject import compile_matcher
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.overlay import Overlay
from tests.support.api_harness import ApiHarness
from tests.support.stream_harness import START, StreamHarness

text = st.binary(max_size=12).map(lambda raw: raw.decode("utf-8", "surrogateescape"))
names = st.sampled_from([
    b"Nats-TTL", b"Nats-Rollup", b"Nats-Msg-Id", b"Nats-Expected-Stream", b"Nats-Incr",
    b"Nats-Expected-Last-Sequence", b"Nats-Expected-Last-Subject-Sequence",
    b"Nats-Expected-Last-Subject-Sequence-Subject", b"Nats-Expected-Last-Msg-Id",
])  # fmt: skip
values = st.one_of(
    st.binary(max_size=10),
    st.sampled_from([b"9" * 400, b"1" * 5000, b"1" * 60 + b"h", b"\xb2", b"1.", b"sub", b"1h"]),
)
blocks = st.one_of(
    st.none(),
    st.binary(max_size=60),
    st.lists(st.tuples(names, values), max_size=4).map(
        lambda pairs: (
            b"NATS/1.0\r\n" + b"".join(k + b": " + v + b"\r\n" for k, v in pairs) + b"\r\n"
        )
    ),
)
json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=4), inner),
    max_leaves=5,
)
documents = st.dictionaries(
    st.sampled_from([*StreamConfig.__struct_fields__, "pedantic"]),
    json_values,
    max_size=4,
).map(lambda fields: json.dumps({"name": "A", "subjects": ["a.>"], **fields}).encode())


@settings(max_examples=100)
@given(st.lists(st.tuples(text, blocks, st.binary(max_size=9)), min_size=1, max_size=6))
@example([("s.a", b"NATS/1.0\r\nNats-TTL: \xb2\r\n\r\n", b"")])
def test_any_publish_is_stored_or_rejected(publishes):
    harness = StreamHarness(
        allow_msg_ttl=True, allow_rollup_hdrs=True, subject_delete_marker_ttl=2 * 10**9
    )
    for subject, block, payload in publishes:
        outcome = harness.apply(Publish(subject, "inbox", block, payload, START))
        assert isinstance(json.loads(outcome.payload)["seq"], int)
    harness.expire(10**6)
    harness.reopened()


@settings(max_examples=100)
@given(documents | st.binary(max_size=30))
def test_any_stream_config_is_accepted_or_rejected(payload):
    records = Overlay(MemoryStorage())
    meta = Meta(records)
    for index, kind in enumerate((CreateStream, UpdateStream, CreateStream), 1):
        meta.apply(meta.prepare_proposal(kind(payload, "", 0)), index)
    assert Meta(records).streams == meta.streams
    for assignment in meta.streams.values():
        json.dumps(assignment.config.to_response_json("v"))
    meta.apply(DeleteStream("\udcff", "", 0), 4)


@settings(max_examples=100)
@given(documents | st.binary(max_size=30), text, text)
def test_any_consumer_config_is_accepted_or_rejected(payload, name, subject):
    harness = StreamHarness()
    asked = json.dumps({"deliver_subject": "d", "filter_subject": "s.a"}).encode()
    for body in (payload, asked):
        harness.apply(CreateConsumer(body, name, "", "inbox", START))
    harness.apply(Purge(subject, 0, 0, "inbox", START))
    assert harness.reopened().consumers == harness.stream.consumers
    harness.apply(DeleteConsumer(name, "inbox", START))


def test_consumer_with_extreme_backoff_survives_restart():
    harness = StreamHarness()
    body = {"durable_name": "d", "ack_policy": "explicit", "backoff": [2**63 - 1]}
    start = {"deliver_policy": "by_start_time", "opt_start_time": "2026-01-01T00:00:00.5Z"}
    payload = json.dumps({**body, **start}).encode()
    harness.apply(CreateConsumer(payload, "d", "", "inbox", START))
    assert harness.stream.consumers["d"].config.ack_wait == 2**63 - 1
    assert harness.reopened().consumers == harness.stream.consumers


def test_consumer_that_starts_beyond_int64_survives_restart():
    api = ApiHarness()
    api.make()
    api.ask("STREAM.PURGE.KV_b", {"seq": 2**63 - 1})
    api.put("k")
    api.watch(deliver_policy="new")
    api.restarted()
    assert api.streams["KV_b"].consumers["c1"].start_seq == 2**63


def test_rejects_too_many_subjects_or_filters():
    api = ApiHarness()
    many = [f"$KV.b.{n}.*" for n in range(257)]
    _, number, text = api.refused("STREAM.CREATE.KV_b", {"name": "KV_b", "subjects": many})
    assert (number, text) == (10052, "too many subjects, maximum allowed is 256")
    api.make("KV_b")
    error = api.watch(filter_subjects=many)["error"]
    assert (error["err_code"], error["description"]) == (
        10052,
        "too many filters, maximum allowed is 256",
    )
    assert api.watch(filter_subjects=many[:256])["num_pending"] == 0


@pytest.mark.parametrize("endpoint", ["CREATE", "UPDATE"])
def test_rejects_too_many_source_filters(endpoint):
    api = ApiHarness()
    api.make("KV_o")
    api.make("KV_b")
    pairs = [{"src": f"*.{number}"} for number in range(129)]
    one = {"name": "KV_o", "subject_transforms": pairs}
    other = {"name": "KV_x", "subject_transforms": pairs}
    alone = {
        "name": "KV_o",
        "subject_transforms": pairs + [{"src": f"*.*.{n}"} for n in range(129)],
    }
    for config in (
        {"sources": [one, other]},
        {"sources": [{"name": f"KV_{number}"} for number in range(257)]},
        {"mirror": alone},
    ):
        answer = api.send(f"$JS.API.STREAM.{endpoint}.KV_b", {"name": "KV_b", **config})
        assert b"too many sources and source filters, maximum allowed is 256" in answer[0].payload
    api.make("KV_c", sources=[one])


patterns = st.lists(st.sampled_from(["a", "b", "*"]), min_size=1, max_size=3).flatmap(
    lambda words: st.sampled_from([".".join(words), ".".join([*words, ">"]), ">"])
)


@settings(max_examples=100)
@given(st.lists(patterns, min_size=1, max_size=5), st.lists(patterns, max_size=5))
def test_optimized_pattern_matching_agrees_with_naive_matching(ones, others):
    expected = [(a, b) for a in ones for b in others if subjects.overlaps(a, b)]
    found = subjects.first_overlap(ones, others)
    assert (found in expected) if expected else (found is None)
    wants = compile_matcher(ones)
    for subject in ("a", "a.b", "b.a.b", "a.a.a.a", "b.b.b"):
        assert wants(subject) == any(subjects.matches(each, subject) for each in ones)


def test_overlap_check_avoids_pairwise_comparison(monkeypatch):
    api = ApiHarness()
    api.make("KV_a", subjects=[f"x.*.a.{number}" for number in range(200)])
    compared, overlaps = [], subjects.overlaps

    def counted(one, other):
        compared.append((one, other))
        return overlaps(one, other)

    monkeypatch.setattr(subjects, "overlaps", counted)
    api.make("KV_b", subjects=[f"x.*.b.{number}" for number in range(200)])
    assert not any(one[0] == other[0] == "x" for one, other in compared)


def test_deleted_consumers_do_not_leak_deadlines():
    api = ApiHarness()
    api.make("KV_b")
    api.subscribe()
    for count in range(300):
        api.watch(f"c{count}", idle_heartbeat=2**62)
        api.poll()
        assert api.ask(f"CONSUMER.DELETE.KV_b.c{count}") == {
            "type": "io.nats.jetstream.api.v1.consumer_delete_response",
            "success": True,
        }
    assert len(api.hosted["KV_b"]._deadlines) <= 65
