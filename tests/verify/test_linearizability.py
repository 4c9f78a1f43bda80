"""The linearizability checker finds a valid order or a minimal counterexample."""

import pytest
from msgspec.structs import replace

from kvcore.sim.faults.operations import History
from kvcore.verify.linearizability import check_linearizability
from tests.support.histories import parse_history

VALID = {
    "one after the other": """
        A 1-2 put k a → 1
        A 3-4 update k b if 1 → 2
        A 5-6 get k → 2 b
        A 7-8 delete k d → 3
        A 9-10 get k → nothing
        A 11-12 create k c → 4""",
    "at the same time in either order": """
        A 1-9 put k a → 2
        B 2-8 put k b → 1
        C 3-4 get k → nothing
        C 5-6 get k → 1 b
        C 7-8 get k → 2 a""",
    "a write with an unknown outcome, found later": """
        A 1- put k a → ?
        B 2-3 get k → nothing
        B 4-5 put k b → 1
        B 6-7 get k → 2 a""",
    "a write with an unknown outcome that never took effect": """
        A 1- put k a → ?
        B 2-3 create k b → 1
        B 4-5 get k → 1 b""",
    "a delete with an unknown outcome that must have taken effect": """
        A 1-2 put k a → 1
        A 3- delete k d → ?
        B 4-5 create k b → 3""",
    "a rejected write": """
        A 1-2 put k a → no
        B 3-4 get k → nothing""",
    "revisions that weren't recorded": """
        A 1-6 put k a → 0
        B 2-5 put k b → 0
        C 3-4 get k → 0 a
        C 7-8 get k → 0 b""",
    "an update whose own revision wasn't recorded": """
        A 1- put k a → ?
        B 2-3 update k b if 5 → 0""",
    "a gap between revisions": """
        A 1-2 put k a → 5
        A 3-4 put j a → 9""",
}

INVALID = {  # history, counterexample (operation numbers) and reason
    "a stale read": (
        """
        A 1-2 put k a → 1
        A 3-4 put k b → 2
        B 5-6 get k → 1 a
        A 7-8 put k c → 3""",
        [1, 2],
        "B's get of k found revision 1, but the key was at revision 2 by then",
    ),
    "a stale read without revisions": (
        """
        A 1-2 put k a → 0
        A 3-4 put k b → 0
        B 5-6 get k → 0 a""",
        [0, 1, 2],
        "B's get of k found a, but the key had b by then",
    ),
    "a lost write": (
        """
        A 1-2 put k a → 1
        B 3-4 get k → nothing""",
        [0, 1],
        "B's get of k found nothing, but the key was at revision 1 by then",
    ),
    "a read of what was rejected": (
        """
        A 1-2 put k a → no
        B 3-4 get k → 1 a""",
        [1],
        "B's get of k found revision 1, but no write had produced it by then",
    ),
    "a read of what is written only later": (
        """
        B 1-2 get k → 1 a
        A 3- put k a → ?""",
        [0],
        "B's get of k found revision 1, but no write had produced it by then",
    ),
    "two locks": (
        """
        A 1-9 create k a → 1
        B 2-9 create k b → 2
        C 10-11 get k → 2 b""",
        [0, 1],
        "B's create of k succeeded, but the key had a value",
    ),
    "a lost update": (
        """
        A 1-2 put k a → 1
        A 3-9 update k b if 1 → 2
        B 3-9 update k c if 1 → 3""",
        [1, 2],
        "B's update of k expected revision 1, but the key was at revision 2 by then",
    ),
    "revisions of two keys that fall": (
        """
        A 1-2 put k a → 5
        A 3-4 put j a → 4""",
        [0, 1],
        "A's put of j got revision 4, but 5 was known before it began",
    ),
    "a revision of two keys": (
        """
        A 1-9 put k a → 5
        A 1-9 put j a → 5""",
        [0, 1],
        "A's put of j has revision 5, which belongs to another key",
    ),
    "a stale read that another key's revision proves": (
        """
        A 1-20 put k b → 9
        B 2-5 put j b → 10
        C 11-12 get k → nothing""",
        [0, 1, 2],
        "C's get of k found nothing, but the key was at revision 9 by then, as 10 was known",
    ),
}

