"""Publishing: acks, conditional headers, deduplication and the order of validation."""

import pytest

from kvcore.jetstream.commands import Publish
from kvcore.jetstream.stream.stream import StorageBudget
from kvcore.limits import SECOND_NS
from tests.support.stream_harness import START, StreamHarness

SUBJECT_SEQ = "Nats-Expected-Last-Subject-Sequence"


def test_ack_bytes_match_nats_server():
    harness = StreamHarness()
    harness.put("s.a")
    assert harness.last.payload == b'{"stream":"S","seq":1}'
    assert (harness.last.reply, harness.last.stored, harness.last.subject) == ("inbox", 1, "s.a")


def test_duplicate_ack_bytes_match_nats_server():
    harness = StreamHarness()
    harness.put("s.a", headers={"Nats-Msg-Id": "m"})
    harness.put("s.b", headers={"Nats-Msg-Id": "m"})
    assert harness.last.payload == b'{"stream":"S","seq":1,"duplicate": true}'
    assert (harness.last.stored, harness.left()) == (0, [1])


def test_error_bytes_match_nats_server():
    harness = StreamHarness()
    harness.put("s.a", headers={"Nats-Expected-Last-Msg-Id": "<x>"})
    assert harness.last.payload == (
        b'{"error":{"code":400,"err_code":10070,"description":"wrong last msg ID: "},'
        b'"stream":"S","seq":0}'
    )


def test_error_escapes_html_like_go():
    harness = StreamHarness(allow_rollup_hdrs=True)
    harness.put("s.a", headers={"Nats-Rollup": "a<b"})
    assert rb'"rollup value invalid: \"a\u003cb\""' in harness.last.payload


def test_no_ack_stream_sends_no_reply():
    harness = StreamHarness(no_ack=True)
    harness.apply(Publish("s.a", "inbox", None, b"v", START))
    assert (harness.last.reply, harness.last.payload, harness.last.stored) == ("", b"", 1)


def test_publish_without_reply_is_stored():
    harness = StreamHarness()
    harness.apply(Publish("s.a", "", None, b"v", START))
    assert harness.left() == [1]


def test_headers_and_payload_come_back_verbatim():
    harness = StreamHarness()
    block = b"NATS/1.0\r\nB:  two\r\nA: \xff\r\n\r\n"
    harness.apply(Publish("s.\udcfe", "", block, b"\x00\xff", START))
    message = harness.stream.messages.get(1)
    assert message == (1, "s.\udcfe", block, b"\x00\xff", START)


def test_zero_length_header_block_is_none():
    harness = StreamHarness()
    harness.apply(Publish("s.a", "", b"", b"v", START))
    assert harness.stream.messages.get(1).header is None


def test_rollup_with_a_wildcard_replaces_every_subject_that_it_matches():
    harness = StreamHarness(allow_rollup_hdrs=True)

    def left():
        return {seq: harness.stream.messages.get(seq).subject for seq in harness.left()}

    for subject in ("s.a", "s.b", "s.a", "s.c.d"):
        harness.put(subject)
    assert harness.put("s.*", headers={"Nats-Rollup": "sub"})["seq"] == 5
    assert left() == {4: "s.c.d", 5: "s.*"}
    assert harness.put("s.*")["seq"] == 6
    assert harness.put("s.>", headers={"Nats-Rollup": "sub"})["seq"] == 7
    assert left() == {7: "s.>"}


def test_second_create_fails_with_current_revision():
    harness = StreamHarness(max_msgs_per_subject=1)
    assert harness.put("s.a", headers={SUBJECT_SEQ: "0"})["seq"] == 1
    assert harness.error("s.a", {SUBJECT_SEQ: "0"}) == "400/10071 wrong last sequence: 1"


def test_update_with_stale_revision_is_rejected_with_10071():
    harness = StreamHarness(max_msgs_per_subject=1)
    harness.put("s.a")
    harness.put("s.a", headers={SUBJECT_SEQ: "1"})
    assert harness.error("s.a", {SUBJECT_SEQ: "1"}) == "400/10071 wrong last sequence: 2"


def test_create_after_purge_of_the_marker_succeeds():
    harness = StreamHarness(max_msgs_per_subject=1)
    harness.put("s.a", b"", {"KV-Operation": "DEL"})
    assert harness.error("s.a", {SUBJECT_SEQ: "0"}) == "400/10071 wrong last sequence: 1"
    harness.purge("s.a")
    assert harness.put("s.a", headers={SUBJECT_SEQ: "0"})["seq"] == 2


