"""Stream configuration: normalization, strict parsing and nats-server's error messages."""

import json

import pytest

from kvcore.jetstream.errors import ApiError, ConfigError
from kvcore.jetstream.stream import config_rules
from kvcore.jetstream.stream.config import StreamConfig, decode_config, from_json
from kvcore.limits import MINUTE_NS, SECOND_NS
from tests.support.stream_harness import stream_config

BUCKET = {"name": "KV_b", "subjects": ["$KV.b.>"]}


def parse_config(**fields: object) -> StreamConfig:
    return config_rules.normalize_config(from_json(json.dumps({**BUCKET, **fields}).encode()))


def config_error(**fields: object) -> str:
    with pytest.raises(ConfigError) as raised:
        parse_config(**fields)
    error = raised.value.error
    return f"{error.code}/{error.err_code} {error.description}"


def test_response_key_order_matches_nats_server():
    assert list(parse_config().to_response_json("2.11.0")) == [
        "name", "subjects", "retention", "max_consumers", "max_msgs", "max_bytes", "max_age",
        "max_msgs_per_subject", "max_msg_size", "discard", "storage", "num_replicas",
        "duplicate_window", "compression", "allow_direct", "mirror_direct", "sealed",
        "deny_delete", "deny_purge", "allow_rollup_hdrs", "consumer_limits", "allow_msg_ttl",
        "metadata",
    ]  # fmt: skip


def test_omitted_fields_get_defaults():
    document = parse_config().to_response_json("2.11.0")
    assert document == {
        "name": "KV_b",
        "subjects": ["$KV.b.>"],
        "retention": "limits",
        "max_consumers": -1,
        "max_msgs": -1,
        "max_bytes": -1,
        "max_age": 0,
        "max_msgs_per_subject": -1,
        "max_msg_size": -1,
        "discard": "old",
        "storage": "file",
        "num_replicas": 1,
        "duplicate_window": 2 * MINUTE_NS,
        "compression": "none",
        "allow_direct": False,
        "mirror_direct": False,
        "sealed": False,
        "deny_delete": False,
        "deny_purge": False,
        "allow_rollup_hdrs": False,
        "consumer_limits": {},
        "allow_msg_ttl": False,
        "metadata": {"_nats.level": "1", "_nats.req.level": "0", "_nats.ver": "2.11.0"},
    }


def test_equivalent_client_configs_normalize_equally():
    nats_py = parse_config(max_msgs_per_subject=1, discard="new", allow_msg_ttl=False)
    nats_go = parse_config(
        max_msgs_per_subject=1, discard="new", max_msgs=-1, max_bytes=-1, max_msg_size=-1,
        max_consumers=-1, storage="file", num_replicas=1, duplicate_window=2 * MINUTE_NS,
        placement=None, metadata={"_nats.ver": "2.15.2", "_nats.level": "5"}, sources=[],
    )  # fmt: skip
    assert nats_py == nats_go


def test_response_config_round_trips():
    config = parse_config(metadata={"mine": "1"}, max_age=SECOND_NS, placement={"cluster": "c"})
    assert parse_config(**config.to_response_json("2.11.0")) == config


def test_preserves_user_metadata():
    echo = parse_config(metadata={"z": "1", "a": "2"}).to_response_json("v")
    assert echo["metadata"] == {
        "_nats.level": "1", "_nats.req.level": "0", "_nats.ver": "v", "a": "2", "z": "1",
    }  # fmt: skip


def test_ttl_features_require_level_one():
    assert parse_config(allow_msg_ttl=True).metadata["_nats.req.level"] == "1"
    assert parse_config(subject_delete_marker_ttl=SECOND_NS).metadata["_nats.req.level"] == "1"


def test_marker_ttl_enables_required_features():
    config = parse_config(subject_delete_marker_ttl=SECOND_NS, deny_purge=True)
    flags = (config.allow_msg_ttl, config.allow_rollup_hdrs, config.deny_purge)
    assert flags == (True, True, False)


def test_default_duplicate_window_is_capped_by_max_age():
    assert parse_config(max_age=SECOND_NS).duplicate_window == SECOND_NS


