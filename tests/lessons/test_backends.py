"""The lessons run unchanged on nats-server.

Outputs must match the stored simulator outputs after names and times are masked, except for cells
that the NATS comparison table lists as different.
"""

import inspect
import re
from itertools import chain

import nbformat
import pytest

from kvcore.lessons import find_lesson, notebooks, number
from kvcourse.exercises.lesson18_real_nats.comparison import EXPECTATIONS
from tests.support import watch_marker
from tests.support.lesson_files import read
from tests.support.measurements import read_measurements
from tests.support.notebook import run, text
from tests.support.require import require
from tests.support.sections import split_sections


def uses_backend(cell):
    return re.search(r"Cluster\.(open|auxiliary)\(", cell.source)


LESSONS = [number(path) for path in notebooks() if any(map(uses_backend, read(path).cells))]

_MASKS = (
    (re.compile(r"_INBOX\.\S+"), "<inbox>"),
    (re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z"), "<time>"),
    (re.compile(r"(\$JS\.ACK\.\w+)\.\w+\.([\d.]+)\.\d{19}\."), r"\1.<consumer>.\2.<time>."),
)

_ORDER_WATCH_MARKER = f"{inspect.getsource(watch_marker)}\norder_watch_marker()"

# A cluster that has just started may not answer a request to create or open a stream or consumer.
# These requests are idempotent. Puts and fetches don't use this method, so they are sent only once.
_RESEND_SETUP_REQUESTS = """
from nats.js.manager import JetStreamManager

async def resend_on_timeout(*args, send=JetStreamManager._api_request, **options):
    try:
        return await send(*args, **options)
    except TimeoutError:
        return await send(*args, **options)

JetStreamManager._api_request = resend_on_timeout
"""


def mask(output):
    """Hide names and times, and remove the blank lines that widgets leave."""
    for pattern, replacement in _MASKS:
        output = pattern.sub(replacement, output)
    return re.sub(r"\n+", "\n", output).strip()


def run_on_nats(notebook):
    """Run the sections that call `Cluster.open`, which are all that the backend affects."""
    setup, *sections = split_sections(notebook).values()
    is_in_setup = any(map(uses_backend, setup))
    kept = [cells for cells in sections if is_in_setup or any(map(uses_backend, cells))]
    patch = nbformat.v4.new_code_cell(_ORDER_WATCH_MARKER)
    notebook.cells = [patch, *setup, *chain.from_iterable(kept)]
    notebook = run(notebook, KVCORE_BACKEND="nats")
    assert [(c.id, out) for c in notebook.cells for out in c.outputs if "ename" in out] == []
    assert not notebook.cells.pop(0).outputs
    return notebook


@pytest.mark.nats
@pytest.mark.parametrize(
    "lesson",  # lesson 10 races its handlers against timers of a second
    [pytest.param(name, marks=pytest.mark.serial) if name == "10" else name for name in LESSONS],
)
@pytest.mark.sweep("03")
def test_lesson_gives_the_same_outputs_on_nats_servers(lesson, monkeypatch):
    require("go")
    monkeypatch.setenv("NATS_URL", "nats://127.0.0.1:1")  # a lesson that used it would fail
    after = run_on_nats(read(find_lesson(lesson)))
    assert_outputs_match(lesson, after)
    if lesson == "03":  # the number of lost updates varies, but every put is stored
        race = dict(read_measurements(after))["03.put"]
        assert race["puts stored"] == "400"
        assert 50 <= int(race["counter"]) < 400


@pytest.mark.nats
def test_consumer_failover_gives_the_same_outputs_on_nats_servers():
    require("go")
    notebook = read(find_lesson("10"))
    setup, failover = notebook.cells = [c for c in notebook.cells if c.id in ("setup", "failover")]
    failover.source, count = re.subn(
        r"Cluster.sim\(.*", "Cluster.nats_processes(3)", failover.source
    )
    assert count == 1
    setup.source += _RESEND_SETUP_REQUESTS
    after = run(notebook)
    traceback = [line for out in after.cells[-1].outputs for line in out.get("traceback", [])]
    assert not traceback, "\n".join(traceback)
    assert_outputs_match("10", after)


def assert_outputs_match(lesson, notebook):
    """Compare masked outputs, except for documented differences."""
    stored = {cell.id: cell for cell in read(find_lesson(lesson)).cells}
    may_differ = {cell for row in EXPECTATIONS if row.differs for cell in row.cells}
    for cell in notebook.cells:
        is_replica_table = "The animation needs the simulator" in text(cell)
        if f"{lesson} {cell.id}" not in may_differ and not is_replica_table:
            assert mask(text(cell)) == mask(text(stored[cell.id])), cell.id
