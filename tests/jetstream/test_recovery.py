"""A stream rebuilt from its stored records equals the original."""

from hypothesis import given, settings
from hypothesis import strategies as st

from kvcore.jetstream.stream.stream import StorageBudget, Stream
from kvcore.limits import SECOND_NS
from kvcore.node.consensus.log_store import wipe
from kvcore.storage import keys
from tests.support.stream_harness import StreamHarness


def test_log_replay_applies_limits_in_effect_at_each_message():
    harness, again = StreamHarness(max_msgs=2, discard="new"), []
    apply = harness.apply
    harness.apply = lambda command: again.append(command) or apply(command)
    for number in range(4):
        harness.put(f"s.{number}")
    harness.update(max_msgs=10, discard="new")
    harness.put("s.4")
    before = snapshot(harness.stream)
    wipe(harness.stream.gid, harness.records)
    harness.stream.wipe()
    for command in again:
        apply(command)
    assert snapshot(harness.stream) == before


subjects = st.sampled_from(["s.a", "s.b", "s.c.d"])
headers = st.fixed_dictionaries(
    {},
    optional={
        "Nats-Msg-Id": st.sampled_from(["m", "n", "o"]),
        "Nats-TTL": st.sampled_from(["1", "2", "never"]),
        "Nats-Rollup": st.sampled_from(["sub", "all"]),
        "Nats-Expected-Last-Subject-Sequence": st.sampled_from(["0", "1", "2"]),
        "KV-Operation": st.sampled_from(["DEL", "PURGE"]),
    },
)
steps = st.one_of(
    st.tuples(st.just("put"), subjects, st.binary(max_size=20), headers),
    st.tuples(st.just("put"), subjects, st.binary(max_size=20), headers),
    st.tuples(st.just("expire"), st.sampled_from([0, 0.5, 1.5])),
    st.tuples(st.just("purge"), st.sampled_from(["", "s.a", "s.*"]), st.integers(0, 2)),
    st.tuples(st.just("purge"), st.just(""), st.just(0), st.integers(0, 12)),
    st.tuples(st.just("delete"), st.integers(0, 12)),
    st.tuples(st.just("consume"), st.sampled_from(["c", "d"]), subjects),
    st.tuples(st.just("forget_consumer"), st.sampled_from(["c", "d"])),
)
yes = st.just(value=True)
configs = st.fixed_dictionaries(
    {"allow_msg_ttl": yes, "allow_rollup_hdrs": yes},
    optional={
        "max_msgs_per_subject": st.sampled_from([1, 3]),
        "max_msgs": st.sampled_from([1, 4]),
        "max_bytes": st.sampled_from([60, 200]),
        "discard": st.sampled_from(["old", "new"]),
        "max_age": st.sampled_from([SECOND_NS, 3 * SECOND_NS]),
        "subject_delete_marker_ttl": st.just(2 * SECOND_NS),
        "storage": st.sampled_from(["file", "memory"]),
        "retention": st.sampled_from(["limits", "interest"]),
        "duplicate_window": st.just(SECOND_NS // 2),
        "first_seq": st.sampled_from([1, 7]),
    },
)


def snapshot(stream: Stream) -> list[object]:
    """Return the complete state of a stream for comparison."""
    seqs = stream.messages.sequences()
    return [
        stream.state(),
        stream.config,
        stream.created,
        stream.consumers,
        stream.last_msg_id,
        stream.next_expiry(),
        seqs,
        stream.messages.list_deleted(100),
        [stream.messages.get(seq) for seq in seqs],
        stream.messages.count_by_subject(),
        [seq for chunk in stream.messages.walk_newest() for seq in chunk],
        stream._recent_ids._sequence_of,
        stream._expiry._due_at,
        stream._expiry._never,
        stream.time,
    ]


def run_script(harness: StreamHarness, script: list[tuple]) -> None:
    for method, *arguments in script:
        getattr(harness, method)(*arguments)
        left = harness.left()
        assert len(left) == len(harness.stream.messages)
        assert sum(map(harness.stream.messages.size_of, left)) == harness.stream.size_bytes
        assert left == sorted(left)
        if left:
            assert left[0] == harness.stream.first_seq


@settings(max_examples=75)
@given(configs, st.lists(steps, max_size=25))
def test_rebuilt_stream_equals_original(config, script):
    harness = StreamHarness(**config)
    run_script(harness, script)
    again = harness.reopened()
    assert snapshot(again) == snapshot(harness.stream)
    assert keys.applied_index(harness.records.get(keys.state(2))) == harness.index


@settings(max_examples=50)
@given(configs, st.lists(steps, max_size=15), st.lists(steps, max_size=15))
def test_rebuilt_stream_behaves_like_original(config, before, after):
    harness, other = StreamHarness(**config), StreamHarness(**config)
    run_script(harness, before)
    run_script(other, before)
    other.stream = Stream(2, other.stream.config, 0, other.records)
    run_script(harness, after)
    run_script(other, after)
    assert snapshot(other.stream) == snapshot(harness.stream)
    assert other.last == harness.last


@settings(max_examples=50)
@given(configs, st.lists(steps, max_size=25))
def test_two_replicas_that_apply_one_log_are_equal(config, script):
    one, two = StreamHarness(**config), StreamHarness(**config)
    run_script(one, script)
    run_script(two, script)
    mine, theirs = (list(harness.storage.scan(b"", b"\xff")) for harness in (one, two))
    assert mine == theirs


@settings(max_examples=50)
@given(configs, st.lists(steps, max_size=25))
def test_store_holds_only_live_records(config, script):
    """Removed messages, expired message IDs and deleted consumers leave no records."""
    harness = StreamHarness(**config)
    run_script(harness, script)
    stored = [keys.number(key) for key, _ in harness.storage.scan(*keys.messages(2))]
    assert stored == harness.left()
    assert len(list(harness.storage.scan(*keys.dedups(2)))) == len(harness.stream._recent_ids)
    assert len(list(harness.storage.scan(*keys.consumers(2)))) == len(harness.stream.consumers)


@settings(max_examples=50)
@given(configs, st.lists(steps, max_size=25))
def test_one_command_expires_all_due_messages(config, script):
    """Otherwise the leader would propose the same expiry forever."""
    harness = StreamHarness(**config)
    run_script(harness, script)
    harness.expire(1)
    due = harness.stream.next_expiry()
    assert due is None or due > harness.now


@settings(max_examples=50)
@given(configs, st.lists(steps, max_size=25))
def test_storage_budget_tracks_stream_size(config, script):
    budget = StorageBudget(limit=10**9)
    harness = StreamHarness(budget=budget, **config)
    run_script(harness, script)
    assert budget.used == harness.stream.size_bytes
    harness.stream.release()
    assert budget.used == 0


def test_update_survives_a_restart():
    harness = StreamHarness()
    harness.update(max_msgs=5, description="new")
    assert harness.reopened().config == harness.stream.config
