"""07a: name the strongest consistency model that each of six histories satisfies."""

from kvcore.lab.authoring import Question, questionnaire, solution
from kvcourse.exercises.lesson07_reads.histories import (
    BOTH,
    LINEARIZABLE,
    MODELS,
    MONOTONIC,
    NONE,
    READ_YOUR_WRITES,
    PriceCall,
    classify_history,
)

HISTORIES = {
    "A": (
        PriceCall("ann", "put", 12, began=1, ended=4),
        PriceCall("bo", "get", 10, began=2, ended=6),
    ),
    "B": (
        PriceCall("ann", "put", 12, began=1, ended=2),
        PriceCall("ann", "get", 10, began=3, ended=4),
        PriceCall("ann", "get", 12, began=5, ended=6),
    ),
    "C": (
        PriceCall("ann", "put", 12, began=1, ended=2),
        PriceCall("bo", "get", 10, began=3, ended=4),
        PriceCall("bo", "get", 12, began=5, ended=6),
    ),
    "D": (
        PriceCall("ann", "put", 12, began=1, ended=2),
        PriceCall("bo", "get", 12, began=3, ended=4),
        PriceCall("bo", "get", 10, began=5, ended=6),
    ),
    "E": (
        PriceCall("ann", "put", 12, began=1, ended=6),
        PriceCall("bo", "get", 12, began=2, ended=3),
        PriceCall("cy", "get", 10, began=4, ended=5),
    ),
    "F": (
        PriceCall("ann", "put", 12, began=1),
        PriceCall("bo", "get", 10, began=2, ended=3),
        PriceCall("bo", "get", 12, began=5, ended=6),
    ),
}

_WRONG: dict[str, dict[object, str]] = {
    "A": {
        BOTH: "overlooks_overlap",
        MONOTONIC: "overlooks_overlap",
        READ_YOUR_WRITES: "overlooks_overlap",
    },
    "B": {
        LINEARIZABLE: "overlooks_missed_own_write",
        BOTH: "overlooks_missed_own_write",
        READ_YOUR_WRITES: "overlooks_missed_own_write",
        NONE: "denies_monotonic_reads",
    },
    "C": {
        LINEARIZABLE: "ignores_real_time_order",
        MONOTONIC: "mixes_client_sessions",
        READ_YOUR_WRITES: "mixes_client_sessions",
    },
    "D": {
        LINEARIZABLE: "overlooks_backward_read",
        BOTH: "overlooks_backward_read",
        MONOTONIC: "overlooks_backward_read",
        NONE: "denies_read_your_writes",
    },
    "E": {
        LINEARIZABLE: "overlooks_earlier_read",
        MONOTONIC: "mixes_client_sessions",
        READ_YOUR_WRITES: "mixes_client_sessions",
    },
    "F": {
        BOTH: "treats_timeout_as_failure",
        MONOTONIC: "treats_timeout_as_failure",
        READ_YOUR_WRITES: "treats_timeout_as_failure",
    },
}

check = questionnaire(
    "07a",
    kind="classification",
    names=("models",),
    hints=(
        "For each history, can you order the operations so that every get returns the latest put?",
        "An operation can take effect anywhere within its bar, so overlapping bars can go in either order. If no order works, check each client: did its reads go backward or miss its own put?",
        "Two histories are linearizable: one has overlapping bars, and one has a put with no reply. Two are inconsistent only across clients. In the other two, a single client sees an anomaly.",
    ),
    questions={
        key: Question(
            classify_history(calls),
            _WRONG[key],
            MODELS,
            required="the strongest consistency model that this history satisfies",
        )
        for key, calls in HISTORIES.items()
    },
    wrong={
        "overlooks_overlap": "The get finished after the put, but when did it begin? Find an instant in its bar when the price was 10.",
        "overlooks_missed_own_write": "Ann received the ack for 12. What did she read next?",
        "ignores_real_time_order": "Neither client sees an anomaly alone. But the put finished before Bo's first get began. Can that get be ordered first?",
        "mixes_client_sessions": "Consider each client separately. Does it ever read a price older than one it has already read or written?",
        "overlooks_backward_read": "Look at the order in which Bo saw the two prices.",
        "denies_monotonic_reads": "One guarantee is violated, but check the other: do Ann's reads ever go backward?",
        "denies_read_your_writes": "One guarantee is violated, but check the other: Bo wrote nothing, so can he miss his own write?",
        "overlooks_earlier_read": "The put overlaps both gets, but Bo read 12 before Cy's get began. When would the put have to take effect?",
        "treats_timeout_as_failure": "The put never got a reply. When can it take effect?",
    },
    takeaway="A history can look consistent to each client and still not be linearizable.",
)


# Solutions, which `reveal` prints.

models_by_exhaustive_search = solution(
    {
        "A": LINEARIZABLE,
        "B": MONOTONIC,
        "C": BOTH,
        "D": READ_YOUR_WRITES,
        "E": BOTH,
        "F": LINEARIZABLE,
    }
)
