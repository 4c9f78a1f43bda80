"""The simulator replaces the sources of time and randomness in nats-py."""

import ast
import asyncio
import datetime as dt
import importlib
import time
from pathlib import Path

import nats
import pytest

from kvcore.sim.runtime.nats_py_patch import PATCHED_NAMES, ClientPatch
from kvcore.sim.simulation import Simulation

SOURCES = ("time", "random", "secrets", "datetime", "uuid", "sys")
NOT_SIMULATED = ("nats.micro",)
UNPATCHED_NAMES = {
    ("nats.nuid", "Random"): "seeded from randbelow, which is replaced",
    ("nats.aio.subscription", "uuid4"): "the key of an internal dict",
    ("nats.aio.msg", "datetime"): "only converts times that the server sent",
    ("nats.js.api", "datetime"): "only converts times that the server sent",
    ("nats.js.object_store", "timezone"): "a constant",
}


def names_in(module: str, source: str) -> set[tuple[str, str]]:
    """Return the names that a module imports from sources of time or randomness."""
    found = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            found |= {
                (module, alias.asname or alias.name)
                for alias in node.names
                if alias.name.split(".")[0] in SOURCES
            }
        elif isinstance(node, ast.ImportFrom) and (node.module or "").split(".")[0] in SOURCES:
            found |= {(module, alias.asname or alias.name) for alias in node.names}
        elif isinstance(node, ast.Attribute) and node.attr == "urandom":
            found.add((module, "urandom"))
    return found


def installed() -> dict[str, str]:
    root = Path(nats.__file__).parent
    modules = {}
    for path in sorted(root.rglob("*.py")):
        name = ".".join(("nats", *path.relative_to(root).with_suffix("").parts))
        modules[name.removesuffix(".__init__")] = path.read_text(encoding="utf-8")
    return {name: text for name, text in modules.items() if not name.startswith(NOT_SIMULATED)}


def test_all_time_and_randomness_imports_are_accounted_for():
    found = set()
    for module, source in installed().items():
        found |= names_in(module, source)
    assert found == set(PATCHED_NAMES) | set(UNPATCHED_NAMES)


def test_scanner_detects_new_imports():
    assert names_in("nats.new", "from random import choice") == {("nats.new", "choice")}
    assert names_in("nats.new", "import time as clock") == {("nats.new", "clock")}
    assert names_in("nats.new", "x = os.urandom(4)") == {("nats.new", "urandom")}


def test_client_uses_only_monotonic_from_time_module():
    asked = set()
    for module, name in PATCHED_NAMES:
        if name == "time":
            tree = ast.parse(installed()[module])
            asked |= {
                node.attr
                for node in ast.walk(tree)
                if isinstance(node, ast.Attribute)
                and isinstance(node.value, ast.Name)
                and node.value.id == "time"
            }
    assert asked == {"monotonic"}


def test_datetime_is_read_only_in_patched_modules():
    for module, source in installed().items():
        readers = [
            node
            for node in ast.walk(ast.parse(source))
            if isinstance(node, ast.Attribute) and node.attr in ("now", "utcnow", "today")
        ]
        assert not readers or (module, "datetime") in PATCHED_NAMES, module


def test_patches_are_removed_when_last_simulation_closes():
    before = {key: getattr(importlib.import_module(key[0]), key[1]) for key in PATCHED_NAMES}
    first, second = Simulation(seed=1), Simulation(seed=2)
    assert importlib.import_module("nats.nuid").randbelow is PATCHED_NAMES["nats.nuid", "randbelow"]
    first.close()
    assert importlib.import_module("nats.nuid").randbelow is PATCHED_NAMES["nats.nuid", "randbelow"]
    second.close()
    for key, original in before.items():
        assert getattr(importlib.import_module(key[0]), key[1]) is original


def test_skips_name_that_this_nats_py_version_lacks(monkeypatch):
    monkeypatch.delattr("nats.js.client.token_hex")
    Simulation(seed=1).close()
    assert not hasattr(importlib.import_module("nats.js.client"), "token_hex")


def test_patched_client_uses_virtual_clock_and_seeded_rng():
    simulation = Simulation(seed=1)
    client = importlib.import_module("nats.aio.client")
    kv = importlib.import_module("nats.js.kv")

    async def main():
        await asyncio.sleep(60)
        assert 60 <= client.time.monotonic() < 61
        assert kv.datetime.datetime.now(dt.UTC).isoformat().startswith("2026-01-01T00:01:00")
        return client.token_hex(8)

    first = simulation.run(main())
    simulation.close()
    simulation = Simulation(seed=1)
    assert simulation.run(main()) == first
    # Outside a simulation, nats-py reads the real clock.
    assert abs(client.time.monotonic() - time.monotonic()) < 60
    simulation.close()


def test_patches_are_never_removed_twice():
    with pytest.raises(AssertionError):
        ClientPatch().remove()  # not `PATCH`, which an open simulation may need
