"""A short fault-injection run detects each bug in `kvcore/verify/injected_bugs.py`.

See `test_injected_bugs.py` for consensus bugs and `test_operational_faults.py` for the rest.
"""

import pytest
from msgspec.structs import replace

from kvcore.jetstream.stream import publish
from kvcore.sim.faults.workload import WorkloadConfig
from kvcore.verify.fault_run import FaultRunConfig, fault_run
from kvcore.verify.injected_bugs import (
    ack_before_fsync,
    drop_purge_marker,
    drop_watch_deletes,
    inject_bug,
    no_bug,
    read_previous_revision,
    skip_deduplication,
    skip_read_index,
    skip_revision_check,
    store_puts_twice,
    truncate_snapshot,
)
from tests.support.wrong_rules import commits_with_one_less_than_a_majority

SEEDS = 40  # at most, where the first doesn't find it
QUICK = FaultRunConfig(
    work=WorkloadConfig(clients=4, watchers=1, pause=0.02, keys=3),
    faults={"crash": 1},
    count=1,
    duration_range=(0.3, 0.5),
    operations=60,
)


MINORITY = {
    "rules": {"advance_commit": commits_with_one_less_than_a_majority},
    "faults": {"isolate": 1, "crash": 1},
    "count": 3,
}
PAUSE = {"faults": {"pause": 1}, "duration_range": (1.0, 1.5), "count": 3}
OUTAGE = {"faults": {"outage": 1}}
RETRIES = {
    "work": replace(QUICK.work, has_ids=True, timeout=0.2),
    "faults": {"crash": 1, "isolate": 1, "pause": 1},
    "count": 3,
}
NEW_DISK = {"faults": {"new-disk": 1}}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "config", "kind", "first"),
    [
        (skip_revision_check, {}, "condition", 0),
        (skip_read_index, PAUSE, "watch", 6),
        (ack_before_fsync, OUTAGE, "lost", 0),
        (drop_watch_deletes, {}, "watch", 0),
        (read_previous_revision, {}, "linearizability", 0),
        (drop_purge_marker, {}, "lost", 0),
        (store_puts_twice, {}, "phantom", 0),
        (no_bug, MINORITY, "invariant", 0),
        (truncate_snapshot, NEW_DISK, "liveness", 12),
        (skip_deduplication, RETRIES, "phantom", 5),
    ],
)
def test_short_fault_run_detects_injected_bug(bug, config, kind, first):
    """`first` is the seed most likely to detect the bug. Trying it first only saves time."""
    for seed in (first, *range(SEEDS)):
        violations = fault_run(seed, replace(QUICK, bug=bug, **config)).violations
        if kind in {violation.kind for violation in violations}:
            return
    pytest.fail(f"no {kind} violation in {SEEDS} fault runs")


@pytest.mark.slow
@pytest.mark.parametrize("config", [{}, OUTAGE, NEW_DISK, PAUSE, RETRIES])
def test_no_violation_without_injected_bug(config):
    assert fault_run(1, replace(QUICK, **config)).violations == []


def test_inject_bug_restores_original_on_exit():
    rule = publish.check_compare_and_set
    with inject_bug(skip_revision_check):
        assert publish.check_compare_and_set is not rule
    assert publish.check_compare_and_set is rule
