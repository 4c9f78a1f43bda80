"""Direct get and MSG.GET, compared with responses recorded from nats-server 2.15.2."""

import json

import pytest

from kvcore import limits
from kvcore.jetstream.commands import Publish
from kvcore.limits import SECOND_NS
from kvcore.nats import headers
from tests.support.api_harness import START, ApiHarness

AT_4 = "2026-01-01T00:00:03Z"  # when message 4 was stored


@pytest.fixture
def api() -> ApiHarness:
    """Six messages on d.0, d.1, d.2, d.0, d.1, d.2; the third has a header; the second is gone."""
    api = ApiHarness()
    api.make("D", subjects=["d.>"], max_msgs_per_subject=5)
    for n in range(6):
        header = b"NATS/1.0\r\nX: y\r\n\r\n" if n == 2 else None
        api.commit("D", Publish(f"d.{n % 3}", "", header, b"v%d" % n, api.now))
        api.now += SECOND_NS
    api.ask("STREAM.MSG.DELETE.D", {"seq": 2})
    return api


def direct(api: ApiHarness, body: object = b"", key: str = "") -> list[str]:
    """Send a direct get. Format messages as `seq:pending:last` and statuses as text."""
    out = []
    for answer in api.send(f"$JS.API.DIRECT.GET.D{key}", body):
        assert answer.to == "reply"
        if answer.header is None:
            out.append(answer.payload.decode())
            continue
        parsed = headers.parse(answer.header)
        end = parsed.get("Nats-Num-Pending"), parsed.get("Nats-Last-Sequence")
        if parsed.status:
            up_to = parsed.get("Nats-UpTo-Sequence")
            numbers = [n for n in (*end, up_to) if n is not None]
            out.append(" ".join([parsed.status, parsed.description, *numbers]))
        else:
            out.append(":".join(n for n in (parsed.get("Nats-Sequence"), *end) if n is not None))
    return out


