"""Each lesson runs with the reference solutions filled in."""

import nbformat
import pytest

from kvcore.lessons import number
from tests.support import grading
from tests.support.lesson_files import NOTEBOOKS
from tests.support.notebook import differences, join_outputs, run
from tests.support.require import choose_docker_marks, require_for

each_lesson = pytest.mark.parametrize(
    "lesson",
    [pytest.param(path, id=path.stem, marks=choose_docker_marks(path)) for path in NOTEBOOKS],
)


@pytest.mark.slow
@each_lesson
@pytest.mark.parametrize(
    "approach", [0, pytest.param(1, marks=pytest.mark.soak)], ids=["first", "second"]
)
@pytest.mark.sweep("03_", "build_1", "build_3")
def test_solved_lesson_passes_in_strict_mode(lesson, approach, tmp_path):
    """Every check passes, and other outputs match the stored ones under any hash seed."""
    require_for(lesson)
    target = tmp_path / lesson.name
    solved = grading.solve(lesson, target, approach)
    assert solved == [task.id for task in grading.exercises(number(lesson))]
    after = run(
        nbformat.read(target, as_version=4),
        PYTHONHASHSEED=str(approach),
        KVCOURSE_STRICT="1",
        KVCOURSE_TIMEOUT_FACTOR="10",  # checks are slower on a busy machine
    )
    stored = nbformat.read(lesson, as_version=4)
    if (number(lesson), approach) == ("b4", 1):  # its other timeouts give another failover
        for index, cell in enumerate(after.cells):
            if cell.source.startswith(('outcome("b4.gap"', "player(")):
                stored.cells[index] = cell
    changed = differences(stored, after)
    assert [each for each in changed if ": yours" not in each] == []  # only `use` output differs
    assert len(changed) <= sum("use(" in cell.source for cell in after.cells)
    checks = [cell for cell in after.cells if "check(" in cell.source and "outputs" in cell]
    output = "".join(join_outputs(cell.outputs) for cell in checks)
    assert output.count("PASS") >= len(solved)
    assert "NOT YET" not in output
