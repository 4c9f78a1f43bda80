"""The one place where a server survives an unexpected exception: a read-only request handler.

Such a handler changes no state, so a bug in it need only fail its request. Otherwise one client
could stop every server in turn. An exception anywhere else, above all in the replicated state
machine, stops the server, because its state may be inconsistent.

    with boundary:
        return build_reply()
    return error_reply
"""

from collections.abc import Callable, Iterator
from typing import TypeVar

from kvcore.custom_code import CustomCodeError
from kvcore.storage.base import StorageError

T = TypeVar("T")

INTERNAL_ERROR_TEXT = "internal error: see the server's log"

# A failed disk or a learner's broken store affects more than one request.
_FATAL = (StorageError, OSError, CustomCodeError)


class ErrorBoundary:
    """A context manager that suppresses a read-only handler's exception and passes it to `report`.

    Without `report`, it suppresses nothing, so that the simulator and tests can't overlook a bug.
    """

    def __init__(self, report: Callable[[Exception], None] | None = None) -> None:
        self._report = report

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        if self._report is None or not isinstance(error, Exception) or isinstance(error, _FATAL):
            return False
        self._report(error)
        return True

    def guard(self, parts: Iterator[T], build_error: Callable[[], T]) -> Iterator[T]:
        """Yield the parts of a lazy reply, and end with an error reply if producing one fails."""
        with self:
            yield from parts
            return
        yield build_error()  # `__exit__` suppressed an exception


FAIL_FAST = ErrorBoundary()
