"""JupyterLite with the lessons: the part of the site that runs cells in the visitor's browser."""

import json
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import jinja2

from kvcore.classroom.handout import read_licenses
from kvcore.lesson_copies import LICENSES, copy_lessons
from kvcore.lessons import FLEET
from scripts.website import packages
from scripts.website.links import DOCS, ROOT, TEMPLATES, locate_page

_KERNEL = "@jupyterlite/pyodide-kernel-extension:kernel"
_CREDIT = b"This site includes Pyodide (MPL-2.0): https://github.com/pyodide/pyodide\n\n"
_OVERRIDES = {
    # Follow the system's light or dark theme.
    "@jupyterlab/apputils-extension:themes": {"adaptive-theme": True},
}


def build(folder: Path) -> None:
    """Build JupyterLite in `folder`, with the lessons in its `work` directory."""
    with tempfile.TemporaryDirectory() as staging:
        root = Path(staging)
        work = root / "files/work"
        copy_lessons(work)
        shutil.rmtree(work / FLEET)  # it starts processes, which a browser cannot do
        (work / LICENSES).write_bytes(_CREDIT + read_licenses())  # the pages' footer links to it
        (root / "jupyter-lite.json").write_text(json.dumps(_build_settings()), "utf-8")
        (root / "overrides.json").write_text(json.dumps(_OVERRIDES), "utf-8")
        packages.install(root / "static/pyodide")
        shutil.rmtree(folder, ignore_errors=True)
        _build_jupyterlite(root, folder)
    _add_scripts(folder)


def list_startup_files(folder: Path) -> list[str]:
    """Return the Pyodide files and packages that load before the first cell runs."""
    return sorted(str(path.relative_to(folder)) for path in folder.glob("static/pyodide/*.*"))


def _build_settings() -> dict[str, object]:
    kernel = {
        "pyodideUrl": "./static/pyodide/pyodide.mjs",
        "loadPyodideOptions": {"packages": packages.preloaded()},
    }
    return {
        "jupyter-lite-schema-version": 0,
        "jupyter-config-data": {
            "appName": "kvcore",
            "exposeAppInBrowser": True,
            # Its buttons open an app that the site doesn't have.
            "disabledExtensions": ["@jupyter-notebook/lab-extension"],
            "litePluginSettings": {_KERNEL: kernel},
        },
    }


def _add_scripts(folder: Path) -> None:
    """Add a banner for loading progress and failures, and the other scripts of the page."""
    loader = jinja2.FileSystemLoader(TEMPLATES)
    template = jinja2.Environment(loader=loader).get_template("loading.html")
    page = folder / "lab/index.html"
    banner = template.render(
        files=[f"../{path}" for path in list_startup_files(folder)],
        guides={path.relative_to(ROOT).as_posix(): locate_page(path) for path in DOCS.glob("*.md")},
    )
    page.write_text(page.read_text("utf-8").replace("</body>", f"{banner}</body>"), "utf-8")


def _build_jupyterlite(staging: Path, folder: Path) -> None:
    command = [packages.JUPYTERLITE.absolute() / "bin/python", "-m", "jupyterlite_core", "build"]
    command += ["--contents", staging / "files", "--output-dir", folder.resolve()]
    command += ["--no-sourcemaps", "--apps", "lab"]
    command += ["--ContentsManager.allow_hidden=True"]  # `unpack_work` reads the manifest
    result = subprocess.run(command, cwd=staging, capture_output=True, text=True, check=False)
    if result.returncode:
        sys.exit(f"JupyterLite didn't build the site:\n{result.stdout}{result.stderr}")
