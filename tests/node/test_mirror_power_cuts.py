"""Power cuts never duplicate or skip messages in mirrors and sources.

As in `test_node_power_cuts.py`, each restart is compared with a replay of the logs. O is an origin
that keeps everything, M mirrors it, S sources it and has its own messages, and V is an in-memory
mirror.
"""

import json

import pytest

from kvcore.limits import SECOND_NS
from kvcore.nats import headers
from kvcore.node.io import ClientData, TimerFired
from tests.support.group_harness import record_proposals
from tests.support.node_power_cuts import MSG_ID, TTL, StateMachine, api, message
from tests.support.seeds import seeds

CONFIGS = {
    "O": {"subjects": ["o.>"], "allow_msg_ttl": True, "duplicate_window": SECOND_NS},
    "M": {"mirror": {"name": "O"}},
    "S": {"sources": [{"name": "O", "filter_subject": "o.*"}], "subjects": ["s.>"]},
    "V": {"mirror": {"name": "O"}, "storage": "memory"},
}


class MirrorWorkload(StateMachine):
    def request(self):
        rng, key = self.rng, f"o.{self.rng.randrange(5)}"
        name = rng.choice("OOMSV")
        config = {"name": name, **CONFIGS[name]}
        if name != "O":
            config["description"] = f"changed {rng.randrange(9)}"
        builders = [
            lambda: message(key, b"v" * rng.randrange(90)),
            lambda: message(f"{key}.unwanted", b"v"),
            lambda: message(key, b"t", TTL % 9000),
            lambda: message(key, b"i", MSG_ID % rng.randrange(9)),
            lambda: message("s.own", b"v"),
            lambda: api(f"STREAM.CREATE.{name}", {"name": name, **CONFIGS[name]}),
            lambda: api(f"STREAM.UPDATE.{name}", config),
            lambda: api("STREAM.MSG.DELETE.M", {"seq": rng.randrange(1, 60)}),
        ]
        (make,) = rng.choices(builders, [30, 6, 6, 6, 6, 20, 4, 3])
        return make()

    def finish_copying(self):
        """Run until copying completes. Fail if the server never becomes idle."""
        self.until_cut = None
        for name, config in CONFIGS.items():
            body = json.dumps({"name": name, **config}).encode()
            self.ask(message(f"$JS.API.STREAM.CREATE.{name}", body))
        for _ in range(500):
            self.settle()
            at = self.node.deadline()
            if at is None or at > self.now:
                return
            self.iterate(TimerFired())
        raise AssertionError("copying never finishes")

    def ask(self, line):
        self.iterate(ClientData(self.starts, line))
        self.settle()


@pytest.mark.parametrize("seed", seeds(0, slow=4, soak=40))
@pytest.mark.sweep
def test_messages_are_copied_exactly_once_across_power_cuts(seed, monkeypatch):
    logs = record_proposals(monkeypatch)
    machine = MirrorWorkload(seed, logs)
    machine.run(100)
    machine.finish_copying()
    assert machine.starts > 5
    origin, mirror, sourced, in_memory = (machine.node.streams[name] for name in "OMSV")
    assert len(origin.messages) > 20
    assert [in_memory.messages.get(seq) for seq in in_memory.messages.sequences()] == [
        origin.messages.get(seq) for seq in origin.messages.sequences()
    ]
    assert mirror.last_seq == origin.last_seq
    for seq in mirror.messages.sequences():
        assert mirror.messages.get(seq) == origin.messages.get(seq)
    taken = []
    for seq in sourced.messages.sequences():
        source = headers.find(sourced.messages.get(seq).header or b"", b"Nats-Stream-Source")
        if source:
            taken.append(int(source.split(" ")[1]))
    assert taken == origin.messages.sequences(("o.*",))
