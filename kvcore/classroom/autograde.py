"""Run a submitted notebook with nbgrader, and add a test cell wherever an answer may be complete.

`nbgrader autograde` finds its test cells by their metadata, which breaks when students copy or
delete cells. Here they are generated at grading time, and nbgrader only runs and scores them.
"""

import ast
import os
import re
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from threading import Timer
from typing import Any

from jupyter_client.kernelspec import KernelSpecManager
from jupyter_client.manager import AsyncKernelManager
from nbclient.exceptions import DeadKernelError
from nbformat import NotebookNode
from nbformat.v4 import new_code_cell, new_notebook
from nbgrader.preprocessors import Execute
from nbgrader.utils import determine_grade, is_grade

from kvcore.classroom import scoring
from kvcore.classroom.submissions import SubmittedLesson, parse_code_cells
from kvcore.cluster.local.watchdog import create_marker, kill_marked
from kvcore.lab.checks.exercise import get
from kvcore.lab.checks.exercise_modules import list_exercise_ids
from kvcore.lessons import COURSE, number
from kvcore.portable import choose_kernel_transport

_CELL_TIME_SHARE = 0.2  # of the notebook's time limit, so that one endless cell costs no credit
_MAX_STREAM_OUTPUTS = 20
_MAX_STREAM_CHARACTERS = 2_000
_IMPORT_SCORING = f"import {scoring.__name__} as _scoring"

# On Windows, pyzmq warns that it starts a helper thread.
warnings.filterwarnings("ignore", "Proactor event loop", RuntimeWarning)


def list_lesson_exercises(lesson: Path) -> list[str]:
    """Return the IDs of a lesson's exercises, in order."""
    return [key for key in list_exercise_ids() if key.startswith(number(lesson))]


class _BoundedExecute(Execute):  # type: ignore[misc]
    """Keeps only errors, scores and some text, so that endless output cannot exhaust memory."""

    def process_message(self, message: Any, cell: NotebookNode, cell_index: int) -> Any:
        kind, content = message["msg_type"], message["content"]
        if kind == "stream" and len(cell.outputs) < _MAX_STREAM_OUTPUTS:
            content["text"] = content["text"][-_MAX_STREAM_CHARACTERS:]
        elif kind not in ("status", "error") and not (kind == "execute_result" and is_grade(cell)):
            return None
        return super().process_message(message, cell, cell_index)


