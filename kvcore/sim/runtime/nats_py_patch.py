"""Patch nats-py to use the simulation's clock and random number generator.

nats-py reads clocks and random numbers through a few module-level names, which are replaced while a
simulation is open. Code on a virtual loop gets that loop's clock and seeded generator; all other
code gets the real ones. Otherwise, inboxes and request timestamps would differ between runs, and a
reconnect would wait on a clock that the simulation does not advance.

`PATCHED_NAMES` lists the replaced names. A test scans the installed nats-py for any that are
missing. `nats.micro` (services) is not patched.
"""

import datetime as dt
import importlib
import random
import secrets
import time
from collections.abc import MutableSequence
from typing import Any

from kvcore import limits
from kvcore.sim.runtime.loop import get_virtual_loop


class _Time:
    """A replacement for the `time` module that reads the virtual clock."""

    def __getattr__(self, name: str) -> Any:
        return getattr(time, name)

    def monotonic(self) -> float:
        loop = get_virtual_loop()
        return time.monotonic() if loop is None else loop.read_clock() / limits.SECOND_NS

    def time(self) -> float:
        loop = get_virtual_loop()
        return time.time() if loop is None else loop.now / limits.SECOND_NS


class _Datetime(dt.datetime):
    """A `datetime` whose `now` reads the virtual clock."""

    @classmethod
    def now(cls, tz: dt.tzinfo | None = None) -> Any:
        loop = get_virtual_loop()
        if loop is None:
            return dt.datetime.now(tz)
        microseconds = loop.now // limits.MICROSECOND_NS
        return dt.datetime.fromtimestamp(microseconds / 1_000_000, tz)


class _DatetimeModule:
    """A replacement for the `datetime` module that reads the virtual clock."""

    datetime = _Datetime

    def __getattr__(self, name: str) -> Any:
        return getattr(dt, name)


def _shuffle(items: MutableSequence[Any]) -> None:
    loop = get_virtual_loop()
    (random.shuffle if loop is None else loop.client_rng.shuffle)(items)


def _token_bytes(count: int) -> bytes:
    loop = get_virtual_loop()
    return secrets.token_bytes(count) if loop is None else loop.client_rng.randbytes(count)


def _token_hex(count: int) -> str:
    return _token_bytes(count).hex()


def _randbelow(bound: int) -> int:
    loop = get_virtual_loop()
    return secrets.randbelow(bound) if loop is None else loop.client_rng.randrange(bound)


PATCHED_NAMES: dict[tuple[str, str], Any] = {
    ("nats.aio.client", "time"): _Time(),
    ("nats.aio.client", "shuffle"): _shuffle,
    ("nats.aio.client", "token_hex"): _token_hex,
    ("nats.js.client", "time"): _Time(),
    ("nats.js.client", "token_hex"): _token_hex,
    ("nats.js.kv", "datetime"): _DatetimeModule(),
    ("nats.js.object_store", "datetime"): _Datetime,
    ("nats.nuid", "MaxInt"): 2**63 - 1,  # sys.maxsize, which is smaller in a browser
    ("nats.nuid", "randbelow"): _randbelow,
    ("nats.nuid", "token_bytes"): _token_bytes,
}


class ClientPatch:
    """A reference-counted patch of nats-py, active while any simulation is open."""

    def __init__(self) -> None:
        self._reference_count = 0
        self._originals: dict[tuple[str, str], Any] = {}

    def install(self) -> None:
        """Apply the patch when a simulation opens."""
        self._reference_count += 1
        if self._reference_count == 1:
            for (module, name), replacement in PATCHED_NAMES.items():
                patched_module = importlib.import_module(module)
                if hasattr(patched_module, name):  # imports differ between nats-py versions
                    self._originals[module, name] = getattr(patched_module, name)
                    setattr(patched_module, name, replacement)

    def remove(self) -> None:
        """Release the patch when a simulation closes. The last release restores nats-py."""
        assert self._reference_count > 0, "removed more often than installed"
        self._reference_count -= 1
        if self._reference_count == 0:
            for (module, name), original in self._originals.items():
                setattr(importlib.import_module(module), name, original)
            self._originals.clear()


PATCH = ClientPatch()
