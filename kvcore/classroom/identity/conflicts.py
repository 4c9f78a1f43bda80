"""Stop a run unless each submission belongs to exactly one student, and each row to one person."""

from collections.abc import Iterator

from kvcore.classroom.identity.downloads import Handin
from kvcore.classroom.identity.rosters import ClassList, Roster
from kvcore.classroom.identity.students import (
    ANONYMOUS_CANVAS,
    CANVAS,
    IMPORTED,
    MOODLE,
    NAMES,
    NUMBER_COLUMN,
    Student,
    fold_id,
    group_by,
)
from kvcore.classroom.messages import GradingError

_ONE_ASSIGNMENT = "Moodle's numbers hold for one assignment, so each needs its own {}."
_IF_UNMATCHED = {
    NAMES: (
        f"Use the IDs in the table, or add its column {NUMBER_COLUMN}. Canvas's SIS IDs and logins "
        "match once its gradebook has been passed as --roster."
    ),
    CANVAS: "Is it from this course? Grade groups without --roster.",
    MOODLE: _ONE_ASSIGNMENT.format("worksheet") + " Grade groups without --roster.",
}


def check_identities(
    handins: list[Handin], class_list: ClassList, roster: Roster | None, *, is_stated: bool
) -> dict[Student, str]:
    """Compare the submissions with each other, the stored students and this run's roster.

    Args:
        is_stated: Whether `--student` has named the only submission's student.

    Returns:
        The students who must be skipped, because the roster gives their number another name.

    Raises:
        GradingError: It lists every submission whose student is unclear.
    """
    known, new = class_list.students, [handin.student for handin in handins]
    sources = {it.source for it in (*known, *new)} | {roster.source if roster else NAMES}
    platforms = sorted(sources - {NAMES, IMPORTED})
    if len(platforms) > 1:
        raise GradingError(
            f"The submissions, the roster and the earlier results mix {' and '.join(platforms)}, "
            "whose students cannot be matched. Give each its own --output, and its own roster."
            + " Anonymous work has no roster."
            * (ANONYMOUS_CANVAS in platforms)
        )
    joined = ClassList({it.key: it for it in (*known, *new)}.values(), class_list.rosters)
    cases = list(_compare_handins(handins))
    if roster and not cases:
        cases += _compare_with_roster(handins, known, roster, joined)
    if not is_stated:
        cases += _compare_with_stored(handins, class_list)
    if platforms == [MOODLE] and (roster or not is_stated):
        cases += _find_other_assignment(handins, known, roster)
    if cases:
        raise GradingError("Nothing was graded, because these students are unclear:", cases)
    # A stored sheet may be older or newer than the download, so the stored name will do too.
    earlier = {} if roster else {it: class_list.get_student(it.key) for it in new}
    settled = {it for it, old in earlier.items() if old and class_list.fits_name(old, it)}
    misnamed = joined.find_misnamed(new, settled)
    skipped = (handin for handin in handins if handin.student in misnamed)
    return {it.student: f"{it.entry}: {misnamed[it.student]}" for it in skipped}


def _compare_handins(handins: list[Handin]) -> Iterator[str]:
    for group in group_by(handins, lambda it: it.student.number).values():
        if group[0].student.number and len(group) > 1:
            yield f"{_join_entries(group)}: one number has several names. Keep one of them."
    for group in group_by(handins, lambda it: it.student.label.casefold()).values():
        if len({it.student.number or it.entry for it in group}) > 1:
            yield f"{_join_entries(group)}: these have the same ID. Remove or rename one."
    platform = next((it.student.source for it in handins if it.student.source != NAMES), "")
    for handin in handins if platform else ():
        if handin.student.source == NAMES:
            advice = "Move it out, and grade it with --student."
            yield f"{handin.entry}: unlike the others, it has no name from {platform}. {advice}"


def _join_entries(handins: list[Handin]) -> str:
    return ", ".join(handin.entry for handin in handins)


