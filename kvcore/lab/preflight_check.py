"""Check that this machine is ready for the course.

Only the learner can see whether widgets render, so the report ends with a test button.
"""

import sys

from kvcore.doctor import report
from kvcore.lab.checks.feedback import print_message
from kvcore.viz.figure import has_widgets, show_widget


def preflight() -> None:
    """Print the `kvcore doctor` report, and show a button that tests notebook widgets.

    Example:
        >>> preflight()
    """
    ready = report(sys.stdout)
    print_message(
        "Ready." if ready else "A requirement is missing. Fix the lines marked FAIL first."
    )
    _show_test_button()


def _show_test_button() -> None:
    try:
        import ipywidgets
    except ImportError:
        return  # the report has already flagged this
    if not has_widgets():
        print_message(
            "----  widgets          not available here; every button has a Python equivalent"
        )
        return
    print_message(
        "LOOK  widgets          if no button appears below, restart with `make lab` or `kvcore lab`"
    )
    button = ipywidgets.Button(description="click to test", tooltip="send a click to Python")

    clicks: list[object] = []

    def count_click(_button: object) -> None:
        clicks.append(_button)
        suffix = f", {len(clicks)} times" if len(clicks) > 1 else ""
        button.description = f"✓ PASS: clicked{suffix}"

    button.on_click(count_click)
    show_widget(button)
