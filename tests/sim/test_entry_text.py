import pytest

from kvcore.jetstream.commands import Publish, Purge, encode
from kvcore.node.consensus.entry_text import describe_entry
from kvcore.raft.entry import Entry, EntryKind
from kvcore.sim.tracing.message_trace import describe_entries


def entry(command=None, kind=EntryKind.COMMAND, data=b"") -> Entry:
    return Entry(4, 2, kind, data if command is None else encode(command))


@pytest.mark.parametrize(
    ("command", "text"),
    [
        (Publish("$KV.b.a", "", None, b"1", 0), "a=1"),
        (Publish("$KV.b.web.port", "", None, b"80\n", 0), "web.port=80⏎"),
        (Publish("$KV.b.a", "", b"NATS/1.0\r\nKV-Operation: DEL\r\n\r\n", b"", 0), "a ✕"),
        (Publish("orders.7", "", None, b"x", 0), "orders.7=x"),
        (Purge(filter="", keep=0, seq=0, reply="", time=0), "purge"),
    ],
    ids=lambda each: each if isinstance(each, str) else type(each).__name__,
)
def test_describes_command_entries(command, text):
    assert describe_entry(entry(command)) == text


def test_describes_non_command_and_malformed_entries():
    assert describe_entry(entry(kind=EntryKind.NOOP)) == "no-op"
    assert describe_entry(entry(kind=EntryKind.MEMBERS)) == "members"
    assert describe_entry(entry(data=b"\xff\xff")) == "?"


def test_description_length_and_count_are_bounded():
    long = entry(Publish("$KV.b.a", "", None, b"x" * 1000, 0))
    assert len(describe_entry(long)) == 40
    lines = describe_entries([long] * 100).splitlines()
    assert len(lines) == 32
    assert lines[0].startswith("2 a=x")
