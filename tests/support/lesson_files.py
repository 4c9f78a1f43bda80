"""The course's notebooks, and their cells as stored."""

import nbformat
import pytest

from kvcore.lessons import lessons, notebooks, number

NOTEBOOKS = notebooks()
LESSONS = [path for path in lessons() if number(path).isdigit()]
each_notebook = pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda p: p.stem)


def read(path):
    return nbformat.read(path, as_version=4)


def cells(path, kind):
    return [c for c in read(path).cells if c.cell_type == kind]


def tags(cell):
    return cell.metadata.get("tags", [])
