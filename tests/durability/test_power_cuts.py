"""Emulated power cuts on real processes: SIGKILL, then random truncation of unsynced data.

The workload and checker are those of `test_kill.py`. The server reports the synced length of each
log (`kvcore/server/sync_report.py`), and each log is truncated at or after that offset.
"""

import os
from pathlib import Path
from random import Random

import pytest

from kvcore.server.sync_report import ReportedFiles, SyncReport, truncate_unsynced
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Batch
from kvcore.storage.files import OsFileSystem
from tests.support.kill_rounds import kill_and_check
from tests.support.require import require
from tests.support.servers import ServerUnderTest
from tests.support.write_load import LostError, Model

pytestmark = pytest.mark.slow

ENGINES = ("file", "rocksdb")


def cut_and_check(tmp_path: Path, engine: str, *flags: str, cuts: int) -> tuple[Model, int]:
    """Cut power under load. Return the final model and the total number of truncated bytes."""
    if engine == "rocksdb":
        require("rocksdb")
    store = tmp_path / "store"
    report = tmp_path / "synced"
    rng = Random(engine)
    lost = [0]

    def cut(server: ServerUnderTest) -> None:
        server.kill()
        lost.append(truncate_unsynced(store, report, rng))
        os.truncate(report, 0)

    server_flags = ("--engine", engine, "--synced-file", str(report), *flags)
    model = kill_and_check("kvcore", store, cuts, flags=server_flags, end=cut)
    return model, sum(lost)


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("cuts", [2, pytest.param(50, marks=pytest.mark.soak)])
def test_power_cuts_under_load_lose_no_acked_write(tmp_path: Path, engine: str, cuts: int) -> None:
    _, lost = cut_and_check(tmp_path, engine, cuts=cuts)
    assert lost > 0, "every byte was synced at each cut, so nothing was tried"


@pytest.mark.parametrize("engine", ENGINES)
def test_power_cuts_lose_acked_writes_with_sync_interval(tmp_path: Path, engine: str) -> None:
    with pytest.raises(LostError):
        cut_and_check(tmp_path, engine, "--sync", "interval", cuts=3)


def test_synced_logs_from_run_without_report_are_not_truncated(tmp_path: Path) -> None:
    store, report = tmp_path / "store", tmp_path / "report"
    plain = AppendFile(OsFileSystem(store))
    for number in range(40):
        plain.write(Batch([(b"%02d" % number, b"v" * 100_000)]))
        plain.sync()
    plain.close()
    before = {path.name: path.stat().st_size for path in store.glob("log.*")}
    AppendFile(ReportedFiles(OsFileSystem(store), SyncReport(report))).close()
    assert len(before) > 2
    assert truncate_unsynced(store, report, Random(1)) == 0
    assert len(AppendFile(OsFileSystem(store))) == 40


def test_log_is_truncated_between_synced_length_and_end(tmp_path: Path) -> None:
    logs = {"log.00000003": 50, "rocksdb/db/000012.log": 20, "log.00000004": 0}
    kept = ("base.00000003", "rocksdb/db/000011.sst", "rocksdb/db/LOG", "lock")
    (tmp_path / "store" / "rocksdb" / "db").mkdir(parents=True)
    seen: dict[str, set[int]] = {name: set() for name in logs}
    report = tmp_path / "report"
    sync_report = SyncReport(report)
    sync_report.record_sync("log.00000002", 10**6)
    sync_report.replace("rocksdb/", {"db/000009.log": 10**6})
    sync_report.replace("rocksdb/", {"db/000012.log": 20})
    sync_report.record_sync("log.00000003", 50)
    for seed in range(300):
        for name in (*logs, *kept):
            (tmp_path / "store" / name).write_bytes(b"x" * 60)
        lost = truncate_unsynced(tmp_path / "store", report, Random(seed))
        sizes = {name: (tmp_path / "store" / name).stat().st_size for name in (*logs, *kept)}
        assert lost == sum(60 - size for size in sizes.values())
        assert all(sizes[name] == 60 for name in kept)
        for name in logs:
            seen[name].add(sizes[name])
    for name, durable in logs.items():
        assert (min(seen[name]), max(seen[name])) == (durable, 60)
