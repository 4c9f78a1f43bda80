"""The `nats consumer` commands to compare, and their allowed differences."""

from tests.support.cli_transcript import Difference, Run, Step

CLOCK = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d"
AGE = r"\d+(?:\.\d+)?(?:ms|µs|us|s)"

CONSUMER: tuple[Step, ...] = (
    Run("stream add ORD --subjects 'ord.>' --defaults"),
    Run("pub ord.1 one --jetstream"),
    Run("pub ord.2 two --jetstream"),
    Run("pub ord.3 three --jetstream"),
    Run("consumer add ORD pull --pull --defaults"),
    Run("consumer add ORD pull --pull --defaults"),
    Run("consumer next ORD pull --count 2 --ack"),
    Run("consumer next ORD pull --nak"),
    Run("consumer next ORD pull --term"),
    Run("consumer info ORD pull"),
    Run("consumer info ORD missing"),
    Run(
        "consumer add ORD push --target out --deliver all --ack all --deliver-group g "
        "--max-deliver 5 --wait 10s --backoff none --defaults"
    ),
    Run("consumer info ORD push"),
    Run("consumer add ORD none --target out2 --ack none --defaults"),
    Run("consumer ls ORD -n"),
    Run("consumer pause ORD missing 1h -f"),
    Run("consumer resume ORD pull -f"),
    Run("consumer rm ORD push -f"),
    Run("consumer rm ORD push -f"),
    Run("consumer ls ORD -n"),
)

CONSUMER_DIFFERENCES: tuple[Difference, ...] = (
    Difference(
        r"^(consumer (add|info)|stream add ORD)",
        rf"^Information for (?:Consumer \S+ > \S+|Stream \S+) created (?P<time>{CLOCK})$",
        "when it was created",
    ),
    Difference(r"^consumer next", r"^\[(?P<time>\d\d:\d\d:\d\d)\] ", "when it was delivered"),
    Difference(
        r"^consumer (add|info)",
        rf"Last (?:delivery|Ack): (?P<age>{AGE}) ago",
        "how long ago that was",
    ),
    Difference(r"^pub ord", r"^(?P<time>\d\d:\d\d:\d\d) ", "when it was published"),
    Difference(
        r"^(consumer (add|info)|stream add ORD)",
        r"Host Version: (?P<version>\d+\.\d+\.\d+)",
        "kvcore reports the version whose client features it has",
    ),
    Difference(
        r"^(consumer (add|info)|stream add ORD)",
        r"hosted at level (?P<level>\d)",
        "kvcore has the JetStream API of level 1: per-key TTL, no atomic batches or counters",
    ),
)
