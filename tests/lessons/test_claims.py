"""`course/claims.yml` maps each claim to the cells that test it, and covers every lesson."""

import copy

import pytest
import yaml

from kvcore.lessons import COURSE
from tests.support.lesson_files import LESSONS, cells

CLAIMS = yaml.safe_load((COURSE / "claims.yml").read_text(encoding="utf-8"))


def faults(claims):
    """Return one message per error in the claims list."""
    shown = {path.name[:2]: {c.id for c in cells(path, "code") if c.outputs} for path in LESSONS}
    found, named = [], set()
    for each in claims:
        if not each["cells"]:
            found.append(f"no lesson tries: {each['claim']}")
        for cell in each["cells"]:
            lesson, _, name = cell.partition(" ")
            named.add(lesson)
            if name not in shown.get(lesson, ()):
                found.append(f"no cell that prints something: {cell}")
    return found + [f"lesson {lesson} tries no claim" for lesson in sorted(shown.keys() - named)]


def test_claims_and_lessons_cover_each_other():
    assert faults(CLAIMS) == []


@pytest.mark.parametrize(
    ("field", "value", "message"),
    [
        ("cells", [], "no lesson tries"),
        ("cells", ["00 cell-99"], "no cell that prints something: 00 cell-99"),
        ("cells", ["01 add"], "lesson 00 tries no claim"),
    ],
)
def test_detects_invalid_claims_list(field, value, message):
    claims = copy.deepcopy(CLAIMS)
    (only,) = [each for each in claims if any(cell.startswith("00 ") for cell in each["cells"])]
    only[field] = value
    assert any(message in fault for fault in faults(claims))
