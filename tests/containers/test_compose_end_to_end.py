"""End-to-end tests of both Compose files: kvcore with JupyterLab, and a nats-server cluster.

The first two tests build one image each. On a busy machine, both builds and the lessons together
can exceed the time limit of one test.
"""

import asyncio
import re
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from urllib.error import HTTPError

import pytest

from kvcore import __version__
from kvcore.cluster.docker import images
from kvcore.cluster.docker.engine import connect
from kvcore.cluster.programs import free_ports
from tests.support.compose_project import ComposeProject, check_failover, compose_project
from tests.support.require import ROOT, require
from tests.support.wait import HANG_S

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("containers")]

LAB_BASE = "kvcore-lab-base:local"
GUIDE = (ROOT / "docker/README.md").read_text("utf-8")
RUN_TWICE = """
import sys, nbclient
from nbformat.v4 import new_code_cell, new_notebook
notebook = new_notebook(cells=[new_code_cell(sys.argv[1]) for _ in range(2)])
for cell in nbclient.execute(notebook).cells:
    print(cell.outputs[-1].data["text/plain"])
"""
INSPECT_LAB = "import os; print(os.getuid(), len(os.listdir('kvcore-course')) > 10)"
FIND_ENV = "import pathlib; print(*pathlib.Path('/opt/kvcore').rglob('.env'))"


def choose_bases() -> dict[str, str]:
    """Return variables that select locally built base images if python:slim is unavailable."""
    client = connect()
    try:
        base = images._ensure_base(client, lambda line: None)
    finally:
        client.close()
    if base == images.BASE:
        return {}
    script = str(ROOT / "docker" / "base.py")
    command = [sys.executable, script, "--extra", "course", "--tag", LAB_BASE]
    subprocess.run(command, check=True, capture_output=True)
    return {"KVCORE_BASE": base, "KVCORE_LAB_BASE": LAB_BASE}


def copy_with_strict_umask(target: Path) -> str:
    """Copy the build context, add `.env` files, and return the path of its compose.yaml."""
    names = ".dockerignore LICENSE course docker docs kvcore pyproject.toml scripts"
    subprocess.run(["cp", "-R", *names.split(), target], cwd=ROOT, umask=0o077, check=True)
    for folder in ("docker", "course/examples"):
        (target / folder / ".env").touch()
    return str(target / "docker/compose.yaml")


def status(url: str) -> int:
    try:
        with urllib.request.urlopen(url, timeout=HANG_S) as answer:
            return answer.status
    except HTTPError as error:
        with error:
            return error.code


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ComposeProject]:
    """Yield compose.yaml's project, which is neither built nor started yet."""
    folder = tmp_path_factory.mktemp("compose")
    names = ("N1_PORT", "N2_PORT", "N3_PORT", "LAB_PORT")
    variables = choose_bases() | dict(zip(names, map(str, free_ports(4)), strict=True))
    with compose_project(copy_with_strict_umask(folder), folder, variables) as project:
        yield project


@pytest.fixture(scope="module")
def stack(project: ComposeProject) -> ComposeProject:
    """Return the project with all its services running."""
    project.do("up", "-d", "--build")
    project.healthy(4)
    return project


def test_server_image_builds_and_runs(project: ComposeProject) -> None:
    project.do("build", "secret")  # the one service that builds this image
    command = ("--rm", "--no-deps", "-T", "--entrypoint=kvcore", "secret", "serve", "--version")
    assert __version__ in project.do("run", *command)


def test_jupyterlab_requires_token(stack: ComposeProject) -> None:
    origin = f"http://127.0.0.1:{stack.env['LAB_PORT']}"
    address = re.search(rf"{origin}/lab\S*token=(\w+)", stack.do("logs", "lab"))
    assert address is not None
    contents = f"{origin}/api/contents"
    assert status(contents) == 403
    assert status(f"{contents}?token=wrong") == 403
    assert status(f"{contents}?token={address[1]}") == 200
    assert status(address[0]) == 200


def test_lab_runs_unprivileged_and_reaches_servers(stack: ComposeProject) -> None:
    in_lab = partial(stack.do, "exec", "-T", "lab")
    assert in_lab("python3", "-c", INSPECT_LAB).split() == ["10001", "True"]
    assert in_lab("python3", "-c", FIND_ENV).split() == []
    assert in_lab("sh", "-c", "echo $KVCORE_LAB_IMAGE").split() == ["1"]
    cell = re.search(r"```python\n([^`]*Cluster\.nats[^`]*)```", GUIDE)[1]
    assert in_lab("python3", "-c", RUN_TWICE, cell).split() == ["1", "2"]


@pytest.mark.parametrize("options", ["-k 03_", ""], ids=["one lesson", "all"])
@pytest.mark.sweep
def test_lab_validates_part_one(stack: ComposeProject, options: str) -> None:
    validate = re.search(r"exec lab sh -c '(.*)'", GUIDE)[1]
    summary = stack.do("exec", "-T", "lab", "sh", "-c", f"{validate} {options}").splitlines()[-1]
    assert re.search(r"= \d+ passed(, \d+ (deselected|warnings?))* in", summary)


@pytest.mark.soak
@pytest.mark.parametrize("sync", ["", "2m"])
def test_compose_nats_cluster_survives_server_failure(tmp_path: Path, sync: str) -> None:
    require("go")
    client = connect()
    try:
        tag = images.ensure_image(client, "nats", report=lambda line: None)
    finally:
        client.close()
    ports = free_ports(3)
    variables = {f"NATS{at + 1}_PORT": str(port) for at, port in enumerate(ports)}
    variables |= {"NATS_IMAGE": tag, "NATS_PASSWORD": "0123e456", "NATS_SYNC": sync}
    urls = {f"nats{at + 1}": f"nats://kvcore:0123e456@127.0.0.1:{p}" for at, p in enumerate(ports)}
    with compose_project("compose.nats.yaml", tmp_path, variables) as project:
        project.do("up", "-d")
        asyncio.run(check_failover(project, urls))
