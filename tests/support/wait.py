"""Wait for a condition by polling."""

import threading
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

PAUSE_S = 0.01
HANG_S = 600.0  # only ends tests that hang: far more than anything takes on a slow machine
PAGE_S = 180.0  # the same for an element of a page, which appears in seconds


def eventually(
    condition: Callable[[], T], within: float = HANG_S, what: str = "", pause: float = PAUSE_S
) -> T:
    """Poll `condition` and return its first true result. Fail after `within` seconds."""
    deadline = time.monotonic() + within
    never = threading.Event()
    while True:
        result = condition()
        if result:
            return result
        if time.monotonic() > deadline:
            raise AssertionError(
                f"not within {within} s: {what or condition}; last result {result!r}"
            )
        never.wait(pause)