DIRECT = [
    (b"", ["408 Empty Request"]),
    (b"{", ["408 Malformed Request"]),
    (b"[]", ["408 Malformed Request"]),
    ({}, ["408 Empty Request"]),
    ({"bogus": 1}, ["408 Empty Request"]),
    ({"seq": 1, "bogus": 1}, ["1"]),
    ({"seq": 1}, ["1"]),
    ({"seq": 2}, ["404 Message Not Found"]),
    ({"seq": 77}, ["404 Message Not Found"]),
    ({"seq": -1}, ["408 Malformed Request"]),
    ({"seq": "a"}, ["408 Malformed Request"]),
    ({"seq": True}, ["408 Malformed Request"]),
    ({"seq": 3, "no_hdr": True}, ["v2"]),
    ({"last_by_subj": "d.1"}, ["5"]),
    ({"last_by_subj": "d.*"}, ["6"]),
    ({"last_by_subj": "zz"}, ["404 Message Not Found"]),
    ({"last_by_subj": "d..1"}, ["404 Message Not Found"]),
    ({"last_by_subj": "d.1", "batch": 2}, ["408 Bad Request"]),
    ({"seq": 1, "last_by_subj": "d.1"}, ["408 Bad Request"]),
    ({"last_by_subj": "d.1", "next_by_subj": "d.1"}, ["408 Bad Request"]),
    ({"next_by_subj": "d.1"}, ["5"]),
    ({"seq": 2, "next_by_subj": "d.1"}, ["5"]),
    ({"seq": 6, "next_by_subj": "d.1"}, ["404 Message Not Found"]),
    ({"start_time": AT_4}, ["4"]),
    ({"start_time": "2040-01-01T00:00:00Z"}, ["404 Message Not Found"]),
    ({"start_time": "2020"}, ["408 Malformed Request"]),
    ({"seq": 1, "start_time": AT_4}, ["408 Bad Request"]),
]
BATCH = [
    ({"seq": 1, "batch": 3}, ["1:4:0", "3:3:1", "4:2:3", "204 EOB 2 4"]),
    ({"seq": 1, "batch": 100}, ["1:4:0", "3:3:1", "4:2:3", "5:1:4", "6:0:5", "204 EOB 0 6"]),
    ({"seq": 5, "batch": 1}, ["5:1:0", "204 EOB 1 5"]),
    ({"seq": 99, "batch": 3}, ["404 Message Not Found"]),
    ({"batch": 3}, ["408 Empty Request"]),
    ({"seq": 1, "batch": -1}, ["204 EOB 5 0"]),
    ({"next_by_subj": "d.1", "batch": 10}, ["5:0:0", "204 EOB 0 5"]),
    ({"next_by_subj": "d.>", "batch": 9, "seq": 4}, ["4:2:0", "5:1:4", "6:0:5", "204 EOB 0 6"]),
    ({"next_by_subj": "zz", "batch": 10}, ["404 Message Not Found"]),
    ({"seq": 1, "batch": 3, "no_hdr": True}, ["v0", "v2", "v3", "204 EOB 5 4"]),
    ({"seq": 1, "batch": 10, "max_bytes": 10}, ["1:4:0", "3:3:1", "204 EOB 3 3"]),
    ({"seq": 1, "batch": 10, "max_bytes": 1}, ["1:4:0", "204 EOB 4 1"]),
    ({"seq": 1, "batch": 2, "max_bytes": -1}, ["1:4:0", "204 EOB 4 1"]),
    ({"start_time": AT_4, "batch": 10}, ["4:2:0", "5:1:4", "6:0:5", "204 EOB 0 6"]),
    ({"start_time": AT_4, "next_by_subj": "d.2", "batch": 10}, ["6:0:0", "204 EOB 0 6"]),
]
MULTI = [
    ({"multi_last": ["d.>"]}, ["4:2:0", "5:1:4", "6:0:5", "204 EOB 0 6 6"]),
    ({"multi_last": ["d.0", "d.1"]}, ["4:1:0", "5:0:4", "204 EOB 0 5 6"]),
    ({"multi_last": ["d.0", "d.*"]}, ["4:2:0", "5:1:4", "6:0:5", "204 EOB 0 6 6"]),
    ({"multi_last": ["zz"]}, ["404 No Results"]),
    ({"multi_last": ["d..1"]}, ["404 No Results"]),
    ({"multi_last": "d"}, ["408 Malformed Request"]),
    ({"multi_last": ["d.>"], "up_to_seq": 3}, ["1:1:0", "3:0:1", "204 EOB 0 3 3"]),
    ({"multi_last": ["d.>"], "up_to_time": AT_4}, ["1:1:0", "3:0:1", "204 EOB 0 3 3"]),
    (
        {"multi_last": ["d.>"], "up_to_time": "2040-01-01T00:00:00Z"},
        ["4:2:0", "5:1:4", "6:0:5", "204 EOB 0 6 6"],
    ),
    ({"multi_last": ["d.>"], "up_to_time": "2020-01-01T00:00:00Z"}, ["404 No Results"]),
    ({"multi_last": ["d.>"], "up_to_seq": 99}, ["404 No Results"]),
    ({"multi_last": ["d.>"], "up_to_seq": 1, "up_to_time": AT_4}, ["408 Bad Request"]),
    ({"multi_last": ["d.>"], "batch": 2}, ["4:2:0", "5:1:4", "204 EOB 1 5 6"]),
    ({"multi_last": ["d.>"], "max_bytes": 1}, ["4:2:0", "204 EOB 2 4 6"]),
    ({"multi_last": ["d.>"], "seq": 5}, ["5:1:0", "6:0:5", "204 EOB 0 6 6"]),
    ({"multi_last": ["d.>"], "seq": 5, "up_to_seq": 3}, ["204 EOB 0 0 3"]),
    ({"multi_last": ["d.>"], "no_hdr": True}, ["4:2:0", "5:1:4", "6:0:5", "204 EOB 0 6 6"]),
    ({"multi_last": ["d.>"], "next_by_subj": "d.1"}, ["408 Bad Request"]),
    ({"multi_last": ["d.>"], "last_by_subj": "d.1"}, ["408 Bad Request"]),
]
BY_SUBJECT = [
    (".d.1", b"", ["5"]),
    (".d.zz", b"", ["404 Message Not Found"]),
    (".d.1", b"{", ["408 Malformed Request"]),
    (".d.1", {"no_hdr": True}, ["v4"]),
    (".d.1", {"seq": 1}, ["408 Bad Request"]),
    (".d.*", b"", ["6"]),
]


