"""Find the student ID that selected the builds to which an answer of lesson 13 refers.

An answer states it under the key "student". A notebook from an earlier release has no such key, so
the few IDs that its author can have used are tried in turn.
"""

import os
import re
from collections.abc import Callable, Mapping
from unittest.mock import patch

from kvcore.lab.checks.feedback import CheckResult

PER_STUDENT_EXERCISES = ("13b", "13c")
VARIABLE = "KVCOURSE_STUDENT"
_KEY = "student"
_STATED_ID = re.compile(rf"""(?m)^[^#\n]*["']{_KEY}["']\]? *[:=] *(["'])(.{{0,200}}?)\1""")
_ASSIGNED_ID = re.compile(rf"(?m)env {VARIABLE}[= ](.{{0,200}})$")


def list_student_ids(code: str, submission_name: str) -> list[str]:
    """Return the IDs that a notebook's author may have worked with, the likeliest first."""
    stated = [text for _, text in _STATED_ID.findall(code)[-1:]]
    assigned = _ASSIGNED_ID.findall(code)[-1:]
    assigned += [text.strip(" \"'") for text in assigned]  # quotes were part of an ID until 0.7.0
    return list(dict.fromkeys(map(_normalize, [*stated, submission_name, *assigned, ""])))


def may_depend_on_builds(code: str) -> bool:
    """Return whether code runs the builds without stating whose they are."""
    return "run_with_faults(" in code and not _STATED_ID.search(code)


def grade_with_ids(
    answers: tuple[object, ...],
    student_ids: list[str],
    grade: Callable[[tuple[object, ...]], CheckResult],
) -> tuple[CheckResult, str | None]:
    """Return the best result and its ID, which is None if the exercise was not attempted."""
    answer = answers[0] if len(answers) == 1 else None
    if not isinstance(answer, Mapping):
        return grade(answers), None
    findings = {key: value for key, value in answer.items() if key != _KEY}
    if all(value is ... for value in findings.values()):
        return grade((findings,)), None

    stated = [str(answer[_KEY])] if isinstance(answer.get(_KEY), str | int) else []
    results = []
    for student in dict.fromkeys(map(_normalize, [*stated, os.getenv(VARIABLE, ""), *student_ids])):
        with patch.dict(os.environ, {VARIABLE: student}):
            result = grade((findings | {_KEY: student},))
        if result:
            return result, student
        results.append((result, student))
    # Against other builds than the stated ones, a partly right answer could only gain by chance.
    return results[0] if stated else max(results, key=lambda pair: pair[0].credit)


def _normalize(student: str) -> str:
    return student.replace("\0", "").strip().casefold()  # An environment variable can't hold NUL.
