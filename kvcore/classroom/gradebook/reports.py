"""End a run: write the tables and the sheet to upload, and say what to check."""

import sys
from pathlib import Path

from kvcore.classroom.fingerprint import describe_checks
from kvcore.classroom.gradebook.assignments import UNKNOWN_ASSIGNMENT
from kvcore.classroom.gradebook.book import Gradebook
from kvcore.classroom.gradebook.outputs import EDITED, list_edited, write_table
from kvcore.classroom.gradebook.results import ClassResults, GradingStage
from kvcore.classroom.gradebook.store import LockedStore, lock_store
from kvcore.classroom.gradebook.tables import build_table
from kvcore.classroom.gradebook.upload import UploadSheet, build_upload
from kvcore.classroom.identity.rosters import ClassList, Roster
from kvcore.classroom.identity.students import CANVAS
from kvcore.classroom.messages import GradingError, print_message
from kvcore.classroom.sheets.spreadsheets import format_csv, format_workbook
from kvcore.portable import quote


def write_reports(book: Gradebook, *, is_finished: bool) -> None:
    """Write or print the tables. Only a run that finished gets a sheet to upload.

    Raises:
        GradingError: A file was edited or is in use, or the sheet would be wrong.
    """
    files = book.files
    with lock_store(files.store, may_wait=is_finished) as store:
        results, class_list = store.read_class_results(), _choose_rosters(store, book)
        table = build_table(results, class_list, [*book.lessons, *book.assignment])
        if not book.options.output:
            sys.stdout.buffer.write(format_csv(table))  # in UTF-8, like the file
            return
        edited = list_edited(store, (files.csv, files.workbook, files.upload))
        for file, format_table in ((files.csv, format_csv), (files.workbook, format_workbook)):
            if file not in edited:
                write_table(store, file, format_table(table))
        if edited := edited + book.edited_feedback:
            raise GradingError(f"The results are saved. {EDITED}", map(str, edited))
        print_message(
            f"The grades are in {files.workbook.name}, and for programs in {files.csv.name}."
        )
        _report_doubts(results, class_list, book.lessons)
        if is_finished:
            _write_upload(store, results, class_list, book)


def _choose_rosters(store: LockedStore, book: Gradebook) -> ClassList:
    if book.roster:  # again, because another grader may have stored another assignment's
        store.save_roster(book.roster.inherit_sis_ids(store.read_class_list().sheet))
    class_list = store.read_class_list()
    others = {*class_list.students, *class_list.sheet_rows}
    if class_list.own_list and others and others.isdisjoint(class_list.own_rows):
        print_message(
            "Your earlier list matches no student, so the tables omit it. Pass a new one."
        )
        return ClassList(class_list.students, filter(None, [class_list.sheet]))
    return class_list


def _report_doubts(results: ClassResults, class_list: ClassList, lessons: list[str]) -> None:
    outdated = [
        student.label
        for student, own in results.items()
        if any(
            it.stage is GradingStage.GRADED and it.checks != describe_checks() and lesson in lessons
            for lesson, it in own.items()
        )
    ]
    if names := ", ".join(outdated):
        print_message(f"Graded with other checks, so a regrade may change their scores: {names}.")
    unlisted = ", ".join(it.label for it in results if it not in class_list.own_rows)
    if class_list.own_list and unlisted:
        print_message(f"Not in your list: {unlisted}.")


def _write_upload(
    store: LockedStore, results: ClassResults, class_list: ClassList, book: Gradebook
) -> None:
    file, roster = book.files.upload, book.roster
    if roster and book.assignment:
        sheet = build_upload(results, class_list, book.assignment, book.skipped, book.student)
        write_table(store, file, format_csv(sheet.rows))
        _report_sheet(sheet, roster, book)
        _report_shared_lessons(store.read_assignments(), roster.assignment, book.assignment)
    elif roster and roster.assignment:
        if not book.student:  # the sheet was the run's purpose
            raise GradingError(UNKNOWN_ASSIGNMENT)
        print_message(UNKNOWN_ASSIGNMENT)
    elif book.has_removed_upload or (book.options.changes_scores and class_list.sheet):
        removal = f"Removed {file.name}, whose marks may be outdated. " * book.has_removed_upload
        advice = "For a sheet to upload, pass the platform's sheet as --roster."
        if book.options.student:
            advice = (
                "For a sheet with only this student, regrade them or set their score with the "
                "platform's sheet as --roster. Without --student, you get the whole class's sheet, "
                "which overwrites penalties."
            )
        print_message(removal + advice)


def _report_sheet(sheet: UploadSheet, roster: Roster, book: Gradebook) -> None:
    name, platform, notes = book.files.upload.name, roster.source, list(sheet.notes)
    if not sheet.has_marks:
        message = (
            f"{name} has no marks to upload. Marks that are already on {platform} stay until you "
            "change them there."
        )
    elif book.student:
        message = (
            f"Upload {name} to {platform} before the next run, which removes it. It has only the "
            f"row of {book.student.label}. {sheet.summary}"
        )
    else:
        message = f"Upload {name} to {platform}. {sheet.summary}"
    if book.student and book.options.roster:
        command = f"kvcore grade --roster {_quote_path(book.options.roster)}"
        command += f" --assignment {roster.assignment}" * (platform == CANVAS)
        command += f" --output {_quote_path(book.files.csv)}"
        notes += [
            f"For the whole class's sheet, which overwrites penalties on {platform}: {command}"
        ]
    print_message(message, notes)


def _quote_path(path: Path) -> str:
    return quote(str(path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path))


def _report_shared_lessons(assignments: dict[str, list[str]], own: str, lessons: list[str]) -> None:
    for other in sorted(assignments.keys() - {own}):
        if shared := ", ".join(it for it in assignments[other] if it in lessons):
            advice = "To keep their work apart, give each its own --output."
            print_message(f"Assignment {other} has the same results in lesson {shared}. {advice}")
