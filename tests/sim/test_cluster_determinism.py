"""Three servers under faults: the same seed gives the same trace, byte for byte, in any process."""

import hashlib

import pytest

from tests.support.traced_script import run_script

SCRIPT = """
import sys
from kvcore.verify.fault_run import FaultRunConfig, fault_run
from kvcore.sim.faults.workload import WorkloadConfig

work = WorkloadConfig(clients=3, watchers=1, pause=0.1)
outcome = fault_run(int(sys.argv[1]), FaultRunConfig(work=work, count=2, duration_range=(0.3, 0.6)))
assert not outcome.violations, outcome
for record in outcome.simulation.records:
    print(record.line())
for operation in outcome.history.operations:
    print(operation.line())
"""


@pytest.mark.slow
def test_fault_run_trace_depends_only_on_seed():
    texts = [run_script(SCRIPT, seed=5, hash_seed=hash_seed) for hash_seed in ("0", "4711")]
    assert len(texts[0].splitlines()) > 1000
    assert "AppendEntries" in texts[0]
    assert len({hashlib.sha256(text.encode()).hexdigest() for text in texts}) == 1
    assert run_script(SCRIPT, seed=6, hash_seed="0") != texts[0]
