"""Run a submitted notebook from top to bottom, and collect the scores from its kernel.

An exercise is scored at each `check` (see `scoring.py`), after each edited cell that mentions its
answer or may define a name that it lacks, and at the end. A `GradingReport` is printed after each
change, so that the credit earned so far survives a kill.
"""

import ast
import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
import time
import warnings
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
import psutil
from jupyter_client.kernelspec import KernelSpecManager
from jupyter_client.manager import AsyncKernelManager
from nbclient import NotebookClient
from nbclient.exceptions import DeadKernelError
from nbclient.util import run_sync
from nbformat.v4 import new_code_cell, new_notebook

from kvcore.classroom.problems import Problem, ProblemKind
from kvcore.classroom.running import build_ids, scoring
from kvcore.classroom.running.copying import shows_solutions
from kvcore.classroom.running.jobs import MAX_ERRORS, GradingJob, GradingReport
from kvcore.classroom.submissions import SubmittedCell, list_lesson_exercises, parse_cells
from kvcore.cluster.local.watchdog import kill_all, list_descendants
from kvcore.lab.checks.exercise import get
from kvcore.lessons import COURSE, find_lesson, list_added_files, list_examples, locate, number
from kvcore.portable import choose_kernel_transport

_CELL_TIME_SHARE = 0.2  # of the notebook's time limit, so that one endless cell costs no credit
_POLL_SECONDS = 0.1
_TIMEOUT_ERROR = "CellTimeoutError: "
_SCORING = f"__import__({scoring.__name__!r}, fromlist=['*'])"  # binds no name in the notebook
_IMPORT_ERROR = re.compile("ImportError|ModuleNotFoundError|FileNotFoundError")
_USES_SOLUTIONS = Problem(ProblemKind.USES_SOLUTIONS)

# On Windows, pyzmq warns that it starts a helper thread.
warnings.filterwarnings("ignore", "Proactor event loop", RuntimeWarning)


class _CellRunner(NotebookClient):  # type: ignore[misc]
    """Runs cells and discards their output, so that endless output cannot exhaust memory.

    `poll` is called while a cell runs, and after it. It returns whether the kernel is checking an
    answer. That time doesn't count toward the cell's limit, because checks have their own.
    """

    def __init__(self, manager: AsyncKernelManager, poll: Callable[[], bool]) -> None:
        super().__init__(new_notebook(), manager, allow_errors=True, shutdown_kernel="immediate")
        self.on_cell_error = lambda execute_reply, **_: self._keep_error(execute_reply)
        self._poll = poll
        self._error = ""

    def run_cell(self, source: str, seconds: float | None = None) -> str:
        """Return a cell's last error or "". Only the student's cells have a limit in `seconds`."""
        self._error, self.nb.cells = "", [new_code_cell(source)]
        try:
            run_sync(self._execute_supervised)(seconds)
        finally:
            self._poll()
        return self._error

    def process_message(self, message: Any, *arguments: Any) -> None:
        if message["msg_type"] == "error":
            self._keep_error(message)
        elif message["msg_type"] == "status":
            super().process_message(message, *arguments)

    def _keep_error(self, message: Any) -> None:
        if self._error != _TIMEOUT_ERROR:
            content = message["content"]
            self._error = scoring.clip_text(f"{content.get('ename')}: {content.get('evalue')}")

    async def _execute_supervised(self, seconds: float | None) -> None:
        # The grader's cells stay out of the history, so that `In` and `Out` are the student's.
        cell = self.async_execute_cell(self.nb.cells[0], 0, store_history=seconds is not None)
        execution, spent, polled_at = asyncio.ensure_future(cell), 0.0, time.monotonic()
        while not (await asyncio.wait([execution], timeout=_POLL_SECONDS))[0]:
            since, polled_at = polled_at, time.monotonic()
            spent += 0 if self._poll() else polled_at - since
            if seconds is not None and spent > seconds:
                self._error, spent = _TIMEOUT_ERROR, 0.0
                await self.km.interrupt_kernel()
                # In an `await`, ipykernel handles the interrupt only when a message wakes its loop.
                self.kc.kernel_info()
        execution.result()


