"""Repeated SIGKILL under load loses no acknowledged write and restores no deleted data.

The page cache survives a kill, so this tests the write path and recovery. `test_power_cuts.py` also
drops unsynced data. Two servers with faulty disks show that the checker can fail.
"""

import sys
from pathlib import Path

import pytest

from tests.support.kill_rounds import EXPIRE_EVERY, kill_and_check
from tests.support.require import ROOT, require
from tests.support.servers import ServerFailedError
from tests.support.write_load import LostError

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("kills", [EXPIRE_EVERY, pytest.param(50, marks=pytest.mark.soak)])
def test_sigkill_loses_no_acked_write_and_restores_no_deleted_data(
    tmp_path: Path, kills: int
) -> None:
    model = kill_and_check("kvcore", tmp_path / "store", kills)
    assert model.expired_keys, "no value ever expired"


@pytest.mark.parametrize("kills", [2, pytest.param(50, marks=pytest.mark.soak)])
def test_sigkill_loses_no_acked_write_on_rocksdb(tmp_path: Path, kills: int) -> None:
    require("rocksdb")
    kill_and_check("kvcore", tmp_path / "store", kills, flags=("--engine", "rocksdb"))
    assert list((tmp_path / "store" / "rocksdb" / "db").glob("*.log"))


@pytest.mark.parametrize("disk", ["cut", "buffered"])
def test_checker_detects_disk_that_drops_writes(tmp_path: Path, disk: str) -> None:
    """The server either loses writes, or finds a gap between its logs and refuses to start."""
    argv = [sys.executable, str(ROOT / "tests" / "support" / "serve_on_lying_disk.py"), disk]
    with pytest.raises((LostError, ServerFailedError)):
        kill_and_check("kvcore", tmp_path / "store", 2, argv, cut_from=1)
