"""Every label of every stored diagram is readable."""

import re
from base64 import b64decode

import nbformat
import pytest

from kvcore.lessons import notebooks
from kvcore.viz.svg import Canvas
from tests.support.diagram_geometry import find_collisions

IMAGE = re.compile(r'data:image/svg\+xml;base64,([^"]+)')


@pytest.mark.parametrize("path", notebooks(), ids=lambda path: path.stem)
def test_no_label_is_crossed_or_covered(path):
    collisions = [
        f"{cell.id}: {collision}"
        for cell in nbformat.read(path, 4).cells
        for output in cell.get("outputs", ())
        for image in IMAGE.findall(output.get("data", {}).get("text/html", ""))
        for collision in find_collisions(b64decode(image).decode())
    ]
    assert not collisions, "\n".join(collisions)


def test_detects_each_kind_of_collision():
    canvas = Canvas()
    canvas.line(20, 0, 30, 100, "ink-edge")
    canvas.rect(0, 60, 100, 30, "ground")
    canvas.text(10, 80, "readable")
    for x, text in ((10, "one"), (100, "two"), (110, "three"), (200, "four"), (710, "five")):
        canvas.text(x, 20, text)
    canvas.rect(210, 0, 50, 50, "boxed")
    assert find_collisions(canvas.render(100, "", "")) == [
        "'three' overlaps 'two'",
        "a box covers 'four'",
        "a line crosses 'one'",
        "'five' is cut off",
    ]
