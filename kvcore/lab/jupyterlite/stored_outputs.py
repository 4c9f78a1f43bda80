"""Replay stored outputs for cells that cannot run in a browser.

Cells tagged `real-servers` depend on processes, which Pyodide cannot start. The site build saves
their outputs in `stored_outputs.json`, keyed by a digest of the cell's source. An edited cell no
longer matches and runs normally; the cluster then reports that real servers are unavailable.
"""

import hashlib
import json
import re
from functools import cache
from pathlib import Path
from typing import Any

from kvcore.lab.predictions import NO_PREDICTION
from kvcore.lab.progress_file import prediction
from kvcore.viz.plots import display_png

TAG = "real-servers"
STORED = Path(__file__).with_name("stored_outputs.json")
_NOTE = (
    "This cell needs processes, which a browser cannot start. To run it, use `make lab` on your "
    "own machine."
)
_OUTCOME = re.compile(r'^outcome\("(?P<id>[^"]+)"', re.MULTILINE)


def digest(source: str) -> str:
    """Return a cell's key in `stored_outputs.json`."""
    return hashlib.sha256(source.strip().encode()).hexdigest()[:16]


def use_stored_outputs(shell: Any) -> None:
    """Make `real-servers` cells show their stored outputs instead of running."""
    if STORED.exists():
        shell.input_transformers_post.append(_substitute_cell)


def show_stored(cell: str, predicted: str) -> None:
    """Display the stored outputs for a cell digest, filling in the learner's prediction."""
    from IPython.display import display

    outputs = _outputs()[cell]
    print(_NOTE + (" Its stored output:\n" if outputs else ""))
    for output in outputs:
        if "text" in output:
            print("".join(output["text"]).replace(NO_PREDICTION, predicted).rstrip())
        elif png := output["data"].get("image/png"):
            display_png("".join(png), output["metadata"]["image/png"]["alt"])
        else:
            display({kind: "".join(text) for kind, text in output["data"].items()}, raw=True)


def _substitute_cell(lines: list[str]) -> list[str]:
    cell = digest("".join(lines))
    if cell not in _outputs():
        return lines
    match = _OUTCOME.search("".join(lines))
    predicted = (prediction(match["id"]) if match else "") or NO_PREDICTION
    call = f"stored_outputs.show_stored({cell!r}, {predicted!r})"
    return [f"from kvcore.lab.jupyterlite import stored_outputs; {call}\n"]


@cache
def _outputs() -> dict[str, list[dict[str, Any]]]:
    outputs: dict[str, list[dict[str, Any]]] = json.loads(STORED.read_text("utf-8"))
    return outputs
