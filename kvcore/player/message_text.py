"""The player's text for Raft messages."""

from collections.abc import Mapping
from typing import NamedTuple

from kvcore.sim.tracing.peer_messages import TracedMessage
from kvcore.trace import Field

_REFUSAL_TEXTS: dict[Field, str] = {  # by the reason that Raft reported
    "stale term": "it is already in term {term}",
    "lost log": "it has lost its log",
    "no log": "it has no log yet",
    "leader": "it was the leader when it read the request",
    "active leader": "it has recently heard from the leader, {other}",
    "custom rule": "its custom vote rule says no",
    "voted": "its vote in term {term} went to {other}",
    "newer log": "its log was newer than {to}'s when it read the request",
    "newer lost log": "the log that it has lost was newer than {to}'s",
    "mismatch": "their logs don't match yet",
}


class MessageText(NamedTuple):
    """An arrow's label, and the forms of its caption (see `PlayerEvent`)."""

    label: str
    text: str
    shared: tuple[str, ...] = ()
    sequel: str = ""


def _fan_out(label: str, before: str, receiver: str, after: str = "") -> MessageText:
    return MessageText(label, f"{before}{receiver}{after}", (before, receiver, after))


def describe_action(label: str, sender: str, predicate: str) -> MessageText:
    """Describe a message with a caption that can continue a sentence about its sender."""
    return MessageText(label, f"{sender} {predicate}", sequel=predicate)


def _fan_in(label: str, sender: str, singular: str, plural: str) -> MessageText:
    return MessageText(label, f"{sender} {singular}", ("", sender, f" {plural}"))


def format_range(first: int, last: int) -> str:
    """Format a range of log indexes."""
    return f"#{first}" if first == last else f"#{first}–#{last}"


def describe_vote(message: TracedMessage, refusal: str) -> MessageText:
    """Describe a vote request or its reply; `refusal` is the reason for a "no", if it is known."""
    sender, to, is_pre = message.sender, message.receiver, message.fields["pre"]
    if message.rpc == "RequestVote" and is_pre:
        return _fan_out("pre-vote?", f"{sender} asks ", to, ": would you vote for me?")
    if message.rpc == "RequestVote":
        words = _fan_out("vote for me?", f"{sender} asks ", to, " to vote for it")
        return words._replace(sequel="asks ")
    if not message.fields["ok"]:
        action = f"refuses {to}'s pre-vote" if is_pre else f"refuses to vote for {to}"
        return MessageText("no", add_reason(f"{sender} {action}", refusal))
    if is_pre:
        return _fan_in("I would", sender, f"would vote for {to}", f"would vote for {to}")
    return _fan_in("vote", sender, f"votes for {to}", f"vote for {to}")


def describe_append(message: TracedMessage, appended: range) -> MessageText:
    """Describe an AppendEntries; `appended` holds the indexes that its sender appended last."""
    indexes = format_range(message.indexes[0], message.indexes[-1])
    words = _fan_out(f"append {indexes}", f"{message.sender} sends {indexes} to ", message.receiver)
    is_same_entry = len(appended) == 1 and appended == message.indexes
    return words._replace(sequel=f"sends {'it' if is_same_entry else indexes} to ")


def describe_replication(message: TracedMessage, disk_suffix: str, refusal: str) -> MessageText:
    """Describe any other Raft message; `refusal` is the reason for a "no", if it is known."""
    sender, to, fields = message.sender, message.receiver, message.fields
    match message.rpc:
        case "AppendReply" if fields["ok"]:
            entry = f"#{fields['index']}{disk_suffix}"
            forms = f"tells {to} that it has {entry}", f"tell {to} that they have {entry}"
            return _fan_in(f"have #{fields['index']}", sender, *forms)
        case "AppendReply":
            return MessageText("no", add_reason(f"{sender} rejects a message from {to}", refusal))
        case "InstallSnapshot":
            return _fan_out("snapshot", f"{sender} sends a snapshot at #{fields['index']} to ", to)
        case "SnapshotReply":
            return MessageText("ack", f"{sender} tells {to} how much of the snapshot it has")
        case _:
            return MessageText("take over", f"{sender} asks {to} to take over")


def describe_read_check(message: TracedMessage) -> MessageText:
    """Describe a ReadIndex leadership check or its reply."""
    sender, to = message.sender, message.receiver
    if message.rpc == "AppendEntries":
        before = f"Before it answers, {sender} asks "
        return _fan_out("still leader?", before, to, ": am I still the leader?")
    return _fan_in("yes", sender, f"confirms that {to} leads", f"confirm that {to} leads")


def describe_refusal(fields: Mapping[str, Field]) -> str:
    """Return the reason in a `refusal` record as a clause, or "" if it has none."""
    return _REFUSAL_TEXTS.get(fields["reason"], "").format_map(fields)


def add_reason(text: str, reason: str) -> str:
    """Append a reason to a caption, if one was recorded."""
    return f"{text}: {reason}" if reason else text
