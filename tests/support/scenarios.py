"""Run a test or an application under `kvcore.testing`, by default with one server."""

import asyncio

from kvcore.testing.run import ScenarioOptions, run_scenario

ONE_SERVER = ScenarioOptions(servers=1)


def run_passing(test, options=ONE_SERVER, faults=None, seed=1):
    result = run_scenario(test, seed, options, faults)
    if result.error:
        raise result.error
    return result


def run_application(main, seconds=5):
    async def test(sim):
        sim.spawn(main)
        await asyncio.sleep(seconds)

    return run_scenario(test, 1, ONE_SERVER)


async def idle():
    await asyncio.Event().wait()
