"""Write the notebook that tells a student how one lesson was graded."""

import json
import re
from pathlib import Path

import nbformat
from nbformat.v4 import new_code_cell, new_markdown_cell, new_notebook, new_output

from kvcore.atomic_files import write_atomically
from kvcore.classroom.gradebook.results import OWNER_ONLY
from kvcore.classroom.running.jobs import GradingReport
from kvcore.classroom.submissions import SubmittedLesson, list_lesson_exercises, parse_cells
from kvcore.lesson_copies import NOTEBOOK_ERRORS, hash_content

_MAX_CELLS = 200
_STAMP = "kvcore_cells_hash"  # in the metadata, so that a notebook shows whether it was edited
# Other statuses, such as a suspicion, are for the instructor alone.
_EXPLANATIONS = {
    "missing": "Your submission has no readable notebook for this lesson.",
    "unedited": "The notebook has no changes. Did you save it before you submitted it?",
    "unused": "Another file of yours seems to contain answers, but was not graded.",
    "not run": "An answer did not run. Check that it is in a code cell, complete and error-free.",
    "import error": "Your code needs a module or a file that was not available.",
    "cell interrupted": "A cell ran too long and was interrupted.",
    "timeout": "The notebook reached the time limit, so its remaining cells did not run.",
    "crashed": "The kernel exited, so the remaining cells did not run.",
}


def render_feedback(lesson: Path, submitted: SubmittedLesson, report: GradingReport) -> bytes:
    """Return a notebook with the scores, the verdicts, and the edited cells with their errors."""
    scores = {key: round(report.scores.get(key, 0), 3) for key in list_lesson_exercises(lesson)}
    problems = " ".join(problem.partition("(")[0] for problem in report.problems)
    summary = [
        f"# Feedback on `{lesson.name}`",
        f"**Points: {sum(scores.values()):g} of {len(scores)}**",
        *(text for problem, text in _EXPLANATIONS.items() if problem in problems),
    ]
    cells = [new_markdown_cell("\n\n".join(summary))]
    for key, score in scores.items():
        verdict = report.verdicts.get(key) or "No answer was checked."
        # The text can come from the student's code, so it must not be rendered as Markdown.
        block = re.sub(r"^|\r\n?|\n", "\n    ", verdict)
        cells.append(new_markdown_cell(f"## Exercise {key}: {score:g} of 1\n{block}"))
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
    for index, cell in enumerate(cells):
        cell.id = str(index)  # so that the same result gives the same file
    stamp = hash_content(json.dumps({"cells": cells}).encode())
    text: str = nbformat.writes(new_notebook(cells=cells, metadata={_STAMP: stamp}))
    return text.encode()


def is_edited(file: Path) -> bool:
    """Return whether a feedback file exists, and someone has changed its cells."""
    if not file.exists():
        return False
    metadata = _read_metadata(file)
    return metadata != {} and (metadata or {}).get(_STAMP) != hash_content(file.read_bytes())


def write_feedback(file: Path, content: bytes) -> Path | None:
    """Write a feedback notebook for its owner only, and return the path of a backup, if any."""
    for folder in (file.parent.parent, file.parent):
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    # Feedback from an earlier release has no stamp, so it may hold edits made outside Jupyter.
    is_unstamped = file.exists() and _read_metadata(file) == {}
    return write_atomically(file, content, back_up=is_unstamped, mode=OWNER_ONLY)


def _read_metadata(file: Path) -> dict[str, object] | None:
    try:
        return dict(json.loads(file.read_bytes())["metadata"])
    except NOTEBOOK_ERRORS:
        return None
