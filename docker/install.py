"""Image build step: install dependencies, compile bytecode and create data directories.

    install.py /data …          EXTRAS=rocksdb,secure

A base image from docker/base.py has the dependencies but no pip, so pip runs only if one is
missing. Neither that image nor python:slim has standard library bytecode, and a read-only container
would recompile it on every start and health check. Importing the modules here caches it.

The directories are owned by the server's user, and volumes inherit that owner. kvcore itself is not
installed; it is on PYTHONPATH.
"""

import compileall
import importlib.util
import os
import subprocess
import sys
import tomllib
from pathlib import Path

SOURCE = Path("/opt/kvcore")
USER = 10001
MODULES = {  # extra -> its modules; "" is the base installation
    "": ("msgspec", "nats", "rich", "typer", "uvloop"),
    "rocksdb": ("rocksdict",),
    "grading": ("nbgrader", "psutil"),
    "secure": ("bcrypt", "cryptography"),
    "course": (
        "anywidget",
        "ipywidgets",
        "jupyterlab",
        "matplotlib",
        "pandas",
        "rocksdict",
        "tqdm",
    ),
}
STARTUP_MODULES = {  # extra -> modules imported at startup
    "": ("kvcore.cli.main", "kvcore.server.main", "socket"),
    "course": ("jupyterlab.labapp", "ipykernel.kernelapp", "kvcore.lab"),
}


def read_requirements(extras: str) -> list[str]:
    """Return the pip requirements of kvcore with the comma-separated `extras`."""
    project = tomllib.loads((SOURCE / "pyproject.toml").read_text())["project"]
    optional = [
        name for extra in extras.split(",") for name in project["optional-dependencies"][extra]
    ]
    return [*project["dependencies"], *optional]


def cache_bytecode(modules: list[str]) -> None:
    env = os.environ | {"HOME": "/tmp"}
    env.pop("PYTHONDONTWRITEBYTECODE", None)
    subprocess.run([sys.executable, "-c", f"import {', '.join(modules)}"], env=env, check=True)


def main() -> None:
    extras = os.environ["EXTRAS"]
    required = [name for extra in ("", *extras.split(",")) for name in MODULES[extra]]
    if any(importlib.util.find_spec(name) is None for name in required):
        pip = [sys.executable, "-m", "pip", "install", "--no-cache-dir"]
        subprocess.run([*pip, *read_requirements(extras)], check=True)
    compileall.compile_dir(SOURCE / "kvcore", quiet=1)
    started = [
        name for extra in ("", *extras.split(",")) for name in STARTUP_MODULES.get(extra, ())
    ]
    cache_bytecode([*required, *started])
    for name in sys.argv[1:]:
        Path(name).mkdir(mode=0o700, parents=True)
        os.chown(name, USER, USER)


if __name__ == "__main__":
    main()
