"""Make sure that each submission belongs to exactly one student, and each row to one person."""

import re
from collections.abc import Iterator

from msgspec.structs import replace

from kvcore.classroom.identity.downloads import Handin
from kvcore.classroom.identity.rosters import Roster, assign_rows
from kvcore.classroom.identity.students import (
    ANONYMOUS_CANVAS,
    IMPORTED,
    MOODLE,
    NAMES,
    NUMBER_COLUMN,
    GradingError,
    Student,
    fold_id,
    group_by,
)

_ONE_ASSIGNMENT = "Moodle's numbers hold for one assignment, so each needs its own {}."


def find_student(wanted: str, students: list[Student]) -> Student | None:
    """Return the student with this name or number. Raise `GradingError` if there are several."""
    called = [it for it in dict.fromkeys(students) if it.is_called(wanted)]
    called = [it for it in called if it.key == f"name:{wanted}"] or called
    if len(called) > 1:
        labels = (f"'{it.label}'" for it in called)
        raise GradingError(f"Several students are called {wanted}. Pass one of these:", labels)
    return called[0] if called else None


def resolve_student(
    handin: Handin, wanted: str, known: list[Student], rosters: list[Roster]
) -> tuple[Handin, Student | None]:
    """Apply `--student`, which may be a name or a number.

    Returns:
        The work with its student, and the stored student who is the same under another key.

    Raises:
        GradingError: `wanted` means several students, or none of those in a roster.
    """
    student = handin.student
    if student.source == NAMES:
        listed = [row.student for roster in rosters for row in assign_rows(roster, known)]
        called = find_student(wanted, [*known, *listed])
        if not called and (rosters or re.fullmatch(r"#\d+", wanted)):
            raise GradingError(
                f"No student is called {wanted}. Pass the ID or the number that the table shows, "
                "or a --roster that lists the student."
            )
        # An imported row may have another form of the name.
        is_settled = called and (called.number or called.source != IMPORTED or called in listed)
        student = called if called and is_settled else Student(wanted)
    if any(student.key == other.key for other in known):
        return replace(handin, student=student), None
    # Calling a platform's student by a name, rather than by number, claims that name's row.
    same = [
        it
        for it in known
        if not it.number and _fold_stored(it) in (fold_id(wanted), _drop_zeros(wanted, it))
    ]
    return replace(handin, student=student), same[0] if same else None


def _fold_stored(student: Student) -> str:
    return fold_id(student.name)


def _drop_zeros(name: str, stored: Student) -> str:
    """A spreadsheet may have dropped the leading zeros of an ID that was then imported."""
    return fold_id(name.lstrip("0") if stored.source == IMPORTED and name.isdigit() else name)


def check_identities(
    handins: list[Handin], known: list[Student], roster: Roster | None, *, is_stated: bool
) -> None:
    """Compare the submissions with each other, with the stored students, and with the roster.

    Args:
        is_stated: Whether `--student` has named the only submission's student.

    Raises:
        GradingError: It lists every submission whose student is unclear.
    """
    sources = {it.source for it in (*known, *(handin.student for handin in handins))}
    platforms = sorted((sources | {roster.source if roster else NAMES}) - {NAMES, IMPORTED})
    if len(platforms) > 1:
        raise GradingError(
            f"The submissions, the roster and the earlier results mix {' and '.join(platforms)}, "
            "whose students cannot be matched. Give each its own --output, and its own roster."
            + " Anonymous work has no roster."
            * (ANONYMOUS_CANVAS in platforms)
        )
    cases = [*_compare_handins(handins), *_compare_with_roster(handins, known, roster)]
    cases = cases or list(_find_lost_zeros(known, roster))
    if not is_stated:
        cases += _compare_with_stored(handins, known)
    if platforms == [MOODLE] and (roster or not is_stated):
        cases += _find_other_assignment(handins, known, roster)
    if cases:
        raise GradingError("Nothing was graded, because these students are unclear:", cases)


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
    handins: list[Handin], known: list[Student], roster: Roster | None
) -> Iterator[str]:
    if roster is None:
        return
    students = [*known, *(handin.student for handin in handins)]
    assigned = (row.student.key for row in assign_rows(roster, students))
    rows = dict(zip(assigned, roster.rows, strict=True))
    similar = {fold_id(row.student.name.lstrip("0")): row.student for row in roster.rows}
    groups = " Grade groups without --roster." * (roster.source != NAMES)
    earlier = {student.key for student in known}
    for handin in handins:
        student = handin.student
        row, other = rows.get(student.key), similar.get(fold_id(student.name.lstrip("0")))
        if row and (roster.source == NAMES or roster.agrees_on_name(row, student)):
            continue
        if row:
            advice = f"If the name has changed, download both files again.{groups}"
            yield f"{handin.entry}: the roster has {row.student.label}. {advice}"
        elif other and other.number:
            is_moodle = roster.source == MOODLE
            advice = _ONE_ASSIGNMENT.format("worksheet") if is_moodle else "Check the number."
            yield f"{handin.entry}: the roster has only {other.label}. {advice}"
        elif other and other.name == student.name:
            yield f"{handin.entry}: namesakes need a column {NUMBER_COLUMN} in the roster."
        elif other:
            cause = "leading zeros, which spreadsheets drop" if other.name.isdigit() else "spelling"
            yield f"{handin.entry}: the roster has {other.name}, which differs in {cause}."
        elif student.key not in earlier:  # the others have dropped the course
            yield f"{handin.entry}: not in the roster. Add the student, or move it out.{groups}"


def _find_lost_zeros(known: list[Student], roster: Roster | None) -> Iterator[str]:
    listed = {row.student.key for row in roster.rows} if roster else set()
    unknown = listed - {student.key for student in known}
    for student in known:
        shorter = Student(student.name.lstrip("0"))
        if student.key not in listed and student.name.startswith("0") and shorter.key in unknown:
            yield f"{student.name}: the roster has {shorter.name}. Restore its leading zeros."


def _compare_with_stored(handins: list[Handin], known: list[Student]) -> Iterator[str]:
    keys = {student.key for student in known}
    by_name = group_by(known, _fold_stored)
    unnumbered = {_fold_stored(it): it for it in known if not it.number}
    by_label = {student.label.casefold(): student for student in known}
    for handin in handins:
        new = handin.student
        if new.key in keys:
            continue
        other = unnumbered.get(fold_id(new.name)) or by_label.get(new.label.casefold())
        shorter = unnumbered.get(fold_id(new.name.lstrip("0")))
        if not new.number and not other and fold_id(new.name) in by_name:
            other = by_name[fold_id(new.name)][0]
        if other:
            same = f"grade it once with --student '{other.label if other.number else new.name}'"
            if other.source == NAMES and not new.number:
                same = f"rename it to {other.name}"
            otherwise = f"with --student '{new.number}'" if new.number else "under another name"
            yield (
                f"{handin.entry}: is this the earlier student {other.label}? If so, {same}. "
                f"Otherwise, grade it {otherwise}."
            )
        elif shorter and _drop_zeros(new.name, shorter) == shorter.name:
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
    advice += " If this is the same one, pass its worksheet as --roster."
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
