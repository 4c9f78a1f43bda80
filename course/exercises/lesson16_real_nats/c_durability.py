"""Exercise 16c: predict which failures an acknowledged put survives."""

from kvcore.lab.answers import solution, wrong_answer
from kvcore.lab.quiz import Question, questionnaire

SAFE, LOST = "safe", "lost"
_OUTCOMES = (SAFE, LOST)

FAILURES = {
    "docker kill of all three": Question(SAFE, {LOST: "treats_kill_as_power_loss"}, _OUTCOMES),
    "power cut of the one machine that all three run on": Question(
        LOST, {SAFE: "overlooks_shared_machine"}, _OUTCOMES
    ),
    "power cut of one of three machines, nothing else wrong": Question(
        SAFE, {LOST: "overlooks_surviving_replicas"}, _OUTCOMES
    ),
    "power cut of all three machines": Question(
        LOST, {SAFE: "trusts_unsynced_replicas"}, _OUTCOMES
    ),
    "the same, sync_interval: always": Question(
        SAFE, {LOST: "expects_synced_write_lost"}, _OUTCOMES
    ),
    "docker rm -f of all three, data in volumes": Question(
        SAFE, {LOST: "expects_volume_lost"}, _OUTCOMES
    ),
    "docker rm -f of all three, data in the containers": Question(
        LOST, {SAFE: "trusts_container_layer"}, _OUTCOMES
    ),
    "a kernel panic of the one machine that all three run on": Question(
        LOST, {SAFE: "overlooks_kernel_crash"}, _OUTCOMES
    ),
}

check = questionnaire(
    "16c",
    kind="prediction",
    names=("failures",),
    hints=(
        "Where is the put stored ten seconds after the ack? Which of those places does the failure destroy?",
        "It is in the page cache, and may not be on disk unless the interval is `always`. The page cache survives a process crash, but not an operating system crash.",
        "For each failure, ask how many operating systems go down and whether files are deleted. The put is safe in four cases.",
    ),
    questions=FAILURES,
    wrong={
        "treats_kill_as_power_loss": "That is SIGKILL, as in Experiment 5. To whom does the page cache belong?",
        "overlooks_shared_machine": "There are three replicas, but how many independent page caches?",
        "overlooks_surviving_replicas": "Two page caches are left, and they are a majority. Who has the put?",
        "trusts_unsynced_replicas": "All three page caches are lost. Which disk is certain to have the put?",
        "expects_synced_write_lost": "What had a majority of the servers done before the ack was sent?",
        "expects_volume_lost": "The containers are removed. Who owns the volume's files and their page cache?",
        "trusts_container_layer": "The power stays on, but what happens to a container's writable layer when it is removed?",
        "overlooks_kernel_crash": "The power stays on, but does the page cache survive a kernel panic?",
    },
    takeaway="Unsynced writes survive a process crash, but not an operating system crash.",
    compare="For each failure, count the disks and page caches that still hold the put.",
)


# Solutions, which `reveal` prints.

failures_by_surviving_storage = solution(
    {
        "docker kill of all three": "safe",
        "power cut of the one machine that all three run on": "lost",
        "power cut of one of three machines, nothing else wrong": "safe",
        "power cut of all three machines": "lost",
        "the same, sync_interval: always": "safe",
        "docker rm -f of all three, data in volumes": "safe",
        "docker rm -f of all three, data in the containers": "lost",
        "a kernel panic of the one machine that all three run on": "lost",
    }
)


# Wrong answers, which test the check.


failures_replicas_are_enough = wrong_answer(
    {
        failure: "safe" if "container" not in failure else outcome
        for failure, outcome in failures_by_surviving_storage.items()
    },
    hint="overlooks_shared_machine",
)

failures_kill_is_a_power_cut = wrong_answer(
    {
        failure: "lost" if "docker" in failure else outcome
        for failure, outcome in failures_by_surviving_storage.items()
    },
    hint="treats_kill_as_power_loss",
)

failures_only_power_cuts_lose_data = wrong_answer(
    {
        failure: outcome if "power cut" in failure or "always" in failure else "safe"
        for failure, outcome in failures_by_surviving_storage.items()
    },
    hint="trusts_container_layer",
)
