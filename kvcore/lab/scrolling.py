"""Keep a cell's output in view after Shift+Enter.

JupyterLab scrolls to the next cell before the output arrives. The browser's scroll anchoring then
holds that cell in place, so a tall output grows upward and out of view. Without anchoring it grows
downward, so `scrolling.js` scrolls to the rest of a verdict.

The script restores anchoring at the user's next input, unless that is in a notebook whose cell is
still running. A jump, as from the table of contents, needs anchoring, because the cells above the
target change their heights when they are first drawn.
"""

from importlib.util import find_spec
from pathlib import Path

from kvcore.viz.figure import has_widgets


def keep_outputs_in_view() -> None:
    """Add a CSS rule and a script to the notebook's page, if the kernel has widgets."""
    if not (has_widgets() and find_spec("anywidget")):
        return
    import anywidget

    class Scrolling(anywidget.AnyWidget):  # type: ignore[misc]
        _esm = Path(__file__).with_suffix(".js").read_text("utf-8")
        # Off until the first input, because cells may be queued before the script loads.
        _css = """body:not(.kv-anchoring) .jp-Notebook .jp-WindowedPanel-outer {
            overflow-anchor: none;
        }"""

    # anywidget loads a widget that is never displayed, so no cell needs an output.
    Scrolling()
