"""12b: predict the effect of six configuration changes on a live bucket.

`tests/lessons/test_limits.py` makes the same changes on kvcore and on nats-server.
"""

from kvcore.lab.authoring import Question, questionnaire, solution

NOTHING = "removes nothing"
OLD = "removes old values"
ALL = "removes everything"
REJECTED = "rejected"
ANSWERS = (NOTHING, OLD, ALL, REJECTED)

CHANGES = {
    "history from 5 to 2": Question(
        OLD, {NOTHING: "expects_deferred_trim", REJECTED: "assumes_fixed_history", ALL: "expects_current_values_lost"}, ANSWERS
    ),
    "max_bytes from 4000 to 100": Question(
        NOTHING, {OLD: "evicts_under_discard_new", REJECTED: "expects_lower_limit_rejected", ALL: "evicts_under_discard_new"}, ANSWERS
    ),
    "storage from file to memory": Question(
        REJECTED, {NOTHING: "assumes_storage_can_change", ALL: "assumes_storage_can_change"}, ANSWERS
    ),
    "deny_delete from on to off": Question(
        REJECTED, {NOTHING: "assumes_deny_delete_reversible"}, ANSWERS
    ),
    "retention from limits to interest": Question(
        ALL, {OLD: "assumes_current_values_kept", NOTHING: "overlooks_missing_consumers", REJECTED: "expects_interest_rejected"}, ANSWERS
    ),
    "retention from limits to workqueue": Question(
        REJECTED, {NOTHING: "expects_workqueue_accepted", ALL: "expects_workqueue_accepted", OLD: "expects_workqueue_to_trim"}, ANSWERS
    ),
}  # fmt: skip

check = questionnaire(
    "12b",
    kind="prediction",
    names=("changes",),
    hints=(
        "Use `change` and `stream` to try each change on a spare bucket.",
        "The reply tells you whether a change is rejected. Otherwise compare the bucket before and after: is every revision still there, and does get still find b?",
        "Three changes are rejected. One trims history immediately, one affects only future writes, and one empties the bucket.",
    ),
    questions=CHANGES,
    wrong={
        "expects_deferred_trim": "Lower the history of a spare bucket. Does trimming wait for the next put?",
        "assumes_fixed_history": "Try it. Does the server reject the change? How many values of a remain?",
        "expects_current_values_lost": "Each key keeps its newest values. Does `get` still find a and b?",
        "evicts_under_discard_new": "This bucket's discard policy is `new`. Does it evict when the limit drops below the current size?",
        "expects_lower_limit_rejected": "Is a limit below the current size an error, or does it just leave the bucket over its limit? Try it.",
        "assumes_storage_can_change": "The messages are in files. What would it take to move them while clients read and write?",
        "assumes_deny_delete_reversible": "Readers rely on deny_delete to keep messages from being deleted without a tombstone. Could they if it were reversible?",
        "assumes_current_values_kept": "Try it on a spare bucket. What does get return for b, whose only value is current?",
        "overlooks_missing_consumers": "Interest retention keeps messages only for consumers. How many does this bucket have?",
        "expects_interest_rejected": "Only one of the two retention changes is rejected. Try both.",
        "expects_workqueue_accepted": "A stream can switch from limits to interest. Can it also become a work queue?",
        "expects_workqueue_to_trim": "Retention ignores whether a value is current. But first, does the server accept this change?",
    },
    required="the immediate effect of this change on the bucket",
    takeaway="Never use interest retention on a bucket: without consumers, it loses every value, including the current ones.",
    compare="Try each change on a spare bucket with the same settings, and inspect the reply and the remaining messages.",
)  # fmt: skip


# Solutions, which `reveal` prints.

changes_by_experiment = solution(
    {
        "history from 5 to 2": "removes old values",
        "max_bytes from 4000 to 100": "removes nothing",
        "storage from file to memory": "rejected",
        "deny_delete from on to off": "rejected",
        "retention from limits to interest": "removes everything",
        "retention from limits to workqueue": "rejected",
    }
)
