"""Publish, subscribe and response permissions, and NKey decoding."""

import pytest

from kvcore import limits
from kvcore.limits import MINUTE_NS
from kvcore.nats import replies
from kvcore.nats.nkeys import public_key, signature_bytes
from kvcore.nats.permissions import PermissionChecker, Permissions, Responses, Rule, is_valid_entry

# The public key of a seed that is 32 times the byte 7.
NKEY = "UDVEU3DD4KOFECV66VIHWEZOYX4ZKR3WV27L464SIIPOU2IUI3JCYSJF"


class Clock:
    def __init__(self) -> None:
        self.now = 0

    def __call__(self) -> int:
        return self.now


def make_checker(
    publish: Rule = Rule(),  # noqa: B008
    subscribe: Rule = Rule(),  # noqa: B008
    responses=None,
) -> PermissionChecker:
    return PermissionChecker(Permissions(publish, subscribe, responses), Clock())


@pytest.mark.parametrize(
    ("rule", "subject", "may"),
    [
        (Rule(), "any.thing", True),
        (Rule(()), "any.thing", False),
        (Rule(("a.*",)), "a.b", True),
        (Rule(("a.*",)), "a.b.c", False),
        (Rule(("a.>",), ("a.no",)), "a.no", False),
        (Rule(None, ("a.no",)), "a.yes", True),
        (Rule(None, ("a.*",)), "a.>", False),  # ">" is a literal token here, so a.* matches it
        (Rule(("a.*",)), "a..b", False),
    ],
)
def test_publish_permission_matches_subject_literally(rule: Rule, subject: str, may: bool) -> None:
    checker = make_checker(publish=rule)
    assert [checker.may_publish(subject) for _ in range(2)] == [may, may]


@pytest.mark.parametrize(
    ("rule", "words", "may"),
    [
        (Rule(("a.*",)), "a.*", True),
        (Rule(("a.*",)), "a.>", False),
        (Rule(("a.*",)), ">", False),
        (Rule(("a.>",), ("a.b",)), "a.>", True),  # and a.b is not delivered
        (Rule(("a.>",), ("a.*",)), "a.b", False),
        (Rule(("a q1",)), "a", False),
        (Rule(("a q1",)), "a q1", True),
        (Rule(("a q1",)), "a q2", False),
        (Rule(("a q.*",)), "a q.7", True),
        (Rule(("a", "a q1")), "a q2", False),
        (Rule(("a",)), "a q2", True),
        (Rule(None, ("a q1",)), "a q1", False),
        (Rule(None, ("a q1",)), "a", True),
    ],
)
def test_subscription_must_be_subset_of_allowed_subjects(rule: Rule, words: str, may: bool) -> None:
    subject, _, queue = words.partition(" ")
    assert make_checker(subscribe=rule).may_subscribe(subject, queue) is may


def test_wildcard_subscription_filters_denied_subjects() -> None:
    checker = make_checker(subscribe=Rule(None, ("a.no", "a.b q1")))
    assert checker.needs_filter("a.*", "")
    assert checker.needs_filter("a.b", "q2")
    assert not checker.needs_filter("a.b", "")
    assert not make_checker(subscribe=Rule(("a.*",))).needs_filter("a.*", "")
    assert not checker.may_receive("a.no", "")
    assert checker.may_receive("a.b", "")
    assert checker.may_receive("a.b", "q2")
    assert not checker.may_receive("a.b", "q1")


def test_response_permission_has_count_limit_and_expires() -> None:
    clock = Clock()
    checker = PermissionChecker(Permissions(Rule(("ok",)), Rule(), Responses(2, MINUTE_NS)), clock)
    checker.allow_reply("r1")
    checker.allow_reply("r2")
    checker.allow_reply("ok")
    assert [checker.may_publish("r1") for _ in range(4)] == [True, True, False, False]
    clock.now = MINUTE_NS
    assert checker.may_publish("r2")
    clock.now += 1
    assert not checker.may_publish("r2")
    assert all(checker.may_publish("ok") for _ in range(4))


def test_unlimited_response_permission_allows_many_replies() -> None:
    checker = make_checker(Rule(()), responses=Responses(-1, -1))
    checker.allow_reply("r")
    assert all(checker.may_publish("r") for _ in range(10))


def test_permission_caches_are_bounded() -> None:
    checker = make_checker(Rule(()), Rule(None, ("x",)), Responses(-1, -1))
    for number in range(3 * limits.MAX_RESPONSES):
        checker.allow_reply(f"r{number}")
    for number in range(1000):
        checker.may_publish(f"p{number}")
        checker.may_receive(f"h{number}", "")
    assert len(checker._replies) <= limits.MAX_RESPONSES
    assert len(checker._may_publish) <= limits.MAX_CACHED_PERMISSIONS
    assert len(checker._may_receive) <= limits.MAX_CACHED_PERMISSIONS
    assert checker.may_publish(f"r{3 * limits.MAX_RESPONSES - 1}"), "the newest are kept"


@pytest.mark.parametrize(
    ("pattern", "may_receive", "may_publish"),
    [("a.b", True, False), ("a.no", False, False), ("a.*", False, False), ("s.*", False, True)],
)
def test_pattern_is_allowed_only_if_all_its_subjects_are(
    pattern: str, may_receive: bool, may_publish: bool
) -> None:
    checker = make_checker(Rule(("s.>",), ("s.no.x",)), Rule(("a.>",), ("a.no",)))
    assert checker.may_receive_all(pattern) is may_receive
    assert checker.may_publish_all(pattern) is may_publish


@pytest.mark.parametrize(
    ("entry", "plain", "queue"),
    [
        ("a.>", True, True),
        ("a q", False, True),
        ("a..b", False, False),
        ("a b c", False, False),
        ("", False, False),
    ],
)
def test_validates_permission_entries(entry: str, plain: bool, queue: bool) -> None:
    assert is_valid_entry(entry, allows_queue=False) is plain
    assert is_valid_entry(entry, allows_queue=True) is queue


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("a.b", '"a.b"'),
        ('a"\\', '"a\\"\\\\"'),
        ("a\x01\x7f\a", '"a\\x01\\x7f\\a"'),
        (b"\xffa".decode("utf-8", "surrogateescape"), '"\\xffa"'),
        ("ü", '"ü"'),
    ],
)
def test_subject_is_quoted_like_go(text: str, shown: str) -> None:
    assert replies.quoted(text) == shown


def test_rejects_mistyped_nkey() -> None:
    key = public_key(NKEY)
    assert key is not None
    assert len(key) == 32
    wrong = [NKEY[:-1], NKEY.lower(), "A" + NKEY[1:], NKEY[:20] + "A" + NKEY[21:], "é" * 56, ""]
    assert [public_key(text) for text in wrong] == [None] * len(wrong)


def test_signature_accepts_both_base64_alphabets_and_optional_padding() -> None:
    for text in ("-_8", "+/8", "-_8=", "+/8="):
        assert signature_bytes(text) == b"\xfb\xff"
    assert signature_bytes("%") is None
    assert signature_bytes("é") is None
    assert signature_bytes("A") is None
