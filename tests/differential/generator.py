"""Generate a random script of KV operations from a seed.

Uniform randomness rarely reaches edge cases, so the generator is biased: a few overlapping keys,
revisions near the latest, value sizes within a byte of the limit, and filters that match
substrings. `test_differential.py` fails if an expected outcome is never reached.
"""

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any

from tests.differential import expiring
from tests.differential.script import Latest, Op, Script, Seq, Subject

KEYS = ("a", "b", "a.b", "ab", "a.b.c")
PATTERNS = (">", ">", "a", "*", "a.*", "a.>", "zz", "*.b")
FILTERS = (None, None, ["a"], ["b"], ["a.b"], ["."], ["zz"], ["zz", "b"], [""], [])
OPS = 26  # average number of operations per script
CONSUMERS = ("one", "one", "two")
PURGES = {"purge", "publish", "purge_stream", "purge_deletes"}
# Each script has one focus, whose operations are four times as likely. `buckets` is unbiased.
FOCUS_OPERATIONS: dict[str, tuple[str, ...]] = {
    "buckets": (),
    "writes": ("put", "create", "update", "delete", "purge"),
    "reads": ("get", "get_revision", "history", "keys", "get_msg", "last_msg"),
    "watches": ("watch", "listen", "stop"),
    "consumers": ("consumer", "consumer_info", "pull", "ack", "delete_consumer"),
    "edits": ("edit", "status"),
    "publishes": ("publish",),
    "removals": ("purge_stream", "delete_msg", "purge_deletes", "stream_info"),
}

Maker = Callable[["Generator"], Op]
WEIGHTS: dict[str, int] = {}
MAKERS: dict[str, Maker] = {}


def op(weight: int) -> Callable[[Maker], Maker]:
    def keep(maker: Maker) -> Maker:
        MAKERS[maker.__name__] = maker
        WEIGHTS[maker.__name__] = weight
        return maker

    return keep


class Generator:
    """The random state used to generate one script."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.focus = self.pick(list(FOCUS_OPERATIONS))
        self.config = self.make_config()
        self.number = 0
        self.lasts_filters: dict[str, object] = {}  # for the last_per_subject consumer

    def pick(self, choices: Sequence[Any]) -> Any:
        return self.random.choice(choices)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def key(self) -> str:
        return self.random.choices(KEYS, (6, 3, 3, 1, 1))[0]

    def value(self) -> bytes:
        self.number += 1
        size = self.config.get("max_value_size")
        if size and self.chance(0.3):
            return b"x" * max(0, size + self.pick((-1, 0, 0, 1)))
        return self.pick((b"", b"%d" % self.number, b"%d" % self.number, b"v" * 40))

    def revision(self, key: str) -> object:
        """Pick a revision: usually the latest, else stale, future, zero or another key's."""
        return self.random.choices(
            (
                *(Latest(key), Latest(key, 1), Latest(self.key()), Latest(key, 2)),
                *(Seq(), Seq(1), Seq(50), Seq(-2), 0),
            ),
            (10, 3, 3, 1, 2, 1, 1, 1, 2),
        )[0]

    def make_config(self) -> dict[str, object]:
        chance, pick = self.chance, self.pick
        config: dict[str, object] = {"history": pick((1, 1, 2, 3, 5))}
        if chance(0.4):
            config["direct"] = True
        if chance(0.3):
            config["storage"] = "memory"
        if chance(0.25):
            config["max_value_size"] = pick((1, 8, 30, 60))
        if chance(0.25):
            config["max_bytes"] = pick((100, 150, 250, 400))
        if chance(0.2):
            config["ttl"] = pick((3600, 60))
        if chance(0.25):
            config["limit_marker_ttl"] = pick((60, 3600))
        if chance(0.15):
            config["republish"] = pick(("all", "headers"))
        if chance(0.1):
            config["description"] = "words"
        if chance(0.3):
            config["stream"] = {
                "allow_rollup_hdrs": chance(0.8),
                "allow_msg_ttl": chance(0.8),
                "discard": pick(("old", "new")),
                "max_msgs": pick((-1, -1, 2, 4, 8)),
                **pick(({}, {}, {}, {"deny_purge": True, "allow_rollup_hdrs": False})),
                **pick(({}, {}, {}, {"deny_delete": True})),
                **pick(({}, {}, {}, {"discard": "new", "discard_new_per_subject": True})),
                **pick(({}, {}, {}, {"first_seq": 10})),
            }
        return config

    def script(self, seed: int) -> Script:
        kinds = list(WEIGHTS)
        often = FOCUS_OPERATIONS[self.focus]
        weights = [WEIGHTS[kind] * (4 if kind in often else 1) for kind in kinds]
        ops = [Op("put", {"key": self.key(), "value": self.value()})] * self.chance(0.8)
        if self.focus == "consumers":
            ops += [Op("consumer", {"name": "one", "config": {}})] * self.chance(0.6)
        for kind in self.random.choices(kinds, weights, k=OPS + self.random.randint(-6, 6)):
            ops.append(MAKERS[kind](self))
        if any(op.kind in PURGES for op in ops):
            ops = [_without_nak(op) for op in ops]
        return Script(seed, self.config, tuple(ops))


