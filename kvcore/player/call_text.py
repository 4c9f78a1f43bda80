"""Describe client traffic as key-value calls, such as "reads hits: 5, revision 7".

A request that does not address a single key is described by its subject.
"""

from kvcore.dataframes import decode_text
from kvcore.sim.network.exchange_recorder import Exchange
from kvcore.sim.tracing.kv_protocol import (
    KEY_NOT_FOUND,
    NO_RESPONDERS,
    UPDATE_OF_ABSENT_KEY,
    KeyReply,
    KeyRequest,
    parse_reply,
    parse_request,
)
from kvcore.structs import FrozenStruct
from kvcore.viz.spacetime import CallOutcome

_CONDITION_CHARACTERS = 12  # in a label


class CallDescription(FrozenStruct):
    """A request and its reply as text, with a short `label` for diagrams."""

    client: str
    request: str  # "reads hits"
    answer: str  # "5, revision 7"
    label: str  # "get → 5"
    outcome: CallOutcome

    @property
    def text(self) -> str:
        """A one-line summary, such as "A reads hits: 5, revision 7"."""
        return f"{self.client} {self.request}: {self.answer}"


def describe(exchange: Exchange) -> CallDescription:
    """Describe a recorded request and its reply as text."""
    request = parse_request(exchange.subject, exchange.headers, exchange.payload)
    text, label = describe_request(request) if request else (f"asks {exchange.subject}", "ask")
    if exchange.received is None:
        return CallDescription(exchange.client, text, "no reply", f"{label} ?", "unknown")
    reply = parse_reply(exchange.answer_headers, exchange.answer)
    answer, result = describe_reply(reply)
    return CallDescription(exchange.client, text, answer, f"{label} {result}", reply.outcome)


def describe_request(request: KeyRequest) -> tuple[str, str]:
    """Return a request as a predicate, such as "reads hits", and as a label."""
    op, key, expected = request.op, request.key_label, request.expected
    if op == "get":
        return f"reads {key}", op
    if op == "create" and request.condition == UPDATE_OF_ABSENT_KEY:
        op = "update"
    if request.value is None:
        text, label = f"{op}s {key}", op
    else:
        value = decode_text(request.value)
        text = f"updates {key} to {value}" if op == "update" else f"{op}s {key}={value}"
        label = f"{op} {value}"
    if expected is None or op == "create":
        return text, label
    if expected == 0:
        return f"{text} if the key does not exist", f"{label} if absent"
    if expected < 0:
        last = request.condition
        short = last if len(last) <= _CONDITION_CHARACTERS else f"{last[:_CONDITION_CHARACTERS]}…"
        return f"{text} with last={last}", f"{label} last={short}"
    return f"{text} if it is still revision {expected}", f"{label} if rev {expected}"


def describe_reply(reply: KeyReply) -> tuple[str, str]:
    """Return a reply as a phrase, such as "5, revision 7", and as a label."""
    if reply == KEY_NOT_FOUND:
        return "no such key", "→ none"
    if reply == NO_RESPONDERS:
        return "refused", "✗ refused"
    if reply.outcome == "failed":
        return f"rejected, {reply.error}", "✗ rejected"
    if reply.value is not None:
        value = "a tombstone" if reply.is_tombstone else decode_text(reply.value) or "nothing"
        return f"{value}, revision {reply.revision}", f"→ {value}"
    if reply.revision is None:
        return "a reply", "→ a reply"
    if reply.is_duplicate:
        return f"dropped as a duplicate of revision {reply.revision}", "→ duplicate"
    return f"stored as revision {reply.revision}", f"→ rev {reply.revision}"
