"""Peer protocol frames: round trips, fragmentation and validation."""

import itertools
import json
import re
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import to_builtins
from msgspec.structs import replace

from kvcore import limits
from kvcore.jetstream.stream.records import StoredMessage
from kvcore.jetstream.stream.sources import Origin, OriginBatch
from kvcore.node.config import ClusterConfig, NodeConfig
from kvcore.node.routing import protocol
from kvcore.node.routing.protocol import (
    ChangeQuery,
    ChangeReply,
    CopyReply,
    CopyRequest,
    EditQuery,
    EditReply,
    FrameError,
    FrameReader,
    GroupMessage,
    HeartbeatReply,
    IdleHeartbeats,
    InterestChange,
    LatencyProbe,
    LeaderReport,
    LeaveReply,
    LeaveRequest,
    RoutedMessage,
    StreamsQuery,
    StreamsReply,
    encode_frame,
    encode_routed,
    is_oversized,
)
from kvcore.node.routing.routes import build_hello
from kvcore.raft.messages import IdleHeartbeat

ME = build_hello(NodeConfig("a", "ID", tags=("x:1",), cluster=ClusterConfig("C", 3)))


EXAMPLES: list[protocol.Frame] = [
    ME,
    replace(ME, is_fresh=False, founders=("a", "b"), is_lame_duck=True, max_memory=2**63 - 1),
    replace(
        ME, is_returning=True, is_removed=True, nonmembers=("b",), as_of=(2, 7), cluster_id="1f"
    ),
    replace(
        ME, routes=("a", ""), coordinator="a", members=("b",), has_leader=True, was_standalone=True
    ),
    InterestChange(is_added=True, is_server=False, queue="", subject="a.*.>"),
    InterestChange(is_added=False, is_server=True, queue="q", subject="a"),
    RoutedMessage(
        "to",
        "s",
        "r",
        b"NATS/1.0\r\n\r\n",
        b"\r\n\x00",
        is_plain=True,
        queues=("q", "r"),
        clients_only=True,
    ),
    RoutedMessage("a.b", "a.b", "", None, b"", is_plain=True, queues=(), clients_only=False),
    RoutedMessage(
        "a", "\udcff", "", b"", b"x" * 70_000, is_plain=False, queues=("q",), clients_only=False
    ),
    GroupMessage(2**64 - 1, b""),
    GroupMessage(0, bytes(1000)),
    StreamsQuery(7, ("a", "b")),
    StreamsReply(7, {"a": {"config": {"name": "a"}, "n": [1, None, 1.5]}}),
    StreamsReply(7, {"\udcff": {"max_bytes": 2**70}}),
    StreamsReply(7, {}, {"streams": 2, "memory": 0, "reserved_storage": 2**63 - 1}),
    CopyRequest(2, 1, Origin("", "k", ("a.>", "b"), (), 3, 4), "life", 5, 6, 7),
    CopyRequest(2, 1, Origin("", ""), "", 0, 0, 1),
    CopyReply(
        2,
        1,
        OriginBatch(
            "life",
            5,
            9,
            8,
            0,
            (StoredMessage(6, "a.b", None, b"\n", 1), StoredMessage(8, "\udcff", b"h", b"", 2)),
        ),
    ),
    LeaveRequest(7),
    ChangeQuery(7, 9),
    ChangeReply(7, 9),
    EditQuery(7, 9),
    EditReply(7, 9),
    LeaveReply(7),
    LeaderReport(7, is_leaderless=True, has_lost_log=False, voters=("a", "b"), last=(2, 3)),
    LeaderReport(7, is_leaderless=True, has_lost_log=True),
    IdleHeartbeats(((1, IdleHeartbeat(2, 3, 2)), (2**64 - 1, IdleHeartbeat(2**64 - 1, 0, 1)))),
    LatencyProbe(2**64 - 1, 0, 3),
    HeartbeatReply(((1, 2, 3), (4, 5, 2**64 - 1))),
]
BYTES = b"".join(map(encode_frame, EXAMPLES))


