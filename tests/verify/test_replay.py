"""Replaying a fault-injection run, and shrinking its fault schedule."""

import shlex
from random import Random

import pytest
from msgspec.structs import replace

from kvcore.cli.main import run
from kvcore.sim.faults.nemesis import OPERATIONAL_FAULTS, aim_faults, read_faults, schedule
from kvcore.verify.fault_run import OPERATIONAL_CONFIG, FaultRunConfig, fault_run, shrink
from tests.support.wrong_rules import BLACK_BOX_CONFIG, commits_without_quorum

QUICK = "crash leader at 0.2 for 0.3 seed 7"


def test_fault_schedule_round_trips_as_text():
    for seed in range(20):
        drawn = aim_faults(Random(seed), schedule(Random(seed), 10, faults=OPERATIONAL_FAULTS))
        assert read_faults(", ".join(map(str, drawn))) == drawn
    assert read_faults("") == []


@pytest.mark.parametrize(
    "text",
    ["crash", "burn any at 1 for 1", "crash leader at x for 1", "crash any at 1 for 1 on fire 1"],
)
def test_rejects_malformed_fault_with_expected_format(text):
    with pytest.raises(ValueError, match="Expected NAME"):
        read_faults(text)


@pytest.mark.slow
def test_replay_command_reproduces_run(capsys):
    texts = []
    command = ["kvcore", "sim", "--seed", "3", "--faults", QUICK]
    for _ in range(2):
        assert run("kvcore", command[1:]) == 0
        texts.append(capsys.readouterr().out)
        command = shlex.split(fault_run(3, FaultRunConfig(schedule=read_faults(QUICK))).command)
    assert texts[0] == texts[1]
    assert texts[0].startswith(f"{QUICK}\n")
    assert "sha256" in texts[0]


@pytest.mark.slow
def test_shrinking_removes_faults_and_still_fails():
    config = replace(BLACK_BOX_CONFIG, rules={"advance_commit": commits_without_quorum})
    failed = next(found for seed in range(9) if (found := fault_run(seed, config)).violations)
    assert list(read_faults(str(failed).partition("\nFaults: ")[2])) == list(failed.faults)
    shrunk = shrink(failed)
    assert len(shrunk.faults) < len(failed.faults)
    assert shrunk.violations
    assert fault_run(failed.seed, shrunk.config).digest() == shrunk.digest()


def test_custom_config_has_no_shell_command():
    outcome = fault_run(
        1, replace(OPERATIONAL_CONFIG, schedule=[], operations=0, has_ttl_workload=False)
    )
    assert outcome.command == ""
