"""Wrong answers to exercise 13b."""

from kvcourse.exercises.lesson13_testing.b_find_bugs import report_with_minimal_faults
from kvcourse.exercises.lesson13_testing.builds import find_build
from tests.support.wrong_answers import WrongAnswer

report_all_are_correct = WrongAnswer(dict.fromkeys("ABCDE", "correct"), hint="misses_bug")
report_misses_one_bug = WrongAnswer(
    report_with_minimal_faults | {find_build("skipped fsync"): "correct"}, hint="misses_bug"
)
report_no_answer_is_a_bug = WrongAnswer(
    report_with_minimal_faults | {find_build("shorter condition"): (1, "isolate")},
    hint="run_shows_no_violation",
)
report_no_fault_at_all = WrongAnswer(
    report_with_minimal_faults | {find_build("misspelled header"): (2, "")},
    hint="no_faults_selected",
)
report_without_a_proof = WrongAnswer(
    report_with_minimal_faults | {find_build("weak revision check"): "broken"},
    hint="invalid_fault_format",
)
THREE_LOST_DISKS = (
    "new-disk any at 0.3 for 1 seed 1, "
    "new-disk any at 0.31 for 1 seed 2, "
    "new-disk any at 0.32 for 1 seed 4"
)
report_beyond_guarantees = WrongAnswer(
    report_with_minimal_faults | {find_build("longer window"): (0, THREE_LOST_DISKS)},
    hint="faults_beyond_guarantees",
)
report_for_other_builds = WrongAnswer(
    report_with_minimal_faults | {"student": "ada"}, hint="student"
)
