"""Predictions in JupyterLab, and what each kind of widget leaves in a saved notebook."""

import re

import pytest

from tests.support.jupyterlab import THEMES

pytestmark = [pytest.mark.browser, pytest.mark.xdist_group("browser")]

WIDGET_ERROR = re.compile(r"Error displaying widget|Loading widget")
PREDICTION = """
from kvcore.lab import predict, progress_file
predict("{}", "Is <a> stored?", ["yes", "no", "only if it is " + "very " * 60 + "small"])
"""
OTHER_WIDGETS = """
import ipywidgets
from kvcore.lab import Cluster, player, show_widget
from kvcore.viz import disk_layers
from kvcore.viz.plots import display_png

cluster = Cluster.sim(servers=3, seed=1)
js = (await cluster.connect()).jetstream()
await (await js.create_key_value(bucket="b", replicas=3)).put("a", b"1")
display(player(cluster))

def draw(size=1):
    display_png("", f"size {size}")
    display(disk_layers(buffered=size, cached=0, stored=0, alt=f"diagram {size}"))

show_widget(ipywidgets.interactive(draw))
ipywidgets.Button(description="my own")
"""
MANUAL_CONTROL = """size = ipywidgets.FloatSlider(0.3, min=0.1, max=1)
show_widget(ipywidgets.interactive(lambda size: draw(round(size)), {"manual": True}, size=size))"""
# anywidget imports a module from a Blob, and gives up on it after two seconds.
DELAY_MODULES = """window.Blob = class extends Blob {
    constructor(parts, options) {
        const delay = "await new Promise(done => setTimeout(done, 2100));";
        super(options?.type === "text/javascript" ? [delay, ...parts] : parts, options);
    }
};"""


def choose(lab, option):
    lab.page.get_by_role("radio", name=option, exact=True).check()


def take_screenshots(lab, folder, name):
    for theme in THEMES:
        lab.theme(theme)
        lab.page.locator("#jupyterlab-splash").wait_for(state="detached")
        lab.page.screenshot(path=folder / f"{name}-{theme}.png")


def test_down_key_stops_at_prediction_and_explanation_is_folded(lab, screenshots):
    lab.open("build_1_store.ipynb")
    lab.run("from kvcore.lab import predict")
    lab.run_again("predict(")
    index = lab.js("return lesson.content.activeCellIndex--;")
    lab.js("lesson.content.mode = 'command'; lesson.content.activeCell.node.focus();")
    lab.page.keyboard.press("ArrowDown")
    lab.page.wait_for_function(
        "at => jupyterapp.shell.currentWidget.content.activeCellIndex === at", arg=index
    )
    explanation = lab.page.locator(".jp-MarkdownCell details").first
    term = explanation.locator("p strong").first
    term.wait_for(state="attached")
    assert not term.is_visible()
    explanation.locator("summary").press("Space")
    term.wait_for()
    take_screenshots(lab, screenshots, "prediction")


def test_prediction_is_labeled_wraps_and_works_by_keyboard(lab):
    lab.open_new_notebook()
    lab.run(PREDICTION.format("keyboard"))
    group = lab.page.get_by_role("group", name="Is <a> stored?")
    group.get_by_role("radio").first.press("ArrowDown")
    group.locator("[data-state=saved]").wait_for()
    short, _, long = (label.bounding_box() for label in group.locator("label").all())
    assert long["height"] > short["height"]
    assert lab.run("print(progress_file.prediction('keyboard'))") == "no\n"
    lab.run("predict('keyboard', answer='yes')")
    group.get_by_role("radio", name="yes", checked=True).wait_for()


def use_widgets(lab):
    """Change each widget, and wait for its still to follow."""
    page, stills = lab.page, lab.page.locator(".kv-still")
    choose(lab, "no")
    page.locator("[data-state=saved]").wait_for()
    page.locator('.kv-player[data-follows] [data-key="server n2"]').click()
    page.get_by_role("button", name="crash n2").click()
    stills.get_by_alt_text("crashed").wait_for(state="attached")
    page.locator(".kv-player").press("End")  # which ends the playback
    page.locator(".widget-interact").get_by_role("slider").press("ArrowRight")
    stills.get_by_alt_text("diagram 2").wait_for(state="attached")


