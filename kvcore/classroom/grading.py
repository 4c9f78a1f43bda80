"""One run of `kvcore grade`, from the download to the tables."""

import hashlib
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from multiprocessing.pool import ThreadPool
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Lock
from typing import TypeAlias

import msgspec
from msgspec.structs import astuple, replace

from kvcore import __version__
from kvcore.classroom.fingerprint import hash_checks
from kvcore.classroom.gradebook.book import Gradebook, GradeFiles, name_files
from kvcore.classroom.gradebook.feedback import render_feedback
from kvcore.classroom.gradebook.results import GradingStage, LessonResult
from kvcore.classroom.identity.downloads import Download, Handin
from kvcore.classroom.identity.rosters import Roster, read_roster
from kvcore.classroom.identity.students import CANVAS, GradingError, Student, normalize_name
from kvcore.classroom.running import runners
from kvcore.classroom.running.jobs import GradingJob, GradingReport
from kvcore.classroom.submissions import (
    Submission,
    SubmittedLesson,
    list_lesson_exercises,
    parse_cells,
)
from kvcore.lessons import lessons, number
from kvcore.structs import FrozenStruct

_Runner: TypeAlias = Callable[[GradingJob], GradingReport]

_MAX_NAMED_FILES = 3
_READ_LOCK = Lock()  # the students of one download share a ZipFile


class GradingOptions(FrozenStruct):
    """The arguments of `kvcore grade`, with absolute paths. `output` is None to print only."""

    submissions: Path | None
    lessons: list[Path]
    image: str | None
    trust_students: bool
    source: str
    roster: Path | None
    assignment: str | None
    student: str | None
    forget: str | None
    output: Path | None
    feedback: Path | None
    extra_seeds: list[int]
    time_limit: int
    jobs: int
    shared_builds: bool


def grade_download(options: GradingOptions) -> None:
    """Grade the submissions, if there are any, and write the tables.

    Raises:
        GradingError: The run stopped before grading, or some work could not be graded.
        RunnerError: The students' code cannot be run safely, or Docker has failed.
        OSError: A file cannot be read or written.
    """
    selected = options.lessons or (lessons() if options.submissions else [])
    options = replace(
        options,
        lessons=list(filter(list_lesson_exercises, selected)),
        student=options.student and normalize_name(options.student),
    )
    if selected and not options.lessons:
        raise GradingError("That lesson has no exercises.")
    roster = read_roster(options.roster, options.assignment) if options.roster else None
    with ExitStack() as stack:
        files = name_files(options.output or Path(stack.enter_context(TemporaryDirectory()), "out"))
        _check_paths(options, files)
        book = Gradebook(files, options.lessons, roster, options.feedback, options.student)
        handins, run = [], None
        if options.submissions:
            handins = _list_handins(options.submissions, options, roster, files, stack)
            private = (options.submissions, files.csv, options.feedback, options.roster)
            runner = runners.open_runner(
                options.image,
                trust_students=options.trust_students,
                private=list(filter(None, private)),
            )
            run = stack.enter_context(runner)
        handins = book.enroll(handins)
        if options.forget:
            book.forget(normalize_name(options.forget))
        try:
            failed = _grade_all(handins, options, run, book) if run else []
        finally:
            if options.output:
                book.write_tables(_describe_checks())
            else:
                book.print_table()
    if failed:
        advice = "Grade these again, on a slow machine with KVCOURSE_TIMEOUT_FACTOR=5:"
        raise GradingError(
            f"The grader failed on some work, and replaced no result. {advice}", failed
        )


def _check_paths(options: GradingOptions, files: GradeFiles) -> None:
    if not files.csv.parent.is_dir() or (files.csv.exists() and not files.csv.is_file()):
        raise GradingError("--output must be a regular file in an existing folder, or -.")
    if files.csv.suffix in (".xlsx", ".sqlite") or files.csv.name.endswith(".upload.csv"):
        raise GradingError("--output names the CSV file, such as grades.csv. The others follow it.")
    if options.roster in astuple(files):
        raise GradingError(f"The grader writes {options.roster}, so use a copy as the roster.")
    if options.assignment and not options.roster:
        raise GradingError("--assignment needs Canvas's gradebook as --roster.")
    if options.forget and options.submissions:
        raise GradingError("--forget only removes results. Pass it without SUBMISSIONS.")
    if options.submissions is None:
        if options.student or options.feedback or not (files.store.exists() or files.csv.exists()):
            raise GradingError("Pass the SUBMISSIONS to grade.")
        return
    for path in (options.feedback, None if options.student else options.output):
        if path and path.is_relative_to(options.submissions):
            raise GradingError(f"Choose a place outside the submissions for {path}.")
    if options.feedback and options.feedback.is_file():
        raise GradingError(f"--feedback must be a folder, but {options.feedback} is a file.")


