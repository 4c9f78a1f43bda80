"""Compare the values that `outcome` printed in a run with those stored in the lesson."""

import re

from kvcore.lab.predictions import MEASURED_LABEL
from tests.support.lesson_files import read
from tests.support.notebook import text

_CALL = re.compile(r'^outcome\("([^"]+)"', re.MULTILINE)
_VALUES = re.compile(rf"^{MEASURED_LABEL}(.*\n(?: {{{len(MEASURED_LABEL)}}}.*\n)*)", re.MULTILINE)

# The numbers that depend on the seed, with the lowest and highest that the explanation covers.
RANGES = {
    ("03.put", "counter"): (50, 199),
    ("07.after", "stale"): (1, 99),
    ("b2.naive", "surviving puts"): (0, 8),
    ("b4.gap", "seconds"): (0.1, 1.99),
}


def read_measurements(notebook):
    """Yield (prediction ID, {name: printed value}) for each cell that calls `outcome`."""
    for cell in notebook.cells:
        if cell.cell_type == "code" and (call := _CALL.search(cell.source)):
            lines = "".join(_VALUES.findall(text(cell))).splitlines()
            yield call[1], dict(line.strip().partition(": ")[::2] for line in lines)


def find_changed_results(stored, ran):
    """Return one message for each value of a run that the lesson's text doesn't explain."""
    expected = dict(read_measurements(stored))
    return [
        f"{prediction_id}: {name} is {values.get(name)}, not {stored_value}"
        for prediction_id, values in read_measurements(ran)
        for name, stored_value in expected[prediction_id].items()
        if not _is_explained(values.get(name), stored_value, RANGES.get((prediction_id, name)))
    ]


def _is_explained(value, stored_value, bounds):
    return bounds[0] <= float(value) <= bounds[1] if value and bounds else value == stored_value


def find_problems(path, ran):
    """Return the errors of a lesson's run, and the results that differ from the stored ones."""
    errors = [
        f"{cell.id}: {output.ename}: {output.evalue}"
        for cell in ran.cells
        for output in cell.get("outputs", [])
        if output.output_type == "error"
    ]
    return errors + find_changed_results(read(path), ran)
