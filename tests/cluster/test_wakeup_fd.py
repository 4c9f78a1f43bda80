"""Our own event loops leave a Windows kernel able to notice the stop button."""

import asyncio
import signal
import socket

import pytest

from kvcore.cluster import run
from kvcore.testing import server


class WindowsLoop(asyncio.SelectorEventLoop):
    """Resets the wakeup descriptor when it is created and closed, as `ProactorEventLoop` does."""

    def __init__(self):
        super().__init__()
        signal.set_wakeup_fd(-1)

    def close(self):
        signal.set_wakeup_fd(-1)
        super().close()


def open_and_close_a_server():
    with server():
        pass


@pytest.mark.parametrize(
    "use_a_loop", [lambda: run(asyncio.sleep(0)), open_and_close_a_server], ids=["run", "embedded"]
)
def test_signals_still_wake_the_kernels_loop(monkeypatch, use_a_loop):
    monkeypatch.setattr(asyncio, "new_event_loop", WindowsLoop)
    reader, writer = socket.socketpair()
    with reader, writer:
        writer.setblocking(False)  # noqa: FBT003
        previous = signal.set_wakeup_fd(writer.fileno())
        try:
            use_a_loop()
        finally:
            descriptor = signal.set_wakeup_fd(previous)
        assert descriptor == writer.fileno()
