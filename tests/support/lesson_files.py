"""The course's notebooks, and their cells as stored."""

import re

import nbformat
import pytest

from kvcore.lessons import lessons, locate, notebooks, number

NOTEBOOKS = notebooks()
LESSONS = [path for path in lessons() if number(path).isdigit()]
BY_NUMBER = {number(path): path for path in NOTEBOOKS}
each_notebook = pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda p: p.stem)


def read(path):
    return nbformat.read(path, as_version=4)


def cells(path, kind):
    return [c for c in read(path).cells if c.cell_type == kind]


def require_lesson(name):
    """Return a lesson that a whole test module uses, or skip the module if it was removed."""
    return BY_NUMBER.get(name) or pytest.skip(f"needs lesson {name}", allow_module_level=True)


def minutes(path):
    stated = re.search(r"^Time: (\d+) minutes", read(path).cells[0].source, re.MULTILINE)
    assert stated, f"Add a line like 'Time: 30 minutes' to the first cell of course/{locate(path)}."
    return int(stated[1])


def tags(cell):
    return cell.metadata.get("tags", [])
