"""Swarm testing: each seed draws its own cluster, bootstrap and fault types."""

from typing import get_args

import pytest
from msgspec.structs import replace

from kvcore import limits
from kvcore.cli.sim import sim
from kvcore.node.consensus import identity, meta_log
from kvcore.node.membership import bootstrap
from kvcore.node.routing import latency
from kvcore.sim.faults.nemesis import FaultName
from kvcore.verify.fault_run import draw_config, fault_run
from tests.support.seeds import fault_run_seeds

DETECTION_SEEDS = 200


@pytest.mark.parametrize("seed", fault_run_seeds(0, slow=6, repeat=40))
def test_swarm_run_has_no_violation(run_faults, seed):
    outcome = run_faults(seed, draw_config(seed))
    assert outcome.violations == [], str(outcome)


def test_every_fault_type_is_enabled_in_some_runs_only():
    configs = [draw_config(seed) for seed in range(50)]
    for name in get_args(FaultName):
        assert {name in config.faults for config in configs} == {True, False}, name


@pytest.mark.slow
def test_command_line_repeats_a_swarm_run(capsys):
    outcome = fault_run(1, draw_config(1))
    command, faults, _ = outcome.command.split('"')
    assert command == "kvcore sim --swarm --seed 1 --faults "
    assert sim(1, faults, is_swarm=True) == 0
    assert outcome.digest() in capsys.readouterr().out


def seed_bootstraps_alone(inject):
    inject(bootstrap, "MIN_FOUNDERS", 1)
    inject(limits, "DISCOVERY_NS", 0)


def clusters_share_one_id(inject):
    inject(meta_log, "derive_cluster_id", lambda *_: "same")


def timeouts_ignore_latency(inject):
    inject(latency, "_set_delay", lambda *_: None)


def store_owner_is_not_checked(inject):
    inject(identity, "check_member", lambda *_: None)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "kind", "likely_seed"),
    [
        (seed_bootstraps_alone, "lost", 94),
        (clusters_share_one_id, "identity", 25),
        (timeouts_ignore_latency, "leader", 2),
        (store_owner_is_not_checked, "lost", 7),
    ],
)
def test_swarm_detects_injected_bug(bug, kind, likely_seed):
    """`likely_seed` only saves time: any of the seeds may detect the bug."""
    for seed in sorted(range(DETECTION_SEEDS), key=lambda seed: seed != likely_seed):
        config = draw_config(seed)
        if any(each.kind == kind for each in fault_run(seed, replace(config, bug=bug)).violations):
            assert fault_run(seed, config).violations == []
            return
    pytest.fail(f"no {kind} violation in {DETECTION_SEEDS} seeds")
