"""Tests for pulling and building container images."""

import json
import os
import shutil
import sys
from pathlib import Path
from unittest.mock import Mock

import docker
import pytest

from kvcore import doctor
from kvcore.cluster.docker import images
from tests.support.require import program, require

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="images are made on Linux")


@pytest.mark.skipif(not shutil.which("ldd"), reason="needs ldd")
def test_lists_shared_libraries_and_loader_of_dynamic_binary() -> None:
    brought = images.list_libraries(sys.executable)
    assert any("libc" in Path(path).name for path in brought)
    assert any(Path(path).name.startswith("ld-") for path in brought)
    assert all(Path(path).is_file() for path in brought)


@pytest.mark.nats
def test_prefers_statically_linked_nats_server(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    require("go")
    static = program("nats-server")
    dynamic = shutil.copy(Path(sys.executable).resolve(), tmp_path / "nats-server")
    monkeypatch.setattr(doctor, "find_executables", lambda _name: iter([str(dynamic), static]))
    if images.list_libraries(static):
        pytest.skip("the nats-server of this machine is dynamic itself")
    assert images._find_nats_binary() == static


def test_ignores_script_named_nats_server(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    script = tmp_path / "nats-server"
    script.write_text("#!/bin/sh\n")
    monkeypatch.setattr(doctor, "find_executables", lambda _name: iter([str(script)]))
    assert images._find_nats_binary() is None


@pytest.mark.filterwarnings("ignore:docker-credential-absent not installed")
@pytest.mark.parametrize(
    ("image", "config"),
    [
        ("nats", {"credsStore": "absent"}),
        ("nats", {"credsStore": "silent"}),
        ("kvcore", {"credsStore": "absent"}),
        ("kvcore", {"credHelpers": {"unrelated.example": "failing"}}),
    ],
)
def test_broken_credential_helper_ends_in_advice(monkeypatch, tmp_path, image, config):
    for name, exit_code in (("silent", 0), ("failing", 1)):
        helper = tmp_path / f"docker-credential-{name}"
        helper.write_text(f"#!/bin/sh\nexit {exit_code}\n")
        helper.chmod(0o755)
    (tmp_path / "config.json").write_text(json.dumps(config))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr("docker.utils.tar", Mock())  # a failed build leaves its archive open
    monkeypatch.setattr(images, "_has_image", lambda _client, tag: tag == images.BASE)
    client = docker.DockerClient("tcp://127.0.0.1:1", version="1.41")
    with pytest.raises(images.ImageError, match="credential helper failed") as raised:
        images.ensure_image(client, image)
    assert str(tmp_path / "config.json") in str(raised.value)
