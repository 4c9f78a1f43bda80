"""The adapter for a custom consensus class: persistence order and error reporting.

`tests/examples/test_small_raft.py` runs a complete implementation.
"""

from fractions import Fraction
from functools import partial
from random import Random

import pytest
from msgspec.structs import replace

from kvcore import limits
from kvcore.raft.append_limit import AppendLimit
from kvcore.raft.codec import decode_message, encode_message
from kvcore.raft.custom import (
    AppendEntries,
    AppendReply,
    CustomCodeError,
    CustomRaft,
    HardState,
    NotLeader,
    Output,
    RequestVote,
    VoteReply,
    new_entry,
)
from kvcore.raft.entry import Members
from kvcore.raft.state import Role, bootstrap_state

SERVERS = ("n1", "n2", "n3")
VOTE_REQUEST = RequestVote("n1", term=2, last_index=1, last_term=1)


class Scripted:
    """Returns the outputs that a test has prepared."""

    def __init__(self, start):
        self.start = start
        self.leader = ""
        self.timer = start.now + 10
        self.outputs = []

    def step(self, message, now):
        self.leader = message.sender

    def on_timer(self, now):
        self.timer = int(Fraction(1, now - 10))  # fails at 10, in the middle of Python's own code

    def deadline(self):
        return self.timer

    def propose(self, command):
        if self.leader != self.start.server:
            raise NotLeader(self.leader)
        self.outputs.append(Output(entries=(new_entry(2, 2, command),)))
        return 2

    def ready(self):
        return self.outputs.pop(0) if self.outputs else Output()


@pytest.fixture
def adapter():
    """Return a `CustomRaft` whose bootstrap entry is durable, and its `Scripted` instance."""
    instances = []

    def make(start):
        instances.append(Scripted(start))
        return instances[0]

    raft = CustomRaft(make, bootstrap_state("n1", Members(SERVERS)), Random(1), now=0)
    raft.on_persisted(raft.ready().number)
    raft.ready()
    return raft, instances[0]


def test_log_starts_with_bootstrap_entry(adapter):
    _, scripted = adapter
    assert (scripted.start.server, scripted.start.others) == ("n1", ("n2", "n3"))
    assert [(entry.index, entry.term) for entry in scripted.start.log] == [(1, 1)]


def test_sending_and_applying_wait_for_fsync(adapter):
    raft, scripted = adapter
    entry = new_entry(2, 2, b"command")
    scripted.outputs = [Output(HardState(2, "n1"), (entry,), (("n2", VOTE_REQUEST),), commit=2)]
    ready = raft.ready()
    assert (ready.hard.term, ready.hard.voted_for, ready.entries) == (2, "n1", (entry,))
    assert (ready.send_now, ready.send_after_persist) == ((), (("n2", VOTE_REQUEST),))
    assert ready.committed == ()
    raft.on_persisted(ready.number)
    assert raft.ready().committed == (entry,)


def test_new_leader_starts_term_with_empty_command(adapter):
    raft, scripted = adapter
    scripted.outputs = [Output(HardState(2, "n1"))]
    scripted.leader = "n1"
    assert raft.ready().role is Role.LEADER
    assert raft.term_start == 2
    assert raft.ready().entries == (new_entry(2, 2, b""),)


def test_follower_rejects_proposal_with_leader_hint(adapter):
    raft, _ = adapter
    raft.step(AppendEntries("n2", term=1, previous_index=1, previous_term=1), now=5)
    with pytest.raises(NotLeader, match="n2 is"):
        raft.propose(b"command")


@pytest.mark.parametrize(
    ("output", "text"),
    [
        (Output(HardState(0)), "the term decreased from 1 to 0"),
        (Output(entries=(new_entry(3, 1, b"x"),)), "begin at 3, but the log ends at 1"),
        (Output(entries=(new_entry(1, 1, b"x"),)), "begin with entry 1, which was there"),
        (
            Output(entries=(new_entry(2, 2, b"x"),)),
            "an entry has term 2, but `hard_state` has term 1",
        ),
        (Output(entries=(new_entry(2, 1, b"x"), new_entry(4, 1, b"y"))), "are not consecutive"),
        (Output(commit=2), "`commit` is 2, but the log ends at 1"),
        (Output(messages=(VOTE_REQUEST,)), "`messages` has RequestVote"),
        (Output(messages=(("n1", VOTE_REQUEST),)), "not \\(another server, message\\)"),
        (Output(messages=(("n2", RequestVote("n1", 2, -1, 1)),)), "`last_index` is -1"),
        (Output(messages=(("n2", AppendEntries("n1", 2, 1, 1, b"x")),)), "`entries` is b'x'"),
        (Output(messages=(("n2", RequestVote("n2", 2, 1, 1)),)), "`sender` is 'n2'"),
        (Output(messages=(("n2", AppendEntries("n1", 2, 1, 1, [1])),)), "expected a list or tuple"),
        (Output(messages=(("n2", RequestVote("n1", 2.0, 1, 1)),)), "is 2.0; expected an int"),
        (Output(hard_state=(2, "n1")), "expected HardState"),
        (Output(HardState("n1", 2)), "`term` is 'n1'; expected an int"),
        (Output(entries=[b"x"]), "expected a list or tuple of entries"),
        (Output(entries=new_entry(2, 1, b"x")), "expected a list or tuple of entries"),
        (Output(messages=None), "`messages` is None; expected a list"),
        (Output(commit=None), "`commit` is None; expected an int"),
        (None, "ready\\(\\) returned None, not an Output"),
    ],
)
def test_rejects_invalid_output_with_reason(adapter, output, text):
    raft, scripted = adapter
    scripted.outputs = [output]
    with pytest.raises(CustomCodeError, match=text):
        raft.ready()


