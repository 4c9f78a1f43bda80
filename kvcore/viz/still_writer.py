"""Keep a widget's still up to date after the page has been reloaded.

JupyterLab forgets the IDs of displays on a reload, and then ignores the kernel's updates to them.
It does restore widgets. So a widget without a view writes the still into the notebook.
"""

from pathlib import Path

import traitlets

from kvcore.viz.script_widget import ScriptWidget


class StillWriter(ScriptWidget):
    """A model whose frontend replaces the still that follows the view of `widget_id`."""

    script = Path(__file__).with_suffix(".js").read_text("utf-8")
    widget_id = traitlets.Unicode().tag(sync=True)
    bundle = traitlets.Dict().tag(sync=True)  # the still, by MIME type
