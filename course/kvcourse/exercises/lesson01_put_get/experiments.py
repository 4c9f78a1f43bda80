"""Expected outcomes of the predictions in lesson 01."""

from kvcore.lab.predictions import ExpectedOutcome


def _format_lengths(*values: bytes) -> str:
    return " and ".join(str(len(value)) for value in values)


def _describe_get_output(output: str) -> str:
    """Classify the output of `nats kv get`: a header line, an empty line and the value."""
    value = output.partition("\n\n")[2]
    if "hello world" not in value:
        return "something else"
    return "hello world and an empty line" if value.endswith("\n\n\n") else "hello world"


OUTCOMES = {
    "01.bytes": ExpectedOutcome("11 and 12", _format_lengths),
    "01.shown": ExpectedOutcome("something else", _describe_get_output),
}
