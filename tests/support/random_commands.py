"""Seeded random commands of every kind that a stream's leader could propose.

    commands = RandomCommands(Random(7))
    config = commands.config()                 # the initial configuration
    command = commands.next(stream)            # `stream` has applied all earlier commands

Half of the commands are rejected, some by each rule. Configurations change in between, by updates
that the meta group would allow.
"""

import json
from random import Random

from kvcore.jetstream.commands import (
    Acked,
    Copy,
    CreateConsumer,
    DeleteConsumer,
    DeleteMessage,
    Expire,
    PauseConsumer,
    Publish,
    Purge,
    SetDate,
    StreamCommand,
    UpdateConfig,
)
from kvcore.jetstream.errors import ApiError, ConfigError
from kvcore.jetstream.stream import config_rules
from kvcore.jetstream.stream.config import StreamConfig, from_document
from kvcore.jetstream.stream.consumer_state import encode_ack, encode_delivery, encode_exhausted
from kvcore.jetstream.stream.stream import Stream
from kvcore.limits import SECOND_NS
from tests.support.stream_harness import START, header_block

SUBJECTS = ("s.a", "s.b", "s.c", "s.a.b", "s.d.e", "s.*", "s.\udcff")
CONSUMERS = ("x", "y", "z")
SOURCES = (
    {"name": "O"},
    {"name": "P", "filter_subject": "p.a"},
    {"name": "Q", "subject_transforms": [{"src": "q.*", "dest": "s.$1"}]},
)
# Possible values of each configuration field, starting with the usual one.
FIELDS: dict[str, tuple[object, ...]] = {
    "retention": ("limits", "interest", "workqueue"),
    "discard": ("old", "new"),
    "max_msgs": (-1, 3, 6, 12),
    "max_bytes": (-1, 200, 600),
    "max_age": (0, 2 * SECOND_NS, 5 * SECOND_NS, 20 * SECOND_NS),
    "max_msgs_per_subject": (-1, 1, 2, 5),
    "max_msg_size": (-1, 60),
    "duplicate_window": (0, SECOND_NS, 2 * SECOND_NS),
    "first_seq": (0, 7),
    "allow_msg_ttl": (False, True),
    "allow_rollup_hdrs": (True, False),
    "discard_new_per_subject": (False, True),
    "subject_delete_marker_ttl": (0, 2 * SECOND_NS, 70 * SECOND_NS),
    "max_consumers": (-1, 2),
    "consumer_limits": ({}, {"max_ack_pending": 5}, {"inactive_threshold": SECOND_NS}),
    "subject_transform": (None, {"src": "s.*", "dest": "t.$1"}, {"src": ">", "dest": "u.>"}),
    "republish": (None, {"src": ">", "dest": "r.>"}),
    "sources": ((), SOURCES[:2], SOURCES[1:]),
    "mirror": (None, {"name": "O"}),
}
HEADERS = {
    "Nats-Msg-Id": tuple(map(str, range(12))),
    "Nats-TTL": ("1", "3s", "never", "10", "0", "x", "1m"),
    "Nats-Rollup": ("sub", "all"),
    "Nats-Expected-Last-Subject-Sequence": ("0", "3"),
    "KV-Operation": ("PURGE", "DEL"),
}


