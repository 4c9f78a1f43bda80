"""Wrong answers to exercise 04a."""

from tests.support.wrong_answers import WrongAnswer, wrong_answer


@wrong_answer(hint="treats_half_as_majority", part="tolerates")
def tolerates_half_the_servers(n):
    return n // 2


@wrong_answer(hint="one_survivor_suffices", part="tolerates")
def tolerates_assumes_one_survivor_suffices(n):
    return n - 1


@wrong_answer(hint="returns_quorum_size", part="tolerates")
def tolerates_returns_quorum_size(n):
    return n // 2 + 1


@wrong_answer(hint="rounds_half_up", part="tolerates")
def tolerates_half_rounded_up(n):
    return (n + 1) // 2


replicas_default = WrongAnswer(
    {"cache": 1, "one of four": 1, "two of five": 5},
    hint="relies_on_one_replica",
    part="replication_factor",
)
replicas_one_to_spare = WrongAnswer(
    {"cache": 1, "one of four": 2, "two of five": 5},
    hint="relies_on_two_replicas",
    part="replication_factor",
)
replicas_one_on_each = WrongAnswer(
    {"cache": 1, "one of four": 4, "two of five": 5},
    hint="needless_extra_replica",
    part="replication_factor",
)
replicas_three_for_two = WrongAnswer(
    {"cache": 1, "one of four": 3, "two of five": 3},
    hint="too_few_replicas",
    part="replication_factor",
)
replicas_three_of_everything = WrongAnswer(
    {"cache": 3, "one of four": 3, "two of five": 5},
    hint="replicates_cache",
    part="replication_factor",
)