def test_subjects_default_to_stream_name():
    assert parse_config(subjects=[]).subjects == ("KV_b",)


def test_stored_config_round_trips():
    config = parse_config(
        subjects=["a.>", "b"], consumer_limits={"max_ack_pending": 5}, placement={"tags": ["x"]},
        metadata={"k": "v"}, subject_delete_marker_ttl=SECOND_NS, first_seq=9,
    )  # fmt: skip
    assert decode_config(config.encode()) == config


def test_null_is_treated_as_go_zero_value():
    assert config_error(subjects=[None]) == "500/10052 invalid subject"
    assert config_error(sources=[None]) == "400/10141 sourced stream name is invalid"
    config = parse_config(
        metadata={"a": None}, consumer_limits={"max_ack_pending": None}, sealed=None
    )
    assert (config.metadata["a"], config.consumer_limits.max_ack_pending) == ("", 0)


@pytest.mark.parametrize("fields", [{"x": 1}, {"x": None}, {"placement": {"x": 1}}])
def test_rejects_unknown_field_as_nats_server_does(fields):
    assert config_error(**fields) == '400/10025 invalid JSON: json: unknown field "x"'


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("max_msgs", "x"),
        ("max_msgs", 1.5),
        ("max_msgs", True),
        ("max_msgs", 2**63),
        ("max_msgs", 10**30),
        ("max_msgs", -(2**63) - 1),
        ("max_msg_size", 2**31),
        ("max_age", "1s"),
        ("first_seq", -1),
        ("first_seq", 2**64),
        ("subjects", "x"),
        ("subjects", [1]),
        ("sealed", "x"),
        ("metadata", {"a": 1}),
        ("placement", 3),
        ("consumer_limits", {"max_ack_pending": 2**63}),
        ("storage", "rocksdb"),
        ("storage", 3),
        ("retention", None),
        ("compression", "zip"),
    ],
)
def test_rejects_invalid_value_and_names_the_field(name, value):
    error = config_error(**{name: value})
    assert error.startswith("400/10025")
    assert name in error


@pytest.mark.parametrize("start", [{"opt_start_time": "garbage"}, {"opt_start_seq": 2**64}])
def test_rejects_invalid_mirror_start(start):
    assert config_error(mirror={"name": "O", **start}).startswith("400/10025")


def test_nested_nulls_become_zero_values():
    config = from_json(
        b'{"subjects":[null],"metadata":{"a":null},"republish":{"src":null,"headers_only":null}}'
    )
    assert config.subjects == ("",)
    assert config.metadata["a"] == ""
    assert config.republish == {"src": "", "dest": ""}


@pytest.mark.parametrize("payload", [b"{", b"[]", b'"x"', b"nul", b"\xff", b"1"])
def test_rejects_non_object_payload(payload):
    with pytest.raises(ConfigError) as raised:
        from_json(payload)
    assert raised.value.error.err_code == 10025


