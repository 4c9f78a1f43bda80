"""Damage to any one file is harmless or detected: a store never returns less than it synced."""

import os
import re
import shutil
from contextlib import closing
from copy import deepcopy
from itertools import product
from random import Random

import pytest

from kvcore.sim.hosts.disk import DAMAGE_KINDS
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Batch, DamagedStoreError, StorageError
from kvcore.storage.marker import MARKER
from tests.support.stores import (
    TINY_FLOOR_BYTES,
    apply,
    contents,
    copy_open_store,
    damage_path,
    random_batch,
    read_files,
    rocks_store,
    simulated,
)
from tests.support.wait import eventually


def fill(store, rng, count, model=None):
    """Write and sync random batches, and return the expected contents."""
    model = model or {}
    for _ in range(count):
        store.write(batch := random_batch(rng, keys=90))
        model = apply(model, batch)
        if rng.random() < 0.3:
            store.sync()
    store.sync()
    return model


def read_disk(disk):
    return {name: disk.read(name) for name in disk.names()}


@pytest.mark.parametrize("seeds", [2, pytest.param(30, marks=pytest.mark.slow)])
def test_damage_to_stopped_file_engine_is_harmless_or_refused(seeds):
    for seed in range(seeds):
        intact, rng = simulated(seed)
        store = AppendFile(intact, TINY_FLOOR_BYTES)
        model = fill(store, rng, rng.randrange(1, 200))
        (store if seed % 2 else intact).close()  # a clean stop, or a kill
        for name, kind, _ in product(intact.names(), DAMAGE_KINDS, range(3)):
            disk = deepcopy(intact)
            disk.damage_file(name, kind, rng)
            before = read_disk(disk)
            try:
                reopened = AppendFile(disk, TINY_FLOOR_BYTES)
            except DamagedStoreError:
                assert name != MARKER
                assert read_disk(disk) == before
            else:
                assert contents(reopened) == model, (seed, name, kind)
                assert bool(reopened.marker_warning) == (before.get(MARKER) != intact.read(MARKER))


def test_compaction_detects_log_truncated_between_records():
    disk, rng = simulated(1)
    store = AppendFile(disk, TINY_FLOOR_BYTES)
    while store.generation == 1:
        fill(store, rng, 1)
    disk.append("log.00000001", disk.read("log.00000001").rindex(b"kvR\n"))
    with pytest.raises(DamagedStoreError, match=r"log\.00000001"):
        fill(store, rng, 300)


def test_power_cut_at_any_fsync_never_causes_refusal():
    """The marker must not get ahead of a log or its directory entry, even during rotation."""
    for seed in range(150):
        disk, rng = simulated(seed)
        pop_failure, countdown = disk.pop_failure, iter(range(seed // 2, -1, -1))
        disk.pop_failure = lambda call, left=countdown: (
            OSError("power cut") if call == "sync" and not next(left) else None
        )
        with pytest.raises(StorageError, match="power cut"):
            fill(AppendFile(disk, TINY_FLOOR_BYTES // 4), rng, 1000)
        disk.pop_failure = pop_failure
        disk.power_cut()
        AppendFile(disk)


def make_rocks(directory, ending):
    """Leave a store with two WALs or a table, as `ending` would, and return its contents."""
    rng, live = Random(1), directory.with_name("live")
    with closing(rocks_store(live, 10**6)) as store:
        model = fill(store, rng, 30)
        if ending == "kill during flush":
            copy_open_store(live, directory)
        store._rotate_wal()
        model = fill(store, rng, 30, model)
        eventually(lambda: len(list(live.glob("db/*.log"))) == 1, what="the flush")
        if ending == "kill during flush":
            shutil.copy(next(live.glob("db/*.log")), directory / "db")
            shutil.copy(live / MARKER, directory)
        elif ending == "kill":
            copy_open_store(live, directory)
    if ending == "stop":
        live.rename(directory)
    return model


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["stop", "kill", "kill during flush"])
def test_damage_to_rocksdb_is_harmless_or_detected(tmp_path, ending):
    intact, directory, rng = tmp_path / "intact", tmp_path / "damaged", Random(1)
    model = make_rocks(intact, ending)
    for name, kind, _ in product(read_files(intact), DAMAGE_KINDS, range(2)):
        shutil.rmtree(directory, ignore_errors=True)
        shutil.copytree(intact, directory)
        damage_path(directory / name, kind, rng)
        before, store = read_files(directory), None
        try:
            with closing(store := rocks_store(directory)):
                assert contents(store) == model, (name, kind)
        except DamagedStoreError:
            # The other files are not fsynced, so a power cut can damage them.
            assert re.search(r"\.log|\.sst|CURRENT|MANIFEST", name), (name, kind)
            assert name.endswith(".sst") if store else read_files(directory) == before, (name, kind)


def test_rocksdb_detects_flush_that_is_missing_from_manifest(tmp_path):
    """RocksDB opens such a store without the table, and with the same last sequence number."""
    make_rocks(directory := tmp_path / "store", "kill")
    (manifest,) = directory.glob("db/MANIFEST-*")
    os.truncate(manifest, manifest.stat().st_size - 60)
    with pytest.raises(DamagedStoreError, match="writes 1 to 30 are missing"):
        rocks_store(directory)


def test_rocksdb_detects_hole_in_wal(tmp_path):
    """RocksDB skips a zeroed block, and reads on if the next one starts with a whole record."""
    with closing(rocks_store(tmp_path / "live", 10**6)) as store:
        (wal,) = tmp_path.glob("live/db/*.log")
        store.write(Batch([(b"a", bytes(1000))]))
        record_bytes = wal.stat().st_size
        store.write(Batch([(b"b", bytes(1000 + 32 * 1024 - 2 * record_bytes - 1))]))
        assert wal.stat().st_size == 32 * 1024
        store.write(Batch([(b"c", b"")]))
        store.sync()
        directory = copy_open_store(tmp_path / "live", tmp_path / "killed")
    with (directory / "db" / wal.name).open("r+b") as file:
        file.write(bytes(4096))
    with pytest.raises(DamagedStoreError, match="only 0 of 3 synced"):
        rocks_store(directory)
