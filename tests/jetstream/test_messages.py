"""The message index, compared with a linear scan of a list."""

from itertools import chain
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from kvcore import limits
from kvcore.jetstream.stream.messages import Messages
from kvcore.nats import subject as subjects
from kvcore.nats.subject import compile_matcher
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.overlay import Overlay

names = st.sampled_from(["k.a", "k.b", "k.a.b", "k.b.a", "l", "k", "k.*"])
filters = st.lists(
    st.sampled_from(["k.a", "k.*", "k.>", ">", "*", "k.*.b", "l", "none", "k.*.a", "*.b"]),
    max_size=4,
).map(tuple)
steps = st.lists(
    st.one_of(
        st.tuples(st.just("append"), names, st.integers(0, 3)),
        st.tuples(st.just("append"), names, st.integers(0, 3)),
        st.tuples(st.just("remove"), st.integers(1, 30)),
        st.tuples(st.just("remove_below"), filters, st.integers(1, 30)),
        st.tuples(st.just("skip_to"), st.integers(1, 3)),
        st.tuples(st.just("clear"), st.integers(1, 3)),
    ),
    max_size=30,
)


def build(script) -> tuple[Messages, list[tuple[int, str, int]]]:
    messages = Messages(2, Overlay(MemoryStorage()), in_file=True)
    model: list[tuple[int, str, int]] = []
    time = 0
    for operation, *arguments in script:
        if operation == "append":
            time += arguments[1]
            model.append((messages.last_seq + 1, arguments[0], time))
            messages.append(arguments[0], None, b"", time)
        elif operation == "remove" and arguments[0] in messages:
            messages.remove(arguments[0])
            model = [entry for entry in model if entry[0] != arguments[0]]
        elif operation == "remove_below":
            gone = [e for e in model if e[0] < arguments[1] and matches_any(arguments[0], e[1])]
            assert messages.remove_below(*arguments) == [entry[0] for entry in gone]
            model = [entry for entry in model if entry not in gone]
        elif operation == "skip_to":
            messages.skip_to(messages.last_seq + arguments[0])
        elif operation == "clear":
            assert messages.clear(messages.last_seq + arguments[0]) == [e[0] for e in model]
            model = []
    return messages, model


def apply_step(messages: Messages, step) -> None:
    """Carry out one step of a script."""
    operation, *arguments = step
    match operation:
        case "append":
            messages.append(arguments[0], None, b"", 100)
        case "remove" if arguments[0] in messages:
            messages.remove(arguments[0])
        case "remove_below":
            messages.remove_below(*arguments)
        case "clear":
            messages.clear(messages.last_seq + arguments[0])


def matches_any(patterns: tuple[str, ...], subject: str) -> bool:
    return not patterns or any(subjects.matches(pattern, subject) for pattern in patterns)


@patch("kvcore.jetstream.stream.messages.MAX_PROBES", 2)  # so that some probes miss
@settings(max_examples=100)
@given(steps, filters, st.integers(0, 35))
def test_index_queries_agree_with_linear_scan(script, patterns, at):
    messages, model = build(script)
    found = [(seq, subject) for seq, subject, _ in model if matches_any(patterns, subject)]
    assert messages.sequences(patterns, at) == [seq for seq, _ in found if seq >= at]
    assert messages.next_seq(patterns, at) == min((s for s, _ in found if s >= at), default=0)
    assert list(chain(*messages.walk_newest(patterns))) == sorted(
        {sub: s for s, sub in found}.values()
    )
    until = {subject: seq for seq, subject in found if seq <= at}
    assert list(chain(*messages.walk_newest(patterns, at))) == sorted(until.values())
    totals: dict[str, int] = {}
    for _, subject in found:
        totals[subject] = totals.get(subject, 0) + 1
    assert messages.count_by_subject(patterns) == totals
    assert messages.seq_at_time(at) == next(
        (seq for seq, _, time in model if time >= at), messages.last_seq + 1
    )
    assert len(messages) == len(model)
    for pattern in patterns:
        last = max((s for s, subject, _ in model if matches_any((pattern,), subject)), default=0)
        assert messages.last_matching(pattern) == last


@given(filters, names)
def test_compiled_filter_agrees_with_subject_matching(patterns, subject):
    assert compile_matcher(patterns)(subject) == matches_any(patterns, subject)


def test_indexes_share_subject_string():
    """One string and one integer are shared by both dicts."""
    messages = Messages(2, Overlay(MemoryStorage()), in_file=True)
    messages.append("k." + "x" * 50, None, b"", 1)
    messages.append("k." + "x" * 50, None, b"", 1)
    messages.remove(1)
    (subject,) = messages._sequences_of
    assert messages._subject_of[2] is subject


@pytest.fixture
def small_slices(monkeypatch):
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_STEP", 2)


@settings(max_examples=100, suppress_health_check=list(HealthCheck))
@given(steps, filters, st.integers(0, 35), steps)
@example(
    script=[("append", subject, 0) for subject in ("k.a", "k.a", "k", "k.*")],
    patterns=(),
    at=5,
    meanwhile=[("append", "k.a", 0)],
)
@example(
    script=[("append", subject, 0) for subject in ("k.a", "k.b", *["l"] * 30)],
    patterns=("k.a", "k.b"),
    at=0,
    meanwhile=[("append", "k.b", 0)],
)
def test_incremental_search_returns_surviving_initial_messages(
    small_slices, script, patterns, at, meanwhile
):
    """Messages added or removed between search steps are not returned."""
    _, model = build(script)
    frozen = [(seq, subject) for seq, subject, _ in model if matches_any(patterns, subject)]
    until = {subject: seq for seq, subject in frozen if seq <= at}
    expected = ([seq for seq, _ in frozen if seq >= at], sorted(until.values()))
    for number in range(2):
        messages, _ = build(script)
        walk = (messages.walk, messages.walk_newest)[number](patterns, at)
        found, gone, changes = [], [], iter(meanwhile)
        for part in walk:
            found += part
            there = list(messages._subject_of)
            apply_step(messages, next(changes, ("none",)))
            gone += [seq for seq in there if seq not in messages and seq not in found]
        assert found == [seq for seq in expected[number] if seq not in gone]


@pytest.mark.parametrize("gap", range(6))
def test_next_seq_crosses_a_gap_of_any_length(small_slices, gap):
    messages, model = build([("append", "k", 0), ("skip_to", gap + 1)] * 3)
    assert messages.next_seq((), 2) == model[1][0]


def test_next_seq_finds_match_beyond_probe_and_first_slice(small_slices, monkeypatch):
    monkeypatch.setattr("kvcore.jetstream.stream.messages.MAX_PROBES", 2)
    messages, _ = build([("append", f"k.{key}", 0) for key in "aaaab"])
    assert messages.next_seq(("*.b",)) == 5


def test_removes_short_prefix_of_stream_with_many_subjects():
    messages, _ = build([("append", f"k.{number}", 0) for number in range(20)])
    assert messages.remove_below(("k.*",), 3) == [1, 2]


def test_deleted_list_is_capped_across_gaps():
    messages, _ = build([("append", "k", 0), ("skip_to", 3)] * 3)
    assert messages.list_deleted(3) == [2, 3, 5]
