"""Stream time across replicas, and message timestamps when the wall clock changes."""

import pytest

from kvcore.jetstream.clocks import Clock, StreamClock, decode_dates
from kvcore.jetstream.commands import SetDate
from kvcore.limits import HOUR_NS, MILLISECOND_NS, MINUTE_NS, SECOND_NS
from kvcore.storage import keys
from tests.support.stream_harness import START, StreamHarness


@pytest.fixture
def clock():
    return Clock(START)


@pytest.fixture
def stream():
    """Return a stream whose wall clock was set back an hour between messages."""
    stream = StreamHarness(allow_msg_ttl=True, max_age=10 * SECOND_NS)
    stream.put("s.1")
    stream.now += SECOND_NS
    stream.put("s.2", headers={"Nats-TTL": "3"})
    stream.apply(SetDate(stream.now - HOUR_NS, stream.now))
    stream.now += SECOND_NS
    stream.put("s.3")
    stream.put("s.4", headers={"Nats-TTL": "3"})
    return stream


def test_replica_continues_from_leader_time(clock):
    here = StreamClock(clock)
    here.follow(START + HOUR_NS)
    clock.now += 10 * SECOND_NS
    assert here.now(START + HOUR_NS) == START + HOUR_NS + 10 * SECOND_NS
    assert here.local(START + HOUR_NS + 15 * SECOND_NS) == clock.now + 5 * SECOND_NS


def test_delayed_command_does_not_rewind_stream_time(clock):
    here = StreamClock(clock)
    here.follow(START)
    clock.now += HOUR_NS
    here.follow(START + SECOND_NS)
    lag = clock.now - here.now(START)
    assert 0 <= lag <= HOUR_NS // 1000  # the estimate allows for a drift of 0.1%


def test_replica_whose_clock_runs_too_fast_follows_the_leader(clock):
    here = StreamClock(clock)
    for hour in range(100):
        clock.now = START + hour * (HOUR_NS + SECOND_NS)  # it gains a second an hour
        here.follow(START + hour * HOUR_NS)
    assert here.now(START) == START + 99 * HOUR_NS


@pytest.mark.parametrize(("by", "is_small"), [(400, True), (-400, True), (600, False)])
def test_leader_adopts_its_wall_clock_when_skew_is_small(clock, by, is_small):
    here = StreamClock(clock)
    here.follow(START)
    clock.ahead = by * MILLISECOND_NS
    assert here.align_with_wall_clock(0, 0) is not is_small
    assert here.now(0) == (START + by * MILLISECOND_NS if is_small else START)


@pytest.mark.parametrize(("last", "now"), [(START - HOUR_NS, START), (START + HOUR_NS, None)])
def test_wall_clock_is_fallback_but_never_rewinds_stream_time(clock, last, now):
    here = StreamClock(clock)
    assert here.align_with_wall_clock(last, 0) is (now is None)
    assert here.now(last) == (now or last)


def test_wall_clock_change_preserves_message_age(stream):
    assert [stream.stream.messages.get(seq).time - START for seq in (2, 3)] == [
        SECOND_NS,
        2 * SECOND_NS - HOUR_NS,
    ]
    assert [stream.expire(1).removed, stream.expire(1).removed] == [[], [2]]
    assert stream.expire(1).removed == [4]
    assert stream.expire(5).removed == [1]
    assert stream.stream.next_expiry() == START + 12 * SECOND_NS


def test_restart_preserves_expiry_and_wall_clock_offset(stream):
    again = stream.reopened()
    assert again.next_expiry() == stream.stream.next_expiry() == START + 4 * SECOND_NS
    assert again.date_ahead == stream.stream.date_ahead == -HOUR_NS


def test_lookup_by_timestamp_works_after_clock_is_set_back(stream):
    find = stream.stream.messages.seq_at_time
    assert [find(START - HOUR_NS), find(START), find(START + 1), find(START + MINUTE_NS)] == [
        1,
        1,
        2,
        5,
    ]


def test_unused_wall_clock_offsets_are_pruned(stream):
    for hours in range(5):
        stream.now += SECOND_NS
        stream.put("s.x")
        stream.apply(SetDate(stream.now + hours * HOUR_NS, stream.now))
    stream.purge(seq=stream.stream.last_seq)
    stream.apply(SetDate(stream.now + 9 * HOUR_NS, stream.now))
    record = stream.storage.get(keys.state(2) + b"d")
    assert decode_dates(record) == [(9, 3 * HOUR_NS), (10, 9 * HOUR_NS)]


def test_ignores_wall_clock_change_within_skew_tolerance(stream):
    before = stream.storage.get(keys.state(2) + b"d")
    stream.apply(SetDate(stream.now - HOUR_NS + 400 * MILLISECOND_NS, stream.now))
    assert stream.storage.get(keys.state(2) + b"d") == before
