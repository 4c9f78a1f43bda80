"""Outputs are in view after Shift+Enter, and the table of contents reaches its headings."""

import pytest

from tests.support.wait import PAGE_S, eventually

pytestmark = [pytest.mark.browser, pytest.mark.xdist_group("browser")]

# The output waits for a file, so that it arrives after JupyterLab has scrolled.
TALL_OUTPUT = """import os
while not os.path.exists({signal!r}):
    pass
{show}("\\n".join([*map(str, range({lines})), "last line"]))"""
SHOW_PANEL = """from kvcore.lab.panels import render_preformatted, show_panel
def show(text):
    show_panel("NOT YET", render_preformatted(text), text=text)"""
# The fillers above must overflow the view: scroll anchoring applies only to a scrolled page.
# A cell has its real height only after it is first drawn, and JupyterLab uses the current heights
# to decide whether to scroll. So each cell is scrolled into view first.
PREPEND_CELLS = """
    const frame = () => new Promise(requestAnimationFrame);
    const filler = {cell_type: 'code', source: '#\\n'.repeat(10)};
    const above = Array(5).fill(filler);
    const added = [...above, {cell_type: 'code', source: given}, filler, filler, filler];
    lesson.content.model.sharedModel.insertCells(0, added);
    lesson.content.deselectAll();
    lesson.content.activeCellIndex = above.length;
    for (const cell of lesson.content.widgets.slice(0, added.length)) {
        await cell.ready;
        do {
            cell.node.scrollIntoView();
            await frame();
            await frame();
        } while (!cell.editor.host.checkVisibility({contentVisibilityAuto: true}));
    }
    lesson.content.activeCell.node.scrollIntoView({block: 'end'});
    lesson.content.activeCell.node.focus({preventScroll: true});"""
MEASURE = """async output => {
    await new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)));
    const view = output.closest(".jp-WindowedPanel-outer").getBoundingClientRect();
    const {top, bottom} = output.getBoundingClientRect();
    return [top, bottom].map(y => (y - view.top) / view.height);
}"""
# Until it is drawn, a cell of prose has the height of one line.
APPEND_SECTIONS = """
    const prose = {cell_type: 'markdown', source: 'word '.repeat(200)};
    const code = {cell_type: 'code', source: 'print(*range(8), sep="\\n")'};
    const section = name => [{cell_type: 'markdown', source: `## ${name}`}, prose, code, prose];
    const added = [...'ABCDEFGHIJKL'].flatMap(section);
    lesson.content.model.sharedModel.insertCells(cells.length, added);"""
# JupyterLab attaches cells when it is idle, and Run All scrolls only once the last is attached.
WAIT_FOR_CELLS = """
    const isAttached = cell => cell.node.isConnected && !cell.isPlaceholder();
    while (!lesson.content.widgets.every(isAttached)) await new Promise(requestAnimationFrame);
    app.shell.activateById('table-of-contents');"""
# A jump first lands on its target, and only then are the cells above it drawn.
MEASURE_SETTLED = """async heading => {
    const view = heading.closest(".jp-WindowedPanel-outer");
    for (let frames = 0; frames < 10; ) {
        const height = view.scrollHeight;
        await new Promise(requestAnimationFrame);
        frames = view.scrollHeight === height ? frames + 1 : 0;
    }
    return heading.getBoundingClientRect().top - view.getBoundingClientRect().top;
}"""


def click_in_table_of_contents(lab, name):
    """Click a heading's entry, and return the heading's distance from the top of the view."""
    lab.js(WAIT_FOR_CELLS)
    lab.page.locator(".jp-tocItem-content:visible").get_by_text(name, exact=True).click()
    return lab.page.locator(f"h2[data-jupyter-id={name}]").evaluate(MEASURE_SETTLED)


def test_outputs_and_headings_are_in_view_once_kvcore_lab_is_imported(laptop, tmp_path):
    from playwright.sync_api import expect

    lab = laptop
    path = lab.open_new_notebook()
    assert lab.run(SHOW_PANEL) == ""
    view = lab.page.locator(".jp-WindowedPanel-outer:visible")
    expect(view).to_have_css("overflow-anchor", "none", timeout=1000 * PAGE_S)
    lab.page.wait_for_function("() => window.kvcoreScrolling")

    def run(show, lines, is_in_view, *, turns_wheel=False):
        signal = tmp_path / f"{show}-{lines}"
        lab.js(PREPEND_CELLS, TALL_OUTPUT.format(signal=str(signal), show=show, lines=lines))
        lab.page.keyboard.press("Shift+Enter")
        cell = view.locator(".jp-Cell", has_text=signal.name)
        next_cell = cell.locator("xpath=following-sibling::*[1]")
        expect(next_cell).to_be_in_viewport(ratio=0.5, timeout=1000 * PAGE_S)
        lab.page.keyboard.press("Shift")  # as before the next Shift+Enter
        if turns_wheel:
            expect(cell.locator(".jp-InputPrompt")).to_contain_text("*", timeout=1000 * PAGE_S)
            view.dispatch_event("wheel")
        output = cell.locator(".jp-OutputArea")
        signal.touch()
        output.get_by_text("last line").wait_for()
        eventually(lambda: is_in_view(*output.evaluate(MEASURE)), PAGE_S, signal.name)

    run("print", 60, lambda top, _: 0 <= top < 1, turns_wheel=True)
    run("show", 22, lambda top, bottom: 0 <= top < bottom <= 1)
    run("show", 60, lambda top, _: 0 <= top < 0.05)

    lab.js(APPEND_SECTIONS)
    lab.run_all()
    assert 0 <= click_in_table_of_contents(lab, "E") < 50
    run("print", 61, lambda top, _: 0 <= top < 1)

    lab.js("await lesson.context.save(); lesson.dispose();")
    lab.open(path)
    assert 0 <= click_in_table_of_contents(lab, "H") < 50
