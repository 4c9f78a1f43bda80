"""Seeds and lessons as test parameters: a few in each CI run, and the others in `make soak`.

`make soak SEEDS=200-1200` runs the fault-injection tests with these seeds and nothing else.
"""

import os
from pathlib import Path

import pytest

from kvcore.lessons import notebooks, number
from tests.support.require import choose_docker_marks, read_tags


def seeds(quick: int, *, slow: int = 0, repeat: int = 0, soak: int = 0) -> list:
    """Return seeds: unmarked below `quick`, then with each mark up to its bound."""
    params: list = list(range(quick))
    for mark, end in (("slow", slow), ("repeat", repeat), ("soak", soak)):
        marks = [pytest.mark.slow, getattr(pytest.mark, mark)]
        params += [pytest.param(seed, marks=marks) for seed in range(len(params), end)]
    return params


def fault_run_seeds(quick: int, *, slow: int, repeat: int) -> list:
    """Like `seeds`, but a range in `KVCORE_SEEDS`, such as 200-1200, replaces them (as `soak`)."""
    seed_range = os.environ.get("KVCORE_SEEDS", "")
    if not seed_range:
        return seeds(quick, slow=slow, repeat=repeat)
    first, _, end = seed_range.partition("-")
    return [pytest.param(seed, marks=pytest.mark.soak) for seed in range(int(first), int(end))]


def sample_notebooks(*numbers: str, serial_if_real: bool = False) -> list:
    """Return all notebooks, marked `repeat` except for the lessons with these numbers."""
    missing = [
        pytest.param(None, id=name, marks=pytest.mark.skip(reason=f"needs lesson {name}"))
        for name in numbers
        if name not in map(number, notebooks())
    ]

    def choose_marks(path: Path) -> list[pytest.MarkDecorator]:
        repeat = [] if number(path) in numbers else [pytest.mark.repeat]
        is_serial = serial_if_real and read_tags(path)
        return [*repeat, pytest.mark.serial, *choose_docker_marks(path)] if is_serial else repeat

    found = [pytest.param(path, id=path.stem, marks=choose_marks(path)) for path in notebooks()]
    return found + missing
