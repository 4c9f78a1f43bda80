"""Tests for the errors raised when no container engine is reachable."""

import gc

import pytest

from kvcore.cluster.docker.engine import NoEngineError
from kvcore.doctor import explain_docker_error
from kvcore.lab import Cluster


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_missing_engine_error_suggests_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", "unix:///nowhere/docker.sock")
    with pytest.raises(
        NoEngineError, match=r"unset DOCKER_HOST.*Cluster\.processes\(3\)"
    ) as raised:
        Cluster.docker(3)
    assert raised.value.__suppress_context__  # a notebook shows one error, not four
    del raised
    gc.collect()  # docker-py leaves the socket that couldn't connect to the collector


@pytest.mark.parametrize(
    ("error", "host", "is_installed", "message"),
    [
        ("PermissionError(13, 'Permission denied')", "", True, "usermod -aG docker"),
        ("PermissionError(13, 'Permission denied')", "unix:///s", True, "usermod -aG docker"),
        ("FileNotFoundError(2, 'No such file or directory')", "", False, "apt install docker.io"),
        ("FileNotFoundError(2, 'No such file or directory')", "", True, "systemctl start docker"),
        ("Connection refused", "tcp://127.0.0.1:1", True, "tcp://127.0.0.1:1 (Connection refused)"),
        ("port is required: rubbish", "rubbish", False, "rubbish (port is required"),
        ("read timed out", "", False, "not running (read timed out)"),
    ],
)
def test_diagnosis_matches_connection_error(
    error: str, host: str, is_installed: bool, message: str
) -> None:
    assert message in explain_docker_error(error, host, is_installed=is_installed)
