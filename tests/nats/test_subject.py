"""Subjects: token rules and the relations between patterns."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcore.nats.subject import (
    any_overlap,
    has_wildcard,
    is_subset,
    is_valid_literal,
    is_valid_subject,
    is_well_formed,
    list_covered,
    list_overlapping,
    matches,
    overlaps,
    tokens,
)


@pytest.mark.parametrize(
    "subject", ["a", "a.b", "a.*", "*.b", ">", "a.>", "*.>", "a.b>", "a*", "$KV.x.>"]
)
def test_well_formed_subject_can_be_subscribed_to(subject: str) -> None:
    assert is_well_formed(subject)
    assert is_valid_subject(subject)


@pytest.mark.parametrize("subject", ["", ".", "a.", ".a", "a..b", ">.a", "a.>.b", ">.>"])
def test_rejects_empty_token_and_nonfinal_full_wildcard(subject: str) -> None:
    assert not is_well_formed(subject)
    assert not is_valid_subject(subject)


def test_whitespace_makes_subject_invalid() -> None:
    assert not any(is_valid_subject(f"a{space}b") for space in " \t\r\n\f")


def test_wildcards_count_only_as_whole_tokens() -> None:
    assert has_wildcard("a.*")
    assert has_wildcard(">")
    assert not has_wildcard("a*.b>")
    assert is_valid_literal("a*.b>")
    assert not is_valid_literal("a.*")


@pytest.mark.parametrize(
    ("pattern", "subject", "expected"),
    [
        ("a.b", "a.b", True),
        ("a.b", "a.c", False),
        ("a.b", "a", False),
        ("a", "a.b", False),
        ("a.*", "a.b", True),
        ("a.*", "a", False),
        ("a.*", "a.b.c", False),
        ("a.>", "a.b.c", True),
        ("a.>", "a", False),
        (">", "a", True),
        ("*.b", "a.b", True),
        ("a.*", "a.*", True),
        ("a.>", "a.>", True),
        ("a.b", "a.*", False),
        (">", "a..b", False),
        ("a.*", "a.", False),
    ],
)
def test_pattern_matches_subject(pattern: str, subject: str, expected: bool) -> None:
    assert matches(pattern, subject) is expected


WORDS = st.sampled_from(["a", "b", "*"])
PATTERNS = st.builds(
    lambda words, tail: ".".join(words + tail),
    st.lists(WORDS, min_size=1, max_size=3),
    st.sampled_from([[], [">"]]),
) | st.just(">")
ALL = [
    ".".join(words)
    for words in [[x] for x in "abc"]
    + [[x, y] for x in "abc" for y in "abc"]
    + [[x, y, z] for x in "abc" for y in "abc" for z in "abc"]
    + [[x, y, z, w] for x in "abc" for y in "abc" for z in "abc" for w in "abc"]
    + [[x, y, z, w, "a"] for x in "abc" for y in "abc" for z in "abc" for w in "abc"]
]


@given(PATTERNS, PATTERNS)
def test_overlap_and_subset_agree_with_matching_every_subject(a: str, b: str) -> None:
    in_a = [s for s in ALL if matches(a, s)]
    in_b = [s for s in ALL if matches(b, s)]
    assert overlaps(a, b) == overlaps(b, a) == any(s in in_b for s in in_a)
    assert is_subset(a, b) == all(s in in_b for s in in_a)


def test_tokens_splits_on_dots() -> None:
    assert tokens("a.b..c") == ["a", "b", "", "c"]


# Not all of these are well-formed: a configuration's patterns are compared before that is checked.
LISTS = st.lists(PATTERNS | st.sampled_from(["", "a..b", "a.>.b", "a*"]), max_size=6)


@given(LISTS, LISTS)
def test_list_comparisons_agree_with_comparing_each_pair(ones: list[str], others: list[str]):
    assert any_overlap(ones, others) == any(overlaps(a, b) for a in ones for b in others)
    assert list_overlapping(ones) == [
        a for index, a in enumerate(ones) if any(overlaps(a, b) for b in ones[index + 1 :])
    ]
    assert list_covered(ones) == [a for a in ones if sum(is_subset(a, b) for b in ones) > 1]
