"""Check what this machine can run, find nats-server and Docker, and suggest fixes.

The clusters, the lessons, nbval and `kvcore doctor` all ask this module, so they agree. The
command prints a line per check:

    PASS  Python           3.11.7
    FAIL  nats-py          missing: pip install . in the checkout

WARN affects only part of the course; FAIL means that a requirement is missing. `preflight` runs
only the checks that the lessons depend on. The checks install nothing and send no data. They write
one temporary file to measure fsync latency, which limits the throughput of durable writes.
"""

import gc
import os
import re
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import warnings
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from importlib import metadata
from pathlib import Path
from typing import Any, Literal, NamedTuple, TextIO

from kvcore.portable import IS_WINDOWS
from kvcore.storage.files import sync_descriptor

OLDEST_PYTHON = (3, 11)
SYNCS_COUNT = 10
SLOW_SYNC_MS = 50
FREE_DISK_BYTES = 500 * 1024 * 1024
REQUIRED = ("msgspec", "nats-py", "psutil", "rich", "typer")
COURSE = ("ipykernel", "ipywidgets")
_INSTALL_COURSE = 'pip install ".[course]" in the checkout'
PROGRAMS = (
    (("nats",), "the official CLI", "lessons use kvcore's own instead"),
    (("chromium", "chromium-browser", "google-chrome"), "a browser", "only browser tests need it"),
    (("go",), "Go", "it installs the official CLI and server"),
)
OLDEST_NATS_SERVER = (2, 12, 1)  # 2.12.0 has atomic batches, but rejects those of lesson 18
DOCKERFILE = Path(__file__).resolve().parents[1] / "docker" / "Dockerfile"
NO_CHECKOUT = (
    "The kvcore image is built from a checkout of the repository, but this installation "
    "has no docker/Dockerfile. Clone the repository and run `make lab` there."
)
_PROBE_SECONDS = 30
_TOOLS = Path(__file__).resolve().parents[1] / ".tools" / "bin"  # filled by `make tools`

ProbeStatus = Literal["PASS", "WARN", "FAIL"]


# Finding programs and Docker.


class MissingToolError(Exception):
    """A tool is not installed or not usable. The message gives the reason and the remedy."""


def find_executables(name: str) -> Iterator[str]:
    """Yield the paths of an installed program, in order of preference.

    Go's bin directory is searched too, because it is often missing from a notebook's PATH.
    """
    for directory in (*os.get_exec_path(), str(Path.home() / "go" / "bin"), str(_TOOLS)):
        path = shutil.which(name, path=directory)
        if path is not None:
            yield path


def find_nats_server() -> str:
    """Return the path of the first nats-server that is new enough.

    Raises:
        MissingToolError: There is none.
    """
    reason = "There is no nats-server on PATH, in ~/go/bin or in .tools/bin."
    for path in find_executables("nats-server"):
        version = _read_version(path)
        if version >= OLDEST_NATS_SERVER:
            return path
        if version:
            reason = f"{path} is version {_format_version(version)}, which is too old."
        else:
            reason = f"{path} does not run, or reports no version."
    raise MissingToolError(
        f"{reason} Install nats-server {_format_version(OLDEST_NATS_SERVER)} or later from "
        "https://github.com/nats-io/nats-server/releases, from conda-forge, or with "
        "`go install github.com/nats-io/nats-server/v2@v2.15.2`."
    )


def _read_version(program: str) -> tuple[int, ...]:
    try:
        result = subprocess.run(  # noqa: S603
            [program, "--version"], capture_output=True, timeout=_PROBE_SECONDS, check=True
        )
    except (OSError, subprocess.SubprocessError):
        return ()
    match = re.search(rb"(\d+)\.(\d+)\.(\d+)", result.stdout)
    return tuple(map(int, match.groups())) if match else ()


def _format_version(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))


