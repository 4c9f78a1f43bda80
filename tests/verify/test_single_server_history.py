"""The client history of one simulated server agrees with its log across crashes."""

import asyncio
from random import Random

import pytest

from kvcore.sim.faults.workload import Workload, WorkloadConfig
from kvcore.sim.simulation import Simulation
from kvcore.verify.history import check_history

pytestmark = pytest.mark.slow


def run_workload_with_crashes(seed):
    with Simulation(seed=seed) as simulation:
        workload = Workload(
            simulation.connect, lambda: simulation.now, Random(seed), WorkloadConfig()
        )

        async def main():
            await workload.create()
            await workload.start()
            for _ in range(3):
                await asyncio.sleep(0.5)
                simulation.crash()
                await asyncio.sleep(0.2)
                simulation.restart()
            await asyncio.sleep(1)
            await workload.stop()
            log = await workload.log()
            await workload.wait_for_watchers(log, 30)
            return log

        log = simulation.run(main())
        return workload.history, log


def test_acked_writes_survive_crashes():
    unknown = 0
    for seed in range(5):
        history, log = run_workload_with_crashes(seed)
        assert [str(each) for each in check_history(history, log)] == []
        assert history.count("ok") > 200
        unknown += history.count("unknown")
        print(len(log), history.count("ok"), history.count("refused"), history.count("unknown"))
    assert unknown > 0  # in at least one seed, a crash left an outcome unknown
