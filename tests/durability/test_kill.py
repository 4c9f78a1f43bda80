"""Repeated SIGKILL under load loses no acknowledged write and restores no deleted data.

The page cache survives a kill, so this tests the write path and recovery. `test_power_cuts.py` also
drops unsynced data. Two servers with faulty disks show that the checker can fail.
"""

import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random

import pytest

from tests.durability.load import CONFIG, Load, LostError, Model, read_after_expiry
from tests.support.raw_client import RawClient
from tests.support.require import ROOT, require
from tests.support.servers import ServerFailedError, ServerUnderTest, start

pytestmark = pytest.mark.slow

ACKS = 1_000
EXPIRE_EVERY = 5  # kills between waits for all TTLs to expire
CONNECT = '{"verbose":false,"headers":true,"no_responders":true}'


def kill_and_check(
    kind: str,
    store: Path,
    kills: int,
    argv: list[str] | None = None,
    *,
    cut_from: int = 0,
    flags: tuple[str, ...] = (),
    end: Callable[[ServerUnderTest], None] = lambda server: server.process.kill(),
) -> Model:
    """Kill a server under load `kills` times. Raise `LostError` if the store is wrong.

    Before kill number `cut_from`, the server is restarted with `argv`. After each kill, an
    unmodified server reads the store. `end` is the function that kills the server.
    """
    model, random = Model(whole_history=kind == "kvcore"), Random(1)
    load = Load(model, random)
    server = start(kind, store, *flags)
    try:
        for number in range(kills):
            if argv is not None and number == cut_from:
                server.kill()
                server = start(kind, store, *flags, argv=argv)
            with RawClient(server.port, CONNECT) as wire:
                if number == 0:
                    answer = wire.api(f"STREAM.CREATE.{CONFIG['name']}", CONFIG)
                    assert "error" not in answer, answer
                flying = load.run(wire, ACKS + random.randrange(400), partial(end, server))
            assert flying > 0, "no writes were in flight"
            server.kill()
            server = start(kind, store, *flags)
            with RawClient(server.port, CONNECT) as wire:
                all_expired = number % EXPIRE_EVERY == EXPIRE_EVERY - 1
                found = read_after_expiry(wire, model, all_expired=all_expired)
                model.check(found, time.monotonic())
    finally:
        server.kill()
    assert model.acked >= kills * ACKS
    assert load.refused > 0, "no compare-and-set was ever refused"
    return model


@pytest.mark.parametrize("kills", [EXPIRE_EVERY, pytest.param(50, marks=pytest.mark.soak)])
def test_sigkill_loses_no_acked_write_and_restores_no_deleted_data(
    tmp_path: Path, kills: int
) -> None:
    model = kill_and_check("kvcore", tmp_path / "store", kills)
    assert model.gone, "no value ever expired"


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