class NotebookGrading:
    """One run of one student's notebook.

    Attributes:
        scores: The best score of each exercise so far, from 0 to 1.
        problems: Events that may have cost credit, such as "timeout".
        notebook: The cells that ran, with their errors and the verdicts.
    """

    def __init__(self, lesson: Path, time_limit: int) -> None:
        self.scores = dict.fromkeys(list_lesson_exercises(lesson), 0.0)
        self.problems: set[str] = set()
        self.notebook = new_notebook()
        self._original_cells = parse_code_cells(lesson.read_bytes())
        self._time_limit = time_limit
        self._inconclusive: set[str] = set()
        self._executor = _BoundedExecute(raise_on_iopub_timeout=False, shutdown_kernel="immediate")
        self._executor.nb = self.notebook

    def run(self, submitted: SubmittedLesson, student: str, extra_seeds: list[int]) -> None:
        """Run the notebook in a temporary folder, then kill every process that it started."""
        with tempfile.TemporaryDirectory(prefix="kvcore-", ignore_cleanup_errors=True) as folder:
            for name, content in submitted.modules.items():
                with suppress(OSError):  # an archive can hold names that the file system rejects
                    Path(folder, name).write_bytes(content)
            self._executor.km = _create_kernel_manager(folder)
            marker = create_marker()
            environment = _build_environment(folder, student) | {marker: "1"}
            timer = Timer(self._time_limit, self._expire, [marker])
            with self._executor.setup_kernel(
                cwd=folder, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
            ):
                timer.start()
                try:
                    arguments = (list(self.scores), extra_seeds, student)
                    self._execute(new_code_cell(f"{_IMPORT_SCORING}\n_scoring.install{arguments}"))
                    self._run_cells(submitted.cells)
                except DeadKernelError:
                    if "timeout" not in self.problems:
                        self.problems.add("crashed")
                finally:
                    timer.cancel()
                    kill_marked(marker)
        self.problems |= {f"{key} inconclusive" for key in self._inconclusive}

    def _expire(self, marker: str) -> None:
        self.problems.add("timeout")
        kill_marked(marker)

    def _run_cells(self, sources: list[str]) -> None:
        # The student may have moved or deleted the lesson's imports.
        self._execute(new_code_cell("\n".join(_extract_imports(self._original_cells))))
        misplaced = []
        for source in sources:
            errors = self._run_student_cell(source)
            if "NameError" in errors and source not in self._original_cells:
                misplaced.append(source)
        for source in misplaced:
            self._run_student_cell(source)
        for exercise_id in self.scores:
            self._run_test_cell(exercise_id)

    def _run_student_cell(self, source: str) -> set[str]:
        if all(score == 1 for score in self.scores.values()):
            return set()
        errors = self._execute(new_code_cell(source), int(self._time_limit * _CELL_TIME_SHARE))
        if "CellTimeoutError" in errors:
            self.problems.add("cell interrupted")
        # Scoring right away keeps the credit if a later cell hangs or overwrites the answer.
        if source not in self._original_cells:
            words = set(re.findall(r"\w+", source))
            for exercise_id in self.scores:
                if words.intersection(get(exercise_id).names):
                    self._run_test_cell(exercise_id)
        return errors

    def _run_test_cell(self, exercise_id: str) -> None:
        if self.scores[exercise_id] == 1:
            return
        metadata = {"nbgrader": {"grade": True, "points": 1}}
        cell = new_code_cell(
            f"{_IMPORT_SCORING}\n_scoring.score({exercise_id!r})", metadata=metadata
        )
        self._execute(cell)
        # nbgrader gives full credit if there is no number, and none if anything is on stderr.
        results = [output for output in cell.outputs if _is_score(output)]
        if not results:
            self._inconclusive.add(exercise_id)
            return
        score, _ = determine_grade(NotebookNode(cell, outputs=results))
        self.scores[exercise_id] = max(self.scores[exercise_id], score)
        if score == 1:
            self._inconclusive.discard(exercise_id)

    def _execute(self, cell: NotebookNode, timeout: int | None = None) -> set[str]:
        """Run a cell, interrupt it after `timeout` seconds, and return the names of its errors."""
        self.notebook.cells.append(cell)
        self._executor.timeout = timeout
        self._executor.execute_cell(cell, len(self.notebook.cells) - 1)
        return {output.ename for output in cell.outputs if output.output_type == "error"}


def _is_score(output: NotebookNode) -> bool:
    return bool(re.fullmatch(r"0\.\d+|1\.0+", output.get("data", {}).get("text/plain", "")))


def _extract_imports(sources: list[str]) -> Iterator[str]:
    for source in sources:
        with suppress(SyntaxError):  # IPython syntax
            for node in ast.parse(source).body:
                if isinstance(node, ast.Import | ast.ImportFrom):
                    yield ast.unparse(node)


def _create_kernel_manager(folder: str) -> AsyncKernelManager:
    return AsyncKernelManager(
        kernel_spec_manager=KernelSpecManager(kernel_dirs=[str(COURSE / "jupyter/kernels")]),
        connection_file=f"{folder}/.kernel.json",
        **choose_kernel_transport(folder),
    )


def _build_environment(folder: str, student: str) -> dict[str, str]:
    return os.environ | {
        "IPYTHONDIR": f"{folder}/.ipython",
        "KVCORE_BACKEND": "sim",
        "KVCOURSE_PROGRESS": "off",
        "KVCOURSE_STUDENT": student,
        "KVCOURSE_WIDGETS": "0",
        "PATH": os.pathsep.join([str(Path(sys.executable).parent), *os.get_exec_path()]),
        "PYTHONHASHSEED": "0",
        "TMPDIR": folder,
    }