def _without_nak(op: Op) -> Op:
    """Replace NAK with TERM: a purge drops nats-server's redeliveries (docs/differences.md)."""
    return Op("ack", {**op.args, "how": "+TERM"}) if op.args.get("how") == "-NAK" else op


def generate(seed: int) -> Script:
    """Return the script for a seed."""
    if expiring.is_expiring(seed):
        return expiring.generate(seed)
    return Generator(seed).script(seed)


@op(14)
def put(g: Generator) -> Op:
    """Generate a put, or for every fifth value a burst of concurrent puts."""
    key, value = g.key(), g.value()
    if g.number % 5 == 4:
        return Op("burst", {"key": key, "count": (2, 3, 8)[g.number % 3]})
    return Op("put", {"key": key, "value": value})


@op(7)
def create(g: Generator) -> Op:
    ttl = g.pick((None, None, None, 3600, 1000, 0, -1))
    return Op("create", {"key": g.key(), "value": g.value(), "ttl": ttl})


@op(10)
def update(g: Generator) -> Op:
    key = g.key()
    return Op("update", {"key": key, "value": g.value(), "last": g.revision(key)})


@op(6)
def delete(g: Generator) -> Op:
    key = g.key()
    return Op("delete", {"key": key, "last": g.pick((None, None, g.revision(key)))})


@op(4)
def purge(g: Generator) -> Op:
    return Op("purge", {"key": g.key(), "ttl": g.pick((None, None, 3600, 0))})


@op(8)
def get(g: Generator) -> Op:
    return Op("get", {"key": g.key()})


@op(7)
def get_revision(g: Generator) -> Op:
    key = g.key()
    return Op("get_revision", {"key": key, "revision": g.revision(key)})


@op(5)
def history(g: Generator) -> Op:
    return Op("history", {"key": g.pick((g.key(), g.key(), *PATTERNS))})


@op(5)
def keys(g: Generator) -> Op:
    return Op("keys", {"filters": g.pick(FILTERS)})


@op(1)
def purge_deletes(g: Generator) -> Op:
    return Op("purge_deletes", {"olderthan": g.pick((-1, -1, 1800))})


@op(3)
def status(_: Generator) -> Op:
    return Op("status")


@op(1)
def bind(_: Generator) -> Op:
    return Op("bind")


@op(1)
def make(g: Generator) -> Op:
    changed: Mapping[str, object] = g.pick(
        (
            *(g.config, g.config, {**g.config, "history": 4}, {**g.config, "description": "new"}),
            *({"history": 65}, {"replicas": 3}, {**g.config, "ttl": 0.01}),
            {**g.config, "limit_marker_ttl": 0.5},
        )
    )
    return Op("make", {"config": changed})


