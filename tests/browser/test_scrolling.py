"""After Shift+Enter, a tall output begins in view."""

import pytest

from kvcore.lessons import GLOSSARY
from tests.support.wait import PAGE_S

pytestmark = [pytest.mark.browser, pytest.mark.xdist_group("browser")]

# The output waits for a file, so that it arrives after JupyterLab has scrolled.
TALL_OUTPUT = """import os
while not os.path.exists({signal!r}):
    pass
print(*range(60), "last line", sep="\\n")"""
APPEND_CELLS = """
    const filler = {cell_type: 'code', source: '#\\n'.repeat(10)};
    const added = [{cell_type: 'code', source: given}, filler, filler, filler];
    lesson.content.model.sharedModel.insertCells(cells.length, added);
    lesson.content.deselectAll();
    lesson.content.activeCellIndex = cells.length;
    await lesson.content.scrollToItem(cells.length, 'end');
    lesson.content.activeCell.node.focus();"""
MEASURE_TOP = """async output => {
    await new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)));
    const view = output.closest(".jp-WindowedPanel-outer").getBoundingClientRect();
    return (output.getBoundingClientRect().top - view.top) / view.height;
}"""


def test_tall_output_begins_in_view_once_kvcore_lab_is_imported(laptop, tmp_path):
    from playwright.sync_api import expect

    lab, signal = laptop, tmp_path / "scrolled"
    lab.open(GLOSSARY)  # it has no code of its own
    assert lab.run("import kvcore.lab") == ""
    view = lab.page.locator(".jp-WindowedPanel-outer:visible")
    expect(view).to_have_css("overflow-anchor", "none", timeout=1000 * PAGE_S)
    lab.js(APPEND_CELLS, TALL_OUTPUT.format(signal=str(signal)))
    lab.page.keyboard.press("Shift+Enter")
    expect(view.locator(".jp-Cell.jp-mod-active")).to_be_in_viewport(timeout=1000 * PAGE_S)
    signal.touch()
    output = view.locator(".jp-OutputArea", has_text="last line")
    assert 0 <= output.evaluate(MEASURE_TOP) < 1
