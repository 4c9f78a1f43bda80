"""What the grader tells the instructor."""

import re
import sys
from collections.abc import Iterable


class GradingError(Exception):
    """The instructor must act. The message says how, and is followed by one line per case."""

    def __init__(self, message: str, cases: Iterable[str] = ()) -> None:
        super().__init__(_join_lines(message, cases))


def print_message(message: str, cases: Iterable[str] = ()) -> None:
    """Print a message and one line per case. Standard output is only for the table."""
    print(_join_lines(message, cases), file=sys.stderr, flush=True)


def _join_lines(message: str, cases: Iterable[str]) -> str:
    # Students choose the names of their files, which must not control the terminal.
    return "\n  ".join(re.sub(r"[\x00-\x1f\x7f-\x9f]", "?", line) for line in (message, *cases))
