"""The Python packages of the site, and Pyodide's list of them.

Pyodide loads a package when a cell imports it. A lock file says where each package is. The site
hosts those that the cluster and the checks need. Others, including pandas and matplotlib, come from
Pyodide's CDN.
"""

import hashlib
import json
import shutil
import subprocess
import zipfile
from itertools import chain
from pathlib import Path
from typing import Any

from kvcore import __version__
from kvcore.classroom.handout import read_licenses
from kvcore.lab.jupyterlite import stored_outputs
from kvcore.lab.recorded_results import NotebookJson, is_recorded
from kvcore.lesson_copies import LICENSES
from kvcore.lessons import KEY_PREFIX, lessons

ROOT = Path(__file__).parents[2]
PYODIDE = ROOT / ".tools/node_modules/pyodide"
JUPYTERLITE = ROOT / ".tools/jupyterlite"
CDN = "https://cdn.jsdelivr.net/pyodide/v{version}/full"

# Packages loaded before the first cell: the kernel's, then the lessons'.
KERNEL = ("micropip", "piplite", "ipykernel", "pyodide-kernel", "ipython", "jedi", "comm")
LESSONS = (
    "kvcore",
    "msgspec",
    "nats-py",
    "ipywidgets",
    "anywidget",
    "psygnal",
    "tqdm",  # `sweep` imports it, and Pyodide only sees the imports written in a cell
    "typing-extensions",
)
# Packages that are missing or outdated in Pyodide.
FROM_PYPI = {
    "comm": "comm==0.2.3",
    "msgspec": "msgspec>=0.22,<0.24",
    "nats-py": "nats-py>=2.17,<2.18",
    "ipywidgets": "ipywidgets>=8.1,<9",
    "anywidget": "anywidget>=0.9,<1",
    "psygnal": "psygnal",
}
IMPORTS = {  # import names that differ from the package name
    "nats-py": ["nats"],
    "pyodide-kernel": ["pyodide_kernel"],
    "kvcore": ["kvcore", "kvcourse"],
}
_CORE = ("pyodide.mjs", "pyodide.asm.mjs", "pyodide.asm.wasm", "python_stdlib.zip")
# Importing kvcore.lab installs the stop button and the output limits, which every notebook needs.
# IPython runs this file before JupyterLite has connected the shell, so the import waits for a cell.
_STARTUP_FILE = "etc/ipython/startup/kvcore.ipy"
_STARTUP = 'get_ipython().events.register("pre_run_cell", lambda _: __import__("kvcore.lab"))'


def preloaded() -> list[str]:
    """Return the packages that the kernel loads at startup."""
    return [*KERNEL, *LESSONS]


def install(folder: Path) -> None:
    """Install Pyodide, the hosted packages and the lock file in `folder`."""
    folder.mkdir(parents=True, exist_ok=True)
    for name in _CORE:
        shutil.copy(PYODIDE / name, folder)
    lock = json.loads((PYODIDE / "pyodide-lock.json").read_text("utf-8"))
    version = json.loads((PYODIDE / "package.json").read_text("utf-8"))["version"]
    packages: dict[str, dict[str, Any]] = lock["packages"]
    packages["jedi"]["depends"] = []
    hosted = _resolve_dependencies(preloaded(), packages)
    wheels = {"kvcore": _build_course_wheel(folder), "jedi": _build_empty_wheel(folder, "jedi")}
    wheels |= _copy_kernel_wheels(folder)
    missing = hosted - wheels.keys()
    requirements = (
        FROM_PYPI.get(name) or f"{name}=={packages[name]['version']}" for name in missing
    )
    wheels |= download(sorted(requirements), folder)
    script = Path(__file__).with_name("bytecode.mjs")
    archives = [folder / "python_stdlib.zip", *wheels.values()]
    subprocess.run(["node", script, PYODIDE, "kvcore-", *archives], check=True)
    for name, package in packages.items():
        if name not in hosted:
            package["file_name"] = f"{CDN.format(version=version)}/{package['file_name']}"
    for name in hosted:
        packages[name] = _build_lock_entry(
            name, wheels[name], packages.get(name, {}).get("depends", [])
        )
    (folder / "pyodide-lock.json").write_text(json.dumps(lock), "utf-8")


