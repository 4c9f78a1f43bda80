"""12a: predict the outcomes of ten writes to a bucket with a byte limit.

`tests/lessons/test_limits.py` sends the same writes to kvcore and to nats-server.
"""

import re

from kvcore.lab.checks.answers import solution
from kvcore.lab.checks.quiz import Question, questionnaire

FULL, STALE = "rejected: bytes", "rejected: revision"


def _removes_4_5(answer: object) -> bool:
    """Accept revisions 4 and 5 in either order, with or without a comma."""
    match = re.fullmatch(r"\s*removes:([\d\s,]+)", str(answer), re.IGNORECASE)
    return match is not None and sorted(re.findall(r"\d+", match[1])) == ["4", "5"]


WRITES = {
    "1 put a, 10": Question("stored", {"removes: 1": "overlooks_free_space"}),
    "2 put a, 30": Question("stored", {"removes: 1": "applies_history_early", "rejected: history": "applies_history_early"}),
    "3 put b, 40": Question("stored", {FULL: "rejects_exact_fit", "removes: 1": "rejects_exact_fit"}),
    "4 put c, 0": Question(
        FULL, {"stored": "ignores_message_overhead", "removes: 1": "evicts_under_discard_new", "removes: 2": "evicts_other_key", "removes: 3": "evicts_under_discard_new"}
    ),
    "5 put a, 10": Question(
        "removes: 1",
        {FULL: "overlooks_replacement", "stored": "ignores_history_limit", "rejected: history": "rejects_at_history_limit", "removes: 3": "trims_wrong_key"},
    ),
    "6 put a, 31": Question(
        FULL, {"removes: 2": "accepts_larger_replacement", "removes: 2 4": "trims_too_many", "removes: 2 3": "evicts_under_discard_new", "stored": "ignores_history_limit"}
    ),
    "7 put a, 30, having read 1": Question(
        "removes: 2",
        {STALE: "expects_revision_check", "ignored": "expects_revision_check", FULL: "rejects_equal_replacement", "stored": "ignores_history_limit"},
    ),
    "8 delete b": Question(
        FULL, {"removes: 3": "assumes_delete_fits", "stored": "assumes_delete_fits", "removes: 4": "evicts_under_discard_new"}
    ),
    "9 put c, 10": Question(
        "removes: 3",
        {FULL: "overlooks_policy_change", "removes: 4": "evicts_wrong_message", "stored": "ignores_byte_limit", "removes: 5": "evicts_wrong_message"},
    ),
    "10 put a, 60": Question(
        "removes: 4 5",
        {"removes: 4": "evicts_too_few", "removes: 4 6": "evicts_wrong_message", FULL: "overlooks_policy_change", "removes: 5": "evicts_wrong_message"},
        accept=_removes_4_5,
    ),
}  # fmt: skip

check = questionnaire(
    "12a",
    kind="prediction",
    names=("outcomes",),
    hints=(
        "List the bucket's messages with their sizes, and cross out each one that is removed.",
        "If a key already has two messages, a write replaces the older one and may be as large as it. Otherwise the write needs free space. From write 9 on, the bucket evicts instead of rejecting.",
        "After write 3: #1 50, #2 70, #3 80, exactly 200. Write 5 is stored as #4. After write 7: #3 80, #4 50, #5 70. Then apply the history limit first, and evict the oldest until the total is at most 200.",
    ),
    questions=WRITES,
    wrong={
        "overlooks_free_space": "The bucket is empty. Which limit would remove a message?",
        "applies_history_early": "How many messages can key a keep, and how many does it have now?",
        "rejects_exact_fit": "Add 50, 70 and 80. Does a bucket that is exactly full exceed its limit?",
        "ignores_message_overhead": "An empty value is still a message. How much overhead does it have?",
        "evicts_under_discard_new": "You evicted a message to free space. Which policy does that, and which does this bucket have?",
        "evicts_other_key": "You evicted another key's message. What does `new` do when the bucket is full?",
        "overlooks_replacement": "Key a is at its history limit. Which message does this write replace, and how large is it?",
        "ignores_history_limit": "How many messages would key a have then, and how many can it keep?",
        "rejects_at_history_limit": "By default, the history limit never rejects a write. What does it do instead?",
        "trims_wrong_key": "That message belongs to another key. Which key's history limit does this write exceed?",
        "accepts_larger_replacement": "Compare the exact sizes of the new message and the one it would replace.",
        "trims_too_many": "With `new`, only the history limit removes messages. By how many would the key exceed it?",
        "expects_revision_check": "The writer last read an old revision. Does a put send that revision to the server?",
        "rejects_equal_replacement": "The message is the same size as the one it replaces. Does it need more space?",
        "assumes_delete_fits": "A delete writes a tombstone. Does it replace one of this key's messages, or does it need free space?",
        "overlooks_policy_change": "The owner changed the policy before this write. What does `old` do when the bucket is full?",
        "ignores_byte_limit": "Add up the sizes after this write. Is the total within the limit?",
        "evicts_wrong_message": "`old` evicts by age, regardless of key. Which stored revision is the lowest?",
        "evicts_too_few": "Add up the sizes again after applying the history limit. Is the total at most 200?",
    },
    required="whether this write is stored, and which revisions it removes",
    takeaway="`new` rejects the new message, and `old` evicts the oldest. Neither considers what the writer has read.",
    compare="The stored messages and their total size decide each write.",
)  # fmt: skip


# Solutions, which `reveal` prints.

outcomes_with_a_list_on_paper = solution(
    {
        "1 put a, 10": "stored",
        "2 put a, 30": "stored",
        "3 put b, 40": "stored",
        "4 put c, 0": "rejected: bytes",
        "5 put a, 10": "removes: 1",
        "6 put a, 31": "rejected: bytes",
        "7 put a, 30, having read 1": "removes: 2",
        "8 delete b": "rejected: bytes",
        "9 put c, 10": "removes: 3",
        "10 put a, 60": "removes: 4 5",
    }
)
