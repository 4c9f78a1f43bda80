"""Operate the controls of an `interactive` widget by keyboard."""

from tests.support.wait import PAGE_S

LAPTOP_NOTEBOOK_PX = 560  # what a browser's and JupyterLab's bars leave of 768
MEASURE_CONTROLS = """node => [...node.querySelectorAll('.widget-inline-hbox')].map(control => ({
    left: control.offsetLeft,
    top: control.offsetTop,
    isLabelCut: [...control.querySelectorAll('label')].some(l => l.scrollWidth > l.clientWidth),
}))"""


def move_controls(place):
    """Move each control by keyboard. The picture changes, and the controls stay where they are."""
    from playwright.sync_api import expect

    picture = place.locator("img")
    place.evaluate("node => node.scrollIntoView({block: 'start'})")
    for control in place.locator("[role=slider], [type=checkbox], button:not(.mod-active)").all():
        before, layout = picture.get_attribute("src"), place.evaluate(MEASURE_CONTROLS)
        control.press(choose_key(control))
        expect(picture).not_to_have_attribute("src", before, timeout=1000 * PAGE_S)
        picture.evaluate("image => image.decode()")
        expect(place.locator(".kv-stale")).to_be_empty(timeout=1000 * PAGE_S)
        assert place.evaluate(MEASURE_CONTROLS) == layout
        assert not any(box["isLabelCut"] for box in layout)
        assert place.bounding_box()["height"] <= LAPTOP_NOTEBOOK_PX


def choose_key(control):
    if value := control.get_attribute("aria-valuenow"):
        return "ArrowLeft" if value == control.get_attribute("aria-valuemax") else "ArrowRight"
    return "Space"