NAME_RULE = "stream name is required and can not contain '.', '*', '>', '\\', '/'"


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"name": ""}, NAME_RULE),
        ({"name": "a.b"}, NAME_RULE),
        ({"name": "a b"}, NAME_RULE),
        ({"name": "x" * 256}, "stream name is too long, maximum allowed is 255"),
        ({"description": "x" * 4097}, "stream description is too long, maximum allowed is 4096"),
        ({"metadata": {"k": "v" * 131072}}, "stream metadata exceeds maximum size of 131072 bytes"),
        ({"num_replicas": 6}, "maximum replicas is 5"),
        ({"max_age": -1}, "max age can not be negative"),
        ({"max_age": 5}, "max age needs to be >= 100ms"),
        ({"duplicate_window": -1}, "duplicates window can not be negative"),
        ({"duplicate_window": 5}, "duplicates window needs to be >= 100ms"),
        (
            {"max_age": SECOND_NS, "duplicate_window": 2 * SECOND_NS},
            "duplicates window can not be larger then max age",
        ),
        ({"deny_purge": True, "allow_rollup_hdrs": True}, "roll-ups require the purge permission"),
        (
            {"discard_new_per_subject": True},
            "discard new per subject requires discard new policy to be set",
        ),
        (
            {"discard_new_per_subject": True, "discard": "new"},
            "discard new per subject requires max msgs per subject > 0",
        ),
        ({"subject_delete_marker_ttl": 5}, "subject delete marker TTL must be at least 1 second"),
        ({"subject_delete_marker_ttl": -1}, "subject delete marker TTL must not be negative"),
        ({"subjects": ["a b"]}, "invalid subject"),
        ({"subjects": ["a..b"]}, "invalid subject"),
        ({"subjects": ["a.>", "a.b"]}, 'subject "a.>" overlaps with "a.b"'),
        ({"subjects": [">"]}, "capturing all subjects requires no-ack to be true"),
        (
            {"subjects": ["$JS.x"]},
            "subjects that overlap with jetstream api require no-ack to be true",
        ),
        (
            {"subjects": ["$SYS.x"]},
            "subjects that overlap with system api require no-ack to be true",
        ),
        (
            {"republish": {"src": ">", "dest": "$KV.b.x"}},
            "stream configuration for republish destination forms a cycle",
        ),
        ({"placement": {"preferred": "n1"}}, "preferred server not permitted in placement"),
    ],
)
def test_validation_errors_match_nats_server(fields, text):
    assert config_error(**fields) == f"500/10052 {text}"


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"num_replicas": -1}, "400/10133 replicas count cannot be negative"),
        ({"mirror": {"name": "Z"}}, "400/10034 stream mirrors can not contain subjects"),
        (
            {"mirror": {"name": "Z"}, "subjects": None, "sources": [{"name": "Y"}]},
            "400/10031 stream mirrors can not also contain other sources",
        ),
        (
            {"mirror": {"name": "Z"}, "subjects": None, "first_seq": 2},
            "400/10143 stream mirrors can not have first sequence configured",
        ),
        ({"sources": [{}]}, "400/10141 sourced stream name is invalid"),
    ],
)
def test_specific_validation_errors_have_own_codes(fields, text):
    assert config_error(**fields) == text


def test_stream_may_capture_advisory_subjects():
    assert parse_config(subjects=["$JS.EVENT.>"]).subjects == ("$JS.EVENT.>",)


CHANGE = "stream configuration update can not"


@pytest.mark.parametrize(
    ("before", "after", "text"),
    [
        ({}, {"storage": "memory"}, f"{CHANGE} change storage type"),
        ({}, {"retention": "workqueue"}, f"{CHANGE} change retention policy to/from workqueue"),
        ({"deny_delete": True}, {}, f"{CHANGE} cancel deny message deletes"),
        ({"deny_purge": True}, {}, f"{CHANGE} cancel deny purge"),
        ({"sealed": True}, {}, f"{CHANGE} unseal a sealed stream"),
        ({"allow_msg_ttl": True}, {}, "message TTL status can not be disabled"),
        ({}, {"allow_msg_counter": True}, f"{CHANGE} change message counter setting"),
        ({}, {"persist_mode": "async"}, f"{CHANGE} change persist mode"),
    ],
)
def test_rejects_update_of_immutable_fields(before, after, text):
    found = config_rules.apply_update(stream_config(**before), stream_config(**after))
    assert found == ApiError(500, 10052, text)


def test_replicas_need_a_cluster():
    found = config_rules.apply_update(stream_config(), stream_config(num_replicas=3))
    assert found == ApiError(500, 10074, "replicas > 1 not supported in non-clustered mode")


def test_sealing_disables_all_message_removal():
    found = config_rules.apply_update(
        stream_config(allow_rollup_hdrs=True), stream_config(sealed=True)
    )
    assert isinstance(found, StreamConfig)
    assert (found.discard, found.deny_delete, found.deny_purge) == ("new", True, True)
    assert (found.allow_rollup_hdrs, found.max_age) == (False, 0)


def test_allows_update_of_mutable_bucket_settings():
    new = stream_config(
        description="d", max_age=SECOND_NS, max_bytes=5, max_msg_size=7, max_msgs_per_subject=3,
        metadata={"a": "b"}, placement={"cluster": "c"}, compression="s2", allow_msg_ttl=True,
        retention="interest", discard="new", subjects=["other"],
    )  # fmt: skip
    assert config_rules.apply_update(stream_config(), new) == new
