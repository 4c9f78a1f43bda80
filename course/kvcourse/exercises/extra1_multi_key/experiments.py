"""Map the measurements of extra 1 to the options of its predictions."""

from kvcore.lab.predictions import ExpectedOutcome


def _describe_page(parts: list[bytes]) -> str:
    html, css = (part.decode()[-1] for part in parts)
    return f"version {html} of both" if html == css else "one part of each version"


OUTCOMES = {"x1.half": ExpectedOutcome("one part of each version", _describe_page)}