class RandomCommands:
    """A command generator. Time mostly advances, but may step back, and the date may jump."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._now = START
        self._date_ahead = 0

    def config(self, before: StreamConfig | None = None) -> StreamConfig:
        """Return a valid configuration for a new stream, or a valid update of `before`."""
        rng = self._rng
        while True:
            document: dict[str, object] = {"name": "S", "storage": rng.choice(["file", "memory"])}
            if before is not None:
                document = before.to_json()
            for name in rng.sample(sorted(FIELDS), 4):
                usual, *others = FIELDS[name]
                document[name] = usual if rng.random() < 0.4 else rng.choice(others)
            document["subjects"] = [] if document.get("mirror") else ["s.>"]
            try:
                config = config_rules.normalize_config(from_document(document))
            except ConfigError:
                continue
            result = config if before is None else config_rules.apply_update(before, config)
            if not isinstance(result, ApiError):
                return result

    def next(self, stream: Stream) -> StreamCommand:
        """Return a random command for the stream's current state."""
        rng, last = self._rng, stream.last_seq
        self._now += rng.choice([0, 1, SECOND_NS // 10, SECOND_NS])
        now = self._now - (SECOND_NS if rng.random() < 0.05 else 0)
        name, subject = rng.choice(CONSUMERS), rng.choice(SUBJECTS)
        makers = {
            self._message: 45,
            lambda *_: Expire(now): 10,
            lambda *_: Purge(
                rng.choice(["", subject, "t.*"]),
                rng.randint(0, 2),
                rng.choice([0, last + 5]),
                "r",
                now,
            ): 5,
            lambda *_: DeleteMessage(
                rng.randint(0, last + 1), no_erase=False, reply="r", time=now
            ): 6,
            lambda *_: UpdateConfig(self.config(stream.config).encode(), "r", now): 6,
            self._date: 2,
            lambda *_: CreateConsumer(
                self._consumer(), name, rng.choice(["", "update"]), "r", now, rng.random() < 0.5
            ): 8,
            lambda *_: DeleteConsumer(name, "r", now): 2,
            lambda *_: PauseConsumer(name, rng.choice([0, now + SECOND_NS]), "r", now): 2,
            self._acked: 14,
        }
        (make,) = rng.choices(list(makers), list(makers.values()))
        return make(stream, now)

    def _date(self, _stream: Stream, now: int) -> SetDate:
        self._date_ahead += self._rng.randint(0, 5) * SECOND_NS
        return SetDate(now + self._date_ahead, now)

    def _message(self, stream: Stream, now: int) -> StreamCommand:
        rng, subject = self._rng, self._rng.choice(SUBJECTS)
        headers = {
            name: rng.choice(values) for name, values in HEADERS.items() if rng.random() < 0.2
        }
        block, payload = header_block(headers), rng.randbytes(rng.randrange(40))
        accepts_publishes = stream.config.mirror is None
        if not stream.origins or (accepts_publishes and rng.random() < 0.5):
            return Publish(subject, "r", block, payload, now, is_full=rng.random() < 0.02)
        origin, life = rng.choice(stream.origins), rng.choice(["one", "one", "one", "other"])
        after = stream.position_of(origin, life)
        seq = after + rng.choice([0, 1, 1, 1, 3])
        stored = now - rng.randrange(4) * SECOND_NS
        return Copy(origin.key, life, after, seq, subject, block or b"", payload, stored, now)

    def _consumer(self) -> bytes:
        rng = self._rng
        body: dict[str, object] = {
            "ack_policy": rng.choice(["none", "all", "explicit", "explicit"]),
            "deliver_policy": rng.choice(["all", "all", "last", "new", "last_per_subject"]),
            "filter_subject": rng.choice(["s.>", "s.a", "s.*", "t.*"]),
        }
        if rng.random() < 0.4:
            body["deliver_subject"] = "d"
        return json.dumps(body).encode()

    def _acked(self, stream: Stream, now: int) -> Acked:
        """Return a consumer progress report with deliveries, redeliveries and acks."""
        rng, moves = self._rng, b""
        name = rng.choice([*stream.consumer_states, "gone"])
        if name == "gone":
            return Acked(name, moves, "", now)
        state = stream.consumer_states[name].copy()
        for _ in range(rng.randint(1, 5)):
            new = stream.messages.next_seq((), state.delivered_stream + 1)
            seq = rng.choice([new, *state.pending])
            if seq == new:
                delivery = new or state.delivered_stream + 1, state.delivered_consumer + 1, 1
            else:
                draw = rng.random()
                if draw < 0.6:
                    moves += encode_ack(seq, state.pending[seq])
                    state.ack(seq, state.pending[seq])
                    continue
                if draw < 0.7:
                    moves += encode_exhausted(seq)
                    state.give_up(seq)
                    continue
                delivery = seq, state.delivered_consumer + 1, state.redeliveries.get(seq, 0) + 2
            moves += encode_delivery(*delivery)
            state.deliver(*delivery)
        return Acked(name, moves, "", now)
