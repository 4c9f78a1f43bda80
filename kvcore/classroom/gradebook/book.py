"""Change the results of one `--output`.

Results are committed one student at a time, and the sheet to upload is removed before each commit.
The tables are generated from the results, so after a kill, the next run brings them up to date.
"""

import os
from pathlib import Path

from msgspec.structs import replace

from kvcore.atomic_files import choose_backup_path, write_atomically
from kvcore.classroom.gradebook.assignments import settle_lessons
from kvcore.classroom.gradebook.csv_import import import_grades
from kvcore.classroom.gradebook.feedback import FeedbackCells, is_edited, is_from, write_feedback
from kvcore.classroom.gradebook.outputs import EDITED, GradeFiles, list_edited, remove_table
from kvcore.classroom.gradebook.results import NO_RESULT, GradingStage, LessonResult
from kvcore.classroom.gradebook.set_scores import change_scores
from kvcore.classroom.gradebook.store import OWNER_ONLY, LockedStore, lock_store
from kvcore.classroom.gradebook.tables import format_status
from kvcore.classroom.identity.conflicts import check_identities
from kvcore.classroom.identity.downloads import Download, Handin
from kvcore.classroom.identity.rosters import ClassList, Roster
from kvcore.classroom.identity.stated import find_handin, resolve_student
from kvcore.classroom.identity.students import NAMES, Student
from kvcore.classroom.messages import GradingError, print_message
from kvcore.classroom.options import GradingOptions
from kvcore.classroom.submissions import list_graded_lessons


