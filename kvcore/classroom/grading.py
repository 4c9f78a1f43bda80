"""One run of `kvcore grade`, from the download to the tables."""

import hashlib
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from multiprocessing import TimeoutError as PoolTimeoutError
from multiprocessing.pool import IMapIterator, ThreadPool
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeAlias, TypeVar

import msgspec
from msgspec.structs import astuple, replace

from kvcore.classroom.fingerprint import describe_checks
from kvcore.classroom.gradebook.book import Gradebook
from kvcore.classroom.gradebook.feedback import FeedbackCells, build_feedback
from kvcore.classroom.gradebook.outputs import GradeFiles, name_files
from kvcore.classroom.gradebook.reports import write_reports
from kvcore.classroom.gradebook.results import GradingStage, LessonResult
from kvcore.classroom.identity.downloads import Download, Handin
from kvcore.classroom.identity.students import CANVAS, Student
from kvcore.classroom.messages import GradingError, print_message
from kvcore.classroom.options import GradingOptions
from kvcore.classroom.problems import Problem, ProblemKind
from kvcore.classroom.running import runners
from kvcore.classroom.running.jobs import GradingJob, GradingReport
from kvcore.classroom.sheets.roster_files import read_roster
from kvcore.classroom.submissions import (
    Submission,
    SubmittedLesson,
    list_graded_lessons,
    list_lesson_exercises,
    parse_cells,
)
from kvcore.structs import FrozenStruct

_Runner: TypeAlias = Callable[[GradingJob], GradingReport]
_T = TypeVar("_T")

_POLL_SECONDS = 0.1
_MAX_NAMED_FILES = 3


class _StudentWork(FrozenStruct):
    """One student's lessons, and their results before any code has run."""

    student: Student
    lessons: dict[str, SubmittedLesson]
    results: dict[str, LessonResult]


def grade_download(options: GradingOptions) -> None:
    """Grade the submissions, if there are any, and write the tables.

    Raises:
        GradingError: The run stopped before grading, or some work could not be graded.
        RunnerError: The students' code cannot be run safely, or Docker has failed.
        OSError: A file cannot be read or written.
    """
    lessons = [lesson for lesson in options.lessons if lesson in list_graded_lessons()]
    if options.lessons and not lessons:
        raise GradingError("That lesson has no exercises.")
    options = replace(options, lessons=lessons)
    options.check()
    with ExitStack() as stack:
        files = name_files(options.output or Path(stack.enter_context(TemporaryDirectory()), "out"))
        _check_files(options, files)
        roster = read_roster(options.roster, options.assignment) if options.roster else None
        book, faults = Gradebook(files, options, roster), []
        if options.submissions:
            faults = _grade_submissions(options.submissions, book, stack)
        else:
            book.edit()
        write_reports(book, is_finished=True)
    if faults:
        raise GradingError("Some work was not graded:", faults)


def _check_files(options: GradingOptions, files: GradeFiles) -> None:
    if not files.csv.parent.is_dir() or (files.csv.exists() and not files.csv.is_file()):
        raise GradingError("--output must be a regular file in an existing folder, or -.")
    if files.csv.suffix in (".xlsx", ".sqlite") or files.csv.name.endswith(".upload.csv"):
        raise GradingError("--output names the CSV file, such as grades.csv. The others follow it.")
    if options.roster in astuple(files):
        raise GradingError(f"The grader writes {options.roster}, so use a copy as the roster.")
    if not (options.submissions or files.store.exists() or files.csv.exists()):
        raise GradingError(f"There is no {files.store.name}. Pass SUBMISSIONS, or their --output.")


def _grade_submissions(path: Path, book: Gradebook, stack: ExitStack) -> list[str]:
    """Return a line for each piece of work that was not graded."""
    options, roster = book.options, book.roster
    source = options.source or (CANVAS if roster and roster.source == CANVAS else "")
    numbers = {row.student.number for row in roster.rows} if roster else set()
    excluded = {file for file in (options.roster, *astuple(book.files)) if file}
    handins = book.list_handins(Download(path, source, numbers, excluded, stack))
    private = [it for it in (path, book.files.csv, options.feedback, options.roster) if it]
    run = stack.enter_context(
        runners.open_runner(options.image, trust_students=options.trust_students, private=private)
    )
    # New work in a lesson that this run omits is pending, so that the sheet can't count it as 0.
    lessons = [it for it in list_graded_lessons() if it in book.related_lessons]
    works = [_read_work(handin, lessons) for handin in handins]
    book.enroll(handins, [work.results for work in works])

    advice = "If the name has changed, download both files again, and pass both."
    faults = [f"{difference}. {advice}" for difference in book.skipped.values()]
    advice = "Grade it again, on a slow machine with KVCOURSE_TIMEOUT_FACTOR=5."
    graded = [work for work in works if work.student not in book.skipped]
    try:
        # Unlike an executor, this pool doesn't delay Ctrl-C. Each job's watchdog then cleans up.
        with ThreadPool(options.jobs) as pool:
            grade = partial(_grade_work, lessons=book.lessons, options=options, run=run)
            finished = pool.imap_unordered(grade, graded)
            for _ in graded:
                student, results, feedback = _wait_for_next(finished)
                book.record(student, results, feedback)
                keys = (key for key, it in results.items() if it.stage is GradingStage.FAILED)
                faults += [f"{student.label}: the grader failed in {it}. {advice}" for it in keys]
    finally:
        if book.unreached:
            _report_stop(book)
    return faults


