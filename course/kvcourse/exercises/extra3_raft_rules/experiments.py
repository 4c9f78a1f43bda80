"""Map the measurements of extra 3 to the options of its predictions."""

from collections.abc import Mapping, Sequence

from kvcore.lab.predictions import ExpectedOutcome


def _describe_read_cost(costs: Sequence[Mapping[str, object]]) -> str:
    (messages,) = [row["messages"] for row in costs if row["request"] == "get, ReadIndex"]
    return str(messages)


OUTCOMES = {"x3.messages": ExpectedOutcome("4", _describe_read_cost)}
