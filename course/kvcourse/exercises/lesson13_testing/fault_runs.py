"""Short fault-injection runs for lesson 13, built on `kvcore.verify.fault_run`.

    history = await record_history(cluster, nemesis)  # on an existing cluster
    run_with_faults(3)  # on a new simulated cluster
    run_with_faults(3, "crash, pause")  # only these kinds of fault
    run_with_faults(3, "crash leader at 0.4 for 1.0")  # an exact schedule; "" for no faults
    run_with_faults(3, build="A")  # a build that may have a bug
    run_with_faults(3, advance_commit=my_rule)  # with a Raft rule replaced

Clients get, put, create, update, delete and purge. In `run_with_faults`, each put carries a
message ID and is retried until it gets a reply.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from difflib import get_close_matches
from random import Random
from typing import Any, TypeAlias, get_args

from msgspec.structs import replace

from kvcore.cluster import BaseCluster
from kvcore.lab.authoring import short_repr
from kvcore.limits import MICROSECOND_NS
from kvcore.sim.faults.nemesis import Fault, FaultName, read_faults
from kvcore.sim.faults.operations import History
from kvcore.sim.faults.workload import Workload, WorkloadConfig
from kvcore.verify.fault_run import FaultRunConfig, FaultRunResult, fault_run
from kvcourse.exercises.lesson13_testing.builds import get_change

BUCKET = "b"
KINDS: tuple[FaultName, ...] = ("crash", "power-cut", "outage", "pause", "isolate", "partition")
Faults: TypeAlias = str | Sequence[Fault | str]

# Outages are left out, so that one bug of exercise 13b needs a deliberately chosen fault.
_DEFAULT_WEIGHTS: dict[FaultName, int] = {
    "crash": 1,
    "power-cut": 1,
    "pause": 2,
    "isolate": 1,
    "partition": 1,
}
_WORKLOAD = WorkloadConfig(
    bucket=BUCKET, clients=3, watchers=0, keys=2, timeout=0.2, pause=0.1, has_ids=True
)
SHORT_RUN = FaultRunConfig(
    work=_WORKLOAD,
    faults=dict.fromkeys(KINDS, 1),
    count=3,
    duration_range=(0.3, 1.0),
    between=(0.2, 0.5),
    fault_free_seconds=0.2,
    operations=0,
    check_invariants=False,
)


def run_with_faults(
    seed: int, faults: Faults | None = None, build: str = "kvcore", **rules: Callable[..., Any]
) -> FaultRunResult:
    """Simulate three servers, three clients and three faults, and check the history.

    `faults` lists fault kinds or an exact schedule, as comma-separated text or a list. None allows
    all `KINDS` except outages.

    Raises:
        ValueError: `faults` cannot be parsed, or `build` is unknown.
    """
    config = replace(SHORT_RUN, faults=_DEFAULT_WEIGHTS, rules=rules)
    if build != "kvcore":
        config = replace(config, bug=get_change(build).apply)
    if faults is not None:
        config = replace(config, **parse_faults(faults))
    return fault_run(seed, config)


def parse_faults(faults: object) -> dict[str, Any]:
    """Convert fault kinds or a schedule to `FaultRunConfig` fields, or raise ValueError."""
    # Not a set, whose order would change the run.
    text = format_faults(faults) if isinstance(faults, list | tuple | Iterator) else str(faults)
    words = [word for part in text.split(",") if (word := part.strip())]
    if all(" at " in word for word in words):
        return {"schedule": read_faults(text)}
    for word in words:
        if word not in get_args(FaultName):
            raise ValueError(_explain_kinds(word))
    return {"faults": dict.fromkeys(words, 1)}


def _explain_kinds(word: str) -> str:
    similar = "" if " at " in word else "".join(get_close_matches(word.lower(), KINDS, 1, 0.8))
    question = f" Did you mean {similar!r}?" if similar else ""
    return (
        f"{short_repr(word)} is not a kind of fault.{question} "
        f'Separate kinds with commas, as in "crash, pause". The kinds are {", ".join(KINDS)}.'
    )


def format_faults(faults: Iterable[Fault | str]) -> str:
    """Format a fault schedule as text that `run_with_faults` accepts."""
    return ", ".join(map(str, faults))


async def record_history(
    cluster: BaseCluster, nemesis: Callable[[], Awaitable[None]], seed: int = 1
) -> History:
    """Record three clients' operations on a new bucket while `nemesis` injects faults."""
    settings = replace(_WORKLOAD, has_ids=False)
    workload = Workload(cluster.connect, lambda: _now_ns(cluster), Random(seed), settings)
    await workload.create(replicas=len(cluster.servers))
    await workload.start()
    await nemesis()
    await workload.stop()
    return workload.history


def _now_ns(cluster: BaseCluster) -> int:
    return round(cluster.now().timestamp() * 1_000_000) * MICROSECOND_NS
