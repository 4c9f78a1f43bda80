"""10d: say which server accepts each storage command or setting."""

from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.quiz import Question, questionnaire

NATS, KVCORE, NEITHER = "nats-server", "kvcore only", "neither"
_CHOICES = (NATS, KVCORE, NEITHER)

LINES = {
    "nats kv add b --storage memory": Question(NATS, {NEITHER: "overlooks_memory_storage", KVCORE: "overlooks_memory_storage"}, _CHOICES),
    "nats kv add b --storage rocksdb": Question(NEITHER, {NATS: "assumes_nats_has_rocksdb", KVCORE: "assumes_engine_in_protocol"}, _CHOICES),
    "jetstream { sync_interval: always }": Question(
        NATS, {KVCORE: "assumes_fixed_sync_interval", NEITHER: "assumes_fixed_sync_interval"}, _CHOICES
    ),
    "jetstream { sync_interval: never }": Question(
        NEITHER, {NATS: "treats_never_as_duration", KVCORE: "treats_never_as_duration"}, _CHOICES
    ),
    "jetstream { sync_interval: 30s }": Question(NATS, {KVCORE: "assumes_fixed_sync_interval", NEITHER: "assumes_fixed_sync_interval"}, _CHOICES),
    "jetstream { storage: rocksdb }": Question(NEITHER, {NATS: "assumes_nats_has_rocksdb", KVCORE: "assumes_engine_in_protocol"}, _CHOICES),
    "serve --engine rocksdb": Question(KVCORE, {NATS: "assumes_nats_has_rocksdb", NEITHER: "overlooks_kvcore_extension"}, _CHOICES),
}  # fmt: skip

check = questionnaire(
    "10d",
    kind="classification",
    names=("lines",),
    hints=(
        "You requested three storage types in Experiment 1. Which did the server reject?",
        "Does the line name an engine that NATS has? Is the interval a duration, or the one keyword that is also allowed?",
        "NATS accepts one storage type and two intervals. One server flag works only in kvcore. Both reject the other three lines.",
    ),
    questions=LINES,
    wrong={
        "assumes_nats_has_rocksdb": "NATS has two storage types. Which did the server accept in Experiment 1?",
        "assumes_engine_in_protocol": "kvcore has this engine, but can the NATS `storage` setting select it? See Experiment 1.",
        "overlooks_memory_storage": "Experiment 1 requested this storage type. What was the reply?",
        "assumes_fixed_sync_interval": "Two minutes is only the default. Which values does `sync_interval` accept?",
        "treats_never_as_duration": "Is `never` a duration? kvcore has such a policy for teaching, but where did you set it?",
        "overlooks_kvcore_extension": "You used this flag in the last experiment. Which server did you start?",
    },
    takeaway="NATS has no rocksdb storage, but its fsync interval is configurable.",
    compare="`nats-server -t -c FILE` validates a configuration without starting the server.",
)


# Solutions, which `reveal` prints.

lines_by_asking_the_servers = solution(
    {
        "nats kv add b --storage memory": "nats-server",
        "nats kv add b --storage rocksdb": "neither",
        "jetstream { sync_interval: always }": "nats-server",
        "jetstream { sync_interval: never }": "neither",
        "jetstream { sync_interval: 30s }": "nats-server",
        "jetstream { storage: rocksdb }": "neither",
        "serve --engine rocksdb": "kvcore only",
    }
)


# Wrong answers, which test the check.


lines_rocksdb_everywhere = wrong_answer(
    {
        line: "nats-server" if "rocksdb" in line else right
        for line, right in lines_by_asking_the_servers.items()
    },
    hint="assumes_nats_has_rocksdb",
)

lines_rocksdb_in_protocol = wrong_answer(
    {
        line: "kvcore only" if "rocksdb" in line else right
        for line, right in lines_by_asking_the_servers.items()
    },
    hint="assumes_engine_in_protocol",
)

lines_interval_is_fixed = wrong_answer(
    {
        line: "neither" if "sync_interval" in line else right
        for line, right in lines_by_asking_the_servers.items()
    },
    hint="assumes_fixed_sync_interval",
)
