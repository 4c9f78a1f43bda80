"""Replicas converge when a bucket's limits and placement change during faults.

A replica may catch up live, from its own log after a restart, from the leader's full log as a new
member, or from a snapshot when logs are short.
"""

from random import Random

import pytest

from kvcore import limits
from kvcore.limits import SECOND_NS
from kvcore.node.consensus import log_store
from kvcore.storage import keys
from tests.support.cluster_harness import ClusterHarness
from tests.support.node_harness import bucket_config
from tests.support.seeds import seeds

STEPS = 40


class FaultInjectionRun(ClusterHarness):
    """Five servers with one bucket, driven by random operations and faults."""

    def __init__(self, seed):
        super().__init__(5, seed=seed)
        self.fault_rng = Random(seed)
        self.down = []
        self.make("x", self.fault_rng.choice([1, 3, 5]), **self.limits())

    def limits(self):
        choice = self.fault_rng.choice
        age = choice([0, 3 * SECOND_NS, 60 * SECOND_NS])
        return {
            "discard": choice(["old", "new"]),
            "max_msgs": choice([-1, 2, 5, 20]),
            "max_bytes": choice([-1, 500]),
            "max_msgs_per_subject": choice([1, 3]),
            "max_age": age,
            "duplicate_window": SECOND_NS if age else 0,
            "allow_msg_ttl": True,
            "subject_transform": choice([None, {"src": "$KV.x.*", "dest": "$KV.x.$1.t"}]),
        }

    def random_server(self):
        return self.fault_rng.choice(sorted(self.nodes))

    def write(self):
        conn = self.client(self.random_server())
        for _ in range(self.fault_rng.randint(1, 6)):
            header = f"Nats-Msg-Id: {self.fault_rng.randrange(9)}"
            if self.fault_rng.random() < 0.2:
                header = f"Nats-TTL: {self.fault_rng.randint(1, 4)}"
            self.send(conn, f"$KV.x.k{self.fault_rng.randrange(8)}", b"value", header=header)
        self.leave(conn)

    def change(self):
        body = bucket_config("x", num_replicas=self.fault_rng.choice([1, 3, 5]), **self.limits())
        pause = self.fault_rng.choice([0, 0.02, 0.5])
        self.answers(self.random_server(), "STREAM.UPDATE.KV_x", body, seconds=pause)

    def transfer_leadership(self):
        leader = self.leader("x")
        if leader:
            host = self.host(leader, "x")
            host.group.transfer(self.fault_rng.choice(host.group.members.names))
            self.wait(self.fault_rng.choice([0.01, 0.5]))

    def stop_or_start(self):
        if self.down and (len(self.down) == 2 or self.fault_rng.random() < 0.5):
            self.restart(self.down.pop(0))
        else:
            self.down.append(self.random_server())
            self.crash(self.down[-1])

    def partition(self):
        self.unlink(self.random_server(), self.random_server())
        self.wait(self.fault_rng.choice([0.1, 1]))

    def heal(self):
        while self.down:
            self.restart(self.down.pop())
        for name in self.names:
            self.join(name)

    def is_settled(self):
        """Return whether the replicas match the latest assigned placement and configuration."""
        leader, meta_leader = self.leader("x"), self.meta_leader()
        if not leader or not meta_leader or not self.is_caught_up("x"):
            return False
        wanted = self.nodes[meta_leader].meta.machine.streams["KV_x"]
        places = sorted(wanted.peers)
        is_there = self.voters("x") == self.holders("x") == places
        is_full = len(places) == wanted.config.num_replicas
        return is_there and is_full and self.host(leader, "x").stream.config == wanted.config

    def stored_records(self, name):
        """Return all of a replica's records except its log."""
        group, store = self.host(name, "x").group, self.stores[name]["file"]
        return [pair for span in keys.machine_spans(group.gid) for pair in store.scan(*span)]


@pytest.mark.parametrize("seed", seeds(1, slow=8, repeat=30, soak=1000))
def test_replicas_converge_after_reconfiguration_under_faults(seed, monkeypatch):
    if seed % 2:
        monkeypatch.setattr(limits, "LOG_KEPT_COUNT", 4)
        monkeypatch.setattr(limits, "INSTALL_CHUNK_BYTES", 300)
        monkeypatch.setattr(log_store, "_TRIM_MIN_COUNT", 2)
    servers = FaultInjectionRun(seed)
    steps = [servers.write] * 5 + [servers.change] * 2
    steps += [servers.transfer_leadership, servers.stop_or_start, servers.partition, servers.heal]
    for _ in range(STEPS):
        servers.fault_rng.choice(steps)()
    servers.heal()
    servers.until(servers.is_settled, seconds=30)
    first, *others = servers.holders("x")
    assert all(servers.stored_records(name) == servers.stored_records(first) for name in others)
