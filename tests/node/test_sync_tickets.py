"""The sync ticket and timer queues that a node's event loop uses."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcore.node.consensus.groups import SyncTickets
from kvcore.node.timers import Timers


def test_tickets_ascend_and_a_later_one_covers_the_earlier():
    tickets = SyncTickets()
    first = tickets.issue([("a", 1)])
    second = tickets.issue([("b", 5), ("a", 2)])
    assert second > first
    assert tickets.redeem(second) == [("a", 1), ("b", 5), ("a", 2)]
    assert tickets.redeem(second) == []


def test_redeeming_unknown_ticket_fails():
    with pytest.raises(AssertionError):
        SyncTickets().redeem(1)


@given(st.lists(st.tuples(st.integers(0, 5), st.none() | st.integers(0, 50)), max_size=200))
def test_timers_match_dict_model(moves):
    wakeups, model = Timers(), {}
    for key, at in moves:
        wakeups.set(key, at)
        model.pop(key, None)
        if at is not None:
            model[key] = at
        assert wakeups.next() == min(model.values(), default=None)
    due = wakeups.take_due(25)
    assert sorted(due) == sorted(k for k, at in model.items() if at <= 25)
    assert [model[k] for k in due] == sorted(model[k] for k in due)
    assert wakeups.next() == min((at for at in model.values() if at > 25), default=None)


def test_timer_fires_on_time_while_another_is_moved_earlier():
    timers = Timers()
    timers.set("late", 1000)
    timers.set("early", 1)
    for at in range(200, 100, -1):  # enough to rebuild the heap
        timers.set("moved", at)
        assert timers.next() == 1
    assert timers.take_due(1) == ["early"]