class Gradebook:
    """One run's access to the results.

    Attributes:
        assignment: The lessons that the platform's sheet totals, or [] if there are none.
        lessons: Those that this run grades.
        related_lessons: These, and the others that a sheet totals with them.
        student: The one whom `--student` or `--forget` names, if any.
        skipped: The students whose number has another name in the roster, each with that name.
        unreached: The students whose work this run has yet to record.
        edited_feedback: The files that someone edited while the grader was running.
        has_removed_upload: Whether there was an earlier sheet to upload.
    """

    def __init__(self, files: GradeFiles, options: GradingOptions, roster: Roster | None) -> None:
        self.files = files
        self.options = options
        self.roster = roster
        self.assignment: list[str] = []
        self.lessons: list[str] = []
        self.related_lessons: set[str] = set()
        self.student: Student | None = None
        self.skipped: dict[Student, str] = {}
        self.unreached: list[Student] = []
        self.edited_feedback: list[Path] = []
        self.has_removed_upload = False
        self._class_list = ClassList([], [])

    def list_handins(self, download: Download) -> list[Handin]:
        """Check everything that could stop the run, change nothing, and return the submissions.

        Raises:
            GradingError: A student or the assignment is unclear, or a file was edited.
        """
        wanted, handins = self.options.student, []
        with lock_store(self.files.store, is_trial=True) as store:
            self._open(store)
            if wanted:
                handins = [find_handin(download, wanted, store.read_class_list())]
            return self._admit(store, handins or download.list_class())

    def enroll(self, handins: list[Handin], results: list[dict[str, LessonResult]]) -> None:
        """Store the roster and the students, and that their work is waiting for its `results`."""
        with lock_store(self.files.store) as store:
            notes = self._open(store)
            self._admit(store, handins)  # again, because another grader may have run
            known = {student.key: student for student in store.read_class_list().students}
            for handin, own in zip(handins, results, strict=True):
                earlier = known.get(handin.student.key, handin.student)
                if self.options.student and earlier.label != handin.student.label:
                    notes.append(f"{earlier.label} is now {handin.student.label}.")
                if handin.student not in self.skipped:
                    self.unreached.append(handin.student)
                    self._receive(store, handin.student, own)
                elif handin.student.key in known:  # if it is theirs, their mark is outdated
                    self._receive(store, known[handin.student.key], own)
            self._class_list = store.read_class_list()
            self._commit(store, notes)

    def edit(self) -> None:
        """Apply a run without submissions: its roster, and the scores to set, withdraw or forget.

        Raises:
            GradingError: A student or an exercise is unclear, or a file was edited.
        """
        options = self.options
        with lock_store(self.files.store) as store:
            notes = self._open(store)
            self._admit(store, [])
            if options.forget:
                notes += self._forget(store, options.forget)
            if not options.changes_scores:
                self._commit(store, notes)
                return
            student, changed, changes = change_scores(store, options)
            self.student = student
            files = {
                lesson: self._choose_feedback(store, student, lesson, result)
                for lesson, result in changed.items()
            }
            if edited := [str(file) for file in files.values() if file and is_edited(file)]:
                raise GradingError(EDITED, edited)
            for lesson, file in files.items():
                store.save_result(student, lesson, self._link_feedback(changed[lesson], file))
            self._commit(store, notes + changes)
            for lesson, file in files.items():
                if file:
                    notes = self._write_feedback(store, file, None, changed[lesson])
                    print_message(f"Updated {file}.", notes)
                else:
                    print_message(f"There is no feedback on lesson {lesson}. See --feedback.")

    def _open(self, store: LockedStore) -> list[str]:
        """Bring in an earlier table, the roster and the assignment, and return notes on that."""
        options, roster, notes = self.options, self.roster, []
        if store.is_new and self.files.csv.exists():
            notes += import_grades(self.files.csv, store)
            store.mark_replaceable(self.files.csv.read_bytes())
        if roster:
            earlier = store.read_class_list()
            if roster.source == NAMES and earlier.own_list:
                lost = ", ".join(it for it in earlier.own_list.columns if it not in roster.columns)
                notes += [f"This list replaces one with the columns {lost}."] if lost else []
            store.save_roster(roster.inherit_sis_ids(earlier.sheet))
        self.assignment = settle_lessons(store, roster, options)
        default = (self.assignment or list_graded_lessons()) if options.submissions else []
        self.lessons = options.lessons or [it for it in default if it in list_graded_lessons()]
        assignments = [self.assignment] if self.assignment else store.read_assignments().values()
        related = (lessons for lessons in assignments if set(lessons) & set(self.lessons))
        self.related_lessons = set(self.lessons).union(*related)
        return notes

    def _admit(self, store: LockedStore, handins: list[Handin]) -> list[Handin]:
        wanted = self.options.student
        if wanted and handins:
            handin, former = resolve_student(handins[0], wanted, store.read_class_list())
            handins, self.student = [handin], handin.student
            if former:
                store.save_student(handin.student, former)
        self.skipped = check_identities(
            handins, store.read_class_list(), self.roster, is_stated=bool(wanted)
        )

        files = self.files
        feedback = (self._locate_feedback(it.student, n) for it in handins for n in self.lessons)
        edited = list_edited(store, (files.csv, files.workbook, files.upload))
        if edited := [*edited, *filter(is_edited, filter(None, feedback))]:
            raise GradingError(EDITED, map(str, edited))
        return handins

    def _receive(self, store: LockedStore, student: Student, own: dict[str, LessonResult]) -> None:
        store.save_student(student)
        stored = store.read_results(student)
        is_resubmission = any(
            new.stage is GradingStage.PENDING and stored[lesson].is_followed_by(new)
            for lesson, new in own.items()
            if lesson in stored
        )
        for lesson, new in own.items():
            if self.options.student and lesson not in self.lessons and not new.work:
                continue  # mailed work need not repeat the other lessons
            old = stored.get(lesson, NO_RESULT)
            is_stated = bool(self.options.student) and lesson in self.lessons
            old = old.forget_unreadable(new) if is_resubmission or is_stated else old
            merged, _ = old.merge(new, is_stated=is_stated)
            store.save_result(student, lesson, merged)

    def _commit(self, store: LockedStore, notes: list[str]) -> None:
        self.has_removed_upload |= remove_table(store, self.files.upload)
        if store.is_new and (table := self.files.csv).exists():
            backup = choose_backup_path(table)
            write_atomically(backup, table.read_bytes(), mode=OWNER_ONLY)
            notes = [f"Imported {table.name}, and kept it as {backup.name}.", *notes]
        store.commit()
        if notes:
            print_message(notes[0], notes[1:])

    def record(
        self, student: Student, results: dict[str, LessonResult], feedback: dict[str, FeedbackCells]
    ) -> None:
        """Store the results that may replace the earlier ones, and report what changed."""
        notes, files = [], {}
        with lock_store(self.files.store) as store:
            if not (stored := store.read_results(student)):  # another run has forgotten them
                store.save_student(student)
            for lesson, new in results.items():
                old = stored.get(lesson, NO_RESULT)
                merged, is_counted = old.merge(new, is_stated=bool(self.options.student))
                if not is_counted:
                    reason = _explain_refusal(lesson, new, merged)
                    notes.append(f"{lesson}: kept the earlier result, because {reason}")
                else:
                    notes += _describe_changes(lesson, old, new)
                    earlier = self._find_feedback(store, old)
                    file = self._locate_feedback(student, lesson) or earlier
                    if file and earlier and _is_renamed(earlier.parent, file.parent):
                        notes.append(f"{earlier} has the student's former name, and is outdated.")
                    if file and (self.options.feedback or not is_edited(file)):
                        files[lesson], merged = file, self._link_feedback(merged, file)
                    elif file and (old.work, old.scores) != (new.work, new.scores):
                        notes.append(f"{file} is outdated, but stays, because it was edited.")
                stored[lesson] = merged
                store.save_result(student, lesson, merged)
            self._commit(store, [])
            self.unreached.remove(student)
            for lesson, file in files.items():
                notes += self._write_feedback(store, file, feedback[lesson], stored[lesson])
        points = [score for lesson in results for score in stored[lesson].points.values()]
        status = format_status(stored, list(results), self._class_list.list_remarks(student))
        print_message(f"{student.label}: {sum(points):g} of {len(points)} ({status})", notes)

    def _forget(self, store: LockedStore, wanted: str) -> list[str]:
        """Remove a student's results in this run's lessons, or in all if it has none."""
        student = store.read_class_list().find(wanted)
        own = store.read_results(student) if student else {}
        lessons = [key for key in self.lessons or own if key in own]
        if not student or not lessons:
            raise GradingError(f"There are no such results of {wanted}.")
        self.student = student
        store.remove_results(student, lessons)
        notes = [f"Removed these results of {student.label}:"]
        for old in map(own.__getitem__, lessons):
            notes += [f"{key}: {score:g} -> none" for key, score in old.points.items()]
            if file := self._find_feedback(store, old):
                notes.append(f"{file} is outdated, so delete it.")
        return notes

    def _locate_feedback(self, student: Student, lesson: str) -> Path | None:
        folder, notebook = self.options.feedback, list_graded_lessons().get(lesson)
        return folder / student.label / notebook.name if folder and notebook else None

    def _choose_feedback(
        self, store: LockedStore, student: Student, lesson: str, result: LessonResult
    ) -> Path | None:
        """Return the file for a set score. The one with the verdicts may be under a former name."""
        file, folder = self._find_feedback(store, result), self.options.feedback
        if file and (not folder or file.is_relative_to(folder)):
            return file
        return self._locate_feedback(student, lesson)

    def _link_feedback(self, result: LessonResult, file: Path | None) -> LessonResult:
        # With a relative path, a copy of the store's folder uses its own feedback.
        if file and file.is_relative_to(folder := self.files.store.parent):
            file = file.relative_to(folder)
        return replace(result, feedback=os.fsencode(file or ""))

    def _find_feedback(self, store: LockedStore, result: LessonResult) -> Path | None:
        file = self.files.store.parent / os.fsdecode(result.feedback)
        return file if file.is_file() and is_from(file, store) else None

    def _write_feedback(
        self, store: LockedStore, file: Path, cells: FeedbackCells | None, result: LessonResult
    ) -> list[str]:
        if is_edited(file):
            self.edited_feedback.append(file)
        elif backup := write_feedback(file, cells, result, store):
            return [f"The earlier feedback is now {backup}"]
        return []


