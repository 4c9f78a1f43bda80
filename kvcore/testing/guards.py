"""Reject the threads, sockets, subprocesses and event loops that an application creates.

They would run in real time, outside the simulation, and make a run impossible to replay.
"""

import asyncio
import inspect
import linecache
import os
import socket
import subprocess
import threading
from collections.abc import Callable
from functools import partial
from multiprocessing.process import BaseProcess
from types import FrameType
from typing import NoReturn

from kvcore.sim.errors import NotSupportedError
from kvcore.sim.runtime.coroutine_stack import walk_await_chain
from kvcore.sim.runtime.loop import VirtualLoop, list_unsupported_methods
from kvcore.sim.runtime.user_clocks import is_user_file
from kvcore.testing.interception import CallRouter

ErrorCallback = Callable[[NotSupportedError], object]

_USE_FAKE = "Replace this dependency with a fake in the test."
_IN_LIBRARY = "If a library does this, see the replacements under Limits in docs/testing.md."
_GUARDS: dict[tuple[str, str], dict[object, str]] = {
    ("start a thread", f"Use a task, or asyncio.to_thread(). {_IN_LIBRARY}"): {
        threading.Thread: "start"
    },
    ("wait for another thread", f"Use an asyncio queue, event or future. {_IN_LIBRARY}"): {
        threading.Condition: "wait"
    },
    ("use a real socket", _USE_FAKE): {
        socket.socket: "bind connect connect_ex sendto",
        socket: "create_connection getaddrinfo gethostbyname",
        VirtualLoop: " ".join(
            name for name, feature in list_unsupported_methods() if feature != "processes"
        ),
    },
    ("start a subprocess", _USE_FAKE): {
        subprocess.Popen: "__init__",
        BaseProcess: "start",
        os: "fork forkpty posix_spawn posix_spawnp system",
        VirtualLoop: "subprocess_exec subprocess_shell",
    },
    ("signal or exit a real process", "Use sys.exit(), or process.terminate() in the test."): {
        os: "_exit kill killpg"
    },
    ("start another event loop", "Await the coroutine, or pass its function to sim.spawn()."): {
        asyncio: "new_event_loop run",
        asyncio.Runner: "__init__",
        asyncio.BaseEventLoop: "run_forever run_until_complete",
    },
}


def install_guards(router: CallRouter, on_error: ErrorCallback) -> None:
    """Make unsupported calls raise, and report them to `on_error` in case the caller catches it."""
    router.replace(router.loop, "describe_caller", partial(_describe_caller, router))
    for (action, advice), targets in _GUARDS.items():
        guard = partial(_reject_call, router, on_error, action, advice)
        for owner, names in targets.items():
            for name in names.split():
                if hasattr(owner, name):  # depends on the platform
                    router.intercept(owner, name, guard)


def _reject_call(
    router: CallRouter,
    on_error: ErrorCallback,
    action: str,
    advice: str,
    /,
    *args: object,
    **_options: object,
) -> NoReturn:
    """Report and raise a `NotSupportedError` that names the application's line."""
    __tracebackhide__ = True
    error = NotSupportedError(
        f"A simulated application can't {action}{_describe_caller(router)}. {advice}"
    )
    on_error(error)
    if args and inspect.iscoroutine(args[-1]):
        args[-1].close()  # avoids a misleading "never awaited" warning
    raise error


def _find_calling_frames(router: CallRouter) -> list[FrameType]:
    caller = inspect.currentframe()
    while caller is not None and caller.f_code.co_qualname != "Handle._run":
        if frames := router.find_application_frames(caller):
            return frames
        caller = caller.f_back
    # In Python 3.11, `wait_for` moves the call to a task of its own.
    current = asyncio.current_task(router.loop)
    for task in router.loop.unfinished():
        frames = [frame for frame, _ in walk_await_chain(task.get_coro())]
        if current and frames and frames.pop().f_locals.get("fut") is current:
            return frames[::-1]
    return []


def _describe_caller(router: CallRouter) -> str:
    if not (frames := _find_calling_frames(router)):
        return ""
    frame = next((each for each in frames if is_user_file(each.f_code.co_filename)), frames[0])
    file, line = frame.f_code.co_filename, frame.f_lineno
    library = "" if frame is frames[0] else f", through {frames[0].f_globals.get('__name__')}"
    return f" ({file}:{line}, `{linecache.getline(file, line).strip()}`{library})"
