"""Golden files for Raft: each command of a script, followed by what the servers did.

Lines that begin with "> " are commands, lines that begin with "#" are comments, and the others
are output. `transcript` runs the commands of a text and returns the text with the new output; a
test compares the two. A message only arrives when a command delivers it.

    servers a b c          bootstrap a group   campaign a      start with a pre-vote
    add d                  start another one   elect a         campaign, and all messages arrive
    deliver a>b            the oldest one      run             all messages arrive
    lose a>b | lose all    drop them           tick 50         milliseconds pass
                           wait 500        they pass, and all messages arrive
    partition ab c | heal                      crash a | restart a
    propose a x y          commands            read a 7        a read
    change a abc d         voters, learners    transfer a b    leadership
    trim a                 compact the log     show            every server's log
"""

from kvcore.raft.entry import EntryKind, Members
from kvcore.raft.messages import AppendEntries, InstallSnapshot, RequestVote
from kvcore.raft.state import MembershipChangeError, NotLeader, Role
from kvcore.verify.model_checker import describe_message
from tests.support.wire_harness import WireHarness


def transcript(text):
    """Run the commands in `text` and return the text with this run's output."""
    runner, lines = ScriptRunner(), []
    for line in text.splitlines():
        if line.startswith("> "):
            lines.append(line)
            lines += [f"  {output}" for output in runner.execute(line[2:].split())]
        elif line.startswith("#") or not line.strip():
            lines.append(line)
    return "\n".join(lines) + "\n"