@pytest.mark.parametrize("value", ["abc", "-1", "1.0", "1" * 30])
def test_invalid_expected_sequence_never_matches(value):
    harness = StreamHarness()
    harness.put("s.a")
    assert harness.error("s.a", {SUBJECT_SEQ: value}) == "400/10071 wrong last sequence: 1"


def test_empty_expected_sequence_is_ignored():
    harness = StreamHarness()
    harness.put("s.a")
    assert harness.put("s.a", headers={SUBJECT_SEQ: ""})["seq"] == 2


def test_condition_can_name_another_subject_or_pattern():
    harness = StreamHarness()
    harness.put("s.a")
    other = {SUBJECT_SEQ: "1", f"{SUBJECT_SEQ}-Subject": "s.a"}
    assert harness.put("s.b", headers=other)["seq"] == 2
    pattern = {SUBJECT_SEQ: "1", f"{SUBJECT_SEQ}-Subject": "s.*"}
    assert harness.error("s.c", pattern) == "400/10071 wrong last sequence: 2"


def test_expected_subject_requires_expected_sequence():
    assert StreamHarness().error("s.b", {f"{SUBJECT_SEQ}-Subject": "s.a"}) == (
        "400/10193 missing sequence for expected last sequence per subject"
    )


def test_expected_last_sequence_header():
    harness = StreamHarness()
    harness.put("s.a")
    assert harness.error("s.b", {"Nats-Expected-Last-Sequence": "0"}) == (
        "400/10071 wrong last sequence: 1"
    )
    assert harness.put("s.b", headers={"Nats-Expected-Last-Sequence": "1"})["seq"] == 2


def test_expected_last_msg_id_header():
    harness = StreamHarness()
    harness.put("s.a", headers={"Nats-Msg-Id": "one"})
    assert harness.put("s.a", headers={"Nats-Expected-Last-Msg-Id": "one"})["seq"] == 2
    assert harness.error("s.a", {"Nats-Expected-Last-Msg-Id": "one"}) == (
        "400/10070 wrong last msg ID: "
    )


def test_rejects_wrong_expected_stream():
    assert StreamHarness().error("s.a", {"Nats-Expected-Stream": "T"}) == (
        "400/10060 expected stream does not match"
    )


def test_message_id_is_forgotten_after_the_window():
    harness = StreamHarness(duplicate_window=SECOND_NS)
    harness.put("s.a", headers={"Nats-Msg-Id": "m"})
    harness.now += SECOND_NS - 1
    assert harness.put("s.a", headers={"Nats-Msg-Id": "m"})["duplicate"] is True
    harness.now += 1
    assert harness.put("s.a", headers={"Nats-Msg-Id": "m"}) == {"stream": "S", "seq": 2}


def test_deduplication_outlives_message():
    harness = StreamHarness(max_msgs_per_subject=1)
    harness.put("s.a", headers={"Nats-Msg-Id": "m"})
    harness.put("s.a")
    harness.purge()
    assert harness.put("s.a", headers={"Nats-Msg-Id": "m"})["seq"] == 1
    again = harness.reopened()
    command = Publish("s.a", "r", b"NATS/1.0\r\nNats-Msg-Id: m\r\n\r\n", b"", harness.now)
    assert b'"duplicate": true' in again.apply(command, 9).payload


def test_timestamps_are_monotonic():
    harness = StreamHarness()
    harness.put("s.a")
    harness.now -= 5
    harness.put("s.b")
    assert harness.stream.messages.get(2).time == START


def test_rollup_keeps_the_new_message_and_drops_the_subjects_older_ones():
    harness = StreamHarness(allow_rollup_hdrs=True)
    for subject in ("s.a", "s.b", "s.a"):
        harness.put(subject)
    harness.put("s.a", headers={"Nats-Rollup": "sub"})
    assert (harness.left(), harness.last.removed) == ([2, 4], [1, 3])
    harness.put("s.c", headers={"Nats-Rollup": "ALL"})
    assert harness.left() == [5]


@pytest.mark.parametrize("fields", [{}, {"deny_purge": True}])
def test_rollup_needs_permission(fields):
    assert (
        StreamHarness(**fields).error("s.a", {"Nats-Rollup": "sub"})
        == "500/10111 rollup not permitted"
    )


