"""Keep the top of a cell's output in view after Shift+Enter.

JupyterLab scrolls to the next cell before the output arrives. The browser's scroll anchoring then
holds that cell in place, so a tall output grows upward and out of view.
"""

from importlib.util import find_spec

from kvcore.viz.figure import has_widgets


def disable_scroll_anchoring() -> None:
    """Add a CSS rule to the notebook's page, if the kernel has widgets."""
    if not (has_widgets() and find_spec("anywidget")):
        return
    import anywidget

    class ScrollStyle(anywidget.AnyWidget):  # type: ignore[misc]
        _esm = "export default {};"
        _css = ".jp-Notebook .jp-WindowedPanel-outer { overflow-anchor: none; }"

    # anywidget loads the CSS of a widget that is never displayed, so no cell needs an output.
    ScrollStyle()
