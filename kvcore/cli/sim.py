"""`kvcore sim`: one fault-injection run in the simulator. See `verify/fault_run.py`."""

import sys

from msgspec.structs import replace

from kvcore.sim.faults.nemesis import read_faults
from kvcore.verify.fault_run import (
    OPERATIONAL_CONFIG,
    FaultRunConfig,
    draw_config,
    fault_run,
    shrink,
)


def sim(
    seed: int,
    faults: str | None,
    *,
    is_operational: bool = False,
    is_swarm: bool = False,
    should_shrink: bool = False,
) -> int:
    """Run a seed and print the outcome. Return 1 for violations, 2 for bad arguments, else 0."""
    if is_operational and is_swarm:
        sys.stderr.write("kvcore sim: use either --operational or --swarm\n")
        return 2
    if is_swarm:
        config = draw_config(seed)
    elif is_operational:
        config = OPERATIONAL_CONFIG
    else:
        config = FaultRunConfig()
    try:
        schedule = None if faults is None else read_faults(faults)
    except ValueError as error:
        sys.stderr.write(f"kvcore sim: {error}\n")
        return 2
    outcome = fault_run(seed, replace(config, schedule=schedule))
    if should_shrink and outcome.violations:
        outcome = shrink(outcome)
    sys.stdout.write("".join(f"{fault}\n" for fault in outcome.faults))
    sys.stdout.write(f"{outcome}\n{outcome.digest()}\n")
    return 1 if outcome.violations else 0
