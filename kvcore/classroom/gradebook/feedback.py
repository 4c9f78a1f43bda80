"""Write the notebook that tells a student how one lesson was graded."""

import json
import re
from pathlib import Path
from typing import Any, TypeAlias

import nbformat
from nbformat.v4 import new_code_cell, new_markdown_cell, new_notebook, new_output

from kvcore.atomic_files import write_atomically
from kvcore.classroom.gradebook.results import LessonResult
from kvcore.classroom.gradebook.store import OWNER_ONLY, LockedStore
from kvcore.classroom.problems import ProblemKind
from kvcore.classroom.running.jobs import GradingReport
from kvcore.classroom.submissions import SubmittedLesson, list_graded_lessons, parse_cells
from kvcore.lesson_copies import NOTEBOOK_ERRORS, hash_content

FeedbackCells: TypeAlias = list[Any]

_MAX_CELLS = 200
_SET_SCORES = "## Scores that your instructor set"
_STAMP = "kvcore_cells_hash"  # in the metadata, so that a notebook shows whether it was edited
_STORE, _STORE_ID = "kvcore_results", "kvcore_results_id"  # in the metadata too
# Other statuses, such as a suspicion, are for the instructor alone.
_EXPLANATIONS = {
    ProblemKind.MISSING: "Your submission has no readable notebook for this lesson.",
    ProblemKind.UNEDITED: "The notebook has no changes. Did you save it before you submitted it?",
    ProblemKind.UNUSED: "Another file of yours seems to contain answers, but was not graded.",
    ProblemKind.NOT_RUN: (
        "An answer did not run. Check that it is in a code cell, complete and error-free."
    ),
    ProblemKind.IMPORT_ERROR: "Your code needs a module or a file that was not available.",
    ProblemKind.CELL_INTERRUPTED: "A cell ran too long and was interrupted.",
    ProblemKind.TIMEOUT: (
        "The notebook reached the time limit, so its remaining cells did not run."
    ),
    ProblemKind.CRASHED: "The kernel exited, so the remaining cells did not run.",
}


def build_feedback(
    key: str, submitted: SubmittedLesson, result: LessonResult, report: GradingReport
) -> FeedbackCells:
    """Return the summary, the verdicts, and the edited cells with their errors."""
    lesson = list_graded_lessons()[key]
    kinds = {problem.kind for problem in result.problems}
    explanations = [text for kind, text in _EXPLANATIONS.items() if kind in kinds]
    cells = [_build_summary(lesson.name, explanations)]
    for exercise in result.scores:
        verdict = _quote(report.verdicts.get(exercise) or "No answer was checked.")
        cells.append(new_markdown_cell(f"## Exercise {exercise}: 0 of 1\n{verdict}"))
    original = set(parse_cells(lesson.read_bytes()))
    edited = [
        (cell.source, report.errors.get(index))
        for index, cell in enumerate(submitted.cells or ())
        if cell.is_code and cell.source.strip() and cell not in original
    ]
    if edited:
        cells.append(new_markdown_cell("## The cells that you changed"))
    for source, error in edited[:_MAX_CELLS]:
        outputs = [new_output("stream", name="stderr", text=error)] if error else []
        cells.append(new_code_cell(source, outputs=outputs))
    return cells


def _build_summary(name: str, explanations: list[str]) -> Any:
    return new_markdown_cell(
        "\n\n".join([f"# Feedback on `{name}`", "**Points: **", *explanations])
    )


def _quote(text: str) -> str:
    """Return a block that is not rendered as Markdown. A verdict can come from a student's code."""
    return re.sub(r"^|\r\n?|\n", "\n    ", text)


def _fill_in_scores(cells: FeedbackCells, result: LessonResult) -> FeedbackCells:
    """Return new or earlier feedback with the scores that count, and the instructor's reasons."""
    summary, *cells = (cell for cell in cells if not cell.source.startswith(_SET_SCORES))
    total = f"{sum(result.points.values()):g} of {len(result.points)}"
    summary.source = re.sub(r"\*\*Points: .*", f"**Points: {total}**", summary.source)
    for cell in cells:
        heading = re.match(r"## Exercise (\w+): \S+", cell.source)
        if heading and cell.cell_type == "markdown":
            score = f"## Exercise {heading[1]}: {result.points.get(heading[1], 0):g}"
            cell.source = score + cell.source[heading.end() :]
    reasons = [
        f"Exercise {key} counts as {it.score:g} of 1, instead of the check's "
        f"{result.scores[key]:g}. The reason:\n{_quote(it.reason)}"
        for key, it in sorted(result.counted_set_scores.items())
    ]
    added = [new_markdown_cell("\n\n".join([_SET_SCORES, *reasons]))] if reasons else []
    return [summary, *added, *cells]


def is_edited(file: Path) -> bool:
    """Return whether a feedback file exists, and someone has changed its cells."""
    if not file.exists():
        return False
    metadata = _read_metadata(file)
    return metadata != {} and (metadata or {}).get(_STAMP) != hash_content(file.read_bytes())


def is_from(file: Path, store: LockedStore) -> bool:
    """Return whether a feedback file shows this store's results, and not another output's."""
    metadata, own_id = _read_metadata(file) or {}, store.read_id()
    # A copy beside the store has its ID, but is an output of its own.
    writer = store.file.parent / str(metadata.get(_STORE, store.file.name))
    is_copy = writer.exists() and not writer.samefile(store.file)
    return metadata.get(_STORE_ID, own_id) == own_id and not is_copy


def write_feedback(
    file: Path, cells: FeedbackCells | None, result: LessonResult, store: LockedStore
) -> Path | None:
    """Write a feedback notebook for its owner only, and return the path of a backup, if any.

    Without `cells`, only the scores in the file change.
    """
    # Feedback from an earlier release has no stamp, so it may hold edits made outside Jupyter.
    is_unstamped = file.exists() and _read_metadata(file) == {}
    if cells is None and file.exists() and not is_unstamped and is_from(file, store):
        cells = nbformat.v4.reads(file.read_bytes()).cells
    back_up = is_unstamped or (cells is None and file.exists())  # scores alone would replace it
    cells = _fill_in_scores(cells or [_build_summary(file.name, [])], result)
    for index, cell in enumerate(cells):
        cell.id = str(index)  # so that the same result gives the same file
    stamp = hash_content(json.dumps({"cells": cells}).encode())
    metadata = {_STAMP: stamp, _STORE: store.file.name, _STORE_ID: store.read_id()}
    content = nbformat.writes(new_notebook(cells=cells, metadata=metadata)).encode()
    for folder in (file.parent.parent, file.parent):
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    return write_atomically(file, content, back_up=back_up, mode=OWNER_ONLY)


def _read_metadata(file: Path) -> dict[str, object] | None:
    try:
        return dict(json.loads(file.read_bytes())["metadata"])
    except NOTEBOOK_ERRORS:
        return None
