"""Exercise 18b: name the cause of each difference between kvcore and nats-server."""

from kvcore.lab.authoring import Question, questionnaire, solution

TIMERS, SYNC, READ, RANDOMNESS, NONE = "timers", "sync", "read path", "randomness", "no difference"
_CAUSES = (TIMERS, SYNC, READ, RANDOMNESS, NONE)

CAUSES = {
    "failover takes several seconds": Question(
        TIMERS, {SYNC: "overlooks_election_timeout", RANDOMNESS: "blames_randomness", NONE: "misreads_comparison"}, _CAUSES
    ),
    "a killed server is still listed as online a second later": Question(
        TIMERS, {READ: "overlooks_failure_timeout", RANDOMNESS: "blames_randomness", NONE: "misreads_comparison"}, _CAUSES
    ),
    "a power cut of all servers loses recent puts": Question(
        SYNC, {TIMERS: "blames_timers_for_loss", NONE: "overlooks_sync_policy", RANDOMNESS: "blames_randomness"}, _CAUSES
    ),
    "killing all servers loses no acked put": Question(
        NONE, {SYNC: "treats_kill_as_power_loss", RANDOMNESS: "misreads_comparison"}, _CAUSES
    ),
    "a server without a quorum answers a get": Question(
        READ, {NONE: "overlooks_stale_read", TIMERS: "overlooks_read_policy", RANDOMNESS: "overlooks_read_policy"}, _CAUSES
    ),
    "the leader varies from run to run": Question(
        RANDOMNESS, {TIMERS: "overlooks_randomness", NONE: "overlooks_randomness"}, _CAUSES
    ),
    "a bucket has one replica by default": Question(
        NONE, {RANDOMNESS: "misreads_comparison", SYNC: "misreads_comparison", READ: "misreads_comparison"}, _CAUSES
    ),
    "a full bucket rejects a new key": Question(
        NONE, {RANDOMNESS: "misreads_comparison", TIMERS: "misreads_comparison"}, _CAUSES
    ),
}  # fmt: skip

check = questionnaire(
    "18b",
    kind="classification",
    names=("causes",),
    hints=(
        "For each line ask first: do both kinds of server do this, according to the experiments and `expectations()`?",
        "Three observations hold on both. For the others: is the server waiting for a timeout or for the disk? And which server answers a read?",
        "Both default to one replica, reject writes when full, and lose nothing in a kill. Two observations depend on timeouts, one on fsync, and one on which replica may serve reads.",
    ),
    questions=CAUSES,
    wrong={
        "overlooks_election_timeout": "The disk is not involved. What does a follower wait for before it campaigns?",
        "blames_randomness": "It happens every time, not now and then. Which setting would change it?",
        "misreads_comparison": "Find this topic in the table that `expectations()` returns. Do the servers differ?",
        "overlooks_failure_timeout": "A dead server cannot report its failure. How long must it be silent before its peers mark it offline?",
        "blames_timers_for_loss": "An interval determines how much is lost. But which operation has not happened yet?",
        "overlooks_sync_policy": "In `expectations()`, only a power cut loses writes. What does kvcore do before an ack that nats-server does not?",
        "treats_kill_as_power_loss": "The fsync policy matters in a power cut. Does a killed process take the operating system's page cache with it?",
        "overlooks_stale_read": "Experiment 3 read from a server without a quorum. Would kvcore have replied? See the table.",
        "overlooks_read_policy": "The partitioned server does this every time. What does kvcore's leader confirm before a get, and does nats-server?",
        "overlooks_randomness": "Run it twice on nats-server, and twice in the simulator with one seed. What differs?",
    },
    required="why kvcore differs here, if it does",
    takeaway="A repeatable difference comes from a setting or from a different guarantee.",
    compare="Each line is a row of the table: `expectations(why=True)` has its cause in one sentence.",
)  # fmt: skip


# Solutions, which `reveal` prints.

causes_by_the_table = solution(
    {
        "failover takes several seconds": "timers",
        "a killed server is still listed as online a second later": "timers",
        "a power cut of all servers loses recent puts": "sync",
        "killing all servers loses no acked put": "no difference",
        "a server without a quorum answers a get": "read path",
        "the leader varies from run to run": "randomness",
        "a bucket has one replica by default": "no difference",
        "a full bucket rejects a new key": "no difference",
    }
)
