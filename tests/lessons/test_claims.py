"""`course/claims.yml` maps each claim to the cells that test it, and the conclusion lists it."""

import yaml

from kvcore.lessons import CONCLUSION, COURSE
from tests.support.lesson_files import LESSONS, cells

CLAIMS = yaml.safe_load((COURSE / "claims.yml").read_text(encoding="utf-8"))


def test_each_claim_names_cells_that_test_it_and_is_in_the_conclusion():
    shown = {
        f"{path.name[:2]} {c.id}" for path in LESSONS for c in cells(path, "code") if c.outputs
    }
    conclusion = "\n".join(cell.source for cell in cells(COURSE / CONCLUSION, "markdown"))
    for each in CLAIMS:
        assert each["cells"], f"In course/claims.yml, name a cell that tests: {each['claim']}"
        assert each["claim"] in conclusion, f"Make course/{CONCLUSION} match claims.yml."
    missing = {cell for each in CLAIMS for cell in each["cells"]} - shown
    assert not missing, f"In course/claims.yml, fix or delete {missing}: no such cell has output."
