"""The player's text for Raft messages and client requests."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kvcore.player.call_text import describe
from kvcore.sim.network.exchange_recorder import Exchange
from kvcore.sim.tracing.peer_messages import TracedMessage
from kvcore.sim.tracing.traced_replica import TracedReplica
from kvcore.trace import Field, read_int

GAVE_UP = {"outcome": "unknown", "answer": "timed out"}  # the result of an abandoned call
CREATE_BUCKET = "$JS.API.STREAM.CREATE.KV_"


def describe_request(exchange: Exchange) -> str:
    """Describe a client's request, or return "" for an API call that the player omits."""
    if exchange.subject.startswith(CREATE_BUCKET):
        return f"creates the bucket {exchange.subject.removeprefix(CREATE_BUCKET)}"
    text = describe(exchange).request.replace(" if it is still #", " if it is still revision ")
    return "" if text.startswith("asks ") else text


def describe_timeout(exchange: Exchange) -> str:
    """Describe that a client stopped waiting for a reply."""
    operation = describe_request(exchange).split()[0].removesuffix("s")
    return f"{exchange.client} times out: the outcome of its {operation} is unknown"


class MessageText(NamedTuple):
    """An arrow's label, its caption, and the caption's plural (see `PlayerEvent.shared`)."""

    label: str
    text: str
    shared: tuple[str, ...] = ()


def _fan_out(label: str, before: str, receiver: str, after: str = "") -> MessageText:
    return MessageText(label, f"{before}{receiver}{after}", (before, receiver, after))


def _fan_in(label: str, sender: str, singular: str, plural: str) -> MessageText:
    return MessageText(label, f"{sender} {singular}", ("", sender, f" {plural}"))


def format_range(first: int, last: int) -> str:
    """Format a range of log indexes."""
    return f"#{first}" if first == last else f"#{first}–#{last}"


def describe_sides(sides: Sequence[Sequence[str]]) -> str:
    """Complete the sentence "A partition separates …"."""
    if len(sides) == 2:
        return " from ".join(map(_list_names, sides))
    return f"{_list_names(['+'.join(side) for side in sides])} from one another"


def _list_names(names: Sequence[str]) -> str:
    return " and ".join(filter(None, [", ".join(names[:-1]), *names[-1:]]))


def describe_vote(message: TracedMessage, refusal: str) -> MessageText:
    """Describe a vote request or its reply; `refusal` is the reason for a "no", if it is known."""
    sender, to, is_pre = message.sender, message.receiver, message.fields["pre"]
    if message.rpc == "RequestVote" and is_pre:
        return _fan_out("pre-vote?", f"{sender} asks ", to, ": would you vote for me?")
    if message.rpc == "RequestVote":
        return _fan_out("vote for me?", f"{sender} asks ", to, " to vote for it")
    if not message.fields["ok"]:
        return MessageText("no", f"{sender} refuses to vote for {to}{refusal and ': '}{refusal}")
    if is_pre:
        return _fan_in("I would", sender, f"would vote for {to}", f"would vote for {to}")
    return _fan_in("vote", sender, f"votes for {to}", f"vote for {to}")


def describe_replication(message: TracedMessage, disk_suffix: str, refusal: str) -> MessageText:
    """Describe any other Raft message; `refusal` is the reason to give for a rejected append."""
    sender, to, fields = message.sender, message.receiver, message.fields
    match message.rpc:
        case "AppendEntries":
            indexes = format_range(message.indexes[0], message.indexes[-1])
            return _fan_out(f"append {indexes}", f"{sender} sends {indexes} to ", to)
        case "AppendReply" if fields["ok"]:
            entry = f"#{fields['index']}{disk_suffix}"
            forms = f"tells {to} that it has {entry}", f"tell {to} that they have {entry}"
            return _fan_in(f"have #{fields['index']}", sender, *forms)
        case "AppendReply":
            return MessageText("no", f"{sender} rejects a message from {to}: {refusal}")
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


def explain_refusal(voter: TracedReplica, candidate: str, request: Mapping[str, Field]) -> str:
    """Infer from a voter's log and vote why it refused a request; return "" if they don't say."""
    own = voter.log.get(voter.last, 0), voter.last
    term = read_int(request, "term")
    if own[0] >= term:
        return f"term {term} has already had its election"
    if own > (read_int(request, "last_term"), read_int(request, "last_index")):
        return f"its log is newer than {candidate}'s"
    if voter.term > term:
        return f"it is already in term {voter.term}"
    if voter.term == term and voter.voted_for not in ("", candidate):
        return f"its vote in term {term} went to {voter.voted_for}"
    if voter.role == "leader":
        return "it is the leader itself"
    return "it has recently heard from a leader" if request["pre"] and voter.last else ""