@op(4)
def edit(g: Generator) -> Op:
    if g.focus != "edits" and g.chance(0.7):
        return status(g)
    changes = [
        *({"max_msgs_per_subject": count} for count in (1, 2, 4, 8)),
        *({"max_msg_size": size} for size in (-1, 2, 30)),
        *({"max_bytes": size} for size in (-1, 60, 120, 200, 1000)),
        *({"max_msgs": count} for count in (-1, 1, 2, 4)),
        *({"max_age": seconds} for seconds in (0, 3600, 0.01)),
        *({"discard": policy} for policy in ("old", "new")),
        *({"allow_direct": is_on} for is_on in (True, False)),
        *({"discard_new_per_subject": is_on} for is_on in (True, False)),
        *({"deny_delete": False}, {"deny_purge": True}),
        {"deny_purge": True, "allow_rollup_hdrs": False},
        {"allow_rollup_hdrs": g.pick((True, False))},
        {"allow_msg_ttl": False},
        {"storage": g.pick(("file", "memory"))},
        {"retention": g.pick(("limits", "workqueue"))},
        {"num_replicas": g.pick((1, 3))},
        {"duplicate_window": g.pick((0.01, 30, 200))},
        {"subject_delete_marker_ttl": g.pick((None, 30, 0.5))},
        {"description": g.pick(("", "other"))},
        {"metadata": {"who": "a script"}},
        {"republish": g.pick((None, "all"))},
        {"compression": g.pick(("s2", "none"))},
        {"max_consumers": g.pick((-1, 1))},
        {"subjects": g.pick(([">"], ["a", "a.>"], ["a.>", "a.b"]))},
        *([{"sealed": True}] * g.chance(0.3)),
    ]
    return Op("edit", {"changes": g.pick(changes)})


@op(1)
def delete_bucket(g: Generator) -> Op:
    return Op("delete_bucket") if g.chance(0.25) else status(g)


@op(9)
def publish(g: Generator) -> Op:
    key = g.key()
    headers: dict[str, object] = g.pick(
        (
            *({"Nats-Msg-Id": g.pick(("m1", "m2", "m3"))} for _ in range(3)),
            {"Nats-Expected-Last-Sequence": g.pick((Seq(), Seq(), Seq(-1), 0))},
            {"Nats-Expected-Last-Subject-Sequence": g.revision(key)},
            {"Nats-Expected-Last-Subject-Sequence": g.pick(("x", "-1"))},
            {"Nats-Expected-Last-Msg-Id": g.pick(("m1", "m2", "none"))},
            {"Nats-Expected-Stream": g.pick(("KV_other", "KV_more"))},
            {"Nats-Rollup": g.pick(("sub", "sub", "all", "some"))},
            {"Nats-TTL": g.pick(("3600", "1h", "never", "0", "-1", "x", "500ms"))},
            {"KV-Operation": g.pick(("DEL", "PURGE", "PUT"))},
            {"Own": "words"},
            {"Nats-Msg-Id": "m1", "Nats-Expected-Last-Sequence": Seq()},
            {"Nats-Rollup": "sub", "Nats-Expected-Last-Subject-Sequence": g.revision(key)},
        )
    )
    return Op("publish", {"key": key, "value": g.value(), "headers": headers})


@op(3)
def stream_info(g: Generator) -> Op:
    subject = g.pick((None, ">", Subject(g.key()), Subject(g.pick(PATTERNS)), "zz"))
    return Op("stream_info", {"subject": subject})


@op(4)
def purge_stream(g: Generator) -> Op:
    subject = g.pick((None, Subject(g.key()), Subject(g.key()), Subject(g.pick(PATTERNS))))
    seq = g.pick((None, None, g.revision(g.key()), Seq(-1), Seq(3)))
    keep = g.pick((None, None, 1, 2))
    if seq is None and keep is None and subject is None and g.chance(0.6):
        keep = 3
    return Op("purge_stream", {"seq": seq, "subject": subject, "keep": keep})


