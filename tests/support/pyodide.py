"""Run Python as a browser does: in Pyodide, under Node. Call `require("pyodide")` first."""

import subprocess
import sysconfig
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from scripts.website.packages import FROM_PYPI, download
from tests.support.require import PYODIDE, ROOT, program
from tests.support.wait import HANG_S

PYTEST = """
import os, pytest
os.environ |= {{"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "KVCOURSE_PROGRESS": "off"}}
without_nbval = ["-o", "addopts=", "--import-mode=importlib", "--confcutdir=tests/lab"]
without_files = ["--capture=sys", "-p", "no:cacheprovider"]
without_threads = ["-o", "faulthandler_timeout=0"]
code = pytest.main([*without_nbval, *without_files, *without_threads, *{options!r}])
assert code == 0, code
"""


@cache
def _msgspec() -> Path:
    """Return msgspec's WebAssembly wheel, downloading it if needed. Safe to call concurrently."""
    cache_dir = ROOT / ".tools" / "wheels"
    cache_dir.mkdir(exist_ok=True)
    for wheel in cache_dir.glob("msgspec-*.whl"):
        return wheel
    with TemporaryDirectory(dir=cache_dir) as folder:
        downloaded = download([FROM_PYPI["msgspec"]], Path(folder))["msgspec"]
        return downloaded.rename(cache_dir / downloaded.name)


def run_in_pyodide(script: str) -> str:
    """Run a script in Pyodide and return its standard output.

    The script may use `await`, and import from the repository and installed pure-Python packages.
    """
    command = [program("node"), Path(__file__).with_suffix(".mjs"), PYODIDE, ROOT]
    process = subprocess.run(
        [*command, sysconfig.get_path("purelib"), _msgspec()],
        input=script,
        capture_output=True,
        text=True,
        check=False,
        timeout=HANG_S,
    )
    assert process.returncode == 0, process.stdout + process.stderr
    return process.stdout


def run_tests_in_pyodide(*options: str) -> str:
    """Run pytest in Pyodide and return its output. Raise AssertionError if a test fails."""
    return run_in_pyodide(PYTEST.format(options=options))


LESSON = """
import json, os
from pathlib import Path
from IPython.core.interactiveshell import InteractiveShell

os.environ |= {{"KVCOURSE_PROGRESS": "off", "KVCOURSE_WIDGETS": "0"}}
shell = InteractiveShell.instance()
from kvcore.lab.jupyterlite import stored_outputs
from scripts.website.packages import stored_outputs_of_lessons

stored_outputs.STORED = Path("/tmp/stored_outputs.json")
stored_outputs.STORED.write_text(json.dumps(stored_outputs_of_lessons()))
stored_outputs.use_stored_outputs(shell)
for cell in json.loads(Path({notebook!r}).read_text())["cells"]:
    if cell["cell_type"] == "code" and cell["id"] not in {skipped!r}:
        text = "".join(cell["source"])
        result = await shell.run_cell_async(text, transformed_cell=shell.transform_cell(text))
        result.raise_error()
"""


def run_lesson_in_pyodide(notebook: str, skipped: list[str]) -> str:
    """Run all cells but those with the `skipped` IDs; AssertionError if one raises."""
    return run_in_pyodide(LESSON.format(notebook=notebook, skipped=skipped))