def _list_handins(
    path: Path, options: GradingOptions, roster: Roster | None, files: GradeFiles, stack: ExitStack
) -> list[Handin]:
    source = options.source or (CANVAS if roster and roster.source == CANVAS else "")
    numbers = {row.student.number for row in roster.rows} if roster else set()
    excluded = {file for file in (options.roster, *astuple(files)) if file}
    download = Download(path, source, numbers, excluded, stack)
    return [download.find_handin(options.student)] if options.student else download.list_class()


def _describe_checks() -> str:
    return f"{__version__} {hash_checks()}"


def _grade_all(
    handins: list[Handin], options: GradingOptions, run: _Runner, book: Gradebook
) -> list[str]:
    """Record each student's results as soon as they are complete, and return the failures."""
    failed = []
    # Unlike an executor, this pool doesn't delay Ctrl-C. Each job's watchdog then cleans up.
    with ThreadPool(options.jobs) as pool:
        for student, results, feedback in pool.imap_unordered(
            partial(_grade_handin, options=options, run=run), handins
        ):
            book.record(student, results, feedback)
            keys = (key for key, it in results.items() if it.stage is GradingStage.FAILED)
            failed += [f"{student.label}, lesson {key}" for key in keys]
    return failed


def _grade_handin(
    handin: Handin, options: GradingOptions, run: _Runner
) -> tuple[Student, dict[str, LessonResult], dict[str, bytes]]:
    with _READ_LOCK:
        submission = Submission(handin.files)
        selected = {lesson: submission.select(lesson) for lesson in options.lessons}
    problems = ["too large"] if submission.is_too_large else []
    if unreadable := submission.list_unreadable():
        problems.append(f"unreadable ({_join_names(unreadable)})")
    results, feedback = {}, {}
    for lesson, submitted in selected.items():
        key = number(lesson)
        stage, report = _grade_lesson(handin.student, lesson, submitted, options, run)
        results[key] = LessonResult(
            stage,
            {it: round(report.scores.get(it, 0.0), 3) for it in list_lesson_exercises(lesson)},
            [*problems, *(f"{key}: {problem}" for problem in sorted(report.problems))],
            _describe_checks(),
            tuple(options.extra_seeds),
            report.build_id,
            _hash_work(submitted) if stage > GradingStage.NO_WORK else "",
            version=handin.version if stage > GradingStage.NO_WORK else 0,
        )
        if options.feedback:
            feedback[key] = render_feedback(lesson, submitted, report)
    return handin.student, results, feedback


def _grade_lesson(
    student: Student,
    lesson: Path,
    submitted: SubmittedLesson,
    options: GradingOptions,
    run: _Runner,
) -> tuple[GradingStage, GradingReport]:
    stage = GradingStage.NO_WORK
    if submitted.cells is None:
        report = GradingReport(problems={"missing"})
    elif submitted.cells == parse_cells(lesson.read_bytes()):
        report = GradingReport(problems={"unedited"})
    else:
        report = run(
            GradingJob(
                number(lesson), submitted, student.name, options.extra_seeds, options.time_limit
            )
        )
        is_inconclusive = any(problem.endswith(" inconclusive") for problem in report.problems)
        stage = GradingStage.FAILED if report.has_failed or is_inconclusive else GradingStage.GRADED
    if report.build_id == "" and not options.shared_builds:
        report.problems.add("no student ID")
    # A copy in the student's own folder matters only if it could earn more points.
    is_complete = all(report.scores.get(key) == 1 for key in list_lesson_exercises(lesson))
    if unused := submitted.unused + ([] if is_complete else submitted.set_aside):
        report.problems.add(f"unused ({_join_names(unused)})")
    return stage, report


def _hash_work(submitted: SubmittedLesson) -> str:
    code = (submitted.cells, sorted(submitted.modules.items()))
    return hashlib.sha256(msgspec.json.encode(code)).hexdigest()


def _join_names(names: list[str]) -> str:
    rest = len(names) - _MAX_NAMED_FILES
    return ", ".join(names[:_MAX_NAMED_FILES]) + (f" and {rest} more" if rest > 0 else "")
