"""Run a notebook in a new kernel with the simulated cluster, and compare its outputs."""

import difflib
import os
import tempfile

import nbformat

from kvcore.lessons import COURSE
from scripts.outputs import create_client
from tests.support.wait import HANG_S

IGNORED_OUTPUT_TAGS = {"exercise", "nbval-ignore-output"}


def run(notebook: nbformat.NotebookNode, **environment: str) -> nbformat.NotebookNode:
    """Run all cells, continuing after errors, and return the notebook with its new outputs."""
    with tempfile.TemporaryDirectory() as scratch:
        client = create_client(
            notebook,
            timeout=HANG_S,
            allow_errors=True,
            resources={"metadata": {"path": str(COURSE)}},
        )
        env = dict(os.environ, KVCORE_BACKEND="sim", KVCOURSE_PROGRESS="off")
        env |= {"JUPYTER_RUNTIME_DIR": scratch, **environment}
        return client.execute(env=env)


def text(cell: nbformat.NotebookNode) -> str:
    """Return a code cell's text output, or "" if the output depends on the learner."""
    if cell.cell_type != "code" or IGNORED_OUTPUT_TAGS & set(cell.metadata.get("tags", [])):
        return ""
    return join_outputs(cell.outputs)


def join_outputs(outputs: list[nbformat.NotebookNode]) -> str:
    """Return the plain text of streams, errors and rich outputs."""
    parts = []
    for output in outputs:
        if output.output_type == "stream":
            parts.append(output.text)
        elif output.output_type == "error":
            parts.append(f"{output.ename}: {output.evalue}")
        else:
            parts.append(output.data.get("text/plain", ""))
    return "".join(parts)


def differences(stored: nbformat.NotebookNode, ran: nbformat.NotebookNode) -> list[str]:
    """Return a diff for each code cell whose text output differs from the stored one."""
    diffs = []
    for number, (before, after) in enumerate(zip(stored.cells, ran.cells, strict=True)):
        expected, actual = text(before), text(after)
        if expected != actual:
            lines = difflib.unified_diff(
                expected.splitlines(), actual.splitlines(), "stored", "now", n=0
            )
            diffs.append(f"cell {number}:\n" + "\n".join(lines))
    return diffs
