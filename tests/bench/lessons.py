"""Measure how long a learner waits for each cell, with the exercises solved."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from time import perf_counter

import nbformat

from kvcore import lessons as course
from scripts.outputs import create_client
from tests.support import grading
from tests.support.require import read_tags

# The lessons that need Docker or nats-server mostly wait for those programs.
NOTEBOOKS = {
    course.number(path): path
    for path in course.lessons()
    if not any(tag.startswith("needs-") for tag in read_tags(path))
}


def time_cells(path: Path) -> Iterator[tuple[str, float]]:
    """Run a lesson in a new kernel, and yield each code cell's source and duration in seconds."""
    with TemporaryDirectory(prefix="kvcore-bench-") as directory:
        solved = Path(directory) / path.name
        grading.solve(path, solved)
        notebook = nbformat.read(solved, as_version=4)
    client = create_client(notebook, timeout=600, resources={"metadata": {"path": path.parent}})
    env = dict(os.environ, KVCORE_BACKEND="sim", KVCOURSE_PROGRESS="off")
    with client.setup_kernel(env=env, stderr=subprocess.DEVNULL):
        for index, cell in enumerate(notebook.cells):
            if cell.cell_type == "code":
                start = perf_counter()
                client.execute_cell(cell, index)
                yield cell.source, perf_counter() - start


def find_slowest(lessons: Sequence[str]) -> dict[str, dict[str, str]]:
    """Return the four slowest cells and checks, as table columns by rank."""
    cells, checks = [], []
    for lesson in lessons:
        print(f"Running lesson {lesson}", file=sys.stderr)
        for number, (source, seconds) in enumerate(time_cells(NOTEBOOKS[lesson]), start=1):
            if check := re.match(r'check\("(\w+)"', source):
                checks.append((seconds, check[1]))
            else:
                cells.append((seconds, f"{lesson}, cell {number}"))
    columns = {rank: {} for rank in ("slowest", "2nd", "3rd", "4th")}
    for metric, timings in (("Code cell (s)", cells), ("Exercise check (s)", checks)):
        for rank, (seconds, name) in zip(columns, sorted(timings, reverse=True), strict=False):
            columns[rank][metric] = f"{seconds:.1f} ({name})"
    return columns
