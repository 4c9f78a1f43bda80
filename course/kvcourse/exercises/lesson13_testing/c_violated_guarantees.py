"""Exercise 13c: name the guarantee that each build violates, and what passing runs prove."""

from collections.abc import Iterable, Mapping
from contextlib import nullcontext

from msgspec.structs import replace

from kvcore.lab.authoring import Question, Verdict, grade_quiz, questionnaire, solution
from kvcourse.exercises.lesson13_testing.builds import (
    STUDENT_ID_HINT,
    assign_changes,
    find_build,
    use_student_id,
)

CONDITION = "compare-and-set checks the revision"
ONCE = "a retried put is stored once"
DURABLE = "acked writes are durable"
NEWEST = "reads are never stale"
NONE = "none that I found"
GUARANTEES = (CONDITION, ONCE, DURABLE, NEWEST, NONE)

CORRECT = "the build is correct"
ONLY_THESE_RUNS = "these runs violated no checked guarantee"
ALL_SEEDS = "no other seed finds a violation"
RARE = "in production it fails on fewer than one day in 1000"
CONCLUSIONS = (CORRECT, ALL_SEEDS, RARE, ONLY_THESE_RUNS)

_REQUIRED = "the guarantee that its failing runs violate"
_TAKEAWAY = "A test can prove that a guarantee is violated, but not that it always holds."
_ANSWERS = {  # change -> the violated guarantee, and the hint for naming another one
    "weak revision check": (CONDITION, "overlooks_ignored_condition"),
    "shorter condition": (NONE, "blames_correct_build"),
    "misspelled header": (ONCE, "overlooks_duplicate_write"),
    "longer window": (NONE, "blames_correct_build"),
    "skipped fsync": (DURABLE, "overlooks_lost_write"),
}
_CONCLUSION = Question(
    ONLY_THESE_RUNS,
    {
        CORRECT: "treats_testing_as_proof",
        ALL_SEEDS: "generalizes_to_other_seeds",
        RARE: "generalizes_to_production",
    },
    CONCLUSIONS,
    required="what they establish, and no more",
)


def _build_questions() -> dict[str, Question]:
    questions = {}
    for build, change in assign_changes().items():
        right, hint = _ANSWERS[change]
        wrong: dict[object, str] = {
            choice: "misses_bug" if choice == NONE else hint
            for choice in GUARANTEES
            if choice != right
        }
        questions[build] = Question(right, wrong, GUARANTEES, required=_REQUIRED)
    return questions | {"1000 passing runs": _CONCLUSION}


def _grade(violated: object, _seeds: Iterable[int]) -> Verdict:
    with use_student_id(violated) if isinstance(violated, Mapping) else nullcontext():
        return grade_quiz(violated, _build_questions(), "violated", _TAKEAWAY)


_QUIZ = questionnaire(
    "13c",
    kind="classification",
    names=("violated",),
    hints=(
        "Print the violations of a shrunk run. What reply did the client get, and what is in the log?",
        'A violation starts with its kind. "condition" concerns update and create, "phantom" and "moved" point to extra log entries, and "lost" to missing ones.',
        "The build that fails without faults accepts outdated revisions. The one with phantoms ignores message IDs. The one that needs an outage acks before the fsync. Passing runs say nothing certain about other runs.",
    ),
    questions=_build_questions(),
    wrong={
        "student": STUDENT_ID_HINT,
        "overlooks_ignored_condition": "Shrink the run: it fails without any fault. Which kind of call succeeded although another client had written in between?",
        "overlooks_duplicate_write": "Nothing is missing from this log. How many times does the reported value appear in it?",
        "overlooks_lost_write": "The reads are wrong because a write is missing. Had that write been acked?",
        "misses_bug": "This build has a bug. Did you try only outages, and twenty seeds with the default faults?",
        "blames_correct_build": "Which run showed that? A timeout is not a violation.",
        "treats_testing_as_proof": "One buggy build passed run after run. What did you change to make it fail?",
        "generalizes_to_other_seeds": "A buggy build passed some seeds. What happened with the next one?",
        "generalizes_to_production": "Do your production workload and failures match the simulated ones?",
    },
)
check = replace(_QUIZ, check=_grade)  # the student ID can change after this module is imported


# Solutions, which `reveal` prints.

violated_by_kind_of_violation = solution(
    {
        "student": "",  # or your ID
        # "condition": an update succeeded although the key had a newer revision.
        find_build("weak revision check"): "compare-and-set checks the revision",
        # "phantom" and "moved": an ack was lost, and the retry was stored too.
        find_build("misspelled header"): "a retried put is stored once",
        # "lost": acked writes vanish in an outage. Stale reads are only a symptom.
        find_build("skipped fsync"): "acked writes are durable",
        # Calls to these two builds time out, but a timeout is not a violation.
        find_build("shorter condition"): "none that I found",
        find_build("longer window"): "none that I found",
        # Another seed, fault or workload may still expose a bug, as the outage did.
        "1000 passing runs": "these runs violated no checked guarantee",
    }
)
