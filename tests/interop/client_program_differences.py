"""The allowed differences in the output of the Go and Node.js client programs.

Every entry must be used. The programs mask timestamps and IDs themselves.
"""

from tests.support.cli_transcript import Difference

_ALWAYS: tuple[Difference, ...] = (
    Difference(
        r"",
        r'"_nats\.ver":"(?P<version>\d+\.\d+\.\d+)"',
        "kvcore reports the version whose client features it has",
    ),
    Difference(
        r"",
        r'"_nats\.level":"(?P<level>\d)"',
        "kvcore has the JetStream API of level 1: per-key TTL, no atomic batches or counters",
    ),
    Difference(
        r"AccountInfo",
        r'"consumers":(?P<consumers>\d+)',
        "nats-server counts the internal consumers that feed mirrors and sources",
    ),
)

GO_DIFFERENCES: tuple[Difference, ...] = _ALWAYS

NODE_DIFFERENCES: tuple[Difference, ...] = (
    *_ALWAYS,
    Difference(
        r"^consumers: consumers\.info$",
        r'"num_replicas":0,(?P<pause>(?:"pause_until":"1970-01-01T00:00:00.000Z",)?)"replay',
        "the client resumes with the time 0, which kvcore stores as unset",
    ),
    Difference(
        r"^consumers: consumers\.info$",
        r'"_nats\.req\.level":"(?P<level>[01])"',
        "a pause needs level 1, and nats-server counts a pause until 1970 as one",
    ),
)