@pytest.mark.parametrize(("body", "expected"), DIRECT + BATCH + MULTI, ids=str)
def test_direct_get_matches_nats_server(api, body, expected):
    assert direct(api, body) == expected


@pytest.mark.parametrize(("key", "body", "expected"), BY_SUBJECT, ids=str)
def test_direct_get_by_subject_takes_all_tokens_after_the_stream(api, key, body, expected):
    assert direct(api, body, key) == expected


def test_direct_get_puts_the_messages_own_headers_first(api):
    (answer,) = api.send("$JS.API.DIRECT.GET.D", {"seq": 3})
    assert answer.header == (
        b"NATS/1.0\r\nX: y\r\nNats-Stream: D\r\nNats-Subject: d.2\r\nNats-Sequence: 3\r\n"
        b"Nats-Time-Stamp: 2026-01-01T00:00:02Z\r\n\r\n"
    )
    assert answer.payload == b"v2"


def test_direct_get_is_silent_without_a_reply_or_where_it_is_not_allowed(api):
    assert api.core.handle("$JS.API.DIRECT.GET.D", "", b'{"seq":1}', START) == []
    assert api.core.handle("$JS.API.DIRECT.GET.NOPE", "r", b'{"seq":1}', START) == []
    api.make("E", subjects=["e"], allow_direct=False)
    assert api.core.handle("$JS.API.DIRECT.GET.E", "r", b'{"seq":1}', START) == []
    assert api.core.direct.subscriptions(api.streams["E"]) == []
    assert api.core.direct.subscriptions(api.streams["D"]) == [
        "$JS.API.DIRECT.GET.D",
        "$JS.API.DIRECT.GET.D.>",
    ]


def test_multi_last_of_more_subjects_than_allowed_is_413(api):
    api.make("M", subjects=["m.>"])
    for n in range(limits.MAX_BATCH_GET_MESSAGES + 1):
        api.commit("M", Publish(f"m.{n}", "", None, b"", api.now))
    (answer,) = api.send("$JS.API.DIRECT.GET.M", {"multi_last": ["m.>"]})
    assert answer.header == b"NATS/1.0 413 Too Many Results\r\n\r\n"


def test_incremental_multi_last_includes_concurrent_writes(api):
    stream = api.make("M", subjects=["m.>"], max_msgs_per_subject=1)
    for n in range(limits.MAX_SEARCHED_PER_STEP + 1):
        api.commit("M", Publish(f"m.{n % 5000}.{n % 1000}", "", None, b"", api.now))
    asked = {"multi_last": [f"m.*.{n}" for n in range(200)]}
    (action,) = api.core.handle("$JS.API.DIRECT.GET.M", "r", json.dumps(asked).encode(), api.now)
    assert next(action.parts) is None
    for subject in ("m.7.7", "m.new.8", "m.new.999"):
        api.commit("M", Publish(subject, "", None, b"new", api.now))
    answers = [part for part in action.parts if part is not None]
    found = [headers.parse(part.header).get("Nats-Subject") for part in answers]
    assert found[-3:] == ["m.7.7", "m.new.8", None]
    wanted = [
        name for name in stream.messages.count_by_subject() if int(name.rpartition(".")[2]) < 200
    ]
    assert sorted(found[:-1]) == sorted(wanted)


def test_multi_last_rejects_too_many_patterns(api):
    many = [f"*.{n}" for n in range(limits.MAX_PATTERNS + 1)]
    assert direct(api, {"multi_last": many}) == ["408 Bad Request"]
    assert direct(api, {"multi_last": many[1:]}) == ["5:1:0", "6:0:5", "204 EOB 0 6 6"]
    literals = [f"d.{n}" for n in range(1000)]
    assert direct(api, {"multi_last": literals})[-1] == "204 EOB 0 6 6"


def test_batch_is_read_lazily(api):
    (action,) = api.core.handle("$JS.API.DIRECT.GET.D", "r", b'{"seq":1,"batch":9}', api.now)
    first = next(action.parts)
    api.ask("STREAM.MSG.DELETE.D", {"seq": 3})
    api.commit("D", Publish("d.9", "", None, b"new", api.now))
    rest = [headers.parse(part.header) for part in action.parts]
    assert first.payload == b"v0"
    assert [one.get("Nats-Sequence") for one in rest] == ["4", "5", "6", None]
    assert rest[-1].get("Nats-Num-Pending") == "1"