# For each rule: a history, a text for its blank that satisfies the rule, and one that violates it.
RULES = {
    "a get returns the latest value":
        ("A 1-2 put k a → 1; B 3-4 get k → 1 {}", "a", "b"),
    "a get returns the latest revision":
        ("A 1-2 put k a → 1; B 3-4 get k → {} a", 1, 2),
    "an empty get needs a delete":
        ("A 1-2 put k a → 1; A 3- {} k b → ?; B 4-5 get k → nothing", "delete", "put"),
    "a create needs a key without a value":
        ("A 1-2 {} k a → 1; B 3-4 create k b → 2", "purge", "put"),
    "an update needs the latest revision":
        ("A 1-2 put k a → 1; B 3-4 update k b if {} → 2", 1, 0),
    "a write raises the revision":
        ("A 1-9 put k a → 1; B 1-9 put k b → {}", 2, 1),
    "an update exceeds the revision it expected":
        ("A 1- put k a → ?; B 2-3 update k b if 5 → {}", 6, 5),
    "an unrecorded revision exceeds the previous one":
        ("A 1-2 put k a → 1; A 3-4 put k b → 0; B 5-6 get k → {} b", 2, 1),
    "a get fixes an unrecorded revision":
        ("A 1-2 put k a → 0; B 3-4 get k → 1 a; B 5-6 get k → {} a", 1, 2),
    "a get follows a write that has ended":
        ("A 1-2 put k a → 0; B {}-4 get k → nothing", 2, 3),
    "a get follows a get that has ended":
        ("A 1-9 put k a → 0; B 2-3 get k → 0 a; C {}-5 get k → nothing", 3, 4),
    "a long operation does not excuse a stale read":
        ("A 1-3 put k a → 0; B 2-9 put k b → 0; C {}-5 get k → nothing", 3, 4),
    "a rejected write has no effect":
        ("A 1-2 put k a → {}; B 3-4 get k → 0 a", "?", "no"),
    "an unknown write takes effect after its start":
        ("B 1-2 get k → 0 a; A {}- put k a → ?", 2, 3),
    "an unknown write takes effect at most once":
        ("A 1- put k a → ?; B 2-3 get k → 0 a; B 4-5 put k b → 0; B 6-7 get k → 0 {}", "b", "a"),
    "an unknown update needs the latest revision":
        ("A 1-2 put k a → 2; A 3- update k b if {} → ?; B 4-5 get k → 3 b", 2, 1),
    "an unknown create needs a key without a value":
        ("A 1-2 {} k a → 1; A 3- create k b → ?; B 4-5 get k → 2 b", "delete", "put"),
    "a write affects only its own key":
        ("A 1-2 put {} a → 0; B 3-4 get k → 0 a", "k", "j"),
    "a revision that was read belongs to one key":
        ("A 1- put k a → ?; B 2-9 put j b → 5; C 3-9 get k → {} a", 4, 5),
    "any higher revision ends a write":
        ("A 1-20 put k a → 4; B 2-20 put j b → 5; C 3-4 put i c → {}; C 5-6 get k → nothing", 3, 6),
    "a get proves that earlier revisions exist":
        ("A 1- put k a → ?; B 2-3 get k → 5 a; B 4-5 put j b → {}", 6, 4),
    "an update proves that its expected revision exists":
        ("A 1- put k a → ?; B 2-3 update k b if 5 → 0; B 4-5 put j c → {}", 6, 4),
    "a revision that was read orders an unknown write":
        ("A 1-2 put j a → 5; A 3- put k b → ?; B 4-5 get k → {} b", 6, 4),
    "an expected revision orders an unknown write":
        ("A 1-2 put j a → 5; A 3- put k b → ?; B 4-5 update k c if {} → 7", 6, 4),
    "a get finds an entry until it expires":
        ("A 1-2 put k a until {} → 1; B 3-4 get k → nothing", 4, 5),
    "a create fails until the entry expires":
        ("A 1-2 put k a until {} → 1; B 3-4 create k b → 2", 4, 5),
    "an expired entry stays expired":
        ("A 1-2 put k a until 3 → 1; B 4-5 get k → nothing; B 6-7 get k → {}", "nothing", "1 a"),
    "an expiry marker has a new revision":
        ("A 1-2 put k a until 3 → 1; B 4-5 get k → nothing; B 6-7 update k b if {} → 3", 2, 1),
    "a write replaces the expiry time":
        ("A 1-2 put k a until 5 → 1; A 3-4 put k b {} → 2; B 6-7 get k → nothing", "until 5", ""),
}  # fmt: skip


@pytest.mark.parametrize("rule", RULES)
def test_one_violation_of_a_rule_makes_a_valid_history_invalid(rule):
    template, *blanks = RULES[rule]
    histories = [parse_history(template.format(blank).replace(";", "\n")) for blank in blanks]
    assert [check_linearizability(each).result for each in histories] == ["valid", "invalid"]


@pytest.mark.parametrize("name", VALID)
def test_accepts_linearizable_history(name):
    assert str(check_linearizability(parse_history(VALID[name]))) == "valid"


@pytest.mark.parametrize("name", INVALID)
def test_rejects_nonlinearizable_history_with_reason(name):
    text, needed, reason = INVALID[name]
    history = parse_history(text)
    verdict = check_linearizability(history)
    assert verdict.result == "invalid"
    assert [each.number for each in verdict.counterexample] == needed
    assert verdict.reason == reason


@pytest.mark.parametrize("name", INVALID)
def test_counterexample_is_minimal(name):
    history = parse_history(INVALID[name][0])
    for needed in check_linearizability(history).counterexample:
        without = History()
        without.operations = list(history.operations)
        without.operations[needed.number] = replace(needed, result="unknown", ended=None)
        rest = check_linearizability(without)
        assert needed.number not in [each.number for each in rest.counterexample]


def test_result_is_unknown_at_step_limit():
    writes = "".join(f"A 1-99 put k v{number} → 0\n" for number in range(12))
    history = parse_history(writes + "B 100-101 get k → nothing")
    assert check_linearizability(history, steps=1000).result == "unknown"


def test_unknown_put_and_update_of_the_same_value_can_both_take_effect():
    history = History()
    history.ok(history.begin("a", "put", "k", b"first", 0, 1), 2, 1)
    history.begin("b", "put", "k", b"same", 0, 3)
    history.begin("c", "update", "k", b"same", 1, 4)
    history.ok(history.begin("a", "get", "k", None, 0, 5), 6, 2, b"same")
    history.ok(history.begin("a", "put", "k", b"other", 0, 7), 8, 3)
    history.ok(history.begin("a", "get", "k", None, 0, 9), 10, 4, b"same")
    assert check_linearizability(history).result == "valid"
