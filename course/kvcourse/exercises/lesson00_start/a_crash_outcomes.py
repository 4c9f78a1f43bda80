"""Exercise 00a: classify state as kept, lost or unknown after a server crash."""

from kvcore.lab.authoring import Question, questionnaire, solution

_OUTCOMES = ("kept", "lost", "unknown")

check = questionnaire(
    "00a",
    kind="classification",
    names=("after_crash",),
    hints=(
        "Where was each item when the server crashed: on a disk, in its memory, or in flight?",
        "A disk survives a crash, but a process's memory and connections don't. What does a client know about a request that got no reply?",
        "An ack means that the value is on disk. A put without a reply may have been stored, as in Experiment 2, or may never have arrived.",
    ),
    questions={
        "a put that was acked": Question(
            "kept",
            {"lost": "overlooks_disk", "unknown": "distrusts_ack"},
            _OUTCOMES,
            required="what a get finds after the restart",
        ),
        "a put that timed out": Question(
            "unknown",
            {"kept": "assumes_arrival", "lost": "treats_timeout_as_failure"},
            _OUTCOMES,
            required="what the client can conclude from the timeout alone",
        ),
        "the server's connections": Question(
            "lost",
            {"kept": "overlooks_reconnect", "unknown": "overlooks_reconnect"},
            _OUTCOMES,
            required="what happens to the sockets of a process that ends",
        ),
    },
    wrong={
        "overlooks_disk": "In Experiment 3, every server lost its power after the ack. What did get return afterward?",
        "distrusts_ack": "What must the servers have done before the leader sends an ack?",
        "assumes_arrival": "That happened in Experiment 2. What would the client have seen if its request had never reached the leader?",
        "treats_timeout_as_failure": "The put in Experiment 2 timed out. What did get return after the restart?",
        "overlooks_reconnect": "Your client kept working after a crash, but nats-py reconnects on its own. Can a connection outlive the process at its other end?",
    },
    takeaway="A crash loses memory and connections but not the disk. After a timeout, the outcome is unknown.",
)


# Solutions, which `reveal` prints.

after_crash_by_location = solution(
    {
        "a put that was acked": "kept",
        "a put that timed out": "unknown",
        "the server's connections": "lost",
    }
)
