"""Exercise 15e: choose and justify five settings of the configuration bucket."""

from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.quiz import Question, questionnaire

LEADER, ANY = "leader", "any replica"
ALWAYS, PERIODIC = "always", "2 minutes"

check = questionnaire(
    "15e",
    kind="classification",
    names=("record",),
    hints=(
        "Which exercise or lesson put each reason to the test?",
        "Half of the reasons are true of some other bucket. This one is written a few times a day, and must be right on the worst day of the year.",
        "Exercise (a) needs a key's history. age() in (b) needs reads that are never stale. The other three are about a server failure, a power cut and a full bucket.",
    ),
    questions={
        "replicas": Question(
            3,
            {1: "relies_on_one_replica", 2: "relies_on_two_replicas"},
            (1, 2, 3),
            required="a majority",
        ),
        "sync": Question(
            ALWAYS,
            {PERIODIC: "trusts_unsynced_replicas"},
            (ALWAYS, PERIODIC),
            required="acked writes are durable",
        ),
        "reads": Question(
            LEADER,
            {ANY: "assumes_bounded_staleness"},
            (LEADER, ANY),
            required="an accurate age",
        ),
        "history": Question(64, {1: "history_too_short"}, (1, 64), required="what (a) needs"),
        "discard": Question(
            "new", {"old": "discards_old"}, ("new", "old"), required="no silent loss"
        ),
    },
    wrong={
        "relies_on_one_replica": "The services keep running, but cannot be updated. With that server down, how does a rollback reach them?",
        "relies_on_two_replicas": "Two replicas: how many are a majority, and how many may fail then?",
        "trusts_unsynced_replicas": "One cable feeds the rack, and all three lose power a second after the ack. Which release do they come back with?",
        "assumes_bounded_staleness": "The revision check keeps a service from reverting. Does it reveal how stale a partitioned server's reply is?",
        "history_too_short": "Your ack was lost, and a rival published on top of your release. Where do you look for it?",
        "discards_old": "With discard old, whose entry is removed when the bucket is full? Think of the team that wrote its setting once, years ago.",
    },
    takeaway="On nats-server, the fsync policy is a server setting, sync_interval.",
)


# Solutions, which `reveal` prints.

record_for_the_worst_day = solution(
    {
        "replicas": 3,
        "sync": "always",
        "reads": "leader",
        "history": 64,
        "discard": "new",
    }
)


# Wrong answers, which test the check.


record_cheapest = wrong_answer(
    {
        "replicas": 1,
        "sync": "2 minutes",
        "reads": "any replica",
        "history": 1,
        "discard": "old",
    },
    hint="relies_on_one_replica",
)
record_two_are_enough = wrong_answer(
    record_for_the_worst_day | {"replicas": 2}, hint="relies_on_two_replicas"
)
record_fast = wrong_answer(
    record_for_the_worst_day | {"sync": "2 minutes"}, hint="trusts_unsynced_replicas"
)
