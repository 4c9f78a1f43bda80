"""Wildcard searches skip groups of subjects, and still agree with matching every message."""

from itertools import chain
from random import Random

import pytest

from kvcore import limits
from kvcore.jetstream.stream import messages as messages_module
from kvcore.jetstream.stream import skip_scan
from kvcore.jetstream.stream.messages import Messages
from kvcore.nats.subject import matches
from kvcore.storage import ordered
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.overlay import Overlay
from tests.support.seeds import seeds

# "-" and "/" sort just before and after the dot. In a stored subject, a wildcard is a plain token.
TOKENS = ("a", "a-", "a/", "ab", "a*", "a>", "/", "\U0010ffff", "*", ">")


def build(subjects) -> Messages:
    messages = Messages(2, Overlay(MemoryStorage()), in_file=True)
    for subject in subjects:
        messages.append(subject, None, b"", 0)
    return messages


def draw_subject(rng: Random) -> str:
    return ".".join(rng.choices(TOKENS[: rng.choice((2, 4, 10))], k=rng.randint(1, 4)))


def draw_filters(rng: Random) -> list[str]:
    """Draw literals and patterns, some with `>` in the middle, where it ends the pattern."""
    return [
        ".".join(rng.choice(("*", token)) for token in draw_subject(rng).split("."))
        + rng.choice(("", "", ".>"))
        for _ in range(rng.choice((1, 1, 2, 4)))
    ]


def match_every_message(messages: Messages, filters: list[str]) -> dict[int, str]:
    return {
        seq: subject
        for seq in range(1, messages.last_seq + 1)
        if (subject := messages.subject_of(seq)) and any(matches(f, subject) for f in filters)
    }


def list_newest(found: dict[int, str]) -> list[int]:
    return sorted({subject: seq for seq, subject in found.items()}.values())


@pytest.fixture(params=seeds(12, soak=1000))
def rng(request, monkeypatch) -> Random:
    """A seeded generator. It also lowers the thresholds, so that small streams reach them."""
    rng = Random(request.param)
    monkeypatch.setattr(skip_scan, "MIN_GROUP_SUBJECTS", rng.choice((1, 2, 5)))
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_STEP", rng.choice((12, 60, 4096)))
    monkeypatch.setattr(messages_module, "MAX_PROBES", 2)
    monkeypatch.setattr(ordered, "CHUNK_KEYS", 8)
    return rng


def test_searches_agree_with_matching_every_message(rng):
    messages = build(draw_subject(rng) for _ in range(400))
    for _ in range(30):
        filters, at = draw_filters(rng), rng.randint(0, messages.last_seq + 2)
        found = match_every_message(messages, filters)
        later = [seq for seq in found if seq >= at]
        assert messages.sequences(filters, at) == later
        assert messages.next_seq(filters, at) == min(later, default=0)
        assert list(chain(*messages.walk_newest(filters))) == list_newest(found)
        assert sorted(chain(*messages.walk_matching(filters))) == sorted(set(found.values()))

        first = match_every_message(messages, filters[:1])
        assert messages.last_matching(filters[0]) == max(first, default=0)
        assert messages.matching(filters[:1]) == sorted(set(first.values()))

        assert messages.remove_below(filters, at) == [seq for seq in found if seq < at]
        while len(messages) < 400:
            messages.append(draw_subject(rng), None, b"", 0)


@pytest.mark.parametrize("has_history", [False, True])
def test_search_during_writes_returns_surviving_initial_messages(rng, has_history):
    messages = build(())

    def put():
        subject = draw_subject(rng)
        if not has_history and (seq := messages.last_for(subject)):
            messages.remove(seq)
        messages.append(subject, None, b"", 0)

    for _ in range(400):
        put()
    for _ in range(30):
        filters = draw_filters(rng)
        initial = match_every_message(messages, filters)
        walk, expected = rng.choice(
            [(messages.walk, list(initial)), (messages.walk_newest, list_newest(initial))]
        )
        found = []
        for chunk in walk(filters):
            assert messages.select_stored(chunk) == list(chunk)
            found += chunk
            put()
            if (seq := rng.choice([0, *expected])) in messages and not has_history:
                messages.remove(seq)
        assert messages.select_stored(found) == messages.select_stored(expected)


@pytest.fixture(scope="module")
def large_stream() -> Messages:
    """Ten large groups of subjects, after some that are in no group."""
    loose = (f"b.flag{number}" for number in range(50))
    return build(chain(loose, (f"b.g{n % 10}.k{n}.x" for n in range(10_000))))


@pytest.mark.parametrize(
    ("filters", "match_count"),
    [
        (["b.*.k5.x"], 1),
        (["*.*.k5.*"], 1),
        (["b.*.k5.>"], 1),
        (["b.*.none"], 0),
        (["b.*"], 50),
        (["b.*.k5.x", "b.*.k6.>", "b.flag7"], 3),
    ],
)
def test_wildcard_skips_large_groups(large_stream, filters, match_count):
    before = large_stream.scanned_count
    assert len(large_stream.sequences(filters)) == match_count
    assert large_stream.scanned_count - before < 500
    assert len(large_stream.find_candidates(filters)) < 200


def test_search_of_the_newest_messages_makes_no_seeks(large_stream):
    before = large_stream.scanned_count
    assert large_stream.sequences(["b.*.k5.x"], large_stream.last_seq - 9) == []
    assert large_stream.scanned_count - before == 10


@pytest.mark.parametrize("filter_count", [1, 100])
def test_small_groups_cost_few_seeks_and_one_pass(monkeypatch, filter_count):
    messages = build(f"u{number}.name" for number in range(10_000))
    block_sizes, first = [], ordered.SortedKeys.first

    def counted(self, start, end, count):
        block_sizes.append(count)
        return first(self, start, end, count)

    monkeypatch.setattr(ordered.SortedKeys, "first", counted)
    assert messages.sequences([f"*.k{number}" for number in range(filter_count)]) == []
    assert len(block_sizes) < 30 + filter_count
    assert sum(block_sizes) <= 10_000 + filter_count


def test_seeks_count_toward_the_limit_of_a_step(large_stream, monkeypatch):
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_STEP", 20)
    before = large_stream.scanned_count
    assert next(large_stream.walk(["b.*.k9999.x"])) == []
    assert 20 < large_stream.scanned_count - before <= 2 * 20, "the seeks, then one chunk"


@pytest.mark.parametrize("token", ["*", "a"])
def test_filter_with_thousands_of_tokens(token):
    messages = build("a." * 2000 + f"k{number}" for number in range(200))
    assert messages.sequences(["*." + f"{token}." * 1999 + "k5"]) == [6]
    assert messages.sequences(["*." + f"{token}." * 20_000 + "k5"]) == []
