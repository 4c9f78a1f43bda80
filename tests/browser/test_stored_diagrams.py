"""A stored diagram in JupyterLab, before and after the notebook is trusted."""

import json
from io import BytesIO

import nbformat
import pytest
from PIL import Image, ImageColor

from kvcore.viz import TimelineCall, call_diagram
from tests.support.colors import named

pytestmark = [pytest.mark.browser, pytest.mark.xdist_group("browser")]

PICTURE = call_diagram(["ann", "n1"], [TimelineCall("ann", "n1", 0, 1, 2, 3, 'put "<$5>" → $6')])


@pytest.mark.parametrize("is_trusted", [False, True])
def test_diagram_follows_jupyterlab_theme_and_keeps_table(is_trusted, lab, screenshots):
    output = nbformat.v4.new_output("display_data", {"text/html": PICTURE.html()})
    cell = nbformat.v4.new_code_cell(outputs=[output], metadata={"trusted": is_trusted})
    kernel = {"name": "python3", "display_name": "Python 3"}
    notebook = nbformat.v4.new_notebook(cells=[cell], metadata={"kernelspec": kernel})
    save = """const contents = app.serviceManager.contents;
        const {path} = await contents.newUntitled({type: 'notebook'});
        await contents.save(path, {type: 'notebook', format: 'json', content: JSON.parse(given)});
        return path;"""
    lab.open(lab.js(save, json.dumps(notebook)))
    shown = lab.page.locator(".jp-OutputArea .kv")
    shown.get_by_text("Show as a table").click()
    shown.get_by_role("cell", name="3.00 ms").wait_for()
    assert shown.locator("style").count() == is_trusted

    for theme, system_theme in (("light", "dark"), ("dark", "light")):
        lab.page.emulate_media(color_scheme=system_theme)
        lab.theme(theme)
        lab.page.locator("#jupyterlab-splash").wait_for(state="detached")
        lab.page.screenshot(path=screenshots / f"diagram-trusted-{is_trusted}-{theme}.png")
        image = Image.open(BytesIO(shown.get_by_alt_text(PICTURE.alt).screenshot())).convert("RGB")
        colors = [color for _, color in sorted(image.getcolors(2**24), reverse=True)]
        assert colors[0] == ImageColor.getrgb(getattr(named("ground"), theme))
        assert ImageColor.getrgb(getattr(named("client"), theme)) in colors
