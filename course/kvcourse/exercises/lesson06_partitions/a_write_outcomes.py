"""06a: predict the outcomes of six writes across two partitions, and the final value."""

import asyncio
from collections.abc import Iterable, Mapping
from functools import cache

from msgspec.structs import replace

from kvcore.cluster import BaseCluster
from kvcore.lab.authoring import (
    Question,
    Verdict,
    grade_quiz,
    in_simulation,
    questionnaire,
    solution,
)
from kvcourse.exercises.lesson06_partitions.scenarios import (
    ACKED,
    BUCKET,
    ERROR,
    SERVERS_COUNT,
    UNKNOWN,
    PartitionScenario,
)

ANSWERS = (ACKED, ERROR, UNKNOWN)
SIMULATION_SEED = 4

# For each write in `run_six_writes`: (right answer, {wrong answer: hint key}).
_WRITES: dict[str, tuple[str, dict[object, str]]] = {
    "w1": (UNKNOWN, {ACKED: "expects_minority_ack", ERROR: "expects_refusal_across_partition"}),
    "w2": (ACKED, {ERROR: "overlooks_majority", UNKNOWN: "overlooks_majority"}),
    "w3": (UNKNOWN, {ACKED: "expects_minority_ack", ERROR: "overlooks_forwarding"}),
    "w4": (UNKNOWN, {ACKED: "expects_isolated_leader_ack", ERROR: "expects_instant_detection"}),
    "w5": (ERROR, {UNKNOWN: "overlooks_step_down", ACKED: "expects_isolated_leader_ack"}),
    "w6": (ACKED, {ERROR: "overlooks_new_election", UNKNOWN: "overlooks_new_election"}),
}
_REPLY = "what this client receives within a second: an ack, a refusal, or nothing"
_QUESTIONS = {
    name: Question(*write, ANSWERS, required=_REPLY) for name, write in _WRITES.items()
} | {
    "final": Question(
        "w6",
        {
            "w1": "expects_merge",
            "w2": "overlooks_later_commit",
            "w3": "expects_merge",
            "w4": "expects_uncommitted_write",
            "w5": "expects_refused_write",
        },
        ("w1", "w2", "w3", "w4", "w5", "w6"),
        required="the last write that a majority committed",
    ),
}

_quiz = questionnaire(
    "06a",
    kind="prediction",
    names=("outcomes",),
    hints=(
        "For each write, ask which server must accept it and how many others that server can reach.",
        "An ack needs three of five. A leader that has stepped down refuses a put. A follower keeps forwarding to an unreachable leader, so the put times out: unknown.",
        "n1 keeps forwarding Ann's puts to n3, and they time out. Once isolated, n3 soon steps down and then refuses puts. The other four elect a new leader.",
    ),
    questions=_QUESTIONS,
    wrong={
        "expects_minority_ack": "n1 and n2 are two of five. How many servers must store a write before it is acked?",
        "expects_refusal_across_partition": "A refusal is a reply. The partition silently drops the request to the leader, so which server would send one?",
        "overlooks_majority": "Bo is connected to the leader, which can reach n4 and n5. Is that a majority?",
        "overlooks_forwarding": "n1 forwards the put to the last leader it knew. What happened to Bo's put in Experiment 2?",
        "expects_isolated_leader_ack": "n3 is isolated. How many servers can store the put?",
        "expects_instant_detection": "n3 was isolated only a moment ago. How could it already know that it has lost its quorum?",
        "overlooks_step_down": "What does a leader do after two seconds without a quorum? What happened to Ann's second put in Experiment 1?",
        "overlooks_new_election": "Four servers have been connected for two seconds without n3. What have they done in that time?",
        "expects_merge": "Neither w1 nor w3 reached a leader. Is either in any log?",
        "expects_uncommitted_write": "w4 reached a leader that could not commit it. What happens to n3's log when the partition heals?",
        "expects_refused_write": "w5 was refused. Can that request have been stored?",
        "overlooks_later_commit": "w2 was committed. Was anything committed after it?",
    },
    takeaway="A simulation of five servers gave the same outcomes.",
)


def _check_outcomes(answers: object, _seeds: Iterable[int]) -> Verdict:
    """Verify the expected answers in a simulation, then grade the learner's."""
    simulated = _simulate()
    assert simulated == {key: question.right for key, question in _QUESTIONS.items()}, simulated
    return grade_quiz(
        answers, _QUESTIONS, "outcomes", "A simulation of five servers gave the same outcomes."
    )


@cache
def _simulate() -> Mapping[str, str]:
    outcomes: dict[str, str] = in_simulation(
        run_six_writes, seed=SIMULATION_SEED, servers=SERVERS_COUNT
    )
    return outcomes


check = replace(_quiz, check=_check_outcomes)


async def run_six_writes(cluster: BaseCluster, _seed: int = 0) -> dict[str, str]:
    """Run the scenario of 06a. Return each write's outcome and the final value."""
    scenario = await PartitionScenario.open(cluster)
    await cluster.move_leader(BUCKET, "n3")
    ann, bo, cy = [await scenario.connect(name) for name in ("n1", "n3", "n5")]
    outcomes = {}
    await cluster.partition(["n1", "n2"], ["n3", "n4", "n5"])
    outcomes["w1"] = await scenario.put(ann, "ann", b"w1")
    outcomes["w2"] = await scenario.put(bo, "bo", b"w2")
    await asyncio.sleep(2)
    outcomes["w3"] = await scenario.put(ann, "ann", b"w3")
    await cluster.partition(["n3"], ["n1", "n2", "n4", "n5"])
    outcomes["w4"] = await scenario.put(bo, "bo", b"w4")
    await asyncio.sleep(2)
    outcomes["w5"] = await scenario.put(bo, "bo", b"w5")
    outcomes["w6"] = await scenario.put(cy, "cy", b"w6")
    await cluster.heal()
    await asyncio.sleep(2)
    outcomes["final"] = (await scenario.read_log())[-1].value.decode()
    return outcomes


# Solutions, which `reveal` prints.

outcomes_predicted = solution(
    {
        "w1": "unknown",
        "w2": "acked",
        "w3": "unknown",
        "w4": "unknown",
        "w5": "error",
        "w6": "acked",
        "final": "w6",
    }
)
