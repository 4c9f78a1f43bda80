"""`kvcore sim`: one fault-injection run in the simulator. See `verify/fault_run.py`."""

import sys

from msgspec.structs import replace

from kvcore.cli.limits import MAX_SIM_FAULT_CHARACTERS, MAX_SIM_FAULTS, MAX_SIM_SECONDS
from kvcore.sim.faults.nemesis import APP_FAULTS, Fault, read_faults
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
        schedule = None if faults is None else _read_schedule(faults)
    except ValueError as error:
        sys.stderr.write(f"kvcore sim: {error}\n")
        return 2
    outcome = fault_run(seed, replace(config, schedule=schedule))
    if should_shrink and outcome.violations:
        outcome = shrink(outcome)
    sys.stdout.write("".join(f"{fault}\n" for fault in outcome.faults))
    sys.stdout.write(f"{outcome}\n{outcome.digest()}\n")
    return 1 if outcome.violations else 0


def _read_schedule(text: str) -> list[Fault]:
    parts = text.split(",")
    if len(parts) > MAX_SIM_FAULTS or max(map(len, parts)) > MAX_SIM_FAULT_CHARACTERS:
        limit = f"{MAX_SIM_FAULTS} faults of {MAX_SIM_FAULT_CHARACTERS} characters"
        raise ValueError(f"--faults is too long: the limit is {limit}, separated by commas")

    faults = read_faults(text)
    for fault in faults:
        if fault.name in APP_FAULTS:
            raise ValueError(f"{fault.name} needs an application, and this command runs none")
        # Some faults wait for each other, so at worst their durations add up.
        if fault.at + sum(other.duration for other in faults) > MAX_SIM_SECONDS:
            rule = f"the last start and all durations may add up to {MAX_SIM_SECONDS} seconds"
            raise ValueError(f"the schedule is too long: {rule}")
    return faults
