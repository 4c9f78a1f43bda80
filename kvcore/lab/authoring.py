"""The API for writing an exercise. For a complete example, see `docs/writing-lessons.md`.

- Define it: `exercise` decorates the check, and `solution` marks each correct answer.
- Give a `Verdict`: return `passed(…)`, or raise `Rejected` at the first mistake. Quote the
  learner's values with `short_repr`, and apply `from_numpy` before you test their types.
- Use a cluster: `in_simulation` runs an async scenario. Inside it, `call_answer` calls the
  learner's function, and raises `NeverReturned` if it hangs. In a bucket from `create_bucket`, no
  value or loop counter equals a revision.
- Support `replay`: `run_case` and `mark_case` let it rerun one case instead of a whole seed. If you
  reject an exception of the learner's, write `raise Rejected(…) from error` to keep its traceback.
- Ask questions: `questionnaire` defines an exercise with one `Question` per key of a dict. A check
  that computes its questions calls `grade_quiz` instead.

To draw a failing run, see `kvcore.lab.checks.check_diagrams`.
"""

from kvcore.custom_code import from_numpy
from kvcore.lab.checks.answers import solution
from kvcore.lab.checks.buckets import create_bucket
from kvcore.lab.checks.cases import mark_case, run_case
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Rejected, Verdict, passed, short_repr
from kvcore.lab.checks.quiz import Question, grade_quiz, questionnaire
from kvcore.lab.checks.sandbox import NeverReturned
from kvcore.lab.checks.simulated_check import call_answer, in_simulation

__all__ = [
    "NeverReturned",
    "Question",
    "Rejected",
    "Verdict",
    "call_answer",
    "create_bucket",
    "exercise",
    "from_numpy",
    "grade_quiz",
    "in_simulation",
    "mark_case",
    "passed",
    "questionnaire",
    "run_case",
    "short_repr",
    "solution",
]