def test_accepts_lists_of_entries_and_copies_them(adapter):
    raft, scripted = adapter
    entries = [entry := new_entry(2, 1, b"x")]
    append = AppendEntries("n1", term=1, previous_index=1, previous_term=1, entries=entries)
    scripted.outputs = [Output(None, entries, [("n2", append)])]
    ready = raft.ready()
    entries.clear()
    assert ready.entries == ready.send_after_persist[0][1].entries == (entry,)


def test_follower_gets_one_part_of_large_message_per_iteration():
    entries = tuple(new_entry(index, 1, bytes(limits.MAX_APPEND_BYTES)) for index in (2, 3))
    limit, reply = AppendLimit(), AppendReply("n2", 1, is_success=True, index=2)
    make_append = partial(AppendEntries, "n1", term=1, previous_index=1, previous_term=1)
    large = make_append(entries=entries, commit=3)
    part = make_append(entries=entries[:1], commit=2)
    assert [limit.fit(to, large, match=0) for to in ("n2", "n2", "n3")] == [part, None, part]
    assert limit.is_partial(reply)
    # A heartbeat, which gets the same reply.
    limit.fit("n2", make_append(previous_index=2), match=2)
    assert not limit.is_partial(reply)


@pytest.mark.parametrize("arguments", [(2, b"x", 1), (b"x", 2, 1), (2, 1, "x")])
def test_new_entry_rejects_misplaced_arguments(arguments):
    with pytest.raises(TypeError, match="expects int, int, bytes"):
        new_entry(*arguments)


@pytest.mark.parametrize("member", [None, 5, lambda self: None])
def test_names_the_expected_method(member):
    make = type("Wrong", (Scripted,), {"on_timer": member})
    with pytest.raises(CustomCodeError, match=r"expected the method on_timer\(self, now\)"):
        CustomRaft(make, bootstrap_state("n1", Members(SERVERS)), Random(1), now=0)


def test_none_means_no_vote_and_no_leader(adapter):
    raft, scripted = adapter
    scripted.leader, scripted.outputs = None, [Output(HardState(2, None))]
    assert (raft.ready().hard.voted_for, raft.leader) == ("", "")


def test_rejects_endless_output(adapter, monkeypatch):
    monkeypatch.setattr("kvcore.raft.custom._MAX_OUTPUTS", 1)
    raft, scripted = adapter
    scripted.outputs = [Output(HardState(2, "n1"), messages=(("n2", VOTE_REQUEST),))] * 2
    raft.ready()
    with pytest.raises(CustomCodeError, match="something new each time"):
        raft.ready()


def test_applied_entry_cannot_be_replaced(adapter):
    raft, scripted = adapter
    scripted.outputs = [Output(entries=(new_entry(2, 1, b"x"),), commit=2)]
    raft.on_persisted(raft.ready().number)
    assert raft.ready().committed
    scripted.outputs = [Output(entries=(new_entry(2, 1, b"y"),))]
    with pytest.raises(CustomCodeError, match="entry 2 is already applied"):
        raft.ready()


def test_exception_is_reported_with_line_number(adapter):
    raft, _ = adapter
    raft.on_timer(now=9)  # early: nothing happens
    line = Scripted.on_timer.__code__.co_firstlineno + 1
    with pytest.raises(CustomCodeError, match=rf"^Scripted\.on_timer, line {line}: ZeroDivision"):
        raft.on_timer(now=10)


def test_rejects_deadline_in_the_past(adapter):
    raft, _ = adapter
    with pytest.raises(CustomCodeError, match="deadline\\(\\) is -20 ns after now"):
        raft.on_timer(now=20)


def test_recovering_server_sends_nothing():
    state = bootstrap_state("n1", Members(SERVERS))
    state = replace(state, hard=state.hard.recovering(is_recovering=True))
    raft = CustomRaft(Scripted, state, Random(1), now=0)
    raft.step(VOTE_REQUEST, now=1)
    assert raft.deadline() is None
    with pytest.raises(NotLeader):
        raft.propose(b"command")
    assert raft.ready().send_after_persist == ()


@pytest.mark.parametrize("flag", [1, 0, "", None])
def test_flag_that_is_not_a_bool_reaches_the_peer_as_one(adapter, flag):
    raft, scripted = adapter
    scripted.outputs.append(Output(messages=(("n2", VoteReply("n1", 1, flag)),)))
    ready = raft.ready()
    ((_, message),) = (*ready.send_now, *ready.send_after_persist)
    assert decode_message(encode_message(message)).is_granted is bool(flag)


def test_no_op_is_collected_when_winning_produces_no_other_output(adapter):
    raft, scripted = adapter
    scripted.outputs = [Output(HardState(2, "n1"))]
    raft.on_persisted(raft.ready().number)
    scripted.leader = "n1"
    assert raft.ready().entries == (new_entry(2, 2, b""),)


def test_float_deadline_is_rounded_up(adapter):
    raft, scripted = adapter
    scripted.timer = 10.2
    assert raft.deadline() == 11


@pytest.mark.parametrize("deadline", [None, "10", float("inf"), float("nan")])
def test_rejects_deadline_that_is_not_a_finite_number(adapter, deadline):
    raft, scripted = adapter
    scripted.timer = deadline
    with pytest.raises(CustomCodeError, match="deadline"):
        raft.deadline()
