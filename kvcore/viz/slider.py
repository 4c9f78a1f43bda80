"""A log strip with a slider that shows the log at each revision."""

from collections.abc import Sequence

from kvcore.viz.figure import has_widgets, show, show_widget
from kvcore.viz.logstrip import StripEntry, log_strip

HANDLE_COLOR = "#0077B8"  # a contrast of at least 3:1 in both themes


def log_slider(entries: Sequence[StripEntry], *, title: str = "log", name: str = "entries") -> None:
    """Display a bucket's log with a slider that selects the revision.

    Without widgets, only the final state is shown. The equivalent `log_strip` call is printed
    below, with `name` as the variable that holds the entries.

    Example:
        >>> entries = await bucket_log(js, "flags")
        >>> log_slider(entries, title="flags")
    """
    log = list(entries)
    newest = max((entry.revision for entry in log), default=0)
    final = log_strip(log, title=title)
    code_hint = f"For any revision: show(log_strip({name}, upto={newest}))"
    if not log or not has_widgets():
        show(final)
        print(code_hint)
        return
    import ipywidgets

    frame = ipywidgets.HTML(final.html())
    slider = ipywidgets.IntSlider(
        value=newest,
        min=min(entry.revision for entry in log),
        max=newest,
        description="revision",
        continuous_update=True,
    )
    slider.style.handle_color = HANDLE_COLOR  # JupyterLab's is white on white

    def redraw(change: dict[str, int]) -> None:
        frame.value = log_strip(log, title=title, upto=change["new"]).html()

    slider.observe(redraw, names="value")
    show_widget(ipywidgets.VBox([slider, frame]), final.html(), final.text())
    print(code_hint)