class NotebookGrading:
    """One run of one student's notebook."""

    def __init__(self, job: GradingJob) -> None:
        lesson = find_lesson(job.lesson)
        self._job = job
        self._cells = job.submitted.cells or []
        self._original = parse_cells(lesson.read_bytes())
        self._edited = {i: cell for i, cell in enumerate(self._cells) if cell not in self._original}
        self._code = "\n".join(cell.source for cell in self._edited.values() if cell.is_code)
        self._student_ids = build_ids.list_student_ids(self._code, job.student)
        self._report = GradingReport(dict.fromkeys(list_lesson_exercises(number(lesson)), 0.0))
        self._notes = {key: scoring.ScoreNotes(key) for key in self._report.scores}
        self._is_copied = self._shows_solutions()
        self._unscored: set[str] = set()  # exercises whose answers may have changed
        self._failed: set[str] = set()  # exercises whose scoring raised an exception
        self._check_counts: Counter[str] = Counter()  # in the running cell
        self._is_checking = False
        self._partial_line = b""

    def run(self, folder: Path) -> None:
        """Run the notebook in `folder`, and print the reports.

        Raises:
            RuntimeError: The kernel could not be started or prepared.
        """
        job, report, notes_file = self._job, self._report, folder / ".scores.jsonl"
        cwd = prepare_folder(job, folder)
        self._runner = _CellRunner(_create_kernel_manager(folder), self._read_notes)
        environment = _build_environment(folder, self._student_ids[0])
        notes_file.touch()
        # On Windows, the console's host is a child of this process, which would end with it.
        spared = list_descendants(psutil.Process())
        with (
            notes_file.open("rb") as self._notes_stream,
            self._runner.setup_kernel(
                cwd=cwd, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
            ),
        ):
            arguments = (list(report.scores), job.extra_seeds, self._student_ids, str(notes_file))
            if error := self._runner.run_cell(f"{_SCORING}.install{arguments!a}"):
                raise RuntimeError(f"The kernel could not be prepared: {error}")
            self._print_report()  # from here on, a timeout is the notebook's and not the grader's
            # The student may have moved or deleted the lesson's imports.
            for statement in dict.fromkeys(_extract_imports(self._original)):
                self._runner.run_cell(statement)
            try:
                self._run_cells()
                report.problems.update(self._find_unseen_work())
            except DeadKernelError:
                report.problems.add(Problem(ProblemKind.CRASHED))
            finally:
                kill_all([it for it in list_descendants(psutil.Process()) if it not in spared])
            report.is_final = True
            self._print_report()

    def _shows_solutions(self) -> bool:
        submitted = self._job.submitted
        # `load_saved` and `%load` take a file's name.
        names = [it for it in submitted.modules if it in submitted.imported or it in self._code]
        code = "\n".join([self._code, *(submitted.modules[name] for name in names)])
        lesson = "\n".join(cell.source for cell in self._original)
        return shows_solutions(code, lesson, list(self._report.scores))

    def _print_report(self) -> None:
        report, notes = self._report, self._notes.values()
        report.scores = {it.exercise_id: it.score for it in notes}
        report.verdicts = {it.exercise_id: it.verdict for it in notes if it.verdict}
        report.problems.discard(_USES_SOLUTIONS)
        if self._is_copied or any(it.uses_solutions and it.score < 1 for it in notes):
            report.problems.add(_USES_SOLUTIONS)
        # If the answers have two IDs, the one that needs review is not the submission's name.
        name = self._job.student.casefold()
        with_ids = [it for it in notes if it.build_id is not None]
        chosen = max(with_ids, key=lambda it: (it.score > 0, it.build_id != name), default=None)
        report.build_id = chosen.build_id if chosen else None
        # ASCII, because Docker's log may split a line inside a character.
        print(json.dumps(msgspec.to_builtins(report)), flush=True)

    def _read_notes(self) -> bool:
        """Report the kernel's new notes, and return whether the cell's clock is paused."""
        *lines, self._partial_line = (self._partial_line + self._notes_stream.read()).split(b"\n")
        for line in lines:
            notes = msgspec.json.decode(line, type=scoring.ScoreNotes)
            key = notes.exercise_id
            self._check_counts[key] += notes.is_checking
            self._unscored.discard(key)
            if key in self._notes:  # `use` may name another lesson's exercise
                self._notes[key] = notes
            # Only the first check is free, so that an endless loop of them is interrupted too.
            self._is_checking = notes.is_checking and self._check_counts[key] == 1
        if lines:
            self._print_report()
        return self._is_checking

    def _run_cells(self) -> None:
        misplaced = []
        for index, cell in enumerate(self._cells):
            if cell.is_code and "NameError" in self._run_student_cell(index):
                misplaced.append(index)
        # A student may have run the cells in another order, so a name may be defined further down.
        for index in misplaced:
            if index in self._edited:
                self._run_student_cell(index)
        self._unscored.update(self._notes)
        self._score_unscored()

        # An answer that states no ID may hold the results of runs on the builds for no ID.
        needs_ids = any(it.build_id is not None and it.score < 1 for it in self._notes.values())
        if needs_ids and build_ids.may_depend_on_builds(self._code):
            self._runner.run_cell(f"%env {build_ids.VARIABLE}=")
            for index in (index for index, cell in self._edited.items() if cell.is_code):
                self._run_student_cell(index)
            self._score_unscored()

    def _run_student_cell(self, index: int) -> str:
        report, source = self._report, self._cells[index].source
        # Scoring now keeps the credit if this cell hangs or overwrites an answer. The lesson's own
        # checks do neither, and save a run.
        if index in self._edited or not source.startswith("check("):
            self._score_unscored()
        if all(score == 1 for score in report.scores.values()):
            return ""
        self._check_counts.clear()
        error = self._runner.run_cell(source, self._job.time_limit * _CELL_TIME_SHARE)
        if error == _TIMEOUT_ERROR:
            report.problems.add(Problem(ProblemKind.CELL_INTERRUPTED))
        if index not in self._edited:
            return error
        if _IMPORT_ERROR.match(error):
            report.problems.add(Problem(ProblemKind.IMPORT_ERROR))
        report.errors.pop(index, None)
        if error and len(report.errors) < MAX_ERRORS:
            report.errors[index] = error
            self._print_report()
        words = set(re.findall(r"\w+", source))
        for key, notes in self._notes.items():
            # This cell may define a helper that the answer lacked, and a later one may rebind it.
            if words.intersection(get(key).names) or "NameError" in notes.verdict:
                self._unscored.add(key)
        return error

    def _score_unscored(self) -> None:
        for key in sorted(self._unscored):
            if self._notes[key].score < 1 and self._runner.run_cell(f"{_SCORING}.score({key!r})"):
                self._failed.add(key)
        self._unscored.clear()

    def _find_unseen_work(self) -> Iterator[Problem]:
        """Yield the reasons to suspect that a score is lower than the student's work deserves."""
        inconclusive = self._failed | {key for key, it in self._notes.items() if it.is_inconclusive}
        if not inconclusive and not any(it.is_attempted for it in self._notes.values()):
            yield Problem(ProblemKind.NO_ANSWERS)
        for key, notes in self._notes.items():
            if notes.score == 1:
                continue
            answers = [i for i, cell in self._edited.items() if _defines(cell, get(key).names)]
            has_failed = any(
                i in self._report.errors or not self._cells[i].is_code for i in answers
            )
            if key in inconclusive:
                yield Problem(ProblemKind.INCONCLUSIVE, subject=key)
            elif has_failed or (answers and not notes.is_attempted):
                yield Problem(ProblemKind.NOT_RUN, subject=key)
            if _IMPORT_ERROR.search(notes.verdict):
                yield Problem(ProblemKind.IMPORT_ERROR)


