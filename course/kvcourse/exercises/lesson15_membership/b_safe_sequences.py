"""15b: classify five maintenance sequences. `tests/lessons/test_membership.py` runs each one."""

from kvcore.lab.authoring import Question, questionnaire, solution

CHOICES = ("available", "waits", "needs recovery")

check = questionnaire(
    "15b",
    kind="classification",
    names=("end_states",),
    hints=(
        "At the end of each sequence, which servers are voters of the bucket, and which of them still have their data?",
        "Count the voters that have their data. If a majority of them is up, the bucket is available. If a majority exists but is not up, it waits. Otherwise it needs recovery.",
        "A wiped server counts again once it has caught up, which takes a leader. An added server doesn't count until a replica moves to it. A snapshot catches up any follower.",
    ),
    questions={
        "1 rolling wipe": Question(
            "available", {"needs recovery": "overlooks_catch_up"}, CHOICES, "overlooks_catch_up"
        ),
        "2 two wipes": Question(
            "needs recovery", {"available": "counts_empty_voters"}, CHOICES, "counts_empty_voters"
        ),
        "3 spare server": Question(
            "waits",
            {"available": "counts_spare_server", "needs recovery": "confuses_crash_with_wipe"},
            CHOICES,
        ),
        "4 long absence": Question(
            "available", {"waits": "overlooks_snapshot"}, CHOICES, "overlooks_snapshot"
        ),
        "5 two servers": Question(
            "needs recovery",
            {"available": "expects_majority_of_one"},
            CHOICES,
            "counts_empty_voters",
        ),
    },
    wrong={
        "overlooks_catch_up": "Every original disk is gone. But how many servers had the data at each moment?",
        "counts_empty_voters": "n1 has every write, but can the others know that? In Experiment 2, what did the empty server need before it could vote?",
        "counts_spare_server": "Two servers are running. In Experiment 3, what did n4 hold before n3 was removed?",
        "confuses_crash_with_wipe": "n2 has only crashed. What is on its disk when it returns?",
        "overlooks_snapshot": "The entries that n3 missed are gone. What did the leader send in Experiment 1?",
        "expects_majority_of_one": "After the removal there are two voters. How many does an election need, and how many still have their data?",
    },
    required="the state of the bucket at the end of this sequence",
    takeaway="What counts is a majority of voters that still have their data.",
)


# Solutions, which `reveal` prints.

end_states_by_counting = solution(
    {
        "1 rolling wipe": "available",
        "2 two wipes": "needs recovery",
        "3 spare server": "waits",
        "4 long absence": "available",
        "5 two servers": "needs recovery",
    }
)