def test_batch_spans_search_slices(api, monkeypatch):
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_STEP", 2)
    assert direct(api, {"seq": 1, "batch": 3}) == ["1:4:0", "3:3:1", "4:2:3", "204 EOB 2 4"]


def test_batch_without_max_bytes_stops_at_output_limit(api, monkeypatch):
    monkeypatch.setattr(limits, "MAX_PENDING_OUTPUT_BYTES", 10)
    assert direct(api, {"seq": 4, "batch": 3}) == ["4:2:0", "5:1:4", "204 EOB 1 5"]


def test_end_of_batch_counts_messages_stored_meanwhile(api):
    (action,) = api.core.handle("$JS.API.DIRECT.GET.D", "r", b'{"seq":1,"batch":9}', api.now)
    next(action.parts)
    api.commit("D", Publish("d.9", "", None, b"new", api.now))
    *_, end = action.parts
    assert headers.parse(end.header).get("Nats-Num-Pending") == "1"


MESSAGE_GET = [
    ({"seq": 1}, {"subject": "d.0", "seq": 1, "data": "djA=", "time": "2026-01-01T00:00:00Z"}),
    (
        {"seq": 3},
        {
            "subject": "d.2",
            "seq": 3,
            "hdrs": "TkFUUy8xLjANClg6IHkNCg0K",
            "data": "djI=",
            "time": "2026-01-01T00:00:02Z",
        },
    ),
    (
        {"seq": 3, "no_hdr": True},
        {"subject": "d.2", "seq": 3, "data": "djI=", "time": "2026-01-01T00:00:02Z"},
    ),
    ({"last_by_subj": "d.1"}, 5),
    ({"last_by_subj": "d.*"}, 6),
    ({"seq": 2, "next_by_subj": "d.1"}, 5),
    ({"next_by_subj": "d.>"}, 1),
    ({"start_time": "2020-01-01T00:00:00Z"}, 1),
    ({"start_time": AT_4, "next_by_subj": "d.2"}, 6),
]


@pytest.mark.parametrize(("body", "expected"), MESSAGE_GET, ids=str)
def test_message_get_finds_one_message(api, body, expected):
    answer = api.ask("STREAM.MSG.GET.D", body)
    assert answer["type"] == "io.nats.jetstream.api.v1.stream_msg_get_response"
    message = answer["message"]
    assert (message["seq"] if isinstance(expected, int) else message) == expected


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (b"", (400, 10003)),
        ({}, (400, 10003)),
        ({"seq": 2}, (404, 10037)),
        ({"seq": 99}, (404, 10037)),
        ({"last_by_subj": "nope"}, (404, 10037)),
        ({"seq": 1, "last_by_subj": "d.1"}, (400, 10003)),
        ({"last_by_subj": "d.1", "next_by_subj": "d.1"}, (400, 10003)),
        ({"seq": 1, "batch": 3}, (400, 10003)),
        ({"multi_last": ["d.>"]}, (400, 10003)),
        (b"{", (400, 10025)),
        ({"seq": "x"}, (400, 10025)),
        ({"bogus": 1}, (400, 10025)),
    ],
    ids=str,
)
def test_message_get_error_codes(api, body, expected):
    assert api.refused("STREAM.MSG.GET.D", body)[:2] == expected


def test_message_get_omits_empty_data(api):
    api.commit("D", Publish("d.e", "", None, b"", api.now))
    assert "data" not in api.ask("STREAM.MSG.GET.D", {"seq": 7})["message"]


def test_message_get_of_an_unknown_stream_is_10059(api):
    assert api.refused("STREAM.MSG.GET.NOPE", {"seq": 1}) == (404, 10059, "stream not found")


def test_non_utf8_subject_is_replaced_in_json_but_not_in_headers(api):
    api.commit("D", Publish("d.\udcff", "", None, b"v", api.now))
    (answer,) = api.send("$JS.API.STREAM.MSG.GET.D", {"seq": 7})
    assert json.loads(answer.payload)["message"]["subject"] == "d.\ufffd"
    (answer,) = api.send("$JS.API.DIRECT.GET.D", {"seq": 7})
    assert b"\r\nNats-Subject: d.\xff\r\n" in answer.header
