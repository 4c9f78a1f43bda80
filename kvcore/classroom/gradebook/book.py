"""Keep the results of one `--output`, and write the files that show them.

Results are committed one student at a time. The tables are generated from them, so after a kill,
the next run brings the tables up to date.
"""

import os
import sys
from pathlib import Path

from msgspec.structs import replace

from kvcore.atomic_files import choose_backup_path, write_atomically
from kvcore.classroom.gradebook.csv_import import import_grades
from kvcore.classroom.gradebook.feedback import is_edited, write_feedback
from kvcore.classroom.gradebook.results import (
    OWNER_ONLY,
    GradingStage,
    LessonResult,
    LockedStore,
    lock_store,
)
from kvcore.classroom.gradebook.tables import (
    ClassResults,
    build_table,
    build_upload,
    format_status,
    list_exercises,
)
from kvcore.classroom.identity.conflicts import check_identities, find_student, resolve_student
from kvcore.classroom.identity.downloads import Handin
from kvcore.classroom.identity.rosters import Roster, assign_rows
from kvcore.classroom.identity.students import NAMES, GradingError, Student
from kvcore.classroom.sheets.spreadsheets import format_csv, format_workbook
from kvcore.classroom.submissions import list_lesson_exercises
from kvcore.lessons import number
from kvcore.structs import FrozenStruct

_EDITED = (
    "The grader never overwrites a file that someone has edited. Rename or move these, and run it "
    "again. To keep your own columns in the tables, put them in a --roster."
)


class GradeFiles(FrozenStruct):
    """The files that are named after `--output`."""

    csv: Path
    workbook: Path
    upload: Path
    store: Path


def name_files(output: Path) -> GradeFiles:
    """Return the files for an output such as `grades.csv`."""
    stem = output.stem if output.suffix == ".csv" else output.name
    others = (output.with_name(stem + end) for end in (".xlsx", ".upload.csv", ".sqlite"))
    return GradeFiles(output, *others)


def _print_message(*lines: str) -> None:
    # Standard output is only for the table.
    print(*lines, sep="\n  ", file=sys.stderr, flush=True)


