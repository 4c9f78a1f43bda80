"""07b: choose the cheapest sufficient read mode for four use cases."""

from kvcore.lab.authoring import Question, questionnaire, solution

ANY = "any replica"
MIN_REVISION = "any replica, minimum revision"
READ_INDEX = "leader, ReadIndex"
MODES = (ANY, MIN_REVISION, READ_INDEX)
_REQUIRED = "the cheapest sufficient read mode"

check = questionnaire(
    "07b",
    kind="classification",
    names=("read_modes",),
    hints=(
        "For each use case, what goes wrong if the read is one second stale?",
        "If staleness costs at most a retry, use any replica. If a client must see its own write, track the revision. If it must see other clients' writes, it needs a linearizable read.",
        "Any replica suits two cases: the one that must work during a partition, and the one where the server checks the revision anyway.",
    ),
    questions={
        "display": Question(
            ANY,
            {READ_INDEX: "needlessly_requires_quorum", MIN_REVISION: "assumes_own_write"},
            MODES,
            required=_REQUIRED,
        ),
        "settings": Question(
            MIN_REVISION,
            {ANY: "allows_missed_own_write", READ_INDEX: "needlessly_linearizable"},
            MODES,
            required=_REQUIRED,
        ),
        "counter": Question(
            ANY,
            {READ_INDEX: "overlooks_compare_and_set", MIN_REVISION: "overlooks_compare_and_set"},
            MODES,
            required=_REQUIRED,
        ),
        "recall": Question(
            READ_INDEX,
            {ANY: "assumes_bounded_staleness", MIN_REVISION: "overlooks_other_writers"},
            MODES,
            required=_REQUIRED,
        ),
    },
    wrong={
        "needlessly_requires_quorum": "The branch is partitioned from the majority. What does this read mode return there?",
        "assumes_own_write": "The display never writes. Which revision would it wait for?",
        "allows_missed_own_write": "She saves, the page reloads, and a lagging replica answers. What does she see?",
        "needlessly_linearizable": "That works, but costs four messages per page. Must every client see the new settings immediately, or only the one whose revision you know?",
        "overlooks_compare_and_set": "Suppose the read is stale. How does the server respond to the `update`, and what does the client do next?",
        "assumes_bounded_staleness": "A partitioned replica stays stale until the partition heals. What does the checkout sell in the meantime?",
        "overlooks_other_writers": "Another client wrote the recall. Which revision would the checkout wait for?",
    },
    takeaway="Only the recall needs a linearizable read and its four messages between servers.",
)


# Solutions, which `reveal` prints.

read_modes_by_cost_of_staleness = solution(
    {
        "display": ANY,
        "settings": MIN_REVISION,
        "counter": ANY,
        "recall": READ_INDEX,
    }
)
