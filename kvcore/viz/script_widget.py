"""The base class of widgets whose frontend is a JavaScript module.

anywidget drops every message to a widget whose module took over two seconds to load, which happens
on a busy machine. So the state and the messages belong to a plain widget, and anywidget only runs
the module. The module finds the state with `model.widget_manager.get_model(model.get("state_id"))`.
"""

from typing import Any, ClassVar

import anywidget
import ipywidgets
import traitlets


class ScriptWidget(ipywidgets.Widget):  # type: ignore[misc]
    """Synchronized traits and custom messages for a script. To show it, display its `view`."""

    script: ClassVar[str]  # an anywidget module
    css: ClassVar[str] = ""

    def __init__(self, **traits: Any) -> None:
        super().__init__(**traits)
        # anywidget keeps one style sheet for each class name.
        attributes = {"_esm": self.script, "_css": self.css}
        view_class = type(f"{type(self).__name__}View", (_ScriptView,), attributes)
        self.view = view_class(state_id=self.model_id, owner=self)


class _ScriptView(anywidget.AnyWidget):  # type: ignore[misc]
    state_id = traitlets.Unicode().tag(sync=True)
    owner = traitlets.Instance(ScriptWidget)