class Gradebook:
    """One run's access to the results.

    Args:
        lessons: Those of this run.
        stated_student: The argument of `--student`.
    """

    def __init__(
        self,
        files: GradeFiles,
        lessons: list[Path],
        roster: Roster | None,
        feedback: Path | None,
        stated_student: str | None,
    ) -> None:
        self._files = files
        self._lessons = {number(lesson): lesson for lesson in lessons}
        self._roster = roster
        self._feedback = feedback
        self._stated_student = stated_student
        self._edited_feedback: list[str] = []

    def enroll(self, handins: list[Handin]) -> list[Handin]:
        """Check everything that could stop the run, add its students, and return their work.

        Raises:
            GradingError: A student is unclear, or a file was edited. Nothing has changed.
        """
        if not self._files.store.exists():
            with lock_store(None) as store:  # a trial, so that a stop leaves no file behind
                self._enroll(store, handins)
        with lock_store(self._files.store) as store:
            handins, notes = self._enroll(store, handins)
            if notes is not None:
                backup = choose_backup_path(self._files.csv)
                write_atomically(backup, self._files.csv.read_bytes(), mode=OWNER_ONLY)
                _print_message(
                    f"Imported {self._files.csv.name}, and kept it as {backup.name}.", *notes
                )
        return handins

    def _enroll(
        self, store: LockedStore, handins: list[Handin]
    ) -> tuple[list[Handin], list[str] | None]:
        """Also return the notes of an import, if there was one."""
        notes, former = None, None
        if store.is_new and self._files.csv.exists():
            notes = import_grades(self._files.csv, store)
            store.mark_replaceable(self._files.csv.read_bytes())
        if self._roster:
            store.save_roster(self._roster)
        known, wanted = store.list_students(), self._stated_student
        if wanted:
            handin, former = resolve_student(handins[0], wanted, known, store.list_rosters())
            handins, known = [handin], [student for student in known if student != former]
        check_identities(handins, known, self._roster, is_stated=bool(wanted))

        feedback = (self._locate_feedback(it.student, n) for it in handins for n in self._lessons)
        edited = [*self._list_edited_tables(store), *filter(is_edited, filter(None, feedback))]
        if edited:
            raise GradingError(_EDITED, map(str, edited))

        blank = {
            n: dict.fromkeys(list_lesson_exercises(it), 0.0) for n, it in self._lessons.items()
        }
        for handin in handins:
            store.save_student(handin.student, former)
            for lesson in blank.keys() - store.read_results(handin.student).keys():
                result = LessonResult(GradingStage.PENDING, blank[lesson], [f"{lesson}: pending"])
                store.save_result(handin.student, lesson, result)
        return handins, notes

    def _locate_feedback(self, student: Student, lesson: str) -> Path | None:
        return self._feedback and self._feedback / student.label / self._lessons[lesson].name

    def _list_edited_tables(self, store: LockedStore) -> list[Path]:
        tables = filter(Path.exists, (self._files.csv, self._files.workbook, self._files.upload))
        return [file for file in tables if not store.is_replaceable(file.read_bytes())]

    def record(
        self, student: Student, results: dict[str, LessonResult], feedback: dict[str, bytes]
    ) -> None:
        """Store the results that may replace the earlier ones, and report what changed."""
        notes, accepted = [], []
        with lock_store(self._files.store) as store:
            if not (stored := store.read_results(student)):  # another run has forgotten them
                store.save_student(student)
            for lesson, new in results.items():
                old = stored.get(lesson, LessonResult(GradingStage.PENDING, {}, []))
                if reason := self._explain_refusal(lesson, old, new):
                    notes.append(f"{lesson}: kept the earlier result, because {reason}")
                    continue
                notes += [
                    f"{key}: {old.scores.get(key, 0):g} -> {score:g}"
                    for key, score in new.scores.items()
                    if old.stage > GradingStage.PENDING and old.scores.get(key, 0) != score
                ]
                file = self._locate_feedback(student, lesson)
                if not file and (old.work, old.scores) != (new.work, new.scores):
                    notes += _describe_outdated_feedback(old)
                location = os.fsencode(file or old.feedback)
                stored[lesson] = replace(old.pass_history_to(new), feedback=location)
                store.save_result(student, lesson, stored[lesson])
                accepted.append(lesson)
            store.commit()
            points = [score for lesson in results for score in stored[lesson].scores.values()]
            status = format_status(stored, list(results))
            _print_message(f"{student.label}: {sum(points):g} of {len(points)} ({status})", *notes)
            for lesson in accepted:
                if file := self._locate_feedback(student, lesson):
                    self._write_feedback(file, feedback[lesson])

    def _explain_refusal(self, lesson: str, old: LessonResult, new: LessonResult) -> str:
        """Return why the old result stays, or "" if the new one replaces it."""
        is_blank = f"{lesson}: no answers" in new.problems and any(old.scores.values())
        if new.stage < old.stage or (is_blank and not self._stated_student):
            return f"this run gave {format_status({lesson: new}, [lesson])!r}."
        if old.supersedes(new.work, new.version) and not self._stated_student:
            return "this work has been superseded. To go back to it, grade it with --student."
        return ""

    def _write_feedback(self, file: Path, content: bytes) -> None:
        if is_edited(file):  # while the grader was running
            self._edited_feedback.append(str(file))
        elif backup := write_feedback(file, content):
            _print_message(f"  The earlier release's feedback is now {backup}")

    def forget(self, wanted: str) -> None:
        """Remove a student's results in this run's lessons, or in all if it has none.

        Raises:
            GradingError: There are no such results, or `wanted` means several students.
        """
        with lock_store(self._files.store) as store:
            student = find_student(wanted, store.list_students())
            own = store.read_results(student) if student else {}
            lessons = [key for key in self._lessons or own if key in own]
            if not student or not lessons:
                raise GradingError(f"There are no such results of {wanted}.")
            store.remove_results(student, lessons)
        notes = []
        for old in map(own.__getitem__, lessons):
            notes += [f"{key}: {score:g} -> none" for key, score in old.scores.items()]
            notes += _describe_outdated_feedback(old)
        _print_message(f"Removed these results of {student.label}:", *notes)

    def print_table(self) -> None:
        """Print the CSV table, instead of writing any file."""
        with lock_store(self._files.store) as store:
            results = _read_class(store)
            table = build_table(
                results, list_exercises(results, self._lessons), store.list_rosters()
            )
        sys.stdout.buffer.write(format_csv(table))  # in UTF-8, like the file

    def write_tables(self, checks: str) -> None:
        """Write the tables, and a sheet to upload if the roster is a platform's.

        Args:
            checks: Today's `LessonResult.checks`.

        Raises:
            GradingError: A file was edited during the run, or the sheet would be wrong.
        """
        files, roster = self._files, self._roster
        with lock_store(files.store) as store:
            results = _read_class(store)
            exercises = list_exercises(results, self._lessons)
            table = build_table(results, exercises, store.list_rosters())
            edited = self._list_edited_tables(store)
            contents = {files.csv: format_csv(table), files.workbook: format_workbook(table)}
            for file in contents.keys() - edited:
                _write_table(store, file, contents[file])
            if edited or self._edited_feedback:
                cases = [*map(str, edited), *self._edited_feedback]
                raise GradingError(f"The results are saved. {_EDITED}", cases)
            _print_message(
                f"The grades are in {files.workbook.name}, and for programs in {files.csv.name}."
            )
            self._report_other_checks(results, checks)
            _report_unlisted(list(results), store.list_rosters())

            had_upload = files.upload.exists()
            files.upload.unlink(missing_ok=True)  # its marks may be stale now
            if roster and roster.source != NAMES:
                chosen = [key for key in exercises if key[:2] in self._lessons] or exercises
                self._write_upload(store, results, chosen, roster)
            elif had_upload:
                _print_message(
                    f"Removed {files.upload.name}. For a new one, pass --roster and --lesson."
                )

    def _report_other_checks(self, results: ClassResults, checks: str) -> None:
        outdated = [
            student.label
            for student, own in results.items()
            if any(
                it.stage is GradingStage.GRADED and it.checks != checks and lesson in self._lessons
                for lesson, it in own.items()
            )
        ]
        if outdated:
            names = ", ".join(outdated)
            _print_message(
                f"Graded with other checks, so a regrade may change their scores: {names}."
            )

    def _write_upload(
        self, store: LockedStore, results: ClassResults, exercises: list[str], roster: Roster
    ) -> None:
        lessons = ", ".join(dict.fromkeys(key[:2] for key in exercises))
        if not self._lessons and "," in lessons:
            raise GradingError(
                f"For a sheet to upload, pass the assignment's lessons as --lesson: {lessons}."
            )
        sheet, notes = build_upload(results, exercises, roster)
        _write_table(store, self._files.upload, format_csv(sheet))
        _print_message(
            f"Upload {self._files.upload.name} to {roster.source}. Students: {len(sheet) - 1}. "
            f"Lessons: {lessons}. Points: {len(exercises)}, scaled to {roster.maximum:g}.",
            *notes,
        )


def _describe_outdated_feedback(old: LessonResult) -> list[str]:
    file = Path(os.fsdecode(old.feedback))
    return [f"{file} is outdated. Delete it, or grade with --feedback."] if file.is_file() else []


def _report_unlisted(students: list[Student], rosters: list[Roster]) -> None:
    for roster in rosters:
        listed = {row.student for row in assign_rows(roster, students)}
        if unlisted := [student.label for student in students if student not in listed]:
            name = "your list" if roster.source == NAMES else f"{roster.source}'s sheet"
            _print_message(
                f"Not in {name}: {', '.join(unlisted)}. To remove a row, pass --forget ID."
            )


def _read_class(store: LockedStore) -> ClassResults:
    return {student: store.read_results(student) for student in store.list_students()}


def _write_table(store: LockedStore, file: Path, content: bytes) -> None:
    store.mark_replaceable(content)
    store.commit()  # first, or after a kill the new file would look edited
    write_atomically(file, content, mode=OWNER_ONLY)
