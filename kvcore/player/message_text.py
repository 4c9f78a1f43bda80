"""The player's text for Raft messages and client requests."""

from collections.abc import Mapping

from kvcore.player.call_text import describe
from kvcore.sim.network.exchange_recorder import Exchange
from kvcore.trace import Field

GAVE_UP = {"outcome": "unknown", "answer": "timed out"}  # the result of an abandoned call
_CREATE = "$JS.API.STREAM.CREATE.KV_"


def describe_request(exchange: Exchange) -> str:
    """Describe a client's request, or return "" for an API call that the player omits."""
    if exchange.subject.startswith(_CREATE):
        return f"creates the bucket {exchange.subject.removeprefix(_CREATE)}"
    text = describe(exchange).request.replace(" if it is still #", " if it is still revision ")
    return "" if text.startswith("asks ") else text


def describe_timeout(exchange: Exchange) -> str:
    """Describe that a client stopped waiting for a reply."""
    return f"{exchange.client} gives up ({describe_request(exchange)}): the outcome is unknown"


def describe_rpc(
    sender: str, to: str, fields: Mapping[str, Field], disk_suffix: str
) -> tuple[str, str]:
    """Return a Raft message's short label and one-sentence description."""
    term = fields.get("term")
    match fields["rpc"]:
        case "RequestVote" if fields["pre"]:
            return (
                "pre-vote?",
                f"{sender} asks {to} for a pre-vote for term {term}",
            )
        case "RequestVote":
            return "vote?", f"{sender} asks {to} for its vote in term {term}"
        case "VoteReply":
            answer = "yes" if fields["ok"] else "no"
            return answer, f"{sender} replies to {to}: {answer}"
        case "AppendEntries":
            first, last = fields["first"], fields["last"]
            indexes = f"#{first}" if first == last else f"#{first}–#{last}"
            return f"append {indexes}", f"{sender} sends {indexes} to {to}"
        case "AppendReply" if fields["ok"]:
            return (
                f"has #{fields['index']}",
                f"{sender} tells {to} that it has #{fields['index']}{disk_suffix}",
            )
        case "AppendReply":
            return "no", f"{sender} rejects the append from {to}: it lacks the preceding entry"
        case "InstallSnapshot":
            return "snapshot", f"{sender} sends {to} a snapshot up to #{fields['index']}"
        case "SnapshotReply":
            return "snapshot ack", f"{sender} tells {to} how much of the snapshot it has"
        case _:
            return "campaign now", f"{sender} asks {to} to take over"


def describe_read_check(sender: str, to: str, fields: Mapping[str, Field]) -> tuple[str, str]:
    """Return the label and description of a ReadIndex leadership check or its reply."""
    if fields["rpc"] == "AppendEntries":
        return (
            "still leader?",
            f"{sender} asks {to} to confirm its leadership",  # for a read, or after a reconnect
        )
    return "yes", f"{sender} replies to {to}: you are still the leader"
