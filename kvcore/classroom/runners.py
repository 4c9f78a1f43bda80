"""Grade one notebook in a process or a container of its own, and kill it at the time limit."""

import os
import secrets
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Event, Timer
from typing import Any

import msgspec

from kvcore.classroom.jobs import GradingJob, GradingReport
from kvcore.cluster.docker import engine
from kvcore.cluster.local.watchdog import CleanupProcess, Watchdog
from kvcore.portable import start_detached

_MAX_OUTPUT_BYTES = 2_000_000
_WORKER = ("-P", "-m", "kvcore.classroom.autograde")


def run_in_process(job: GradingJob) -> GradingReport:
    """Run a job with the caller's permissions, then kill every process that it started."""
    with ExitStack() as stack:
        job_file = _write_job(job, stack)
        output = stack.enter_context(tempfile.TemporaryFile())
        watchdog = Watchdog(job_file.parent)
        process = start_detached(
            [sys.executable, *_WORKER, str(job_file)],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd=job_file.parent,
            env=watchdog.environment,
        )

        def kill() -> None:
            watchdog.end()
            process.kill()
            process.wait()

        is_late = _wait_and_kill(process.wait, kill, job.time_limit)
        output.seek(max(0, output.seek(0, os.SEEK_END) - _MAX_OUTPUT_BYTES))
        return _parse_output(output.read(_MAX_OUTPUT_BYTES), is_late=is_late)


def run_in_container(client: Any, image: str, job: GradingJob) -> GradingReport:
    """Run a job in a new container that has no network and sees none of the caller's files.

    Raises:
        OSError: The engine has failed, or doesn't have the image.
    """
    from docker.errors import APIError

    name = f"kvcore-grade-{secrets.token_hex(4)}"
    with ExitStack() as stack:
        job_file = _write_job(job, stack)
        job_file.chmod(0o644)  # for the container's user; the folder stays private
        # This removes the container, even if the grader is killed.
        stack.callback(CleanupProcess(engine.__name__, name).end)
        container = client.containers.create(
            image,
            ["python", *_WORKER, "/job.json"],
            labels=engine.build_labels(name),
            environment={"KVCOURSE_TIMEOUT_FACTOR": os.environ.get("KVCOURSE_TIMEOUT_FACTOR", "1")},
            volumes={str(job_file): {"bind": "/job.json", "mode": "ro,z"}},
            tmpfs=dict.fromkeys(("/tmp", "/home/kvcore"), "exec,uid=10001,size=512m"),  # noqa: S108
            log_config={"type": "json-file", "config": {"max-size": str(5 * _MAX_OUTPUT_BYTES)}},
            healthcheck={"test": ["NONE"]},
            network_mode="none",
            read_only=True,
            init=True,
            cap_drop=["ALL"],
            security_opt=["no-new-privileges"],
            mem_limit="2g",
            memswap_limit="2g",
            pids_limit=512,
        )
        container.start()

        def kill() -> None:
            with suppress(APIError):  # it has exited
                container.kill()

        is_late = _wait_and_kill(container.wait, kill, job.time_limit)
        return _parse_output(container.logs()[-_MAX_OUTPUT_BYTES:], is_late=is_late)


def _write_job(job: GradingJob, stack: ExitStack) -> Path:
    folder = tempfile.TemporaryDirectory(prefix="kvcore-", ignore_cleanup_errors=True)
    file = Path(stack.enter_context(folder), ".job.json")
    file.write_bytes(msgspec.json.encode(job))
    return file


def _wait_and_kill(wait: Callable[[], object], kill: Callable[[], None], seconds: int) -> bool:
    """Return whether the time ran out."""
    expired = Event()

    def expire() -> None:
        expired.set()
        kill()

    timer = Timer(seconds, expire)
    timer.start()
    try:
        wait()
    finally:
        timer.cancel()
        timer.join()
        kill()
    return expired.is_set()


def _parse_output(output: bytes, *, is_late: bool) -> GradingReport:
    """Return the last valid report among the lines that a job has printed."""
    report, last_error = GradingReport(), b""
    for line in output.splitlines():
        try:
            report, last_error = msgspec.json.decode(line, type=GradingReport), b""
        except (msgspec.DecodeError, UnicodeError, RecursionError):
            last_error = line
    if is_late:
        report.problems.add("timeout")
    elif not report.is_final:
        report.problems.add(f"kernel error ({last_error.decode(errors='replace') or 'killed'})")
    return report
