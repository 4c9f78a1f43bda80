"""Random faults for a `WireHarness`: message loss, delay and duplication, crashes, partitions."""

from collections import Counter
from random import Random

from kvcore.raft.state import NotLeader, Role
from tests.support.wire_harness import WireHarness

KINDS = ["crash", "cut", "heal", "trim", "transfer", "restart", "restart", "closed"]
KINDS += ["duel", "duel", "reboot"]


class RaftFaultRun:
    """Random events; the paper's five safety properties and all reads are checked after each."""

    def __init__(self, seed, names="abc", *, memory=False, harness=WireHarness, **options):
        self.random = Random(seed)
        self.group = harness(names, seed=seed, auto_sync=False, **options)
        self.memory = memory
        self.counts = Counter()
        self.sent = 0
        self.acked: list[bytes] = []

    def step(self):
        group, random = self.group, self.random
        choice = random.random()
        if group.in_flight and choice < 0.60:
            place = random.randrange(min(len(group.in_flight), 8))
            kind = random.random()
            if kind < 0.03:
                group.in_flight.pop(place)
                self.counts["lost"] += 1
            elif kind < 0.06:
                group.deliver_at(place, duplicate=True)
                self.counts["doubled"] += 1
            elif kind < 0.08:
                group.deliver_together(group.in_flight[place][0])
            else:
                group.deliver_at(place if random.random() < 0.3 else 0)
        elif choice < 0.74:
            name = random.choice(group.names)
            if group.servers[name].is_up:
                group.sync(name, 1)
                group.flush(name)
        elif choice < 0.76 and group.leaders:
            group.read(random.choice(group.leaders))
        elif choice < 0.90:
            group.tick(random.choice((0.001, 0.005, 0.02)))
        elif choice < 0.985:
            self.propose()
        else:
            self.fault()

    def propose(self):
        name = self.random.choice(self.group.names)
        server = self.group.servers[name]
        if server.is_up and server.raft.role is Role.LEADER:
            self.sent += 1
            try:
                self.group.propose(name, b"%d" % self.sent)
            except NotLeader:
                self.counts["refused"] += 1

    def fault(self):
        group, random = self.group, self.random
        down = [name for name, server in group.servers.items() if not server.is_up]
        kind = random.choice(KINDS)
        name = random.choice(group.names)
        if kind == "crash" and group.servers[name].is_up:
            # An in-memory group cannot survive losing a majority, so crash one server at a time.
            is_any_recovering = any(s.raft.is_recovering for s in group.servers.values())
            if self.memory and (down or is_any_recovering):
                return
            group.crash(name)
            group.in_flight = [f for f in group.in_flight if name not in {f[0], f[1].sender}]
        elif kind == "restart" and down:
            group.restart(down[0], lose_log=self.memory)
        elif kind == "cut":
            side = random.sample(group.names, random.randrange(1, len(group.names)))
            group.partition(side, [n for n in group.names if n not in side])
        elif kind == "heal":
            group.heal()
        elif kind == "trim" and group.servers[name].is_up:
            group.servers[name].compact(keep=random.choice((0, 3)))
        elif kind == "transfer" and group.servers[name].is_up:
            if group[name].role is Role.LEADER:
                group[name].transfer(random.choice(group.names), group.now)
                group.flush(name)
        elif kind == "closed" and group.servers[name].is_up:
            group[name].peer_closed(random.choice(group.names), group.now)
        elif kind == "duel":
            group.expire_leases()
            for rival in random.sample(group.names, 2):
                if group.servers[rival].is_up:
                    group.start_election(rival)
        elif kind == "reboot" and group.servers[name].is_up and not self.memory:
            group.crash(name)
            group.restart(name)
        else:
            return
        self.counts[kind] += 1

    def clear_faults(self):
        """Heal the network, restart the crashed servers and give the group time to settle."""
        group = self.group
        group.heal()
        for name, server in group.servers.items():
            if not server.is_up:
                group.restart(name, lose_log=self.memory)
        group.auto_sync = True
        for name in group.names:
            group.sync(name)
            group.flush(name)
        group.run(5)

    def recover(self):
        """Clear all faults, and check that the group elects a leader and its logs converge."""
        group = self.group
        self.clear_faults()
        leaders = group.leaders
        assert len(leaders) == 1, {n: s.raft.state for n, s in group.servers.items()}
        applied = {server.disk.applied for server in group.servers.values()}
        assert applied == {group[leaders[0]].last_index}, "a server needs a write to catch up"
        group.propose(leaders[0], b"last")
        group.run(0.2)
        logs = {name: tuple(group.applied(name)) for name in group.names}
        assert len(set(logs.values())) == 1, logs
        assert logs[leaders[0]][-1] == b"last"
        assert not any(server.raft.is_recovering for server in group.servers.values())


def raft_fault_run(seed, steps, *args, **options):
    run = RaftFaultRun(seed, *args, **options)
    for _ in range(steps):
        run.step()
    run.recover()
    return run
