"""User-facing simulation errors, whose messages explain what to do instead.

They are in a separate module so that the event loop, the network and `kvcore.lab` can all raise
them. NATS errors come from the client library, as usual.
"""

from collections.abc import Iterable
from typing import NoReturn


class NoTracebackError(RuntimeError):
    """A self-explanatory error that notebooks display without a traceback."""

    def _render_traceback_(self) -> list[str]:
        return [f"{type(self).__name__}: {self}", *getattr(self, "__notes__", ())]


class NotSupportedError(NoTracebackError):
    """The backend does not support the operation. The message names one that does.

    Example:
        >>> try:
        ...     await cluster.power_cut("n1")
        ... except NotSupportedError as error:
        ...     print(error)
    """


class SimulationStalled(NoTracebackError):  # noqa: N818 - it names a state
    """Simulated code is waiting for an event that never occurs, or ran out of CPU time."""


CLOSED_MESSAGE = (
    "This cluster is closed: opening a cluster closes the previous one, and so does close(). "
    "Rerun the cell that opened it."
)
REWOUND_MESSAGE = (
    "This object dates from before the cluster was rewound, by `rewind` or a fork in the player. "
    "Connect to the new cluster: await cluster.connect()."
)
WRONG_LOOP_MESSAGE = (
    "This code runs outside the cluster's event loop. In an exercise, use your function's "
    "arguments. In sweep() or run(), open a cluster inside the experiment. From a button, "
    "start the work with cluster.call(my_function()). Under a magic such as %%capture, use a "
    "cluster that an earlier cell opened."
)
CLIENT_METHODS = ("publish", "request", "subscribe", "flush")


def disable_methods(target: object, methods: Iterable[str], message: str = CLOSED_MESSAGE) -> None:
    """Make the named methods of `target` raise `NotSupportedError` after its cluster closes."""

    def reject(*_args: object, **_kwargs: object) -> NoReturn:
        raise NotSupportedError(message)

    for method in methods:
        setattr(target, method, reject)


def make_unsupported_error(feature: str) -> NotSupportedError:
    """Return the error for an attempt to use real sockets, processes or DNS in a simulation."""
    return NotSupportedError(
        f"A simulated cluster has no {feature}. "
        "Use Cluster.processes(1), whose servers are real processes on real sockets."
    )
