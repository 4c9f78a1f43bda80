"""The process of one grading job. Its arguments are `JOB_FILE LANDLOCK_VERSION [LIBRARY_FOLDER…]`.

It works in the current folder, and is confined to that folder unless the version is 0. If the
job is `null`, it only reports whether a kernel could start.
"""

import os
import subprocess
import sys
from pathlib import Path

import msgspec

import kvcore
from kvcore.classroom.running.autograde import NotebookGrading
from kvcore.classroom.running.confinement import confine
from kvcore.classroom.running.jobs import GradingJob, GradingReport
from kvcore.portable import adopt_orphans

# Python finds a package by listing its parent folder. For an editable install that is the checkout,
# and the right to list it would extend to the names of any submissions in it.
_IMPORT_KVCORE = f"""
import importlib.util, sys
spec = importlib.util.spec_from_file_location("kvcore", {kvcore.__file__!a})
sys.modules["kvcore"] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(sys.modules["kvcore"])
"""
# By default, `!command` needs a new terminal.
_AVOID_TERMINALS = "get_ipython().system = get_ipython().system_raw"
# Between them, these load the shared libraries that a kernel and the lessons need.
_PROBE = "import ctypes, sqlite3, ssl, ipykernel.kernelapp, matplotlib.ft2font, pandas, kvcore.lab"


def _prepare_for_confinement(folder: Path) -> None:
    (folder / "kvcore").mkdir(parents=True)
    (folder / "kvcore/__init__.py").write_text(_IMPORT_KVCORE, "ascii")
    (folder / "startup.py").write_text(_AVOID_TERMINALS, "ascii")
    os.environ["PYTHONPATH"] = os.pathsep.join([str(folder), os.environ["PYTHONPATH"]])
    os.environ["PYTHONSTARTUP"] = str(folder / "startup.py")


def _run_job(job_file: Path, landlock_version: int, libraries: list[Path]) -> None:
    job, folder = msgspec.json.decode(job_file.read_bytes(), type=GradingJob | None), Path.cwd()
    adopt_orphans()
    if landlock_version:
        _prepare_for_confinement(folder / ".python")
        confine(folder, landlock_version, libraries)
    if job:
        NotebookGrading(job).run(folder)
    elif not subprocess.run([sys.executable, "-P", "-c", _PROBE], check=False).returncode:  # noqa: S603
        print(msgspec.json.encode(GradingReport(is_final=True)).decode())


if __name__ == "__main__":
    _run_job(Path(sys.argv[1]), int(sys.argv[2]), list(map(Path, sys.argv[3:])))