def diagnose_nats_server() -> str:
    """Return why `Cluster.nats_processes` cannot run and what to do, or "" if it can."""
    try:
        find_nats_server()
    except MissingToolError as error:
        return str(error)
    return ""


def connect_docker(timeout: int) -> Any:
    """Return a docker-py client with a timeout in seconds. The caller must close it.

    Raises:
        MissingToolError: docker-py is missing, or no engine can run Linux containers.
    """
    try:
        import docker
        from docker.errors import DockerException
    except ImportError as error:
        raise MissingToolError("Containers need docker-py: pip install 'docker>=7.1'.") from error
    with ExitStack() as on_failure:
        try:
            client = docker.from_env(timeout=timeout)
            on_failure.callback(client.close)
            system = client.version()["Os"]
        except (DockerException, OSError) as error:
            host, is_installed = os.environ.get("DOCKER_HOST", ""), bool(shutil.which("docker"))
            advice = explain_docker_error(str(error), host, is_installed=is_installed)
            raise MissingToolError(f"Cannot reach Docker: {advice}") from error
        if system != "linux":
            raise MissingToolError(
                f"Docker runs {system.capitalize()} containers here. Switch it to Linux containers."
            )
        on_failure.pop_all()
    return client


def diagnose_docker() -> str:
    """Return why `Cluster.docker` cannot run and what to do, or "" if it can."""
    # docker-py leaves a socket that failed to connect to the garbage collector.
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)
        try:
            connect_docker(_PROBE_SECONDS).close()
        except MissingToolError as error:
            problem = str(error)
        else:
            return "" if DOCKERFILE.exists() else NO_CHECKOUT
        gc.collect()
    return problem


def explain_docker_error(error: str, host: str, *, is_installed: bool) -> str:
    """Turn a docker-py connection error into a diagnosis and a suggested fix."""
    known = ("Permission denied", "No such file or directory", "Connection refused")
    cause = next((phrase for phrase in known if phrase in error), "")
    if cause == "Permission denied":
        return (
            "this user may not use Docker's socket (Permission denied). On Linux: "
            'sudo usermod -aG docker "$USER", then log in again. It gives your user root rights.'
        )
    if host:
        return f"DOCKER_HOST is {host} ({cause or error[:120]}). Correct it, or unset DOCKER_HOST."
    if cause and not is_installed:
        return (
            "Docker does not seem to be installed. Install Docker Desktop or, on Debian and "
            "Ubuntu, sudo apt install docker.io, then check that `docker info` works."
        )
    return (
        f"Docker is not running ({cause or error[:120]}). Start it (Docker Desktop; or on Linux: "
        "sudo systemctl start docker), then check that `docker info` works. If it does "
        "already, set DOCKER_HOST to the endpoint that `docker context ls` marks with a star."
    )


# The report.


class Finding(NamedTuple):
    """One line of the report."""

    verdict: ProbeStatus
    name: str
    text: str

    def __str__(self) -> str:
        return f"{self.verdict}  {self.name:<16} {self.text}"


def doctor(out: TextIO) -> int:
    """Write the `kvcore doctor` report and return the exit code: 1 if a check failed."""
    findings = [finding for check in CHECKS for finding in check()]
    out.writelines(f"{finding}\n" for finding in findings)
    ready = all(finding.verdict != "FAIL" for finding in findings)
    out.write(
        "\nReady to serve.\n" if ready else "\nSomething required is missing: see FAIL above.\n"
    )
    return int(not ready)


def _check_python() -> Iterator[Finding]:
    installed = ".".join(map(str, sys.version_info[:3]))
    if sys.version_info >= OLDEST_PYTHON:
        yield Finding("PASS", "Python", installed)
    else:
        required = ".".join(map(str, OLDEST_PYTHON))
        yield Finding("FAIL", "Python", f"{installed}: install Python {required} or newer")


