"""Display diagrams and widgets in Jupyter, with a text fallback elsewhere."""

import os
import re
import sys
from base64 import b64encode
from functools import cache
from html import escape
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from kvcore.nats.display import escape_controls
from kvcore.structs import FrozenStruct
from kvcore.viz.palette import format_html_rules

WIDGET_VIEW = "application/vnd.jupyter.widget-view+json"
_CONTROL_WIDTH = "420px"  # two fit side by side on a small laptop
_STILL_NOTE = '<p class="kv-still-note"><i>Run the cells up to here to use the widget.</i></p>'


class Table(FrozenStruct):
    """The text alternative of a `Picture`. To tabulate data, use a DataFrame."""

    columns: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]

    def text(self) -> str:
        """Format the table as text with aligned columns."""
        cells = [list(map(_escape_cell, row)) for row in (self.columns, *self.rows)]
        widths = [max(len(row[index]) for row in cells) for index in range(len(self.columns))]
        lines = ["  ".join(c.ljust(w) for c, w in zip(r, widths, strict=True)) for r in cells]
        return "\n".join(line.rstrip() for line in lines)

    def html(self) -> str:
        """Format the table as HTML, with scoped header cells for screen readers."""
        head = "".join(f'<th scope="col">{escape(column)}</th>' for column in self.columns)
        rows = ("".join(f"<td>{escape(cell)}</td>" for cell in row) for row in self.rows)
        body = "".join(f"<tr>{cells}</tr>" for cells in rows)
        return disable_math(f"<table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>")


class Picture(FrozenStruct):
    """An SVG with alt text and table. Jupyter displays it as the last value of a cell."""

    svg: str
    alt: str
    table: Table

    def html(self) -> str:
        """Return the image followed by the collapsed table."""
        # An untrusted notebook loses inline SVGs and style sheets, but keeps images.
        source = f"data:image/svg+xml;base64,{b64encode(self.svg.encode()).decode()}"
        image = f'<img alt="{escape(self.alt)}" src="{source}">'
        details = f"<details><summary>Show as a table</summary>{self.table.html()}</details>"
        return f'<div class="kv"><style>{format_html_rules()}</style>{image}{details}</div>'

    def text(self) -> str:
        """Return the alt text followed by the table."""
        return f"{escape_controls(self.alt)}\n{self.table.text()}"

    def __repr__(self) -> str:
        return self.text()

    def _repr_mimebundle_(self, **_options: object) -> dict[str, str]:
        return {"text/html": self.html(), "text/plain": self.text()}


def disable_math(html: str) -> str:
    """Return HTML in which MathJax leaves text such as "$10 or $12" as it is."""
    has_delimiter = "$" in html or "\\" in html
    return f'<div class="tex2jax_ignore mathjax_ignore">{html}</div>' if has_delimiter else html


def show(picture: object, *, alt: str = "") -> None:
    """Display a diagram. Outside Jupyter, print its alt text and table instead.

    Raises:
        TypeError: `picture` is not a `Picture`. Use `show_plot` for matplotlib figures.
    """
    if not isinstance(picture, Picture):
        raise TypeError(
            f"show takes a Picture, not {type(picture).__name__}. "
            'Use show_plot("alt text") for a matplotlib figure, or display(...).'
        )
    _display(Picture(picture.svg, alt or picture.alt, picture.table))


class WidgetStill:
    """The output that replaces a widget when a notebook is reopened without its kernel.

    It is a separate output because JupyterLab never falls back to a widget's other MIME types.
    `still.css` hides it while the widget works.
    """

    def __init__(self, handle: Any, widget_id: str) -> None:
        self._handle, self._widget_id = handle, widget_id
        self._writer: Any = None  # most stills never change

    def update(self, html: str, text: str = "") -> None:
        """Replace the still, so that the notebook is saved with the widget's current state."""
        from kvcore.viz.still_writer import StillWriter

        bundle = _bundle_still(html, text)
        self._handle.update(bundle, raw=True)
        self._writer = self._writer or StillWriter(widget_id=self._widget_id, bundle=bundle)
        self._writer.bundle = bundle

    def _ipython_display_(self) -> None:
        """Display nothing when `show_widget` is the last line of a cell."""


