"""The radio group of a prediction.

`ipywidgets.RadioButtons` has no accessible group label, and cannot report that a click never
reached the kernel.
"""

from html import escape
from pathlib import Path

import traitlets

from kvcore.lab import progress_file
from kvcore.viz.figure import show_widget
from kvcore.viz.script_widget import ScriptWidget


class PredictionWidget(ScriptWidget):
    """A question and its options. The frontend warns while `choice` differs from `saved`."""

    script = Path(__file__).with_suffix(".js").read_text("utf-8")
    css = Path(__file__).with_suffix(".css").read_text("utf-8")
    question = traitlets.Unicode().tag(sync=True)
    options = traitlets.List(traitlets.Unicode()).tag(sync=True)
    choice = traitlets.Unicode().tag(sync=True)
    saved = traitlets.Unicode().tag(sync=True)

    def show(self, prediction_id: str, text: str) -> None:
        """Display the widget, and save each choice in the progress file and in the notebook."""
        if (stored := progress_file.prediction(prediction_id)) in self.options:
            self.choice = self.saved = stored
        still = show_widget(self.view, self._format_still(), text)

        def save_choice(_change: object) -> None:
            progress_file.save_prediction(prediction_id, self.choice)
            still.update(self._format_still(), text)
            self.saved = self.choice

        self.observe(save_choice, names="choice")

    def _format_still(self) -> str:
        items = "".join(
            f"<li><strong>{escape(option)}</strong> (your prediction)</li>"
            if option == self.choice
            else f"<li>{escape(option)}</li>"
            for option in self.options
        )
        return f"<p><b>Predict: {escape(self.question)}</b></p><ul>{items}</ul>"
