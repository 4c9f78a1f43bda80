"""Republishing stored messages under a transformed subject."""

import pytest
from msgspec.structs import replace

from kvcore.jetstream.commands import Publish, UpdateConfig
from kvcore.jetstream.stream.republish import build_republished
from kvcore.jetstream.stream.subject_transform import Transform
from tests.support.api_harness import START, ApiHarness
from tests.support.stream_harness import StreamHarness


@pytest.mark.parametrize(
    ("source", "target", "subject", "made"),
    [
        ("$KV.b.>", "out.>", "$KV.b.a.x", "out.a.x"),
        (">", "copy.>", "a.b", "copy.a.b"),
        ("a.*.*", "b.$2.{{wildcard(1)}}", "a.1.2", "b.2.1"),
        ("a.*.>", "b.{{ Wildcard(1) }}.>", "a.1.x.y", "b.1.x.y"),
        ("a.*.>", "b.>", "a.1.x.y", "b.x.y"),
        ("a.*", "b.$1.$1", "a.q", "b.q.q"),
        ("a.*", "b.$0", "a.q", "b.a"),
        ("a.*", "b.x$1.$x.{{wildcard(1)}}z", "a.q", "b.x$1.$x.{{wildcard(1)}}z"),
        ("a", "b", "a", "b"),
        ("*.>", "é.$1.{{wildcard(1)}}.>", "ü.ö.x", "é.ü.ü.ö.x"),
    ],
)
def test_transform_substitutes_wildcards(source, target, subject, made):
    transform = Transform.parse(source, target)
    assert transform is not None
    assert transform.apply(subject, max_bytes=len(made.encode())) == made
    assert transform.apply(subject, max_bytes=len(made.encode()) - 1) is None


@pytest.mark.parametrize(
    ("source", "target"),
    [
        ("", "b.*"),
        ("", "b.$9"),
        ("a.*.*", "b.*.*"),
        ("a.*", "b.>"),
        ("a.>", "b.x"),
        ("a.*", "b.{{wildcard(9)}}"),
        ("a.*", "b.{{wildcard(99999999999999999999)}}"),
        ("a.*", "b.{{foo(1)}}"),
        ("a.x", "b.$0"),
        ("a.*", "b..c"),
        ("a.*", "b.x\r\nPING"),
        ("a.>", "b.>.c"),
        ("a..b", "c"),
    ],
)
def test_stream_create_rejects_invalid_transform(source, target):
    config = {"name": "A", "subjects": ["a.>"], "republish": {"src": source, "dest": target}}
    pair = f"'{source or '>'}' to '{target}'"
    text = f"stream configuration for republish with transform from {pair} not valid"
    assert ApiHarness().refused("STREAM.CREATE.A", config) == (500, 10052, text)


def test_headers_only_is_omitted_when_false():
    for flag in (False, True):
        republish = {"src": "a.>", "dest": "b.>", "headers_only": flag}
        config = {"name": "A", "subjects": ["a.>"], "republish": republish}
        reported = ApiHarness().ask("STREAM.CREATE.A", config)["config"]["republish"]
        assert reported.get("headers_only", False) is flag
        assert ("headers_only" in reported) is flag


def test_without_a_target_nothing_is_republished():
    made = ApiHarness().ask("STREAM.CREATE.A", {"name": "A", "subjects": ["a.>"], "republish": {}})
    assert made["config"]["republish"] == {"src": ">", "dest": ""}
    assert _republish({"src": ">", "dest": ""}, "s.a") is None


def test_empty_nested_field_equals_omitted_field():
    api, config = ApiHarness(), {"name": "A", "subjects": ["a.>"]}
    bare = {"src": "a.>", "dest": "b.>"}
    made = api.ask("STREAM.CREATE.A", config | {"republish": bare | {"headers_only": False}})
    assert made["config"]["republish"] == bare
    again = api.ask("STREAM.CREATE.A", config | {"republish": bare})
    assert "error" not in again, "not another configuration"


def test_empty_subject_transform_is_preserved():
    config = {"name": "A", "subjects": ["a.>"], "subject_transform": {}}
    made = ApiHarness().ask("STREAM.CREATE.A", config)
    assert made["config"]["subject_transform"] == {"src": "", "dest": ""}


def test_invalid_stored_transform_republishes_nothing():
    assert _republish({"src": "s.*", "dest": "b.$7"}, "s.a") is None


def test_immediately_evicted_message_is_still_republished():
    republish = {"src": ">", "dest": "copy.>"}
    for limit in ({"max_msgs_per_subject": 1}, {"max_msgs": 1}, {"max_bytes": 1, "discard": "old"}):
        harness = StreamHarness(republish=republish, **limit)
        outcomes = [harness.apply(Publish("s.a", "", None, b"%d" % at, START)) for at in range(3)]
        copies = [build_republished(harness.stream, outcome) for outcome in outcomes]
        assert [copy.payload for copy in copies if copy is not None] == [b"0", b"1", b"2"]


def test_skips_republish_when_subject_is_too_long():
    assert _republish({"src": "s.*", "dest": "b" + ".$1" * 100}, "s." + "x" * 100) is None


def _republish(republish, subject):
    harness = StreamHarness()
    changed = replace(harness.stream.config, republish=republish)
    harness.apply(UpdateConfig(changed.encode(), "", START))
    outcome = harness.apply(Publish(subject, "", None, b"v", START))
    assert outcome.stored == 1
    return build_republished(harness.stream, outcome)
