"""The subscription tree returns the same matches as testing each pattern separately."""

from dataclasses import dataclass
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcore import limits
from kvcore.nats.interest import Interest
from kvcore.nats.subject import matches


@dataclass(eq=False)
class FakeSubscriber:
    subject: str
    queue: str = ""


def interest(*subscribers: FakeSubscriber) -> Interest[FakeSubscriber]:
    tree: Interest[FakeSubscriber] = Interest()
    for subscriber in subscribers:
        tree.insert(subscriber)
    return tree


def test_match_separates_plain_subscribers_and_queue_groups() -> None:
    plain, first, second, other = (
        FakeSubscriber("a.b"),
        FakeSubscriber("a.*", "q"),
        FakeSubscriber("a.b", "q"),
        FakeSubscriber(">", "r"),
    )
    result = interest(plain, first, second, other).match("a.b")
    assert result.plain == (plain,)
    assert result.queues == ((other,), (second, first))


def test_wildcard_in_published_subject_is_literal() -> None:
    star, tail, literal = FakeSubscriber("a.*"), FakeSubscriber("a.>"), FakeSubscriber("a.b")
    tree = interest(star, tail, literal)
    assert tree.match("a.*").plain == (tail, star)
    assert tree.match("a.>").plain == (tail, star)


def test_subject_with_empty_token_matches_nothing() -> None:
    tree = interest(FakeSubscriber(">"), FakeSubscriber("a.*"), FakeSubscriber("a.*.b"))
    assert not any(tree.match(subject) for subject in ("", "a.", ".a", "a..b"))


def test_insert_and_remove_invalidate_cache() -> None:
    tree = interest()
    assert not tree.match("a.b")
    literal, wild = FakeSubscriber("a.b"), FakeSubscriber("*.b")
    tree.insert(literal)
    assert tree.match("a.b").plain == (literal,)
    tree.insert(wild)
    assert tree.match("a.b").plain == (literal, wild)
    tree.remove(literal)
    assert tree.match("a.b").plain == (wild,)
    tree.remove(wild)
    assert not tree.match("a.b")
    assert len(tree) == 0


def test_removing_last_subscriber_prunes_tree() -> None:
    subscribers = [
        FakeSubscriber("a.b.c"),
        FakeSubscriber("a.b"),
        FakeSubscriber("a.*", "q"),
        FakeSubscriber(">"),
    ]
    tree = interest(*subscribers)
    for subscriber in subscribers:
        tree.remove(subscriber)
    assert tree._root.is_empty()


def test_cache_is_bounded() -> None:
    tree = interest(FakeSubscriber("a.*"))
    for number in range(limits.MAX_CACHED_SUBJECTS + 10):
        assert tree.match(f"a.{number}")
    for number in range(limits.MAX_CACHED_SUBJECTS + 10):
        assert tree.match(f"a.{number}.x") == tree.match(f"b.{number}.x")
    assert len(tree._cache) + len(tree._by_stem) <= limits.MAX_CACHED_SUBJECTS


def test_subjects_differing_in_unsubscribed_last_token_share_cache_entry() -> None:
    inbox, bucket = FakeSubscriber("_INBOX.x.*"), FakeSubscriber("$KV.b.>")
    tree = interest(inbox, bucket)
    assert all(tree.match(f"_INBOX.x.{number}").plain == (inbox,) for number in range(100))
    assert all(tree.match(f"$KV.b.k{number}").plain == (bucket,) for number in range(100))
    assert len(tree._by_stem) == 2
    assert not tree._cache


def test_literal_subscription_invalidates_shared_cache_entry() -> None:
    wild, literal = FakeSubscriber("a.*"), FakeSubscriber("a.b")
    tree = interest(wild)
    assert tree.match("a.b").plain == tree.match("a.c").plain == (wild,)
    tree.insert(literal)
    assert set(tree.match("a.b").plain) == {wild, literal}
    assert tree.match("a.c").plain == (wild,)
    tree.remove(literal)
    assert tree.match("a.b").plain == (wild,)


def test_cache_distinguishes_leading_and_trailing_dots() -> None:
    tree = interest(FakeSubscriber("*"))
    assert tree.match("b").plain
    assert not tree.match(".b")
    assert not tree.match("b.")


def test_subject_of_two_thousand_tokens_does_not_exhaust_the_stack() -> None:
    deep, open_end = FakeSubscriber(".".join("a" * 2000)), FakeSubscriber(".".join("*" * 2000))
    tree = interest(deep, open_end)
    assert tree.match(deep.subject).plain == (deep, open_end)
    tree.remove(deep)
    tree.remove(open_end)


WORD = st.sampled_from(["a", "b", "*"])
PATTERN = st.builds(
    lambda words, tail: ".".join(words + tail),
    st.lists(WORD, min_size=1, max_size=3),
    st.sampled_from([[], [">"]]),
)
STEP = st.tuples(st.sampled_from(["add", "drop", "ask"]), PATTERN, st.sampled_from(["", "q", "r"]))


@given(st.lists(STEP, max_size=25))
def test_tree_agrees_with_a_list_of_patterns(steps: list[tuple[str, str, str]]) -> None:
    tree: Interest[FakeSubscriber] = Interest()
    model: list[FakeSubscriber] = []
    for verb, subject, queue in steps:
        if verb == "add":
            model.append(FakeSubscriber(subject, queue))
            tree.insert(model[-1])
        elif verb == "drop" and model:
            tree.remove(model.pop(len(subject) % len(model)))
        for published in (subject, "a", "c", "a.b", "a.c", "b.a.b", "b.a.c"):
            result = tree.match(published)
            subscribers = [
                subscriber for subscriber in model if matches(subscriber.subject, published)
            ]
            assert sorted(result.plain, key=id) == sorted(
                (subscriber for subscriber in subscribers if not subscriber.queue), key=id
            )
            groups = sorted(sorted(map(id, group)) for group in result.queues)
            names = sorted({subscriber.queue for subscriber in subscribers if subscriber.queue})
            expected = [[id(t) for t in subscribers if t.queue == name] for name in names]
            assert groups == sorted(map(sorted, expected))
    assert len(tree) == len(model)


@pytest.mark.parametrize("seed", range(5))
def test_tree_has_at_most_three_nodes_per_subscription(seed: int) -> None:
    def count_nodes(node) -> int:
        return sum(1 + count_nodes(child) for child in node.children.values())

    rng = Random(seed)
    trunk = rng.choices("ab*", k=500)
    branches = ([*trunk[: rng.randrange(500)], *rng.choices("ab*", k=20)] for _ in range(30))
    model = [FakeSubscriber(".".join(tokens) + rng.choice(["", ".>"])) for tokens in branches]
    tree = interest(*model)
    while model:
        assert count_nodes(tree._root) <= 3 * len(model)
        for last in "ab":
            subject = rng.choice(model).subject[:-1] + last
            expected = {each for each in model if matches(each.subject, subject)}
            assert set(tree.match(subject).plain) == expected
        tree.remove(model.pop(rng.randrange(len(model))))