def _compare_with_roster(
    handins: list[Handin], known: list[Student], roster: Roster, joined: ClassList
) -> Iterator[str]:
    rows = joined.own_rows if roster.source == NAMES else joined.sheet_rows
    earlier, advice = {student.key for student in known}, _IF_UNMATCHED[roster.source]
    unlisted = [handin for handin in handins if handin.student not in rows]
    strangers = [handin for handin in unlisted if handin.student.key not in earlier]
    if joined.students and rows.keys().isdisjoint(joined.students):
        yield f"The roster matches none of the students who have work. {advice}"
    elif len(strangers) > max(1, len(handins) / 2):
        yield f"The roster lacks most of the students in the download. {advice}"

    unmatched = {it.key for it in rows.keys() - joined.students}
    for student in known:
        shorter = Student(student.name.lstrip("0"))
        if student not in rows and shorter.name != student.name and shorter.key in unmatched:
            yield f"{student.name}: the roster has {shorter.name}. Restore its leading zeros."

    similar = {fold_id(row.student.name.lstrip("0")): row.student for row in roster.rows}
    is_same_assignment = roster.source == CANVAS or len(unlisted) < len(handins)
    for handin in unlisted:
        student = handin.student
        other = similar.get(fold_id(student.name.lstrip("0")))
        if student.number and roster.source != NAMES:
            # Otherwise, the student has left the course, or is inactive.
            if other and not is_same_assignment:
                yield f"{handin.entry}: the roster has {other.label} instead. {advice}"
        elif other and other.number:
            yield f"{handin.entry}: if this is {other.label}, grade it with --student."
        elif other and other.name.casefold() == student.name.casefold():
            yield f"{handin.entry}: namesakes need a column {NUMBER_COLUMN} in the roster."
        elif other:
            cause = "leading zeros, which spreadsheets drop" if other.name.isdigit() else "spelling"
            yield f"{handin.entry}: the roster has {other.name}, which differs in {cause}."
        elif student.key not in earlier:  # the others have dropped the course
            yield f"{handin.entry}: not in the roster. Add the student, or move it out."


def _compare_with_stored(handins: list[Handin], class_list: ClassList) -> Iterator[str]:
    known = class_list.students
    keys = {student.key for student in known}
    by_name = group_by(known, lambda student: fold_id(student.name))
    unnumbered = {fold_id(it.name): it for it in known if not it.number}
    by_label = {student.label.casefold(): student for student in known}
    for handin in handins:
        new = handin.student
        if new.key in keys:
            continue
        other = unnumbered.get(fold_id(new.name)) or by_label.get(new.label.casefold())
        shorter = unnumbered.get(fold_id(new.name.lstrip("0")))
        if not new.number and not other:
            namesakes = by_name.get(fold_id(new.name))
            other = namesakes[0] if namesakes else class_list.find_by_sis_id(new.name)
        if other:
            same = f"grade it once with --student '{other.label if other.number else new.name}'"
            if other.source == NAMES and not new.number:
                same = f"rename it to {other.name}"
            otherwise = f"with --student '{new.number}'" if new.number else "under another name"
            yield (
                f"{handin.entry}: is this the earlier student {other.label}? If so, {same}. "
                f"Otherwise, grade it {otherwise}."
            )
        elif shorter and shorter.may_be_spelled(new.name):
            yield (
                f"{handin.entry}: the earlier grades have {shorter.name}, so a spreadsheet dropped "
                f"the leading zeros. To restore them, grade it once with --student {new.name}."
            )


def _find_other_assignment(
    handins: list[Handin], known: list[Student], roster: Roster | None
) -> Iterator[str]:
    """A name that comes back with a new number, or the reverse, is from another assignment."""
    stored = {student.number: student for student in known if student.number}
    listed = [row.student for row in roster.rows] if roster and roster.source == MOODLE else []
    current = {it.number: it for it in (*listed, *(h.student for h in handins)) if it.number}
    gone = {it.name: it for it in stored.values() if it.number not in current}
    namesakes = group_by(stored.values(), lambda student: student.name)
    advice = _ONE_ASSIGNMENT.format("--output")
    advice += "" if listed else " If this is the same one, pass its worksheet as --roster."
    is_same_worksheet = bool(listed and stored.keys() & current.keys())
    for new in current.values():
        old = stored.get(new.number)
        if not old and new.name in gone and not is_same_worksheet:
            yield f"{new.label}: the earlier results have {gone[new.name].label}. {advice}"
        # A name that many students had is that of anonymous marking, which may have ended.
        elif old and not listed and len(namesakes[old.name]) == 1 and _is_unrelated(old, new):
            yield f"{new.label}: the earlier results have {old.label}. {advice}"
    names = group_by(current.values(), lambda student: student.name)
    repeated = [group for group in names.values() if len(group) > 1]
    if not listed and len(repeated) > max(1, len(names) / 2):
        for group in repeated:
            yield f"{', '.join(it.label for it in group)}: most names have two numbers. {advice}"


def _is_unrelated(first: Student, second: Student) -> bool:
    return set(first.name.split()).isdisjoint(second.name.split())
