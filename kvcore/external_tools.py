"""Find a usable nats-server and Docker engine, or explain what to install.

The clusters, the lessons, nbval and `kvcore doctor` all ask this module, so they agree.
"""

import gc
import os
import re
import shutil
import subprocess
import warnings
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from kvcore import executables

OLDEST_NATS_SERVER = (2, 12, 1)  # 2.12.0 has atomic batches, but rejects those of lesson 18
DOCKERFILE = Path(__file__).resolve().parents[1] / "docker" / "Dockerfile"
NO_CHECKOUT = (
    "The kvcore image is built from a checkout of the repository, but this installation "
    "has no docker/Dockerfile. Clone the repository and run `make lab` there."
)
_PROBE_SECONDS = 30


class MissingToolError(Exception):
    """A tool is not installed or not usable. The message gives the reason and the remedy."""


def find_nats_server() -> str:
    """Return the path of the first nats-server that is new enough.

    Raises:
        MissingToolError: There is none.
    """
    reason = "There is no nats-server on PATH, in ~/go/bin or in .tools/bin."
    for path in executables.find_executables("nats-server"):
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