def _is_renamed(old: Path, new: Path) -> bool:
    # On macOS and Windows, names that differ in case are one folder.
    return old.name != new.name and not (new.exists() and new.samefile(old))


def _explain_refusal(lesson: str, new: LessonResult, kept: LessonResult) -> str:
    if new.work in kept.superseded or (new.work and 0 < new.version < kept.version):
        return "later work has superseded this. If it should count, grade it with --student."
    return f"this run gave {format_status({lesson: new}, [lesson])!r}."


def _describe_changes(lesson: str, old: LessonResult, new: LessonResult) -> list[str]:
    notes = []
    for key, score in new.scores.items():
        if (before := old.scores.get(key)) == score:
            continue
        change = f"{key}: {'none' if before is None else f'{before:g}'} -> {score:g}"
        if set_score := old.set_scores.get(key):
            advice = "Set it again, or pass --withdraw-score."
            notes.append(f"{change}, but your set score of {set_score.score:g} counts. {advice}")
        elif old.stage > GradingStage.PENDING:
            notes.append(change)
    if old.stage > GradingStage.PENDING:
        notes += [
            f"{key}: {it:g} -> none" for key, it in old.points.items() if key not in new.scores
        ]
    if dropped := " ".join(f"--seed {it}" for it in old.seeds if it not in new.seeds):
        notes.append(f"{lesson}: the earlier result had {dropped}, and this one doesn't.")
    return notes