def _resolve_dependencies(names: list[str], packages: dict[str, dict[str, Any]]) -> set[str]:
    resolved: set[str] = set()
    pending = list(names)
    while pending:
        name = pending.pop().replace("_", "-").lower()
        if name not in resolved:
            resolved.add(name)
            pending += packages.get(name, {}).get("depends", [])
    return resolved


def _build_lock_entry(name: str, wheel: Path, depends: list[str]) -> dict[str, object]:
    return {
        "name": name,
        "version": wheel.name.split("-")[1],
        "file_name": wheel.name,
        "sha256": hashlib.sha256(wheel.read_bytes()).hexdigest(),
        "depends": depends,
        "imports": IMPORTS.get(name, [name.replace("-", "_")]),
        "install_dir": "site",
        "package_type": "package",
        "unvendored_tests": False,
    }


def _build_empty_wheel(folder: Path, name: str) -> Path:
    """Build a placeholder for an unused kernel dependency (`kvcore/lab/jupyterlite/kernel.py`)."""
    wheel = folder / f"{name}-0-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: 0\n"
        archive.writestr(f"{name}-0.dist-info/METADATA", metadata)
    return wheel


def _build_course_wheel(folder: Path) -> Path:
    """Build one wheel that contains kvcore and the exercises."""
    wheel = folder / f"kvcore-{__version__}-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w", zipfile.ZIP_DEFLATED) as archive:
        for package in (ROOT / "kvcore", ROOT / "course" / "kvcourse"):
            for file in sorted(package.rglob("*")):
                is_key = file.name.startswith(KEY_PREFIX)
                if file.is_file() and "__pycache__" not in file.parts and not is_key:
                    archive.write(file, file.relative_to(package.parent))
        metadata = f"Metadata-Version: 2.1\nName: kvcore\nVersion: {__version__}\n"
        archive.writestr(f"kvcore-{__version__}.dist-info/METADATA", metadata)
        archive.writestr(f"kvcore-{__version__}.dist-info/licenses/{LICENSES}", read_licenses())
        archive.writestr(f"kvcore-{__version__}.data/data/{_STARTUP_FILE}", _STARTUP)
        stored = json.dumps(stored_outputs_of_lessons(), ensure_ascii=False)
        archive.writestr(str(stored_outputs.STORED.relative_to(ROOT)), stored)
    # A content hash in the file name invalidates browser caches.
    build = f"0_{hashlib.sha256(wheel.read_bytes()).hexdigest()[:8]}"
    return wheel.rename(folder / f"kvcore-{__version__}-{build}-py3-none-any.whl")


def stored_outputs_of_lessons() -> list[NotebookJson]:
    """Return the cells that a browser cannot run, with their stored outputs."""
    cells = chain.from_iterable(
        json.loads(lesson.read_text("utf-8"))["cells"] for lesson in lessons()
    )
    return [cell for cell in cells if is_recorded(cell)]


def _copy_kernel_wheels(folder: Path) -> dict[str, Path]:
    """Copy the wheels bundled with the JupyterLite kernel into `folder`."""
    static = "share/jupyter/labextensions/@jupyterlite/pyodide-kernel-extension/static/pypi"
    wheels = {}
    for wheel in (JUPYTERLITE / static).glob("*.whl"):
        name = _parse_package_name(wheel)
        if name in KERNEL:
            wheels[name] = Path(shutil.copy(wheel, folder))
    return wheels


def download(requirements: list[str], folder: Path) -> dict[str, Path]:
    """Download Pyodide-compatible wheels from PyPI, and return their paths by package name."""
    lock = json.loads((PYODIDE / "pyodide-lock.json").read_text("utf-8"))
    platform = f"pyemscripten_{lock['info']['abi_version']}_wasm32"
    before = set(folder.glob("*.whl"))
    command = [JUPYTERLITE / "bin/python", "-m", "pip", "download", "-q", "--no-deps"]
    python = ["--only-binary", ":all:", "--python-version", "3.14", "--platform", platform]
    subprocess.run([*command, *python, "-d", folder, *requirements], check=True)
    return {_parse_package_name(wheel): wheel for wheel in set(folder.glob("*.whl")) - before}


def _parse_package_name(wheel: Path) -> str:
    return wheel.name.split("-")[0].replace("_", "-").lower()