@op(4)
def delete_msg(g: Generator) -> Op:
    return Op("delete_msg", {"seq": g.pick((Seq(), Seq(-1), Seq(-2), g.revision(g.key())))})


@op(4)
def get_msg(g: Generator) -> Op:
    args = {"direct": g.chance(0.5), "seq": g.revision(g.key()), "subject": None, "next": False}
    if g.chance(0.4):
        args |= {"subject": Subject(g.pick((g.key(), g.pick(PATTERNS)))), "next": True}
        args["seq"] = g.pick((Seq(-3), Seq(-1), Seq(), Seq(1), 1))
    return Op("get_msg", args)


@op(2)
def last_msg(g: Generator) -> Op:
    subject = Subject(g.pick((g.key(), g.pick(PATTERNS))))
    return Op("last_msg", {"subject": subject, "direct": g.chance(0.5)})


@op(5)
def watch(g: Generator) -> Op:
    options = {
        name: True
        for name in ("include_history", "ignore_deletes", "meta_only", "headers_only")
        if g.chance(0.3)
    }
    return Op("watch", {"pattern": g.pick(PATTERNS), "options": options})


@op(3)
def listen(g: Generator) -> Op:
    policy, start = g.pick(
        (
            *(("all", 0), ("last", 0), ("new", 0), ("last_per_subject", 0)),
            *(("by_start_sequence", Seq(-2)), ("by_start_sequence", Seq(1))),
            *(("by_start_sequence", g.revision(g.key())), ("all", 3)),
        )
    )
    args = {"pattern": g.pick(PATTERNS), "policy": policy, "start": start}
    return Op("listen", {**args, "headers_only": g.chance(0.25)})


@op(5)
def stop(_: Generator) -> Op:
    return Op("stop")


@op(3)
def consumer(g: Generator) -> Op:
    """Generate a consumer configuration that avoids known nats-server quirks.

    Consumer `two` always has filters: nats-server stops delivering if an update removes them, or if
    an unfiltered consumer starts at a deleted last message. The filters stay fixed for
    `last_per_subject`. See docs/differences.md.
    """
    config: dict[str, object] = g.pick(
        (
            *({}, {}, {"ack_policy": "none"}, {"ack_policy": "all"}),
            *({"deliver_policy": "last_per_subject"}, {"deliver_policy": "last"}),
            *({"max_deliver": 2}, {"max_ack_pending": 50}, {"headers_only": True}),
            {
                "deliver_policy": "by_start_sequence",
                "opt_start_seq": g.pick((1, Seq(-2), Seq(), Seq(1))),
            },
        )
    )
    name = g.pick(CONSUMERS)
    if name == "one" and config.get("deliver_policy") == "last":
        config = {}
    if name == "two":
        filters = g.pick((["a", "b"], ["a", "*"], ["a.>"], None))
        filter_config = {"filter_subjects": filters} if filters else {"filter_subject": g.key()}
        if config.get("deliver_policy") == "last_per_subject":
            filter_config = g.lasts_filters = g.lasts_filters or filter_config
        config |= filter_config
    return Op("consumer", {"name": name, "config": config})


@op(2)
def consumer_info(g: Generator) -> Op:
    return Op("consumer_info", {"name": g.pick(CONSUMERS)})


@op(4)
def pull(g: Generator) -> Op:
    return Op("pull", {"name": g.pick(CONSUMERS), "batch": g.pick((1, 1, 2, 5))})


@op(4)
def ack(g: Generator) -> Op:
    how = g.pick(("+ACK", "+ACK", "-NAK", "+TERM", "+WPI"))
    return Op("ack", {"at": g.pick((0, -1, 1)), "how": how})


@op(1)
def delete_consumer(g: Generator) -> Op:
    return Op("delete_consumer", {"name": g.pick(CONSUMERS)})
