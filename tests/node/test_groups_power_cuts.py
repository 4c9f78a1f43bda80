"""A power cut between a write and its `Synced` event loses no acknowledged command."""

import pytest

from kvcore.storage.base import StorageError
from tests.support.group_harness import GroupHarness
from tests.support.stores import RemovesBeforeSyncing, SyncsBeforeWriting, simulated

SEEDS = 200


class ServerRun:
    """One server lifetime, with randomly interleaved iterations and fsyncs."""

    def __init__(self, disk, rng, early_acks, inject_bug=lambda fs: fs):
        self.server = GroupHarness(inject_bug(disk))
        self._rng = rng
        self._early_acks = early_acks
        self._tickets = []  # the mark of each batch that waits for a sync
        self.acked = []

    def iterate(self, commands):
        group = self.server.group
        for command in commands:
            group.propose(command)
        if mark := group.flush():
            self._tickets.append(mark)
        if self._early_acks:
            self.acked += commands
        self.server.write()
        if self._rng.random() < 0.4:
            self.sync()

    def sync(self):
        self.server.file.sync()
        covered = self._tickets[: self._rng.randint(0, len(self._tickets))]
        del self._tickets[: len(covered)]
        for mark in covered:  # the remaining sync notifications are still in flight
            outcomes = self.server.persisted(mark)
            if not self._early_acks:
                self.acked += [command for _, command in outcomes]


def run_power_cuts(seed, early_acks=False, inject_bug=lambda fs: fs):
    """Assert that repeated power cuts never lose, duplicate or reorder an acknowledged command."""
    disk, rng = simulated(seed)
    proposed, number, reapplied = [], 0, 0
    for _ in range(4):
        run = ServerRun(disk, rng, early_acks, inject_bug)
        commands = run.server.machine.commands
        assert commands == proposed[: len(commands)], "what was found is not what was proposed"
        del proposed[len(commands) :]
        for _ in range(rng.randrange(40)):
            batch = [b"%d" % (number + place) for place in range(rng.randint(1, 5))]
            number += len(batch)
            proposed += batch
            run.iterate(batch)
        disk.power_cut()
        # A server that doesn't lead dies before its first sync.
        again = GroupHarness(inject_bug(disk), lead=rng.random() < 0.5)
        reapplied += len(again.machine.applied_here)
        found = again.machine.commands
        assert found == proposed[: len(found)], "order or content changed"
        lost = [command for command in run.acked if command not in found]
        assert not lost, f"{len(lost)} acknowledged commands are gone"
        disk.power_cut()
    return reapplied


@pytest.mark.parametrize("count", [20, pytest.param(SEEDS, marks=pytest.mark.slow)])
def test_power_cuts_lose_no_acknowledged_command(count):
    assert sum(run_power_cuts(seed) for seed in range(count)) > count  # tails were re-applied


def is_detected(seed, **bugs):
    """Return whether the power-cut run fails with an injected bug."""
    try:
        run_power_cuts(seed, **bugs)
    except (AssertionError, StorageError):
        return True
    return False


def test_detects_ack_before_fsync():
    assert any(is_detected(seed, early_acks=True) for seed in range(SEEDS))


@pytest.mark.parametrize("inject_bug", [SyncsBeforeWriting, RemovesBeforeSyncing])
def test_detects_injected_storage_bug(inject_bug):
    assert any(is_detected(seed, inject_bug=inject_bug) for seed in range(SEEDS))
