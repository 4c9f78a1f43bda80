"""Exercise 00c: classify state as kept, lost or unknown after a server crash."""

from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.quiz import Question, questionnaire

_OUTCOMES = ("kept", "lost", "unknown")

check = questionnaire(
    "00c",
    kind="classification",
    names=("after_crash",),
    hints=(
        "Where was each item when n1 crashed: on its disk, in its memory, or in flight?",
        "Review what get returned after each restart in experiment 4. Then consider the connection and the counters: does either outlive the server's process?",
        "The disk survives a crash, but memory and connections don't. In experiment 4, two puts raised the same error: compare their outcomes.",
    ),
    questions={
        "an acknowledged put": Question(
            "kept",
            wrong={"lost": "overlooks_disk", "unknown": "expects_acked_put_lost"},
            choices=_OUTCOMES,
        ),
        "a put that timed out": Question(
            "unknown",
            wrong={"kept": "confuses_with_later_put", "lost": "confuses_with_immediate_put"},
            choices=_OUTCOMES,
        ),
        "the client's connection": Question(
            "lost",
            wrong={"kept": "overlooks_reconnect", "unknown": "overlooks_reconnect"},
            choices=_OUTCOMES,
        ),
        "n1's statistics": Question(
            "lost",
            wrong={"kept": "expects_counters_to_survive", "unknown": "expects_counters_to_survive"},
            choices=_OUTCOMES,
        ),
    },
    wrong={
        "overlooks_disk": "The put of hello was acknowledged before the first crash. What did get return after a restart, and where was that value stored?",
        "expects_acked_put_lost": "What does this server do before it acknowledges a put?",
        "confuses_with_later_put": "That happened to the put sent one second after the crash. What about the put sent immediately?",
        "confuses_with_immediate_put": "That happened to the put sent immediately after the crash. What about the put sent one second later?",
        "overlooks_reconnect": 'The same `nc` still worked afterward. What does nc.stats["reconnects"] tell you?',
        "expects_counters_to_survive": "n1 counts its connections in a variable that it never writes to disk. What is its value in the new process?",
    },
    takeaway="A crash loses memory and connections but not the disk. After a timeout, the outcome is unknown.",
    compare="You can derive each answer from where the item was at the time of the crash.",
)


# Solutions, which `reveal` prints.

after_crash_by_location = solution(
    {
        "an acknowledged put": "kept",
        "a put that timed out": "unknown",
        "the client's connection": "lost",
        "n1's statistics": "lost",
    }
)


# Wrong answers, which test the check.


_KEYS = (
    "an acknowledged put",
    "a put that timed out",
    "the client's connection",
    "n1's statistics",
)

after_crash_all_is_kept = wrong_answer(dict.fromkeys(_KEYS, "kept"), hint="confuses_with_later_put")
after_crash_all_is_lost = wrong_answer(dict.fromkeys(_KEYS, "lost"), hint="overlooks_disk")

after_crash_error_means_not_stored = wrong_answer(
    dict(zip(_KEYS, ("kept", "lost", "lost", "lost"), strict=True)),
    hint="confuses_with_immediate_put",
)
