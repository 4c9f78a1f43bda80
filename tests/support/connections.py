"""A pytest plugin that fails the test that leaks a network connection.

Python reports an unclosed socket when it is garbage collected, which may be many tests later. This
plugin checks sockets after each test's teardown, and shows where a leaked one was opened. A socket
that may belong to a module-scoped fixture is checked after that fixture's teardown.
"""

import gc
import socket
import sys
import threading
import weakref
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from traceback import StackSummary, walk_stack
from typing import Any

import pytest
from nats.aio.client import Client

from tests.support.wait import eventually

CLOSE_S = 10.0  # for a background thread that is still closing its socket
_FRAMES_COUNT = 14


@dataclass
class OpenedSocket:
    reference: weakref.ref[socket.socket]
    test: str
    stack: StackSummary
    is_from_test_body: bool

    def is_open(self) -> bool:
        sock = self.reference()
        if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
            return False
        try:
            return not sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
        except OSError:  # closed, or the platform lacks this option
            return sock.fileno() != -1

    def describe(self) -> str:
        stack = "".join(reversed(self.stack.format()))
        return f"{self.test} leaked {self.reference()}, opened at:\n{stack}"


class LeakDetector:
    def __init__(self) -> None:
        self._test = ""
        self._is_in_test_body = False
        self._opened: deque[OpenedSocket] = deque()  # other threads append to it
        self._of_module: list[OpenedSocket] = []
        self._kept_alive: list[object] = []

    def audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "socket.__new__" and self._test and isinstance(arguments[0], socket.socket):
            frames = walk_stack(sys._getframe(1))
            stack = StackSummary.extract(frames, limit=_FRAMES_COUNT, lookup_lines=False)
            is_own = self._is_in_test_body and threading.current_thread() is threading.main_thread()
            self._opened.append(OpenedSocket(weakref.ref(arguments[0]), self._test, stack, is_own))

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._test = nodeid

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_call(self) -> None:
        self._is_in_test_body = True

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(
        self, item: pytest.Item, nextitem: pytest.Item | None
    ) -> Iterator[None]:
        self._is_in_test_body = False
        try:
            return (yield)
        finally:
            due = []
            for tracked in self._take_open_sockets():
                is_shared = shares_fixtures(item) and not tracked.is_from_test_body
                (self._of_module if is_shared else due).append(tracked)
            if nextitem is None or nextitem.path != item.path:
                due = due + self._of_module
                self._of_module = []
            _fail_if_open(due)

    def _take_open_sockets(self) -> list[OpenedSocket]:
        opened = [self._opened.popleft() for _ in range(len(self._opened))]
        still_open = [tracked for tracked in opened if tracked.is_open()]
        if sockets := [sock for tracked in still_open if (sock := tracked.reference())]:
            # Otherwise their transports would raise a ResourceWarning in a later test.
            owners = gc.get_referrers(*sockets)
            attributes = [owner for owner in owners if isinstance(owner, dict)]
            self._kept_alive += owners + gc.get_referrers(*attributes)
        return still_open


def _fail_if_open(sockets: list[OpenedSocket]) -> None:
    with suppress(AssertionError):
        eventually(lambda: not any(tracked.is_open() for tracked in sockets), CLOSE_S)
    if leaks := [tracked.describe() for tracked in sockets if tracked.is_open()]:
        pytest.fail("\n".join(leaks), pytrace=False)


def shares_fixtures(item: pytest.Item) -> bool:
    """Return whether the test uses a module-scoped fixture, such as a server."""
    info = getattr(item, "_fixtureinfo", None)
    fixtures = info.name2fixturedefs.values() if info else ()
    return any(definitions[-1].scope == "module" for definitions in fixtures)


def watch_connections(config: pytest.Config) -> None:
    """Install the plugin."""
    detector = LeakDetector()
    sys.addaudithook(detector.audit)
    config.pluginmanager.register(detector)
    Client._connect_to_server = _close_and_connect


_connect_to_server = Client._connect_to_server


async def _close_and_connect(client: Client, server: Any) -> None:
    """Close the previous transport, which nats-py leaks when it retries after a timeout."""
    if client._transport is not None:
        client._transport.close()
    await _connect_to_server(client, server)
