"""Build the Go and Node.js programs that tests run.

Builds are cached in `.tools/` by source digest, under a lock shared by test processes.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.require import ROOT, program, skip_or_fail

INTEROP = ROOT / "tests" / "interop"
BUILT = ROOT / ".tools" / "interop"
BUILD_S = 1200.0


def build_go(source: Path = INTEROP / "go") -> list[str]:
    """Build the Go program in `source`, and return its command line."""
    with _locked(source.name):
        target = _prepare_build_dir(source.name, sorted(source.iterdir())) / source.name
        if not target.exists():
            words = [program("go"), "build", "-buildvcs=false", "-o", str(target), "."]
            _run_build("go", words, source, {"CGO_ENABLED": "0", "GOFLAGS": "-mod=readonly"})
    return [str(target)]


def build_node(script: str = "main.mjs") -> list[str]:
    """Install a Node.js program's dependencies, and return its command line."""
    lock = [INTEROP / "node" / name for name in ("package.json", "package-lock.json")]
    scripts = sorted((INTEROP / "node").glob("*.mjs"))
    with _locked("node"):
        home = _prepare_build_dir("node", lock)
        if not (home / "installed").exists():
            for path in lock:
                shutil.copy(path, home)
            words = [program("npm"), "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
            _run_build("node", words, home, {"PATH": f"{_node_bin()}:{os.environ['PATH']}"})
            (home / "installed").touch()
        copies = _prepare_build_dir(f"{home.name}/scripts", scripts)
        for path in scripts:
            if not (copies / path.name).exists():
                shutil.copy(path, copies)
    return [program("node"), str(copies / script)]


def _node_bin() -> str:
    return str(Path(program("node")).parent)


def _prepare_build_dir(name: str, sources: list[Path]) -> Path:
    """Return the build directory for these sources, and remove outdated builds."""
    digest = hashlib.sha256()
    for path in sources:
        digest.update(path.name.encode() + b"\0" + path.read_bytes() + b"\0")
    home = BUILT / f"{name}-{digest.hexdigest()[:16]}"
    for other in home.parent.glob(f"{home.name.rpartition('-')[0]}-*"):
        if other.is_dir() and other != home:
            shutil.rmtree(other, ignore_errors=True)
    home.mkdir(parents=True, exist_ok=True)
    return home


def _run_build(need: str, words: list[str], where: Path, extra: dict[str, str]) -> None:
    environment = {**os.environ, **extra}
    done = subprocess.run(
        words,
        cwd=where,
        env=environment,
        capture_output=True,
        text=True,
        timeout=BUILD_S,
        check=False,
    )
    if done.returncode != 0:
        skip_or_fail(need, f"{' '.join(words[:2])} failed: {done.stderr.strip()[-300:]}")


@contextmanager
def _locked(name: str) -> Iterator[None]:
    BUILT.mkdir(parents=True, exist_ok=True)
    with (BUILT / f"{name}.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
