"""Apply `--student`: find that student's work, and never take a classmate's for it."""

import re
from collections.abc import Iterator
from functools import cache
from itertools import filterfalse
from pathlib import Path

from msgspec.structs import replace

from kvcore.classroom.identity.downloads import Download, Handin, get_id
from kvcore.classroom.identity.rosters import ClassList
from kvcore.classroom.identity.students import IMPORTED, NAMES, Student, normalize_name
from kvcore.classroom.messages import GradingError
from kvcore.classroom.submissions import has_work, is_course_folder, list_files
from kvcore.lessons import COURSE, EXAMPLES, EXTRAS, list_learner_files

_MAX_NAME_CHARACTERS = 200  # of a student; the name of a file in an archive can be far longer


def find_handin(download: Download, wanted: str, class_list: ClassList) -> Handin:
    """Return the work of one student: their part of a class, or else the whole download.

    Raises:
        GradingError: The work may be a classmate's.
    """
    called, path = class_list.list_called(wanted), download.path

    def is_theirs(entry: Student) -> bool:
        name = entry.number or entry.name
        is_alias = len(called) == 1 and class_list.is_called(called[0], name)
        return is_alias or entry.is_called(wanted)

    files = list_files(path, download.excluded)
    for part in map(normalize_name, path.parts):  # students choose the inner names
        if (name := download.parse(part)) and is_theirs(name.student):
            return Handin(name.student, part, files, name.version)
    whole = Handin(Student(wanted), path.name, files)
    if is_theirs(Student(get_id(files[0]))):
        return whole

    level = download.list_inner(files, is_root=True)
    # A student's repository has no classmates, and its name may resemble a platform's.
    if is_course_folder(level) and not (class_list.students or class_list.rosters):
        return whole
    passed = download.split(files)
    while level and not is_course_folder(level):
        entries = download.split(level)
        holders = _list_holders(entries)
        folders = [it for it in entries if len(it.files[0].path.parts) > 1]
        chosen = [it for it in holders if is_theirs(it.student)]
        chosen = chosen or [it for it in folders if is_theirs(it.student)]
        if len(chosen) == 1:
            return chosen[0]
        # The course's own notebooks and folders count as one submission.
        if chosen or len({_is_from_course(it) or it.entry for it in holders}) > 1:
            raise GradingError(
                f"{path} may hold several students' work. Pass one of these as --student, or "
                f"rename it to {wanted} if it is all that student's:",
                (f"'{it.student.label}' ({it.entry})" for it in chosen or holders),
            )
        passed += holders or entries
        level = download.list_inner(holders[0].files if len(holders) == 1 else level)
    passed += [it for it in download.split(level) if has_work(it.files)]

    resolve_student(whole, wanted, class_list)  # a mistyped ID is the likelier cause
    for entry, owner in _list_owners(download, passed, class_list):
        if not is_theirs(owner):
            raise GradingError(
                f"{entry} is named after another student than {wanted}. If the work is theirs all "
                f"the same, copy it to a folder named {wanted}, and grade that folder."
            )
    return whole


def _list_holders(entries: list[Handin]) -> list[Handin]:
    """Return the entries that may hold work. Beside `a.ipynb`, `a.ipynb.bak` is only a backup."""
    names = {handin.entry for handin in entries}
    return [
        it
        for it in entries
        if it.student.source != NAMES
        or has_work(it.files)
        or (".ipynb." in it.entry and it.entry.rpartition(".")[0] not in names)
    ]


def _is_from_course(handin: Handin) -> bool:
    return handin.entry in _list_course_names()


@cache
def _list_course_names() -> set[str]:
    return {EXAMPLES, EXTRAS, *(file.name for file in list_learner_files(COURSE))}


def _list_owners(
    download: Download, entries: list[Handin], class_list: ClassList
) -> Iterator[tuple[str, Student]]:
    """Yield the entries, and the folders above them, that are named after a student."""
    for handin in filterfalse(_is_from_course, entries):
        name = handin.student.name
        breaks = [it.start() for it in re.finditer(r"[ _(-]", name[:_MAX_NAME_CHARACTERS])]
        ends = filter(None, [len(name), *reversed(breaks)])
        # The name may go on, as in `bob (1).zip`. But `13_notes` is not the platform's number 13.
        known = (
            name[:end]
            for end in ends
            for it in class_list.list_called(name[:end])
            if end == len(name) or it.number[1:] != name[:end]
        )
        if handin.student.source != NAMES:
            yield handin.entry, handin.student
        elif owner := next(known, None):
            yield handin.entry, Student(owner)
    path, here = download.path, Path.cwd()
    for folder in {path.parent, *set(path.parents) - {here, *here.parents}}:
        name = re.sub(r" \(\d+\)$", "", normalize_name(folder.name))
        if parsed := download.parse(name):
            yield folder.name, parsed.student
        elif name and class_list.list_called(name):
            yield folder.name, Student(name)


def resolve_student(
    handin: Handin, wanted: str, class_list: ClassList
) -> tuple[Handin, Student | None]:
    """Return the work with its student, and the stored student who is the same under another key.

    Raises:
        GradingError: `wanted` means several students, or none of those in a roster.
    """
    student, known = handin.student, class_list.students
    if student.source == NAMES:
        called = class_list.find(wanted)
        if not called and (class_list.rosters or re.fullmatch(r"#\d+", wanted)):
            raise GradingError(
                f"No student is called {wanted}. Pass the ID or the number that the table shows, "
                "or a --roster that lists the student."
            )
        # An imported row may have another form of the name.
        is_settled = called and (
            called.number or called.source != IMPORTED or called in class_list.own_rows
        )
        student = called if called and is_settled else Student(wanted)
        student = class_list.update_name(student, wanted)
    # Calling a platform's student by a name, rather than by number, claims that name's row.
    same = [it for it in known if not it.number and it.may_be_spelled(wanted)]
    is_known = any(student.key == other.key for other in known)
    return replace(handin, student=student), same[0] if same and not is_known else None
