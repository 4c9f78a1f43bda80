"""Create virtual environments for tests that need other packages or a newer Python."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.require import skip_or_fail
from tests.support.wait import HANG_S

ROOT = Path(__file__).resolve().parents[2]
NEWER_CLIENTS = ("nats-core[nkeys]==0.2.0", "nats-jetstream==0.3.0", "nats-key-value==0.1.0")
INSTALL_TIMEOUT_S = 1200
UV = shutil.which("uv")


def find_newer_python() -> str:
    """Return the newest Python, 3.13 or later: this interpreter, one on PATH or one from pyenv."""
    candidates = [sys.executable]
    candidates += filter(None, (shutil.which(f"python3.{minor}") for minor in (13, 14, 15)))
    candidates += map(str, sorted(Path.home().glob(".pyenv/versions/3.1[3-9]*/bin/python")))
    python = max(candidates, key=_read_minor_version)
    if _read_minor_version(python) < 13:
        skip_or_fail("newer-python", "needs newer-python: no Python 3.13 or later")
    return python


def _read_minor_version(python: str) -> int:
    code = "import sys; print(sys.version_info.minor)"
    return int(subprocess.run([python, "-c", code], capture_output=True, check=False).stdout or 0)


class VirtualEnvironment:
    """A new environment that has only `packages` and their dependencies. "." is this checkout."""

    def __init__(self, folder: Path, *packages: str, python: str = sys.executable) -> None:
        self.python = folder / "bin" / "python"
        create = [UV, "venv", "-q", "--python", python] if UV else [python, "-m", "venv"]
        subprocess.run([*create, folder], timeout=HANG_S, check=True)
        if packages:
            self.install(*packages)

    def install(self, *packages: str) -> None:
        command = [self.python, "-m", "pip", "install", "-q", "--no-compile"]
        if UV:
            command = [UV, "pip", "install", "-q", "--python", self.python]
        subprocess.run([*command, *packages], cwd=ROOT, timeout=INSTALL_TIMEOUT_S, check=True)

    def run(self, command: str, *, cwd: Path, exit_code: int = 0, timeout: float = HANG_S) -> str:
        """Run a shell command in this environment, check its exit code, and return its output."""
        variables = {k: v for k, v in os.environ.items() if not k.startswith(("PY", "KV"))}
        variables["PATH"] = os.pathsep.join([str(self.python.parent), os.defpath])
        result = subprocess.run(
            command,
            shell=True,
            cwd=cwd,
            env=variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout,
            check=False,
        )
        assert result.returncode == exit_code, result.stdout
        return result.stdout
