"""06d: mark five statements about partitions as true or false."""

from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.quiz import Question, questionnaire

check = questionnaire(
    "06d",
    kind="classification",
    names=("facts",),
    hints=(
        "For each statement, find the experiment that tested it.",
        "Ask whether each put was acked. Acked puts never conflicted, and unacked puts come with no guarantee.",
        "Majorities overlap, the append rule ignores revisions, a timeout is an unknown outcome, puts are unconditional, and elections are random. Two statements are true.",
    ),
    questions={
        "both sides of a partition can ack puts to one key": Question(
            right=False, wrong={True: "expects_two_majorities"}
        ),
        "revisions decide between two acknowledged values": Question(
            right=False, wrong={True: "expects_conflict_resolution"}
        ),
        "a put that timed out may be stored after the heal": Question(
            right=True, wrong={False: "treats_timeout_as_failure"}
        ),
        "a plain put can replace a value its writer never saw": Question(
            right=True, wrong={False: "trusts_unconditional_put"}
        ),
        "the order of the puts tells which unanswered one survives": Question(
            right=False, wrong={True: "assumes_fixed_outcome"}
        ),
    },
    wrong={
        "expects_two_majorities": "Three of five on one side leave two on the other. Can two majorities have no server in common?",
        "expects_conflict_resolution": "That would require two conflicting acked values. Which rule prevents them?",
        "treats_timeout_as_failure": "In Experiment 3, Ann's put timed out and Bo later read her value. Where was it in the meantime?",
        "trusts_unconditional_put": "In Experiment 5, both puts were acked. Had Ann seen Bo's value when she sent hers?",
        "assumes_fixed_outcome": "The puts in Experiment 3 were the same in every run. What decided the final value?",
    },
    takeaway="Together, your answers correct the article's two claims.",
)


# Solutions, which `reveal` prints.

facts_from_experiments = solution(
    {
        "both sides of a partition can ack puts to one key": False,
        "revisions decide between two acknowledged values": False,
        "a put that timed out may be stored after the heal": True,
        "a plain put can replace a value its writer never saw": True,
        "the order of the puts tells which unanswered one survives": False,
    }
)


# Wrong answers, which test the check.


_BOTH, _RESOLVE, _TIMED_OUT, _PLAIN, _ORDER = facts_from_experiments
facts_merge = wrong_answer(
    facts_from_experiments | {_RESOLVE: True}, hint="expects_conflict_resolution"
)
facts_failed = wrong_answer(
    facts_from_experiments | {_TIMED_OUT: False}, hint="treats_timeout_as_failure"
)
facts_safe_put = wrong_answer(
    facts_from_experiments | {_PLAIN: False}, hint="trusts_unconditional_put"
)