def test_sizes_count_the_headers():
    harness = StreamHarness(max_msg_size=30)
    assert harness.put("s.a", b"x" * 30)["seq"] == 1
    too_large = "400/10054 message size exceeds maximum allowed"
    assert harness.error("s.a", payload=b"x" * 31) == too_large
    assert harness.error("s.a", {"K": "v" * 14}, b"x") == too_large  # 30 bytes of header


def test_header_of_64_kib_is_rejected():
    refusal = "400/10097 header size exceeds maximum allowed of 64k"
    assert StreamHarness().error("s.a", {"K": "v" * (64 * 1024)}) == refusal
    assert StreamHarness().put("s.a", headers={"K": "v" * (64 * 1024 - 18)})["seq"] == 1


@pytest.mark.parametrize(
    ("key", "refusal"),
    [
        ("Nats-Incr", "400/10168 message counters is disabled"),
        ("Nats-Schedule", "400/10188 message schedules is disabled"),
        ("Nats-Batch-Id", "400/10174 atomic publish is disabled"),
        ("Nats-Stream-Source", "400/10227 message stream source header is not allowed"),
    ],
)
def test_rejects_headers_of_disabled_features(key, refusal):
    assert StreamHarness().error("s.a", {key: "1"}) == refusal


@pytest.mark.parametrize(
    ("key", "code"), [("Nats-Batch-Id", 10174), ("Nats-Incr", 10168), ("Nats-Schedule", 10071)]
)
def test_order_of_disabled_feature_and_wrong_revision_matches_nats_server(key, code):
    assert StreamHarness().error("s.a", {key: "1", SUBJECT_SEQ: "9"}).startswith(f"400/{code} ")


def test_rejects_publish_over_storage_budget():
    harness = StreamHarness(budget=StorageBudget(limit=50))
    harness.put("s.a", b"x" * 100)
    assert harness.error("s.b") == "503/10023 insufficient resources"
    harness.purge()
    assert harness.put("s.b")["seq"] == 2


def test_smaller_budget_does_not_affect_log_replay():
    harness = StreamHarness(budget=StorageBudget(limit=0))
    harness.stream.apply(Publish("s.a", "", None, b"x", START), 1)
    assert harness.stream.apply(Publish("s.a", "", None, b"x", START), 2).stored == 2


def test_reports_only_first_failing_check():
    """Each header adds a failure that is checked before all previous ones."""
    sealed = StreamHarness(max_msg_size=200)
    sealed.put("s.a", headers={"Nats-Msg-Id": "known"})
    headers = {"Nats-Rollup": "sub"}
    steps = [
        ("Nats-Expected-Last-Msg-Id", "x", 10070),
        ("Nats-Expected-Last-Sequence", "7", 10071),
        (SUBJECT_SEQ, "8", 10071),
        ("Nats-TTL", "1", 10166),
        ("Nats-Expected-Stream", "T", 10060),
    ]
    assert sealed.put("s.a", headers=headers)["error"]["err_code"] == 10111
    for key, value, err_code in steps:
        headers[key] = value
        assert sealed.put("s.a", headers=headers)["error"]["err_code"] == err_code
    assert sealed.put("s.a", b"x" * 300, headers)["error"]["err_code"] == 10054
    sealed.update(max_msg_size=200, sealed=True)
    assert sealed.put("s.a", b"x" * 300, headers)["error"]["err_code"] == 10109


def test_duplicate_check_precedes_last_id_and_rollup_checks():
    harness = StreamHarness()
    harness.put("s.a", headers={"Nats-Msg-Id": "m"})
    again = {"Nats-Msg-Id": "m", "Nats-Expected-Last-Msg-Id": "x", "Nats-Rollup": "sub"}
    assert harness.put("s.a", headers=again)["duplicate"] is True


def test_duplicate_check_follows_sequence_checks():
    harness = StreamHarness()
    harness.put("s.a", headers={"Nats-Msg-Id": "m"})
    again = {"Nats-Msg-Id": "m", "Nats-Expected-Last-Sequence": "0"}
    assert harness.error("s.a", again) == "400/10071 wrong last sequence: 1"


def test_header_keys_are_case_sensitive_and_the_first_one_counts():
    harness = StreamHarness()
    harness.put("s.a")
    assert harness.put("s.a", headers={SUBJECT_SEQ.lower(): "7"})["seq"] == 2
    twice = f"NATS/1.0\r\n{SUBJECT_SEQ}: 2\r\n{SUBJECT_SEQ}: 9\r\n\r\n".encode()
    assert harness.apply(Publish("s.a", "r", twice, b"", START)).stored == 3
