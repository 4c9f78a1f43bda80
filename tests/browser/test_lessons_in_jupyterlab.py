"""The lessons in JupyterLab, in a real browser.

Each notebook runs from top to bottom, then each widget is operated once per theme.
`interactions.py` lists the expected results.
"""

import re
from typing import assert_never

import pytest

from kvcore.lessons import locate, notebooks, number
from tests.browser.interactions import (
    LESSONS,
    Click,
    Controls,
    Lesson,
    Prediction,
    Rerun,
    has_own_controls,
)
from tests.browser.keyboard import move_controls
from tests.support.require import choose_docker_marks, require_for
from tests.support.wait import PAGE_S

pytestmark = [pytest.mark.browser, pytest.mark.xdist_group("browser")]  # one JupyterLab

BROKEN = re.compile(
    "model not found|Error (displaying|creating) widget|Loading widget", re.IGNORECASE
)
DONE = "==="


def list_runs():
    """Every CI run has the lessons with controls of their own, in the light theme."""
    for path in notebooks():
        row = LESSONS.get(number(path))
        if choose_docker_marks(path):
            continue  # each new Docker network aborts the requests of every running Chromium
        if row is None or has_own_controls(row):
            yield pytest.param(path, ["light"], id=f"{path.stem}-light")
        yield pytest.param(path, ["light", "dark"], id=path.stem, marks=pytest.mark.repeat)


@pytest.mark.parametrize(("notebook", "themes"), list(list_runs()))
def test_lesson_runs_and_widgets_work(notebook, themes, laptop, screenshots):
    lab = laptop
    require_for(notebook)
    name = number(notebook)
    row = LESSONS.get(name, Lesson(widgets=()))
    lab.open(locate(notebook))
    lab.run_all()
    assert lab.errors() == []
    for text in row.again:
        lab.run_again(text)
    places = lab.widgets()
    assert len(places) == len(row.widgets), "List the widgets in tests/browser/interactions.py."
    for theme in themes:
        lab.theme(theme)
        operate_widgets(lab, row.widgets, places, theme)
        for figure in lab.page.locator(".jp-OutputArea .kv > img:not(.kv-still *)").all()[:1]:
            figure.screenshot(path=screenshots / f"lesson-{name}-{theme}.png")
        plots = lab.page.locator(".jp-OutputArea img:not(.kv-still *, .kv > *)")
        for index, plot in enumerate(plots.all()):
            assert plot.get_attribute("alt")
            cell_output = plot.locator("xpath=ancestor::*[contains(@class, 'jp-Cell-outputArea')]")
            cell_output.screenshot(path=screenshots / f"plot-{name}-{index}-{theme}.png")
    assert BROKEN.findall(lab.text()) == []
    assert lab.errors() == []


def operate_widgets(lab, widgets, places, theme):
    """Operate every widget, then check the kernel's state in a single cell."""
    from playwright.sync_api import expect

    expected = []
    code = ["from kvcore.lab import progress_file"]
    for widget, place in zip(widgets, places, strict=True):
        match widget:
            case Prediction(name):
                labels = place.locator(".kv-prediction label")
                first, last = labels.first.text_content(), labels.last.text_content()
                chosen = labels.first if theme == "light" else labels.last
                # No mouse: an answer that appears above would move the label while it is pressed.
                chosen.locator("input").dispatch_event("click")
                expect(chosen.locator("input")).to_be_checked(timeout=1000 * PAGE_S)
                place.locator("[data-state=saved]").wait_for(state="attached")
                text = first if theme == "light" else last
                expected.append((name, re.escape(f"{text}\n")))
                code.append(f"print(progress_file.prediction({name!r}))")
            case Controls(light, dark):
                click = light if theme == "light" else dark
                perform_click(place, click)
                expected.append((" ".join(click.press), click.says))
                code.append(click.code)
            case Rerun(""):
                move_controls(place)
                continue
            case Rerun(button):
                rerun(place, button)
                continue
            case _:
                assert_never(widget)
        code.append(f"print({DONE!r})")
    outputs = lab.run("\n".join(code)).split(f"{DONE}\n")
    assert lab.errors() == []
    for (name, pattern), text in zip(expected, outputs[:-1], strict=True):
        assert re.fullmatch(rf"\s*{pattern}", text, re.DOTALL), (theme, name, text)


def rerun(place, button):
    """Move the first slider by keyboard, press the button, and wait for a different plot."""
    from playwright.sync_api import expect

    plot = place.locator("img")
    before = plot.get_attribute("src") if plot.count() else ""
    place.get_by_role("slider").first.press("ArrowRight")
    place.get_by_role("button", name=button).click()
    expect(plot).not_to_have_attribute("src", before, timeout=1000 * PAGE_S)
    # The first plot pushes later widgets down, so a click during its layout would miss them.
    expect(place.get_by_role("button", name=button)).to_be_enabled(timeout=1000 * PAGE_S)
    plot.evaluate("image => image.decode()")
    plot.hover()  # waits until its position is stable
    for key, state in (("ArrowRight", "visible"), ("ArrowLeft", "detached")):
        place.get_by_role("slider").first.press(key)
        place.get_by_text(f"out of date. Press “{button}”").wait_for(state=state)


def perform_click(place, click: Click):
    """Perform the clicks and wait for the diagram to update."""
    for words in click.press:
        if words.lstrip("+").startswith("server "):
            with_shift = ["Shift"] if words.startswith("+") else []
            place.locator(f"[data-key='{words.lstrip('+')}']").click(modifiers=with_shift)
            continue
        place.locator(f"button:is(:text-is('{words}'), [title='{words}'])").first.click()
    # Not the line above the player's slider, which describes the past.
    picture = ":is(svg:not([aria-hidden]), .widget-label)"
    if click.shown:
        place.locator(f"{picture}:has-text('{click.shown}')").first.wait_for()
    if click.hidden:
        place.locator(f"{picture}:has-text('{click.hidden}')").first.wait_for(state="detached")