def read(chunks) -> tuple[list[protocol.Frame], str]:
    reader, found = FrameReader(), []
    try:
        for chunk in chunks:
            found.extend(reader.feed(chunk))
    except FrameError as error:
        return found, str(error)
    return found, ""


@pytest.mark.parametrize("frame", EXAMPLES, ids=lambda frame: type(frame).__name__)
def test_frame_round_trips(frame):
    assert read([encode_frame(frame)]) == ([frame], "")


@given(st.lists(st.integers(0, len(BYTES)), max_size=30))
def test_any_split_gives_the_same_frames(cuts):
    edges = [0, *sorted(cuts), len(BYTES)]
    chunks = [BYTES[a:b] for a, b in itertools.pairwise(edges)]
    assert read(chunks) == (EXAMPLES, "")


def test_byte_by_byte_gives_the_same_frames():
    assert read(bytes([byte]) for byte in BYTES) == (EXAMPLES, "")


@pytest.mark.parametrize("length", [0, limits.MAX_PEER_FRAME_BYTES + 1, 2**32 - 1])
def test_invalid_length_is_rejected_before_body_arrives(length):
    found, error = read([length.to_bytes(4, "big") + b"\x04"])
    assert (found, error) == ([], f"invalid frame length: {length} bytes")


@pytest.mark.parametrize("encoding", [0, 3, 255])
def test_unknown_encoding_is_rejected_before_the_body_arrives(encoding):
    assert "encoding" in read([(100).to_bytes(4) + bytes([encoding])])[1]


def test_query_names_at_most_one_page_of_streams():
    page = ("a",) * limits.MAX_INFOS_PER_PAGE
    assert read([encode_frame(StreamsQuery(1, page))])[1] == ""
    assert "length <= 256" in read([encode_frame(StreamsQuery(1, (*page, "a")))])[1]


def test_frame_size_limit_is_exact():
    def encode(size):
        return encode_routed(RoutedMessage("a", "a", "", None, bytes(size)))

    overhead = len(encode(limits.MIB)) - limits.MIB
    largest = limits.MAX_PEER_FRAME_BYTES + 4 - overhead
    assert len(encode(largest)) == limits.MAX_PEER_FRAME_BYTES + 4
    assert read([encode(largest)])[1] == ""
    assert [is_oversized(encode(size)) for size in (largest, largest + 1)] == [False, True]


@pytest.mark.parametrize("field", ["to", "subject", "reply"])
@pytest.mark.parametrize("whitespace", " \t\r\n")
def test_subject_with_whitespace_is_neither_sent_nor_accepted(field, whitespace):
    message = replace(RoutedMessage("a", "b", "c", None, b""), **{field: f"a{whitespace}"})
    assert encode_routed(message) is None
    assert "subject" in read([encode_frame(message)])[1]


def make_copy_reply(*messages):
    return CopyReply(2, 1, OriginBatch("", 0, 0, 0, 0, messages))


@given(st.binary().map(lambda raw: re.sub(rb"[\s.]", b"", raw)))
def test_any_client_bytes_round_trip_in_every_name(raw):
    name = "a" + raw.decode("utf-8", "surrogateescape")
    frames = [
        RoutedMessage(name, name, name, raw, raw, queues=(name,)),
        InterestChange(is_added=True, is_server=False, queue=name, subject=name),
        StreamsQuery(1, (name,)),
        StreamsReply(1, {name: {"name": name}}),
        CopyRequest(2, 1, Origin(name, name, (name,), (name,)), name, 0, 0, 1),
        make_copy_reply(StoredMessage(1, name, None, raw, 0)),
    ]
    assert read(map(encode_frame, frames)) == (frames, "")