def _wait_for_next(results: "IMapIterator[_T]") -> _T:
    while True:  # on Windows, Python before 3.14 handles Ctrl-C only between the attempts
        with suppress(PoolTimeoutError):
            return results.next(_POLL_SECONDS)


def _report_stop(book: Gradebook) -> None:
    names = ", ".join(student.label for student in book.unreached)
    omission = " There is no sheet to upload until a run finishes." * bool(book.assignment)
    print_message(f"Stopped before grading these students: {names}.{omission}")
    try:
        write_reports(book, is_finished=False)
    except GradingError as error:  # it must not hide why the run stopped
        print(error, file=sys.stderr)


def _read_work(handin: Handin, lessons: list[str]) -> _StudentWork:
    submission = Submission(handin.files)
    problems = [Problem(ProblemKind.TOO_LARGE)] if submission.is_too_large else []
    if unreadable := submission.list_unreadable():
        problems.append(Problem(ProblemKind.UNREADABLE, detail=_join_names(unreadable)))
    selected, results = {}, {}
    for key in lessons:
        lesson = list_graded_lessons()[key]
        submitted = selected[key] = submission.select(lesson)
        if submitted.cells is None or submitted.cells == parse_cells(lesson.read_bytes()):
            stage, work = GradingStage.NO_WORK, submission.hash_files() if problems else ""
            own = [
                Problem(ProblemKind.MISSING if submitted.cells is None else ProblemKind.UNEDITED)
            ]
            own += _describe_unused(submitted, is_complete=False)
        else:
            stage, work = GradingStage.PENDING, _hash_work(submitted)
            own = [Problem(ProblemKind.PENDING)]
        results[key] = LessonResult(
            stage,
            dict.fromkeys(list_lesson_exercises(key), 0.0),
            [*problems, *(replace(it, lesson=key) for it in own)],
            describe_checks(),
            work=work,
            version=handin.version,
        )
    return _StudentWork(handin.student, selected, results)


def _grade_work(
    work: _StudentWork, lessons: list[str], options: GradingOptions, run: _Runner
) -> tuple[Student, dict[str, LessonResult], dict[str, FeedbackCells]]:
    results, feedback = {}, {}
    for key in lessons:
        submitted, result, report = work.lessons[key], work.results[key], GradingReport()
        if result.stage is GradingStage.PENDING:
            seeds, student = options.extra_seeds, work.student.name
            report = run(GradingJob(key, submitted, student, seeds, options.time_limit))
            result = _apply_report(key, result, submitted, report, options)
        results[key] = result
        feedback[key] = build_feedback(key, submitted, result, report)
    return work.student, results, feedback


def _apply_report(
    key: str,
    pending: LessonResult,
    submitted: SubmittedLesson,
    report: GradingReport,
    options: GradingOptions,
) -> LessonResult:
    scores = {it: round(report.scores.get(it, 0.0), 3) for it in pending.scores}
    is_complete = all(score == 1 for score in scores.values())
    own = [*report.problems, *_describe_unused(submitted, is_complete=is_complete)]
    if report.build_id == "" and not options.shared_builds:
        own.append(Problem(ProblemKind.NO_STUDENT_ID))
    is_inconclusive = any(it.kind is ProblemKind.INCONCLUSIVE for it in report.problems)
    problems = [it for it in pending.problems if it.kind is not ProblemKind.PENDING]
    return replace(
        pending,
        stage=GradingStage.FAILED if report.has_failed or is_inconclusive else GradingStage.GRADED,
        scores=scores,
        problems=[*problems, *(replace(it, lesson=key) for it in sorted(own, key=str))],
        seeds=tuple(options.extra_seeds),
        build_id=report.build_id,
    )


def _describe_unused(submitted: SubmittedLesson, *, is_complete: bool) -> list[Problem]:
    # A copy in the student's own folder matters only if it could earn more points.
    unused = submitted.unused + ([] if is_complete else submitted.set_aside)
    return [Problem(ProblemKind.UNUSED, detail=_join_names(unused))] if unused else []


def _hash_work(submitted: SubmittedLesson) -> str:
    code = (submitted.cells, sorted(submitted.modules.items()))
    return hashlib.sha256(msgspec.json.encode(code)).hexdigest()


def _join_names(names: list[str]) -> str:
    rest = len(names) - _MAX_NAMED_FILES
    return ", ".join(names[:_MAX_NAMED_FILES]) + (f" and {rest} more" if rest > 0 else "")
