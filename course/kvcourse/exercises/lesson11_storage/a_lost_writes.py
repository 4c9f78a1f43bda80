"""11a: predict which of eight faults can lose acknowledged writes."""

from collections.abc import Iterable

from msgspec.structs import replace

from kvcore.lab.authoring import Question, Rejected, Verdict, questionnaire, solution
from kvcourse.exercises.lesson11_storage.fault_cases import CASES, run_case

NONE, SOME = "none", "some"
_ANSWERS = (NONE, SOME)

LOSSES = {
    "R1, always, power cut": Question(NONE, {SOME: "expects_synced_write_lost"}, _ANSWERS),
    "R1, interval, kill -9": Question(NONE, {SOME: "treats_kill_as_power_loss"}, _ANSWERS),
    "R1, interval, power cut": Question(SOME, {NONE: "overlooks_unsynced_writes"}, _ANSWERS),
    "R3, always, power cut of all": Question(NONE, {SOME: "expects_synced_write_lost"}, _ANSWERS),
    "R3, interval, power cut of all": Question(SOME, {NONE: "trusts_unsynced_replicas"}, _ANSWERS),
    "R3, never, kill -9 of all": Question(NONE, {SOME: "treats_kill_as_power_loss"}, _ANSWERS),
    "R3, interval, power cut of the leader": Question(
        NONE, {SOME: "overlooks_surviving_replicas"}, _ANSWERS
    ),
    "R3, interval, partition and one power cut": Question(
        SOME, {NONE: "overlooks_lagging_follower"}, _ANSWERS
    ),
}

_QUIZ = questionnaire(
    "11a",
    kind="prediction",
    names=("lost",),
    hints=(
        "Where is each acked write: in which processes, page caches and disks? Which of those does the fault wipe?",
        "kill -9 wipes a process, and a power cut also wipes the page cache. With three replicas, ask whether the servers that lack the write can form a majority.",
        "The two kill cases and the two `always` cases are safe. Of the other four, only one leaves two servers with every write.",
    ),
    questions=LOSSES,
    wrong={
        "expects_synced_write_lost": "With `always`, what is on disk by the time the ack is sent? Can a power cut lose it?",
        "treats_kill_as_power_loss": "The process is gone. Does the page cache belong to the process or to the operating system?",
        "overlooks_unsynced_writes": "The last fsync may be two minutes old. Where are the later writes when the power fails?",
        "trusts_unsynced_replicas": "All three replicas hold the writes only in their page caches. How many of those survive?",
        "overlooks_surviving_replicas": "After its restart the old leader may lack writes. Which servers still have them, and can a server without them be elected?",
        "overlooks_lagging_follower": "One follower never had the writes, and the other has lost them. What can two of three servers do?",
    },
    required="whether this fault can lose an acked write",
    takeaway="Replication protects against independent failures; fsync protects against losing the page cache.",
    compare="In each case, count the servers that lack the write. It can be lost if they are a majority.",
)


def _check(answers: object, seeds: Iterable[int]) -> Verdict:
    """Grade the answers, and add the simulated result of the first wrong case."""
    try:
        return _QUIZ.check(answers, seeds)
    except Rejected as rejection:
        name = rejection.observed.partition(":")[0]
        if name in CASES and rejection.hint:
            result = run_case(name, next(iter(seeds)))
            rejection.observed += (
                f"; a simulation lost {result.lost} of {result.acked} acked writes"
            )
        raise


check = replace(_QUIZ, check=_check)


# Solutions, which `reveal` prints.

lost_by_counting = solution(
    {
        "R1, always, power cut": "none",
        "R1, interval, kill -9": "none",
        "R1, interval, power cut": "some",
        "R3, always, power cut of all": "none",
        "R3, interval, power cut of all": "some",
        "R3, never, kill -9 of all": "none",
        "R3, interval, power cut of the leader": "none",
        "R3, interval, partition and one power cut": "some",
    }
)