def show_widget(widget: Any, html: str = "", text: str = "") -> WidgetStill:
    """Display a widget, and save a still of it for when the notebook is reopened.

    Args:
        widget: Any widget. The still of an `ipywidgets.interactive` is its latest picture, and
            its controls are laid out in a row, with their whole labels. The picture is marked
            as out of date while it does not belong to their positions. Once they have been used,
            the still lists their values.
        html: The still. It is shown with a note to run the cells again.
        text: The still for viewers that cannot render HTML.

    Example:
        >>> show_widget(ipywidgets.interactive(plot_latency, delay_ms=(0, 100)))
    """
    import ipywidgets
    from IPython.display import display

    if isinstance(widget, ipywidgets.interactive):
        from kvcore.viz.stale_note import add_stale_note

        _arrange_controls(widget)
        note = add_stale_note(widget)

        def update_still(change: Any) -> None:
            caption = f"<p>Drawn with {escape(note.values)}.</p>" if note.values else ""
            still.update(caption + _extract_pictures(change.new))

        widget.out.observe(update_still, "outputs")
    display(_bundle_view(widget), raw=True)
    handle = display(_bundle_still(html, text), raw=True, display_id=True)
    still = WidgetStill(handle, widget.model_id)
    return still


def show_html(html: str, text: str) -> None:
    """Display HTML with a plain-text alternative."""
    from IPython.display import display

    display({"text/html": html, "text/plain": text}, raw=True)


def disable_math_in_dataframes(shell: Any) -> None:
    """Make an IPython shell show the text of DataFrames literally, without importing pandas."""
    shell.display_formatter.formatters["text/html"].for_type(
        "pandas.DataFrame",
        lambda table: disable_math(table._repr_html_() or "") or None,
    )


def _arrange_controls(interactive: Any) -> None:
    """By default, ipywidgets stacks the controls and cuts each label off after a word or two."""
    interactive.layout.flex_flow = interactive.layout.flex_flow or "row wrap"
    interactive.out.layout.width = interactive.out.layout.width or "100%"
    for control in interactive.children:
        if hasattr(getattr(control, "style", None), "description_width"):
            control.style.description_width = control.style.description_width or "initial"
            control.layout.width = control.layout.width or _CONTROL_WIDTH


def _bundle_view(widget: Any) -> dict[str, object]:
    return {WIDGET_VIEW: {"version_major": 2, "version_minor": 0, "model_id": widget.model_id}}


def _bundle_still(html: str, text: str) -> dict[str, str]:
    content = disable_math(html) + _STILL_NOTE
    page = f'<div class="kv-still"><style>{_read_still_css()}</style>{content}</div>'
    return {"text/html": page, "text/plain": text} if text else {"text/html": page}


@cache
def _read_still_css() -> str:
    css = Path(__file__).with_name("still.css").read_text("utf-8")
    return " ".join(re.sub(r"/\*.*?\*/", "", css, flags=re.DOTALL).split())


def _extract_pictures(outputs: tuple[dict[str, Any], ...]) -> str:
    bundles = (output.get("data", {}) for output in outputs)
    # The Markdown form of a `show_plot` figure is an <img> element.
    return "".join(
        data.get("text/markdown" if "image/png" in data else "text/html", "") for data in bundles
    )


def _display(picture: Picture) -> None:
    if not _is_in_ipython():
        print(picture.text())
        return
    from IPython.display import display

    display(picture)


def _is_in_ipython() -> bool:
    if "IPython" not in sys.modules:
        return False
    from IPython import get_ipython

    return get_ipython() is not None


def has_widgets() -> bool:
    """Return whether this is a kernel with ipywidgets, unless `KVCOURSE_WIDGETS=0`."""
    if os.environ.get("KVCOURSE_WIDGETS") == "0" or not _is_in_ipython():
        return False
    from IPython import get_ipython

    return hasattr(get_ipython(), "kernel") and find_spec("ipywidgets") is not None


def _escape_cell(text: str) -> str:
    return escape_controls(text.replace("\r", "␍").replace("\n", "⏎"))
