"""The KV scripts, with three replicas, on nats-server and on the simulator with `like="nats"`.

Only success, revisions and values are compared: the servers often choose different errors when
several apply. Results also depend on which replica serves a read, so a result counts only if
nats-server returns it in every run and the simulator in none. The test fails on such a result,
unless docs/like-nats.md lists its kind (`support/like_nats.py`).
"""

import asyncio
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import pytest

from kvcore.cluster.api import Cluster
from kvcore.cluster.simulated import run_isolated
from tests.differential import session
from tests.differential.generator import FOCUS_OPERATIONS, generate
from tests.differential.pair import CONFIRMATION_RUNS, IN_FLIGHT
from tests.differential.script import Op, Script
from tests.differential.session import Step
from tests.support.like_nats import is_documented
from tests.support.wait import HANG_S

pytestmark = [pytest.mark.nats, pytest.mark.serial, pytest.mark.repeat]

SCRIPTS = 300
HEADERS = {
    "KV-Operation",
    "Nats-Expected-Last-Subject-Sequence",
    "Nats-Msg-Id",
    "Nats-Rollup",
    "Nats-TTL",
}
# Paths from `call_records.walk`. A revision or a key is often a whole result or a list item.
COMPARED = re.compile(r"(.*\.)?(revision|seq|last_seq|key|value|data|operation)|(\w*\[\d*\])?")


class Result(NamedTuple):
    """The part of a step's result that is compared."""

    seed: int
    step: int
    summary: str


def with_three_replicas(config: Mapping[str, object]) -> dict[str, object]:
    return {**config, "num_replicas" if "stream" in config else "replicas": 3}


def is_kv_operation(op: Op) -> bool:
    return (
        op.kind not in FOCUS_OPERATIONS["consumers"]
        and set(op.args.get("headers", ())) <= HEADERS
        and "num_replicas" not in op.args.get("changes", ())
    )


def generate_replicated(seed: int) -> Script:
    script, ops = generate(seed), []
    for op in filter(is_kv_operation, script.ops):
        if op.kind == "make":
            ops.append(Op("make", {"config": with_three_replicas(op.args["config"])}))
        elif op.kind == "delete_bucket":
            # A session polls for its open watch, which fails until all servers know of a deletion.
            ops += [Op("stop"), op]
        else:
            ops.append(op)
    return replace(script, config=with_three_replicas(script.config), ops=tuple(ops))


def summarize(step: Step) -> str:
    if step.outcome != "ok":
        return "fails"
    return repr({path: value for path, value in step.facts.items() if COMPARED.fullmatch(path)})


async def run_scripts(scripts: Sequence[Script], cluster: Cluster) -> dict[Result, Step]:
    slots = asyncio.Semaphore(IN_FLIGHT)

    async def run_script(script: Script) -> list[Step]:
        async with slots:
            # The bucket's name has a fixed length, since it affects byte counts.
            return await session.run(cluster.urls[script.seed % 3], f"d{script.seed:06d}", script)

    runs = await asyncio.gather(*map(run_script, scripts))
    return {
        Result(script.seed, at, summarize(step)): step
        for script, steps in zip(scripts, runs, strict=True)
        for at, step in enumerate(steps)
    }


async def run_on_nats(scripts: Sequence[Script]) -> dict[Result, Step]:
    async with Cluster.nats_processes(3) as cluster:
        return await run_scripts(scripts, cluster)


def describe(result: Result, step: Step) -> str:
    return f"script {result.seed}, step {result.step}, {step.op.kind}: {step.outcome}"


def test_simulator_shows_every_repeatable_result_of_nats_server() -> None:
    scripts = [generate_replicated(seed) for seed in range(SCRIPTS)]
    unmatched: set[Result] = set()
    for run in range(CONFIRMATION_RUNS):
        real = asyncio.run(run_on_nats(scripts))
        if run == 0:  # calls that fail on both sides would match too
            kinds = {step.op.kind for step in real.values()}
            assert kinds == {step.op.kind for step in real.values() if step.outcome == "ok"}
        simulated = run_isolated(
            partial(run_scripts, scripts), seed=run, servers=3, like="nats", stall_seconds=HANG_S
        )
        repeated = real.keys() & unmatched if run else real.keys()
        unmatched = {
            result
            for result in repeated - simulated.keys()
            if not is_documented(describe(result, real[result]))
        }
        # A script's later results can follow from its first difference.
        first = {result.seed: result for result in sorted(unmatched, reverse=True)}
        scripts = [script for script in scripts if script.seed in first]
        if not scripts:
            return
    lines = [
        f"{describe(result, real[result])}\n  {real[result].call} -> {result.summary}"
        for result in sorted(first.values())
    ]
    pytest.fail("\n".join(["Only on nats-server:", *lines]))