@pytest.mark.parametrize(
    "frame",
    [
        *(RoutedMessage("a", "a", "", None, b"", queues=(queue,)) for queue in ("", "q r", "q\n")),
        *(
            InterestChange(is_added=True, is_server=False, queue="", subject=subject)
            for subject in ("", "a..b", ".a", "a.", ">.a", "a b")
        ),
        replace(ME, name=""),
        replace(ME, disk="wet"),
        replace(ME, cluster_id="a b"),
        replace(ME, size="\ud800"),
        GroupMessage(-1, b""),
        IdleHeartbeats(()),
        IdleHeartbeats(((1, IdleHeartbeat(1, -1, 1)),)),
        HeartbeatReply(()),
        HeartbeatReply(((1, 2),)),
        HeartbeatReply(((1, 2, -1),)),
        LatencyProbe(0, -1, 0),
        LeaveRequest(gid=True),
        StreamsReply(1, {}, {"memory": -1}),
        StreamsReply(1, {}, {"memory": 10**100}),
        CopyRequest(2, 1, Origin("", "", start_seq=-1), "", 0, 0, 1),
        CopyRequest(2, 1, Origin("", ""), "", 2**64 - 1, 0, 1),
        CopyRequest(2, 1, Origin("", ""), "", 0, 0, limits.MAX_COPIES_PER_ITERATION + 1),
        CopyReply(2, 1, OriginBatch("", 0, 0, 0, -1, ())),
        make_copy_reply(b"short"),
        make_copy_reply(*[StoredMessage(1, "a", None, b"", 0)] * 2),
        make_copy_reply(StoredMessage(1, "a", None, b"", -1)),
        make_copy_reply(StoredMessage(1, "", None, b"", 0)),
        make_copy_reply(StoredMessage(1, "é" * limits.MAX_SUBJECT_BYTES, None, b"", 0)),
    ],
    ids=lambda frame: type(frame).__name__,
)
def test_invalid_frame_is_rejected(frame):
    with pytest.raises(FrameError):
        next(FrameReader().feed(encode_frame(frame)))


def test_hello_is_compatible_with_the_previous_release():
    assert b'"confirms_edits":true' in encode_frame(ME)  # a meta leader of 0.8.0 requires it
    fields = {"protocol": 5, **to_builtins(ME), "confirms_changes": True}  # as 0.8.0 sends them
    text = json.dumps(fields).encode()
    assert list(FrameReader().feed((1 + len(text)).to_bytes(4, "big") + b"\x01" + text)) == [ME]


@pytest.mark.parametrize("field", ME.__struct_encode_fields__)
def test_hello_field_types_are_validated(field):
    fields = {"protocol": protocol.PROTOCOL, **to_builtins(ME)}
    for wrong in (None, {}, [1], 1.5, True if field != "jetstream" else 1):
        if isinstance(fields[field], bool) and isinstance(wrong, bool):
            continue
        text = json.dumps({**fields, field: wrong}).encode()
        head = (1 + len(text)).to_bytes(4, "big") + b"\x01"
        assert f"$.{field}" in read([head + text])[1], wrong


@pytest.mark.parametrize(
    "text", [b"", b"[]", b"{", b"nan", b"[" * 100, b'{"protocol":2}', b"{}", b"\xff"]
)
def test_rejects_malformed_hello(text):
    assert read([(1 + len(text)).to_bytes(4, "big") + b"\x01" + text])[1]


@pytest.mark.slow
def test_fuzzed_input_parses_identically_under_any_split():
    rng, rejected = Random(5), 0
    short = b"".join(encode_frame(frame) for frame in EXAMPLES if len(encode_frame(frame)) < 2000)
    for _ in range(10_000):
        data = bytearray(short)
        for _ in range(rng.randint(1, 4)):
            match rng.randrange(3):
                case 0:
                    data[rng.randrange(len(data))] = rng.randrange(256)
                case 1:
                    at = rng.randrange(len(data))
                    del data[at : at + rng.randint(1, 8)]
                case _:
                    at = rng.randrange(len(data))
                    data[at:at] = rng.randbytes(rng.randint(1, 8))
        raw = bytes(data)
        whole = read([raw])
        at = rng.randrange(len(raw))
        assert read([raw[:at], raw[at:]]) == whole
        rejected += bool(whole[1])
    assert 5_000 < rejected < 10_000