def _check_packages() -> Iterator[Finding]:
    yield from _find_packages(REQUIRED, "FAIL", "pip install . in the checkout")
    yield from _find_packages(COURSE, "WARN", _INSTALL_COURSE)


def _check_optional_packages() -> Iterator[Finding]:
    yield from _find_packages(["jupyterlab"], "WARN", _INSTALL_COURSE)  # Colab doesn't need it
    if not IS_WINDOWS:
        yield from _find_packages(["uvloop"], "WARN", "pip install uvloop for twice the throughput")
    yield from _find_packages(
        ["rocksdict"], "WARN", "only RocksDB needs it; pip install rocksdict (Python 3.11 to 3.14)"
    )


def _find_packages(names: Iterable[str], verdict: ProbeStatus, advice: str) -> Iterator[Finding]:
    for name in names:
        try:
            yield Finding("PASS", name, metadata.version(name))
        except metadata.PackageNotFoundError:
            yield Finding(verdict, name, f"missing: {advice}")


def _check_ports() -> Iterator[Finding]:
    for port, program, advice in (
        (4222, "kvcore serve", "kvcore serve -p -1 picks a free port"),
        (8888, "JupyterLab", "JupyterLab may be running; a new one picks the next free port"),
    ):
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError as error:
            reason = (error.strerror or "not free").partition(" (")[0].lower()
            yield Finding("WARN", f"port {port}", f"{reason}: {advice}")
        else:
            yield Finding("PASS", f"port {port}", f"free for {program}")


def _check_lesson_tools() -> Iterator[Finding]:
    if problem := diagnose_docker():
        yield Finding("WARN", "docker", f"lesson 17 shows recorded results. {problem}")
    else:
        yield Finding("PASS", "docker", "runs Linux containers")
    if problem := diagnose_nats_server():
        yield Finding("WARN", "nats-server", f"lesson 18 shows recorded results. {problem}")
    else:
        yield Finding("PASS", "nats-server", find_nats_server())


def _check_programs() -> Iterator[Finding]:
    for names, description, consequence in PROGRAMS:
        path = next((path for name in names for path in find_executables(name)), None)
        if path:
            yield Finding("PASS", names[0], path)
        else:
            yield Finding("WARN", names[0], f"{description} was not found: {consequence}")


def _check_disk() -> Iterator[Finding]:
    free = shutil.disk_usage(".").free
    has_space = free >= FREE_DISK_BYTES
    advice = "" if has_space else ": free up space; a full disk blocks writes"
    yield Finding("PASS" if has_space else "WARN", "disk space", f"{free / 2**30:.1f} GiB{advice}")
    try:
        median_ms = _measure_fsync_ms()
    except OSError as error:
        yield Finding("FAIL", "disk sync", f"{error.strerror}: use a writable directory")
        return
    rate = f"{median_ms:.2f} ms, so about {1000 / median_ms:,.0f} sequential puts/s"
    if median_ms < SLOW_SYNC_MS:
        yield Finding("PASS", "disk sync", rate)
    else:
        yield Finding("WARN", "disk sync", f"{rate}: slow disk; move the store to a faster one")


def _measure_fsync_ms() -> float:
    """Return the median fsync latency in the current directory, in milliseconds."""
    times = []
    with tempfile.TemporaryFile(dir=".") as file:
        for _ in range(SYNCS_COUNT):
            file.write(b"x" * 512)
            file.flush()
            start = time.perf_counter()
            sync_descriptor(file.fileno())
            times.append((time.perf_counter() - start) * 1000)
    return max(statistics.median(times), 0.001)


NOTEBOOK_CHECKS: tuple[Callable[[], Iterator[Finding]], ...] = (
    (_check_python,)
    if sys.platform == "emscripten"
    else (_check_python, _check_packages, _check_disk)
)
CHECKS = (
    *NOTEBOOK_CHECKS,
    _check_optional_packages,
    _check_ports,
    _check_lesson_tools,
    _check_programs,
)
