"""Check that this machine can run kvcore, and suggest fixes.

    PASS  Python           3.11.7
    FAIL  nats-py          missing: pip install . in the checkout

WARN affects only part of the course; FAIL means that a requirement is missing. `preflight` runs
only the checks that the lessons depend on. The checks install nothing and send no data. They write
one temporary file to measure fsync latency, which limits the throughput of durable writes.
"""

import os
import shutil
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from importlib.metadata import PackageNotFoundError, version
from typing import Literal, NamedTuple, TextIO

from kvcore.executables import find_executables
from kvcore.external_tools import diagnose_docker, diagnose_nats_server, find_nats_server
from kvcore.portable import IS_WINDOWS

OLDEST_PYTHON = (3, 11)
SYNCS_COUNT = 10
SLOW_SYNC_MS = 50
FREE_DISK_BYTES = 500 * 1024 * 1024
REQUIRED = ("msgspec", "nats-py", "psutil", "rich", "typer")
COURSE = ("jupyterlab", "ipykernel", "ipywidgets")
PROGRAMS = (
    (("nats",), "the official CLI", "lessons use kvcore's own instead"),
    (("chromium", "chromium-browser", "google-chrome"), "a browser", "only browser tests need it"),
    (("go",), "Go", "it installs the official CLI and server"),
)

ProbeStatus = Literal["PASS", "WARN", "FAIL"]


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
    yield from _find_packages(COURSE, "WARN", 'pip install ".[course]" in the checkout')


def _check_optional_packages() -> Iterator[Finding]:
    if not IS_WINDOWS:
        yield from _find_packages(["uvloop"], "WARN", "pip install uvloop for twice the throughput")
    yield from _find_packages(
        ["rocksdict"], "WARN", "only RocksDB needs it; pip install rocksdict (Python 3.11 to 3.14)"
    )


def _find_packages(names: Iterable[str], verdict: ProbeStatus, advice: str) -> Iterator[Finding]:
    for name in names:
        try:
            yield Finding("PASS", name, version(name))
        except PackageNotFoundError:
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
    sync = getattr(os, "fdatasync", os.fsync)
    with tempfile.TemporaryFile(dir=".") as file:
        for _ in range(SYNCS_COUNT):
            file.write(b"x" * 512)
            file.flush()
            start = time.perf_counter()
            sync(file.fileno())
            times.append((time.perf_counter() - start) * 1000)
    return max(statistics.median(times), 0.001)


def _check_browser() -> Iterator[Finding]:
    yield Finding("PASS", "nats-py", version("nats-py"))
    yield Finding(
        "WARN", "real servers", "unavailable in a browser; use `make lab` for those cells"
    )
    yield Finding("WARN", "stop button", "has no effect; a busy cell offers to stop after 30 s")
    yield Finding("WARN", "reload", "keeps your edits; rerun the cells from the top")


NOTEBOOK_CHECKS: tuple[Callable[[], Iterator[Finding]], ...] = (
    (_check_python, _check_browser)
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
