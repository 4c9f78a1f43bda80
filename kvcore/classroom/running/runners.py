"""Grade each notebook in a process or a container, and kill it at the time limit."""

import io
import os
import re
import secrets
import site
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from threading import Event, Timer
from typing import Any

import msgspec

from kvcore.classroom.fingerprint import KVCORE, KVCOURSE, hash_checks
from kvcore.classroom.messages import print_message
from kvcore.classroom.problems import MAX_TEXT_CHARACTERS, Problem, ProblemKind
from kvcore.classroom.running.confinement import (
    list_library_folders,
    list_readable_paths,
    read_landlock_version,
)
from kvcore.classroom.running.jobs import GradingJob, GradingReport
from kvcore.cluster.docker import engine
from kvcore.cluster.local.watchdog import CleanupProcess, Watchdog
from kvcore.cluster.programs import environment
from kvcore.lessons import COURSE
from kvcore.portable import start_detached

_MAX_OUTPUT_BYTES = 2_000_000
_CHECK_SECONDS = 120
_WORKER = ("-P", "-m", "kvcore.classroom.running.worker")
_UNCONFINED = ("0",)  # the worker's arguments after its job
_PRINT_HASH = "from kvcore.classroom.fingerprint import hash_checks; print(hash_checks())"
_FILL_CACHES = """
import compileall, os, sys, ipykernel.debugger, ipykernel.kernelapp, matplotlib.pyplot, pandas
for package in sys.argv[1:]: compileall.compile_dir(package, quiet=2)
sys.stdout.buffer.write(os.fsencode(matplotlib.get_cachedir()))
"""
_BUILD_COMMAND = "docker build -f docker/lab.Dockerfile --build-arg EXTRAS=course,grading -t {} ."
_INHERITED_VARIABLES = re.compile(
    r"KVCOURSE_TIMEOUT_FACTOR|KVCORE_OWNER_\w+|PATH|LANG|LC_[A-Z]+|TZ|USER|LOGNAME"
    r"|PYTHON(HOME|NOUSERSITE|UTF8)|(DY)?LD_LIBRARY_PATH"
    r"|SYSTEM(ROOT|DRIVE)|WINDIR|COMSPEC|PATHEXT|PROCESSOR_\w+|USERNAME"  # Windows
)
_NO_DOWNLOADS = {"PIP_NO_INDEX": "1"}  # `%pip install` fails at once


class RunnerError(Exception):
    """Jobs cannot be run, or not safely. The message tells the instructor what to do."""


@contextmanager
def open_runner(
    image: str | None, *, trust_students: bool, private: Sequence[Path] = ()
) -> Iterator[Callable[[GradingJob], GradingReport]]:
    """Yield a thread-safe function that runs a job, in a container of `image` if there is one.

    Args:
        trust_students: Run without an image. Landlock then guards against accidents, if it can.
        private: The submissions and results, which no job may read. They need not exist yet.

    Raises:
        RunnerError: On entry, if jobs could reach the instructor's files, or Docker or the image is
            unusable. The function raises it if Docker fails.
    """
    if image:
        _require_outside(private, [KVCORE, KVCOURSE, COURSE])  # `docker build` copies these
        try:
            client = engine.connect("--image needs it.")
        except engine.NoEngineError as error:
            raise RunnerError(str(error)) from None
        with closing(client):
            yield partial(_run_in_container, client, _check_image(client, image))
        return
    if not trust_students:
        raise RunnerError(
            "The students' code could reach your files and services. Pass --image NAME to run it "
            "in containers (see docs/grading.md), or --trust-students if you trust all of it."
        )
    confinement: tuple[str, ...] = _UNCONFINED
    if version := read_landlock_version():
        private = [*private, Path(tempfile.gettempdir())]  # it holds the classmates' jobs
        _require_outside(private, list_readable_paths())
        confinement = _probe((str(version), *map(str, list_library_folders(private))))
    yield partial(_run_in_process, confinement, _fill_caches())


@cache
def _probe(confinement: tuple[str, ...]) -> tuple[str, ...]:
    """Return the worker's arguments, unless Python can't start with them."""
    with ThreadPoolExecutor() as executor:
        executor.submit(_fill_caches)  # meanwhile, since each takes seconds
        report = _run_in_process(confinement, {}, None)
    if not report.has_failed:
        return confinement
    causes = map(str, report.problems)
    print_message("Python can't start under Landlock here, so it is not used.", causes)
    return _UNCONFINED


def _require_outside(private: Sequence[Path], readable: Sequence[Path]) -> None:
    for path in private:
        for folder in filter(path.resolve().is_relative_to, readable):
            raise RunnerError(
                f"The students' code could read {path}. Choose a place outside {folder}."
            )


@cache
def _fill_caches() -> dict[str, bytes]:
    """Cache bytecode, which a confined job can't, and return matplotlib's font lists."""
    command = [sys.executable, "-P", "-c", _FILL_CACHES, str(KVCORE), str(KVCOURSE)]
    result = subprocess.run(command, env=environment(), capture_output=True, check=False)  # noqa: S603
    files = Path(os.fsdecode(result.stdout.strip())).glob("fontlist-*.json")
    return {file.name: file.read_bytes() for file in files}