class ScriptRunner:
    """An interpreter for script commands. `output` holds the last command's output."""

    def __init__(self):
        self.group = None
        self.output = []
        self.before = {}

    def execute(self, words):
        self.output = []
        getattr(self, words[0])(*words[1:])
        return self.output

    def record_changes(self):
        """Record the state changes since the last call."""
        for name, server in self.group.servers.items():
            if name not in self.before or not server.is_up:
                continue
            old_state, old_applied, old_read_count = self.before[name]
            self.record_state_change(name, old_state, server.raft.state)
            new = [(index, data) for index, data in server.disk.machine if index > old_applied]
            if new:
                values = ", ".join(f"{index} {data.decode()}" for index, data in new)
                self.output.append(f"{name} applies {values}")
            for context, index in server.reads[old_read_count:]:
                self.output.append(f"{name} may serve read {context} at {index}")
        self.save_states()

    def record_state_change(self, name, old, state):
        changes = []
        if old.role is not state.role:
            changes.append(f"{old.role.value} -> {state.role.value}")
        if old.hard.term != state.hard.term:
            changes.append(f"term {old.hard.term} -> {state.hard.term}")
        if state.hard.voted_for and _vote(old) != _vote(state):
            changes.append(f"votes for {state.hard.voted_for}")
        if old.leader != state.leader and state.leader:
            changes.append(f"leader {state.leader}")
        if old.log is not state.log:
            last_kept = _find_last_kept_index(old.log, state.log)
            if old.log.last_index > last_kept:
                changes.append(f"truncates its log after {last_kept}")
            if state.log.last_index > last_kept:
                added = (format_entry(e) for e in state.log.entries if e.index > last_kept)
                changes.append(f"appends {' '.join(added)}")
        if old.commit != state.commit:
            changes.append(f"commit {old.commit} -> {state.commit}")
        if old.members != state.members:
            members = state.members
            learners = f" learners {','.join(members.learners)}" if members.learners else ""
            changes.append(f"voters {','.join(members.voters)}{learners}")
        if old.hard.is_recovering != state.hard.is_recovering:
            changes.append("has lost its log" if state.hard.is_recovering else "has its log again")
        if changes:
            self.output.append(f"{name}: {'; '.join(changes)}")

    def save_states(self):
        self.before = {
            name: (server.raft.state, server.disk.applied, len(server.reads))
            for name, server in self.group.servers.items()
        }

    def flush_server(self, name):
        """Flush a server, and record its state changes and sent messages."""
        count = len(self.group.in_flight)
        self.group.flush(name)
        self.record_changes()
        self.record_sent(count)

    def record_sent(self, count):
        for to, message in self.group.in_flight[count:]:
            self.output.append(f"{message.sender}>{to} {format_message(message)}")

    # commands

    def servers(self, *names):
        self.group = WireHarness("".join(names))
        self.save_states()

    def add(self, name):
        self.group.add(name)
        self.save_states()

    def campaign(self, name):
        self.group[name].campaign(self.group.now)
        self.flush_server(name)

    def elect(self, name):
        self.group.expire_leases()
        self.campaign(name)
        self.output.clear()
        self.run()

    def deliver(self, pair):
        sender, to = pair.split(">")
        count = len(self.group.in_flight) - 1
        self.group.deliver(sender, to)
        self.record_changes()
        self.record_sent(count)

    def run(self):
        for _ in range(1000):
            if not self.group.in_flight:
                break
            self.group.deliver_at(0)
            self.record_changes()

    def lose(self, which):
        pairs = None if which == "all" else tuple(which.split(">"))
        self.group.in_flight = [
            f for f in self.group.in_flight if pairs is not None and (f[1].sender, f[0]) != pairs
        ]

    def tick(self, ms):
        count = len(self.group.in_flight)
        self.group.tick(int(ms) / 1000)
        self.record_changes()
        self.record_sent(count)

    def wait(self, ms):
        for _ in range(0, int(ms), 10):
            self.group.tick(0.01)
            self.record_changes()
            self.run()

    def propose(self, name, *data):
        try:
            for item in data:
                self.group[name].propose(item.encode())
        except NotLeader as error:
            self.output.append(str(error))
        self.flush_server(name)

    def read(self, name, context):
        self.group[name].read(int(context))
        self.flush_server(name)

    def change(self, name, voters, learners=""):
        try:
            self.group[name].change_members(Members(tuple(voters), tuple(learners)))
        except MembershipChangeError as error:
            self.output.append(f"refused: {error}")
        self.flush_server(name)

    def transfer(self, name, to):
        self.group[name].transfer(to, self.group.now)
        self.flush_server(name)

    def partition(self, *sides):
        self.group.partition(*sides)

    def heal(self):
        self.group.heal()

    def crash(self, name):
        self.group.crash(name)
        self.group.in_flight = [f for f in self.group.in_flight if f[0] != name]

    def restart(self, name):
        self.group.restart(name)
        self.save_states()

    def trim(self, name):
        self.group.servers[name].compact()
        self.output.append(f"{name}'s log begins at {self.group[name].state.first}")
        self.save_states()

    def show(self):
        for name, server in self.group.servers.items():
            state = server.raft.state
            log = " ".join(format_entry(entry) for entry in state.log.entries)
            role = state.role.value if server.is_up else "down"
            mark = "*" if state.role is Role.LEADER and server.is_up else " "
            self.output.append(
                f"{mark}{name} {role} term {state.hard.term} commit {state.commit} | {log}"
            )


def _find_last_kept_index(old_log, new_log):
    """Return the last index whose entry is unchanged. Compacted entries count as unchanged."""
    kept = [entry.index for entry in new_log.entries if entry in old_log.entries]
    return max(kept, default=new_log.first - 1)


def _vote(state):
    return state.hard.term, state.hard.voted_for


def format_entry(entry):
    label = {EntryKind.NOOP: "-", EntryKind.MEMBERS: "members"}.get(entry.kind)
    return f"{entry.index}:{entry.term}:{label or entry.data.decode()}"


def format_message(message):
    name = type(message).__name__
    if isinstance(message, RequestVote) and message.is_pre:
        return f"RequestVote (pre-vote): {describe_message(message)}"
    if isinstance(message, AppendEntries):
        return f"{name}: {describe_message(message)}, commit {message.commit}"
    if isinstance(message, InstallSnapshot):
        end = ", the last" if message.is_done else ""
        return f"{name}: of {message.last_index} from byte {message.offset}{end}"
    return f"{name}: {describe_message(message)}"
