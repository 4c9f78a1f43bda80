"""Make an unmodified application's clocks, randomness and thread offloading deterministic.

These still vary between runs: generators and IDs that a module creates on import (unless it is
re-imported), clocks and randomness inside extension modules, and the order of sets whose members
are hashed by address. The order of a set of strings depends on PYTHONHASHSEED.
"""

import asyncio
import importlib
import itertools
import os
import random
import sys
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from contextvars import copy_context
from functools import partial
from typing import Any
from weakref import WeakSet

from kvcore.sim.runtime.application_loop import OWNER, ApplicationLoop
from kvcore.testing.bindings import Namespace
from kvcore.testing.clocks import patch_clocks
from kvcore.testing.guards import ErrorCallback, install_guards
from kvcore.testing.interception import CallRouter, route_calls
from kvcore.testing.reimport import import_originals

_FIRST_PID = 5_000_000  # above the kernel's limit, so it never names a real process
_MAC_ADDRESS = 0x02_00_00_00_00_01
_PATCHED_LIBRARIES = (
    *("anyio._backends._asyncio", "loguru", "structlog"),
    *("opentelemetry.metrics", "opentelemetry.sdk.resources", "opentelemetry.trace"),
)


@contextmanager
def patch_environment(
    loop: ApplicationLoop,
    seed: int,
    on_error: ErrorCallback,
    reimport: Sequence[str] = (),
    namespaces: Iterable[Namespace] = (),
) -> Iterator[None]:
    """Patch the standard library for the application code on `loop`, and restore it afterward.

    Args:
        loop: Provides the virtual time.
        seed: Determines all random values.
        on_error: Called when the application does something that cannot be simulated.
        reimport: The packages of which each process gets its own copy.
        namespaces: The globals of application code that may not be in `sys.modules`.
    """
    import_originals(reimport)
    # An application may first import these during a run, when it is too late to patch them.
    for name in _PATCHED_LIBRARIES:
        with suppress(ImportError):
            importlib.import_module(name)
    with route_calls(loop, reimport, namespaces) as router:
        _patch_anyio(router)
        _patch_opentelemetry(router)
        _patch_thread_pools(router, loop)
        _patch_randomness(router, seed)
        _patch_process_ids(router)
        _patch_weak_sets(router)
        patch_clocks(router)
        router.intercept(time, "sleep", loop.sleep_blocking)
        install_guards(router, on_error)
        yield


def _patch_randomness(router: CallRouter, seed: int) -> None:
    entropy, real_seed = random.Random(f"{seed}/entropy"), random.Random.seed

    def seed_generator(generator: random.Random, a: Any = None, version: int = 2) -> None:
        real_seed(generator, entropy.getrandbits(128) if a is None else a, version)

    router.callback(random.setstate, random.getstate())
    random.seed(f"{seed}/random")
    router.intercept(random, "seed", seed_generator.__get__(vars(random)["_inst"]))
    router.intercept(random.Random, "seed", seed_generator)
    router.intercept(random, "_urandom", entropy.randbytes)  # `secrets` and `SystemRandom`
    router.intercept(os, "urandom", entropy.randbytes)
    router.intercept(uuid, "getnode", lambda: _MAC_ADDRESS)
    # Time-based UUIDs would come from libuuid, or continue from the previous run's timestamp.
    for name in list(vars(uuid)):
        if name.startswith(("_generate_time_safe", "_last_timestamp")):
            router.replace(uuid, name, None)


def _patch_process_ids(router: CallRouter) -> None:
    pids: dict[object, int] = {}
    router.intercept(os, "getpid", lambda: pids.setdefault(OWNER.get(), _FIRST_PID + len(pids)))


def _patch_weak_sets(router: CallRouter) -> None:
    """Iterate in insertion order, not by address. FastStream starts its subscribers from one."""
    real_add, real_iter = WeakSet.add, WeakSet.__iter__
    positions: dict[tuple[int, int], int] = {}
    counter = itertools.count(1)

    def add(members: WeakSet[Any], member: object) -> None:
        if member not in members:
            positions[id(members), id(member)] = next(counter)
        real_add(members, member)

    def iterate(members: WeakSet[Any]) -> Iterator[Any]:
        def get_position(member: object) -> int:
            return positions.get((id(members), id(member)), 0)

        return iter(sorted(real_iter(members), key=get_position))

    router.intercept(WeakSet, "add", add)
    router.intercept(WeakSet, "__iter__", iterate)


def _patch_anyio(router: CallRouter) -> None:
    def run_sync_in_worker_thread(function: Callable[..., Any], args: Any, **_options: Any) -> Any:
        return asyncio.to_thread(function, *args)

    module = sys.modules.get("anyio._backends._asyncio")
    if backend := getattr(module, "AsyncIOBackend", None):  # new in anyio 4
        router.intercept(backend, "run_sync_in_worker_thread", run_sync_in_worker_thread)


def _patch_opentelemetry(router: CallRouter) -> None:
    """Keep the global providers and the cached instance ID from outliving a run."""

    def set_provider(module: Any, variable: str, real: Any, *args: Any, **options: Any) -> None:
        router.replace(module, variable, None)
        router.replace(module, f"{variable}_SET_ONCE", module.Once())  # once per process
        real(*args, **options)

    for name, setter, variable in (
        ("opentelemetry.trace", "_set_tracer_provider", "_TRACER_PROVIDER"),
        ("opentelemetry.metrics._internal", "_set_meter_provider", "_METER_PROVIDER"),
    ):
        if real := getattr(module := sys.modules.get(name), setter, None):
            router.intercept(module, setter, partial(set_provider, module, variable, real))
    resources = sys.modules.get("opentelemetry.sdk.resources")
    if hasattr(resources, "_service_instance_id"):
        router.replace(resources, "_service_instance_id", None)


def _patch_thread_pools(router: CallRouter, loop: ApplicationLoop) -> None:
    """Run a pool's initializer and jobs immediately, because the caller may block on a result."""
    real_init = ThreadPoolExecutor.__init__

    def create(
        pool: ThreadPoolExecutor,
        max_workers: int | None = None,
        thread_name_prefix: str = "",
        initializer: Callable[..., object] | None = None,
        initargs: Sequence[object] = (),
    ) -> None:
        real_init(pool, max_workers, thread_name_prefix)
        if initializer is not None:
            initializer(*initargs)

    router.intercept(ThreadPoolExecutor, "__init__", create)
    router.intercept(ThreadPoolExecutor, "submit", partial(_run_job, loop))


class _NumberedJob(Future[Any]):
    """Gives sets of jobs, as in `as_completed`, an order that is independent of addresses."""

    def __init__(self, number: int) -> None:
        super().__init__()
        self._number = number

    def __hash__(self) -> int:
        return self._number


def _run_job(
    loop: ApplicationLoop, _pool: object, function: Any, /, *args: Any, **options: Any
) -> Future[Any]:
    job = _NumberedJob(next(loop.future_numbers))
    try:
        job.set_result(copy_context().run(function, *args, **options))
    except Exception as error:  # noqa: BLE001 - the future passes it to the caller
        job.set_exception(error)
        if owner := OWNER.get():
            loop.on_task_error(error, owner)
    return job
