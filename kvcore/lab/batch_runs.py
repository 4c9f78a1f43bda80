"""Let `jupyter execute` and nbconvert run a lesson that has controls."""

from importlib.util import find_spec
from typing import Any


def keep_output_in_cells(shell: Any) -> None:
    """In a run that no user attends, show a control's picture as an output of its cell.

    nbclient imitates an Output widget by sending on the socket that it is polling for the cell's
    reply. That can consume ZeroMQ's edge-triggered wakeup, and the run then hangs. It captures
    nothing, and so sends nothing, if the widget never announces a `msg_id`.
    """
    request = getattr(shell, "parent_header", None) or {}
    if request.get("content", {}).get("allow_stdin") is False and find_spec("ipywidgets"):
        from ipywidgets import Output

        Output.msg_id.tag(sync=False)