def _run_in_process(
    confinement: tuple[str, ...], font_lists: dict[str, bytes], job: GradingJob | None
) -> GradingReport:
    """Run a job or the probe in a folder of its own, then kill every process that it started."""
    with (
        tempfile.TemporaryDirectory(prefix="kvcore-", ignore_cleanup_errors=True) as name,
        tempfile.TemporaryFile() as output,
    ):
        folder = Path(name)
        (folder / ".job.json").write_bytes(msgspec.json.encode(job))
        (folder / ".matplotlib").mkdir()
        for file, content in font_lists.items():
            (folder / ".matplotlib" / file).write_bytes(content)
        watchdog = Watchdog(folder)
        process = start_detached(
            [sys.executable, *_WORKER, ".job.json", *confinement],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd=folder,
            env=_build_environment(watchdog.environment, folder),
        )

        def kill() -> None:
            watchdog.end()
            process.kill()
            process.wait()

        is_late = _wait_and_kill(process.wait, kill, job.time_limit if job else _CHECK_SECONDS)
        output.seek(max(0, output.seek(0, os.SEEK_END) - _MAX_OUTPUT_BYTES))
        return _parse_output(output.read(_MAX_OUTPUT_BYTES), is_late=is_late)


def _build_environment(inherited: dict[str, str], folder: Path) -> dict[str, str]:
    return {
        **{name: inherited[name] for name in filter(_INHERITED_VARIABLES.fullmatch, inherited)},
        **dict.fromkeys(("HOME", "USERPROFILE", "TMPDIR", "TEMP", "TMP"), str(folder)),
        **_NO_DOWNLOADS,
        "MPLCONFIGDIR": str(folder / ".matplotlib"),
        "PYTHONPATH": os.pathsep.join([inherited["PYTHONPATH"], str(KVCOURSE.parent)]),
        "PYTHONUSERBASE": site.getuserbase(),  # the packages of `pip install --user`
    }


@contextmanager
def _translate_docker_errors() -> Iterator[None]:
    from docker.errors import DockerException

    try:
        yield
    except (DockerException, OSError) as error:
        raise RunnerError(f"Docker failed: {error}") from error


@_translate_docker_errors()
def _check_image(client: Any, name: str) -> str:
    """Return the ID of an image that has the grader's checks. A rebuild can't change that image."""
    from docker.errors import ImageNotFound

    command = _BUILD_COMMAND.format(name)
    try:
        image: str = client.images.get(name).id
    except ImageNotFound:
        raise RunnerError(f"There is no image {name}. Build it in a checkout: {command}") from None
    with _create_container(client, image, ["-P", "-c", _PRINT_HASH]) as container:
        _run_container(container, _CHECK_SECONDS)
        if hash_checks().encode() not in container.logs().split():
            raise RunnerError(
                f"The image {name} has other checks than this grader: it is from another release, "
                f"or the course has changed. Rebuild it in the grader's checkout: {command}"
            )
    return image


@_translate_docker_errors()
def _run_in_container(client: Any, image: str, job: GradingJob) -> GradingReport:
    content, entry, archive = msgspec.json.encode(job), tarfile.TarInfo("job.json"), io.BytesIO()
    entry.size = len(content)
    with tarfile.open(fileobj=archive, mode="w") as tar:
        tar.addfile(entry, io.BytesIO(content))
    with _create_container(client, image, [*_WORKER, "/job/job.json", *_UNCONFINED]) as container:
        container.put_archive("/job", archive.getvalue())
        is_late = _run_container(container, job.time_limit)
        report = _parse_output(container.logs()[-_MAX_OUTPUT_BYTES:], is_late=is_late)
        container.reload()
        if container.attrs["State"]["OOMKilled"]:
            report.problems.add(Problem(ProblemKind.OUT_OF_MEMORY))
        return report


@contextmanager
def _create_container(client: Any, image: str, python_arguments: list[str]) -> Iterator[Any]:
    """Yield a container that has no network and sees none of the caller's files."""
    name = f"kvcore-grade-{secrets.token_hex(4)}"
    timeout_factor = os.environ.get("KVCOURSE_TIMEOUT_FACTOR", "1")
    with ExitStack() as stack:
        # This removes the container, even if the grader is killed.
        stack.callback(CleanupProcess(engine.__name__, name).end)
        yield client.containers.create(
            image,
            ["python", *python_arguments],
            labels=engine.build_labels(name),
            environment={"KVCOURSE_TIMEOUT_FACTOR": timeout_factor, **_NO_DOWNLOADS},
            # Some engines can't see our files, and a read-only container takes files only in a
            # volume. Root owns this one, so the job can't fill it.
            mounts=[{"Type": "volume", "Target": "/job"}],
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


def _run_container(container: Any, seconds: int) -> bool:
    """Return whether the time ran out."""
    from docker.errors import APIError

    def kill() -> None:
        with suppress(APIError):  # it has exited
            container.kill()

    container.start()
    return _wait_and_kill(container.wait, kill, seconds)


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
    report.has_failed = not report.scores if is_late else not report.is_final
    if is_late:
        report.problems.add(Problem(ProblemKind.TIMEOUT))
    elif not report.is_final:
        cause = last_error.decode(errors="replace")[:MAX_TEXT_CHARACTERS] or "killed"
        report.problems.add(Problem(ProblemKind.KERNEL_ERROR, detail=cause))
    return report