def test_widgets_that_load_slowly_receive_updates(lab):
    lab.open_new_notebook()
    lab.js(DELAY_MODULES)
    lab.run(PREDICTION.format("slow") + "predict('slow', answer='yes')\n" + OTHER_WIDGETS)
    lab.page.get_by_role("radio", name="yes", checked=True).wait_for()  # sent during the delay
    use_widgets(lab)
    lab.page.locator(".kv-player summary:has-text('crash')").wait_for()

    lab.run(MANUAL_CONTROL)
    control = lab.page.locator(".widget-interact").last
    for state in ("visible", "detached"):
        control.get_by_role("button").click()
        control.get_by_alt_text("diagram").wait_for()
        control.locator(".widget-readout").fill("0.8")  # which the slider rounds to 0.7999…
        lab.page.keyboard.press("Enter")
        control.get_by_text("This picture is out of date").wait_for(state=state)
    lab.js("window.Blob = Object.getPrototypeOf(Blob);")


@pytest.mark.parametrize("ending", ["shutdown", "restartKernel"])
def test_reopened_notebook_shows_stills(ending, lab, jupyter, screenshots):
    page = lab.page
    path = lab.open_new_notebook()
    lab.run(PREDICTION.format(ending))
    lab.run(OTHER_WIDGETS)
    if ending == "shutdown":  # a reload makes JupyterLab forget the IDs of the stills
        page.locator(".kv-still").get_by_alt_text("diagram 1").wait_for(state="attached")
        lab.js("await lesson.context.save(); lesson.dispose();")
        lab.enter(*jupyter)
        lab.open(path)
    # Undo groups changes that come close together, and would remove the new cells too.
    lab.js("lesson.content.model.sharedModel.clearUndoHistory();")
    lab.js("lesson.content.activeCellIndex = cells.length - 1;")
    lab.js("await app.commands.execute('notebook:move-cell-up');")
    use_widgets(lab)
    lab.js("await app.commands.execute('notebook:undo-cell-action');")  # restores older stills
    page.locator(".kv-still:visible").first.wait_for(state="detached")
    lab.js("await lesson.context.save();")

    lab.js(f"await lesson.sessionContext.{ending}();")
    choose(lab, "yes")
    page.locator("[data-state=unconfirmed]").wait_for()
    page.screenshot(path=screenshots / f"prediction-after-{ending}.png")
    control = page.locator(".widget-interact")
    for key, state in (("ArrowRight", "visible"), ("ArrowLeft", "detached")):
        control.get_by_role("slider").press(key)
        control.get_by_text("This picture is out of date").wait_for(state=state)
        control.screenshot(path=screenshots / f"control-after-{ending}-{state}.png")

    lab.js("lesson.dispose();")
    lab.enter(*jupyter)
    lab.open(path)
    lab.js("await app.commands.execute('notebook:hide-all-cell-code');")
    page.get_by_text("model not found").nth(3).wait_for(state="attached")
    page.locator(".kv-still-note:visible").nth(2).wait_for()
    prediction, player, plot = page.locator(".kv-still").all()
    assert prediction.locator("li strong").inner_text() == "no"
    assert player.get_by_role("img", name="crashed").is_visible()
    assert plot.get_by_text("Drawn with “size” at 2.").is_visible()
    assert plot.get_by_alt_text("size 2").is_visible()
    assert plot.get_by_alt_text("diagram 2").is_visible()
    assert not any(error.is_visible() for error in page.get_by_text(WIDGET_ERROR).all())
    assert lab.js("return lesson.model.getMetadata('widgets');") is None
    take_screenshots(lab, screenshots, f"reopened-after-{ending}")
