"""Log commands round-trip through the codec for any client input."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import asdict, replace

from kvcore import limits
from kvcore.jetstream.actions import ProposeMeta, ProposeStream
from kvcore.jetstream.commands import (
    Acked,
    AssignPeers,
    Barrier,
    CommandDecodeError,
    Copy,
    CreateConsumer,
    CreateStream,
    DeleteConsumer,
    DeleteMessage,
    DeleteStream,
    Expire,
    ForgetChange,
    PauseConsumer,
    Publish,
    Purge,
    SetDate,
    UpdateConfig,
    UpdateStream,
    decode,
    decode_meta,
    decode_stream,
    encode,
    encode_meta,
)
from tests.support.api_harness import ApiHarness

number = st.integers(0, (1 << 64) - 1)
text = st.binary(max_size=40).map(lambda raw: raw.decode("utf-8", "surrogateescape"))
names = st.lists(text, max_size=5).map(tuple)
block = st.none() | st.binary(min_size=1, max_size=60)

stream_commands = st.one_of(
    st.builds(Publish, text, text, block, st.binary(max_size=60), number, st.booleans()),
    st.builds(Expire, number),
    st.builds(SetDate, number, number),
    st.builds(Purge, text, number, number, text, number),
    st.builds(DeleteMessage, number, st.booleans(), text, number),
    st.builds(UpdateConfig, st.binary(max_size=60), text, number),
    st.builds(CreateConsumer, st.binary(max_size=60), text, text, text, number, st.booleans()),
    st.builds(DeleteConsumer, text, text, number),
    st.builds(
        Copy,
        text,
        text,
        number,
        number,
        text,
        st.binary(max_size=60),
        st.binary(max_size=60),
        number,
        number,
    ),
    st.builds(PauseConsumer, text, number, text, number),
    st.builds(Acked, text, st.binary(max_size=60), text, number),
)
meta_commands = st.one_of(
    st.builds(CreateStream, st.binary(max_size=60), text, number, st.booleans(), names, text),
    st.builds(UpdateStream, st.binary(max_size=60), text, number, st.booleans(), names, text),
    st.builds(DeleteStream, text, text, number),
    st.builds(AssignPeers, text.filter(bool), number, names, text, number, st.booleans()),
    st.builds(Barrier),
    st.builds(ForgetChange, number.filter(bool), number),
)


@given(stream_commands)
def test_stream_command_round_trips(command):
    assert decode_stream(encode(command)) == command


@given(meta_commands)
def test_meta_command_round_trips(command):
    assert decode_meta(encode_meta(command)) == command


def test_bookkeeping_commands_are_moves_of_no_stream_to_the_previous_release():
    assert encode_meta(Barrier()) == encode(AssignPeers("", 0, (), "", 0))
    assert encode_meta(ForgetChange(7, 9)) == encode(AssignPeers("", 7, (), "", 9))


@given(stream_commands | meta_commands, st.data())
def test_truncated_command_is_rejected(command, data):
    encoded = encode(command)
    with pytest.raises(CommandDecodeError):
        decode(encoded[: data.draw(st.integers(0, len(encoded) - 1))])


@given(stream_commands | meta_commands)
def test_every_integer_field_rejects_negative_values(command):
    for field, value in asdict(command).items():
        if type(value) is int:
            with pytest.raises(CommandDecodeError):
                decode(encode(replace(command, **{field: -1})))


@given(
    st.integers() | st.sampled_from([-1, 2**63 - 1, 2**63, 2**64, -(2**63) - 1]),
    st.text(st.sampled_from("aé\ud800\udc00\udcc3\udca9\udcff"), max_size=4),
    text,
    st.integers(1, 9999),
)
def test_every_command_that_the_api_proposes_round_trips(integer, json_text, token, year):
    api = ApiHarness()
    api.make("KV_b")
    consumer = {"durable_name": json_text, "deliver_subject": "inbox"}
    requests = [
        ("STREAM.PURGE.KV_b", {"filter": json_text}),
        ("STREAM.PURGE.KV_b", {"seq": integer}),
        ("STREAM.PURGE.KV_b", {"keep": integer}),
        ("STREAM.MSG.DELETE.KV_b", {"seq": integer}),
        ("STREAM.CREATE.s", {"name": "s", "description": json_text, "max_bytes": integer}),
        ("CONSUMER.CREATE.KV_b", {"stream_name": "KV_b", "config": consumer}),
        ("CONSUMER.PAUSE.KV_b.c", {"pause_until": f"{year:04}-06-01T00:00:00Z"}),
        (f"CONSUMER.DELETE.KV_b.{token}", {}),
        (f"STREAM.DELETE.{token}", {}),
    ]
    commands = [
        action.command
        for method, body in requests
        for action in api.core.handle(
            f"$JS.API.{method}", f"r{token}", json.dumps(body).encode(), api.now
        )
        if isinstance(action, ProposeMeta | ProposeStream)
    ]
    assert commands
    assert [decode(encode(command)) for command in commands] == commands


def test_publish_with_a_subject_too_long_to_store_is_rejected():
    api = ApiHarness()
    api.make("KV_b")
    assert not api.put("é" * (limits.MAX_SUBJECT_BYTES // 2))
    assert api.put("k") == 1


def test_stream_and_meta_decoders_reject_other_commands():
    with pytest.raises(CommandDecodeError):
        decode_stream(encode(DeleteStream("s", "", 0)))
    with pytest.raises(CommandDecodeError):
        decode_meta(encode(Expire(0)))
    with pytest.raises(CommandDecodeError):
        decode(b"?")


def test_encoding_is_stable():
    """A change to these bytes requires a new store format version."""
    publish = Publish("s.a", "r", b"NATS/1.0\r\n\r\n", b"v", 1)
    assert encode(publish) == b"\x97\x01\xa3s.a\xa1r\xc4\x0cNATS/1.0\r\n\r\n\xc4\x01v\x01\xc2"
    assert encode(Expire(2)) == b"\x92\x02\x02"
    assert encode(DeleteMessage(seq=1, no_erase=True, reply="\udcff", time=2)) == (
        b"\xc1\x95\x04\x01\xc3\xd4\x00\xff\x02"
    )