def _defines(cell: SubmittedCell, names: tuple[str, ...]) -> bool:
    """Return whether a cell seems to define an answer, even in a comment or with a typo."""
    name = f"(?:{'|'.join(names)})"
    pattern = rf"\b(?:def|class)\s+{name}\b|\bimport .*\b{name}\b|^[#\s]*{name}(?:\[.*\])? *\|?= "
    return bool(re.search(pattern, cell.source.replace("=", "= "), re.MULTILINE))


def prepare_folder(job: GradingJob, folder: Path, course: Path = COURSE) -> Path:
    """Write the course's files, then the student's modules. Return the notebook's folder."""
    for source in [*list_examples(course), *list_added_files(course)]:
        target = folder / source.relative_to(course)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, target)
    notebook_folder = (folder / locate(find_lesson(job.lesson, course))).parent
    notebook_folder.mkdir(exist_ok=True)
    _write_modules(job.submitted.modules, notebook_folder)
    return notebook_folder


def _write_modules(modules: dict[str, str], folder: Path) -> None:
    for name, source in modules.items():
        with suppress(OSError, ValueError):  # an archive can hold names that the system rejects
            if (file := folder / name).is_relative_to(folder):  # on Windows, "C:/x.py" is not
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_bytes(source.encode())


def _extract_imports(cells: list[SubmittedCell]) -> Iterator[str]:
    for cell in cells:
        with suppress(SyntaxError):  # IPython syntax
            for node in ast.parse(cell.source).body if cell.is_code else ():
                if isinstance(node, ast.Import | ast.ImportFrom):
                    yield ast.unparse(node)


def _create_kernel_manager(folder: Path) -> AsyncKernelManager:
    return AsyncKernelManager(
        kernel_spec_manager=KernelSpecManager(kernel_dirs=[str(COURSE / "jupyter/kernels")]),
        connection_file=f"{folder}/.kernel.json",
        **choose_kernel_transport(str(folder)),
    )


def _build_environment(folder: Path, student: str) -> dict[str, str]:
    return os.environ | {
        # Containers that lesson 17 starts would outlive a killed kernel. Its checks need none.
        "DOCKER_HOST": "tcp://127.0.0.1:1",
        "IPYTHONDIR": f"{folder}/.ipython",
        "KVCORE_BACKEND": "sim",
        # `save_class` and `load_saved` use this file's folder.
        "KVCOURSE_PROGRESS": f"{folder}/.progress.json",
        build_ids.VARIABLE: student,
        "KVCOURSE_WIDGETS": "0",
        "PATH": os.pathsep.join([str(Path(sys.executable).parent), *os.get_exec_path()]),
        "PYTHONHASHSEED": "0",
        "TMPDIR": str(folder),
    }
