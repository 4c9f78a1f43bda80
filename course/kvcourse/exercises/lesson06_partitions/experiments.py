"""Helpers for lesson 06, and the mapping of measurements to prediction options."""

from typing import cast

from nats.js.api import PubAck

from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.feedback import print_message
from kvcore.lab.checks.stubs import is_stub
from kvcore.lab.predictions import ExpectedOutcome
from kvcourse.exercises.lesson06_partitions.scenarios import Rule, try_rule


def _classify_acks(green: str, blue: str) -> str:
    """Return the option that names the acked puts."""
    acks = green.startswith("acked"), blue.startswith("acked")
    return {
        (True, True): "both",
        (True, False): "only green",
        (False, True): "only blue",
        (False, False): "neither",
    }[acks]


def _strip_error_name(reply: str) -> str:
    return reply.partition(" (")[0]


def _describe_retry(ack: PubAck, values: list[str]) -> str:
    """Return the option for the ack of a retried put, given the key's history."""
    if ack.seq == values.index("green") + 1 < len(values):
        return "an ack with her first put's revision"
    return "an ack with a new revision"


OUTCOMES = {
    "06.cut": ExpectedOutcome("neither", _classify_acks),
    "06.heal": ExpectedOutcome("navy"),
    "06.read": ExpectedOutcome("no value", _strip_error_name),
    "06.late": ExpectedOutcome("green"),
    "06.retry": ExpectedOutcome("an ack with her first put's revision", _describe_retry),
}


def show_rule_trial(at_append: Rule, *, seed: int = 1) -> None:
    """Run a commit rule in an isolated leader and print the events.

    Use the reference solution if `at_append` is still a stub.
    """
    if is_stub(at_append):
        print_message("at_append: the reference (06b: not attempted)")
        at_append = cast("Rule", right_answers("06b")[0].ordered(("at_append",))[0])
    else:
        print_message("at_append: yours")
    print_message("\n".join(try_rule(at_append, seed).lines()))
