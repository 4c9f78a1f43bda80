"""Set and withdraw the scores that an instructor chooses, as after an appeal."""

from msgspec.structs import replace

from kvcore.classroom.gradebook.results import GradingStage, LessonResult, SetScore, list_exercises
from kvcore.classroom.gradebook.store import LockedStore
from kvcore.classroom.identity.students import Student
from kvcore.classroom.messages import GradingError
from kvcore.classroom.options import GradingOptions
from kvcore.classroom.problems import Problem, ProblemKind


def change_scores(
    store: LockedStore, options: GradingOptions
) -> tuple[Student, dict[str, LessonResult], list[str]]:
    """Return the student, their changed results by lesson, and the lines of a message.

    The student may be absent, so this adds them to the store.

    Raises:
        GradingError: The student or an exercise is unknown, or there is no score to withdraw.
    """
    student = store.read_class_list().find(options.student or "")
    if not student:
        raise GradingError(f"No student is called {options.student}. Pass an ID from the table.")
    store.save_student(student)
    results, changed = store.read_class_results(), dict[str, LessonResult]()
    notes = [f"Changed the scores of {student.label}:"]
    for key in sorted({*options.set_scores, *options.withdrawn_scores}):
        lesson = key[:2]
        exercises = list_exercises(results, [lesson])
        if key not in exercises:
            raise GradingError(f"The table has no exercise {key}.")
        missing = LessonResult(
            GradingStage.NO_WORK,
            dict.fromkeys(exercises, 0.0),
            [Problem(ProblemKind.MISSING, lesson)],
        )
        old = changed.get(lesson) or results[student].get(lesson, missing)
        if key not in old.scores:
            raise GradingError(f"{student.label} was graded without {key}. Regrade them first.")
        set_scores, computed = dict(old.set_scores), old.scores[key]
        if key in options.set_scores:
            set_scores[key] = SetScore(options.set_scores[key], options.reason, computed)
        elif not set_scores.pop(key, None):
            raise GradingError(f"{student.label} has no set score for {key}.")
        changed[lesson] = new = replace(old, set_scores=set_scores)
        notes.append(f"{key}: {old.points[key]:g} -> {new.points[key]:g}")
    if options.set_scores:
        notes.append(f"The student sees the reason in their feedback: {options.reason}")
    return student, changed, notes
