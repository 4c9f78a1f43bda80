"""The lesson notebooks run unchanged on real nats-server processes.

Outputs must match the stored simulator outputs after names and times are masked. The
exceptions are skipped cells and cells that the NATS comparison table lists as different.
"""

import re
from pathlib import Path

import nbformat
import pytest

from kvcore.cluster.notebook import get_skip_reason
from kvcourse.exercises.lesson16_real_nats.comparison import EXPECTATIONS
from tests.support.notebook import run
from tests.support.require import require
from tests.support.servers import running

ROOT = Path(__file__).resolve().parents[2]
LESSONS = ("01", "02", "03", "04", "08", "09", "11", "12", "13")
NATS = "nats-processes"
LACKS = {
    NATS: ("power_cut", "partition", "heal", "cut", "swap", "rewind"),
    "nats": ("crash", "restart", "pause", "resume", "power_cut", "partition", "cut", "swap"),
}

_MASKS = (
    (re.compile(r"_INBOX\.\S+"), "<inbox>"),
    (re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z"), "<time>"),
    (re.compile(r"(\$JS\.ACK\.\w+)\.\w+\.([\d.]+)\.\d{19}\."), r"\1.<consumer>.\2.<time>."),
)

# nats-server's reply to a consumer info request can overtake the messages that it counts as
# delivered. nats-py then ends a watch's initial data early, and `keys` and `history` find nothing.
_ORDER_WATCH_MARKER = """
def _order_watch_marker():
    import asyncio
    from nats.js import JetStreamContext
    from kvcore.sim.runtime.loop import VirtualLoop

    original = JetStreamContext.PushSubscription.consumer_info

    async def consumer_info(self):
        info = await original(self)
        if not isinstance(asyncio.get_running_loop(), VirtualLoop):
            while info.delivered.consumer_seq and not self.delivered:
                await self._conn.flush()
        return info

    JetStreamContext.PushSubscription.consumer_info = consumer_info

_order_watch_marker()
"""


class FakeCluster:
    """A cluster that doesn't support the methods it is given."""

    def __init__(self, backend, lacks=()):
        self.backend = backend
        self.lacks = lacks

    def explain_unsupported(self, verb):
        return f"This cluster has no {verb}." if verb in self.lacks else ""


def path(lesson):
    (found,) = (ROOT / "course").glob(f"{lesson}_*.ipynb")
    return found


def text(cell):
    """Return a cell's output as plain text."""
    shown = []
    for each in cell.outputs:
        if each.output_type == "stream":
            shown.append(each.text)
        elif each.output_type == "error":
            shown.append(f"{each.ename}: {each.evalue}")
        elif each.get("data", {}).get("text/plain"):
            shown.append(each.data["text/plain"] + "\n")
    return "".join(shown)


def masked(shown):
    for pattern, mask in _MASKS:
        shown = pattern.sub(mask, shown)
    return shown


def run_on_nats(lesson, **environment):
    """Run a lesson on local nats-server processes or at NATS_URL, and return the notebook."""
    notebook = nbformat.read(path(lesson), as_version=4)
    notebook.cells.insert(0, nbformat.v4.new_code_cell(_ORDER_WATCH_MARKER))
    notebook = run(notebook, KVCORE_BACKEND="nats", **environment)
    assert not notebook.cells.pop(0).outputs
    return notebook


@pytest.mark.nats
@pytest.mark.parametrize("lesson", LESSONS)
def test_a_lesson_runs_on_nats_servers_from_the_same_notebook(lesson, monkeypatch):
    require("go")
    monkeypatch.delenv("NATS_URL", raising=False)
    after = run_on_nats(lesson)
    assert_only_unsupported_cells_skipped(lesson, after, NATS)
    assert_outputs_match(lesson, after)
    if lesson == "03":  # the number of lost updates varies, but every put is stored
        (race,) = [text(cell) for cell in code(after) if cell.id == "eight"]
        assert (
            50 <= int(re.match(r"400 puts were stored, and the counter is (\d+)", race)[1]) <= 400
        )


@pytest.mark.nats
@pytest.mark.parametrize("lesson", ["02", "03", "11"])
def test_external_nats_skips_disruptive_cells(lesson, tmp_path):
    require("go")
    with running("nats-server", store=tmp_path / "store") as server:
        after = run_on_nats(lesson, NATS_URL=server.url)
    assert_only_unsupported_cells_skipped(lesson, after, "nats")


def code(notebook):
    return [cell for cell in notebook.cells if cell.cell_type == "code"]


def assert_only_unsupported_cells_skipped(lesson, notebook, backend):
    """Assert that no cell failed and that exactly the unsupported cells were skipped."""
    errors = {
        cell.id: text(cell)
        for cell in code(notebook)
        if any(each.output_type == "error" for each in cell.outputs)
    }
    assert not errors

    lacks = FakeCluster(backend, LACKS[backend])
    wanted = {
        cell.id: why for cell in code(notebook) if (why := get_skip_reason(cell.source, lacks))
    }
    skipped = {cell.id: text(cell) for cell in code(notebook) if "Skipped" in text(cell)}
    assert sorted(skipped) == sorted(wanted)
    for cell, why in wanted.items():
        assert skipped[cell].startswith(why.partition(".")[0]), skipped[cell]
        assert skipped[cell].count("\n") == 1


def assert_outputs_match(lesson, notebook):
    """Compare masked outputs, except for skipped cells and documented differences."""
    stored = {cell.id: cell for cell in nbformat.read(path(lesson), as_version=4).cells}
    may_differ = {cell for row in EXPECTATIONS if row.differs for cell in row.cells}
    for cell in code(notebook):
        tags = set(cell.metadata.get("tags", []))
        if text(cell).startswith("Skipped") or tags & {"exercise", "nbval-ignore-output"}:
            continue
        is_replica_table = "The animation needs the simulator" in text(cell)
        if f"{lesson} {cell.id}" not in may_differ and not is_replica_table:
            before = plain(text(stored[cell.id]))
            assert masked(plain(text(cell))) == masked(before), cell.id


def plain(shown):
    """Remove the blank lines that widgets leave."""
    return re.sub(r"\n+", "\n", shown).strip()


@pytest.mark.parametrize("backend", [NATS, "nats"])
def test_at_most_five_experiment_cells_of_a_lesson_are_skipped(backend):
    for each in sorted((ROOT / "course").glob("[0-9]*.ipynb")):
        cells = code(nbformat.read(each, as_version=4))
        cells = [cell for cell in cells if "analysis" not in cell.metadata.get("tags", [])]
        skipped = [
            cell.id
            for cell in cells
            if get_skip_reason(cell.source, FakeCluster(backend, LACKS[backend]))
        ]
        assert len(skipped) <= 5, skipped


def test_cell_is_skipped_only_when_backend_lacks_method():
    cell = '# needs: power_cut\nawait cluster.power_cut("n1")\n'
    assert (
        get_skip_reason(cell, FakeCluster("nats", ("power_cut",)))
        == "Skipped. This cluster has no power_cut."
    )
    assert get_skip_reason(cell, FakeCluster("processes")) == ""
    assert get_skip_reason(cell.partition("\n")[2], FakeCluster("nats", ("power_cut",))) == ""


def test_kvcore_only_cell_is_skipped_on_nats():
    cell = "# needs: kvcore, to hear of a restart at once\n"
    said = "the cell needs kvcore, to hear of a restart at once."
    assert get_skip_reason(cell, FakeCluster("nats")) == f"Skipped on this cluster (nats): {said}"
    assert get_skip_reason(cell, FakeCluster("processes")) == ""


def test_cell_runs_without_needs_comment():
    cluster = FakeCluster("nats")
    cell = ["# needs: Cluster.sim, to wait five minutes\n", "await asyncio.sleep(301)\n"]
    said = "Skipped on this cluster (nats): the cell needs Cluster.sim, to wait five minutes."
    assert get_skip_reason("".join(cell), cluster) == said
    assert get_skip_reason(cell[1], cluster) == ""
