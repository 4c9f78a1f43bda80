"""Raft messages round-trip through the codec, and malformed input is rejected."""

from zlib import crc32

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from msgspec.structs import asdict, replace

from kvcore.raft.codec import decode_message, encode_message
from kvcore.raft.entry import (
    CodecError,
    Entry,
    EntryKind,
    HardState,
    Members,
    decode_hard_state,
    decode_members,
    encode_hard_state,
    encode_members,
)
from kvcore.raft.messages import (
    AppendEntries,
    AppendReply,
    InstallSnapshot,
    RequestVote,
    SnapshotReply,
    TimeoutNow,
    VoteReply,
)

u64 = st.integers(0, (1 << 64) - 1)
small = st.integers(0, 1 << 40)
name = st.text(min_size=1, max_size=20)
yes = st.booleans()

names = st.lists(name, max_size=5).map(tuple)
groups = st.builds(Members, names, names).map(encode_members)


def add_checksum(body):
    return crc32(body).to_bytes(4) + body


@st.composite
def appends(draw):
    previous, term = draw(small), draw(small)
    payloads = draw(st.lists(st.binary(max_size=50), max_size=5))
    kinds = [draw(st.sampled_from(EntryKind)) for _ in payloads]
    entries = tuple(
        Entry(previous + n, draw(st.integers(0, term)), kind, data)
        for n, (kind, data) in enumerate(zip(kinds, payloads, strict=True), 1)
    )
    return AppendEntries(
        draw(name), term, previous, draw(u64), entries, draw(u64), draw(u64), draw(yes)
    )


messages = st.one_of(
    appends(),
    st.builds(AppendReply, name, u64, yes, u64, u64, u64, yes),
    st.builds(RequestVote, name, u64, u64, u64, yes, yes),
    st.builds(VoteReply, name, u64, yes, yes),
    st.builds(InstallSnapshot, name, u64, u64, u64, groups, u64, st.binary(), yes),
    st.builds(SnapshotReply, name, u64, u64, u64, yes),
    st.builds(TimeoutNow, name, u64),
)


@given(messages)
def test_message_round_trips(message):
    assert decode_message(encode_message(message)) == message


@given(messages, st.data())
def test_rejects_truncated_message(message, data):
    encoded = encode_message(message)
    cut = encoded[: data.draw(st.integers(0, len(encoded) - 1))]
    with pytest.raises(CodecError):
        decode_message(add_checksum(cut[4:]))


@given(messages)
def test_every_integer_field_rejects_negative_values(message):
    for field, value in asdict(message).items():
        if type(value) is int:
            with pytest.raises(CodecError):
                decode_message(encode_message(replace(message, **{field: -1})))


@given(st.binary(max_size=200))
def test_arbitrary_bytes_decode_as_message_or_are_rejected(data):
    try:
        message = decode_message(add_checksum(data))
    except CodecError:
        return
    assert decode_message(encode_message(message)) == message


@given(messages, st.data())
def test_a_flipped_bit_is_rejected(message, data):
    encoded = bytearray(encode_message(message))
    encoded[data.draw(st.integers(0, len(encoded) - 1))] ^= 1 << data.draw(st.integers(0, 7))
    with pytest.raises(CodecError):
        decode_message(bytes(encoded))


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"", "checksum"),
        (add_checksum(b"\x93\x07\xa1a\x01x"), "MessagePack"),  # a trailing byte
        (add_checksum(b"\x93\x09\xa1a\x01"), "MessagePack"),  # an unknown tag
        (add_checksum(b"\x94\x07\xa1a\x01\x01"), "MessagePack"),  # an extra field
        (encode_message(AppendEntries("a", 1, 6, 1, (Entry(7, 1, 9, b""),))), "MessagePack"),
        (encode_message(AppendEntries("a", 1, 6, 1, (Entry(7, -1, 0, b""),))), "MessagePack"),
        (
            encode_message(AppendEntries("a", 1, 5, 1, (Entry(7, 1, EntryKind.NOOP, b""),))),
            "out of order",
        ),
        (
            encode_message(AppendEntries("a", 1, 6, 1, (Entry(7, 2, EntryKind.NOOP, b""),))),
            "out of order",
        ),
        (encode_message(TimeoutNow("", 1)), "sender"),
        (encode_message(InstallSnapshot("a", 1, 5, 1, b"\x01", 0, b"", True)), "member list"),  # noqa: FBT003
    ],
)
def test_rejects_malformed_message_with_reason(data, why):
    with pytest.raises(CodecError, match=why):
        decode_message(data)


@given(names, names)
def test_members_round_trip(voters, learners):
    members = Members(voters, learners)
    assert decode_members(encode_members(members)) == members


@given(st.binary(max_size=60))
def test_arbitrary_bytes_decode_as_members_or_are_rejected(data):
    try:
        members = decode_members(data)
    except CodecError:
        return
    assert encode_members(members) == data


@given(
    u64,
    st.text(max_size=20),
    st.none() | st.builds(Members, names, names),
    st.tuples(yes, st.none() | st.tuples(u64, u64), yes),
)
def test_hard_state_with_members_round_trips(term, voted_for, members, lost):
    hard = HardState(term, voted_for, members, *lost)
    has_recovery_fields = hard.promised is not None or hard.is_rejoining
    assume(hard.is_recovering or not has_recovery_fields)
    assert decode_hard_state(encode_hard_state(hard)) == hard


def test_single_server_hard_state_format_is_stable():
    assert encode_hard_state(HardState(3, "a"))[4:] == bytes(7) + b"\x03a"
