"""Find the labels of an SVG diagram, and those that are crossed, covered or cut off."""

import math
import xml.etree.ElementTree as ET
from functools import cache
from itertools import pairwise

from kvcore.viz.text_width import width

SVG = "{http://www.w3.org/2000/svg}"


def texts(picture) -> list[str]:
    return [each.text or "" for each in ET.fromstring(picture.svg).iter(f"{SVG}text")]


@cache  # many positions of a control give the same picture
def find_collisions(svg: str) -> list[str]:
    """Describe each collision. A lone symbol, such as ×, is a marker and may lie on a line."""
    root = ET.fromstring(svg)
    page = (0, 0, *_read(root, "width", "height"))
    elements = [(element.tag.rpartition("}")[2], element) for element in root.iter()]
    assert not any(element.get("transform") for _, element in elements), "not supported"
    labels, points, found = [], set(), []
    for tag, element in elements:
        if tag == "text" and (text := (element.text or "").strip()):
            box = _measure_text(element)
            found += [f"{text!r} overlaps {other!r}" for other, at in labels if _overlap(box, at)]
            if len(text) > 1 or text.isalnum():
                labels.append((text, box))
        elif tag == "rect" and "-edge" not in element.get("class"):
            x, y, w, h = _read(element, "x", "y", "width", "height")
            box = (x, y, x + w, y + h)
            points -= _find_inside(box, points)
            found += [f"a box covers {text!r}" for text, at in labels if _overlap(box, at)]
        else:
            points.update(_sample_outline(tag, element))
    for text, box in labels:
        if _find_inside(box, points):
            found.append(f"a line crosses {text!r}")
        corners = {box[:2], box[2:]}
        if _find_inside(page, corners) != corners:
            found.append(f"{text!r} is cut off")
    return found


def _read(element, *names):
    return [float(element.get(name, 0)) for name in names]


def _measure_text(element):
    (x, y), style = _read(element, "x", "y"), element.get("class", "")
    length = width(element.text, style)
    x -= length * {"middle": 0.5, "end": 1}.get(element.get("text-anchor"), 0)
    return x + 1, y - (11 if "big" in style else 8), x + length - 1, y + 2


def _sample_outline(tag, element):
    corners = []
    if tag == "line":
        corners = [_read(element, "x1", "y1"), _read(element, "x2", "y2")]
    elif tag == "rect":
        x, y, w, h = _read(element, "x", "y", "width", "height")
        corners = [(x, y), (x + w, y), (x + w, y + h), (x, y + h), (x, y)]
    elif tag == "circle":
        x, y, r = _read(element, "cx", "cy", "r")
        corners = [(x + r * math.cos(i / 2), y + r * math.sin(i / 2)) for i in range(14)]
    for (x1, y1), (x2, y2) in pairwise(corners):
        steps = int(math.hypot(x2 - x1, y2 - y1) / 3) + 1
        for step in range(steps + 1):
            yield x1 + (x2 - x1) * step / steps, y1 + (y2 - y1) * step / steps


def _find_inside(box, points):
    left, top, right, bottom = box
    return {(x, y) for x, y in points if top <= y <= bottom and left <= x <= right}


def _overlap(a, b):
    return a[0] < b[2] and b[0] < a[2] and a[1] < b[3] and b[1] < a[3]
