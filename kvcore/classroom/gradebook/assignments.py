"""Decide which lessons a platform's assignment totals. The store remembers them between runs."""

from kvcore.classroom.gradebook.store import LockedStore
from kvcore.classroom.identity.rosters import Roster
from kvcore.classroom.identity.students import CANVAS
from kvcore.classroom.messages import GradingError
from kvcore.classroom.options import GradingOptions

UNKNOWN_ASSIGNMENT = (
    "No sheet to upload was written, because the assignment's lessons are unknown. To get one, run "
    "the grader without --student, and with each of those lessons as --lesson. Keep --roster, and "
    "any --assignment and --output. It needs no submissions."
)


def settle_lessons(store: LockedStore, roster: Roster | None, options: GradingOptions) -> list[str]:
    """Return the lessons of the roster's assignment, or [] if there is none or it is unknown.

    Raises:
        GradingError: The run has a lesson that the assignment lacks, or would have to guess them.
    """
    if not roster or not roster.assignment:
        if options.change_lessons:
            raise GradingError("--change-lessons needs Canvas's or Moodle's sheet as --roster.")
        return []
    lessons = store.read_assignments().get(roster.assignment, [])
    # Students hand in their whole folder, so grading every lesson would regrade earlier weeks.
    if options.submissions and not (lessons or options.lessons):
        raise GradingError(
            "Nothing was graded, because the assignment's lessons are unknown. Pass each of them "
            "as --lesson."
        )
    # The lessons of a run for one student say nothing about the classmates' marks.
    if options.change_lessons or not (lessons or options.student or options.forget):
        lessons = options.lessons
        store.save_lessons(roster.assignment, lessons)
    if lessons and (others := [it for it in options.lessons if it not in lessons]):
        is_canvas = roster.source == CANVAS
        name = f'"{roster.columns[-1]}"' if is_canvas else "of this output"
        raise GradingError(
            f"The assignment {name} has the lessons {', '.join(lessons)}, and not "
            f"{', '.join(others)}. If you meant another, pass its "
            f"{'--assignment' if is_canvas else 'own --output'}. To change this one, pass "
            "--change-lessons and all of its lessons, without --student."
        )
    return lessons
