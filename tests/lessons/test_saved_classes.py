"""The builds save the learner's classes, and Build 5 runs them together."""

import importlib
import linecache
import re
import runpy
import sys
from types import ModuleType

import nbformat
import pytest

from kvcore.lab.checks.answers import right_answers
from kvcore.lab.class_source import IncompleteClassError
from kvcore.lab.saved_classes import load_saved, save_class
from kvcore.lessons import find_lesson
from kvcore.server.config.load_class import load_class
from tests.support import grading
from tests.support.notebook import join_outputs, run

STORE = "class Store:\n    def get(self): return {}\n"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("KVCOURSE_PROGRESS", str(tmp_path / ".progress.json"))
    monkeypatch.syspath_prepend(tmp_path)
    yield tmp_path
    for name in ("my_store", "mine"):
        sys.modules.pop(name, None)


@pytest.fixture
def define(monkeypatch):
    """Return a function that runs cells as IPython does, and returns the class `Store`."""
    monkeypatch.setitem(sys.modules, "cells", module := ModuleType("cells"))

    def run_cells(*cells):
        importlib.invalidate_caches()
        for cell in cells:
            name = f"<cell {hash(cell)}>"
            monkeypatch.setitem(
                linecache.cache, name, (0, None, cell.splitlines(keepends=True), name)
            )
            exec(compile(cell, name, "exec"), vars(module))
        return module.Store

    return run_cells


def test_saves_imports_helpers_and_comments_but_no_experiments(define, folder):
    kept = "# In bytes.\nSIZE = 4\n\n" + STORE.format("crc32(packing.pack('I', SIZE))")
    setup = "import json, struct as packing\nfrom zlib import adler32, crc32"
    save_class(define(setup, kept + "store = Store()\nstore.get()\n"), "my_store.py")
    imports = "import struct as packing\nfrom zlib import crc32\n\n\n"
    assert (folder / "my_store.py").read_text(encoding="utf-8") == imports + kept


@pytest.mark.parametrize(
    "cells",
    [
        ["from math import *", STORE.format("floor(pi)")],
        ["try:\n    import json\nfinally: pass", STORE.format("json.loads('3') or display()")],
        ["T = []\ndef fill(): T.append(3)\nfill()\n" + STORE.format("T[0]")],
        ["T = [[0]]\nT[0][0] = 3\n" + STORE.format("T[0][0]")],
        ["def use(answer): return answer", STORE.format("3") + "Store = use(Store)"],
        [STORE.format("3") + "    def put(self): self.last: Undefined = 1"],
        ["n = 0\n" + STORE.format("n + 3") + "    def put(self): global n; n += 1"],
        ["import os.path", STORE.format("len(os.path.basename('abc'))")],
        ["ROWS = []\nfor n in range(3):\n    ROWS.append(n)\n" + STORE.format("len(ROWS)")],
        ["class Base:\n    def get(self): return 3\nclass Store(Base): pass"],
        ["class Draft:\n    def get(self): return 3", "Store = Draft"],
        [STORE.format("0") + "Store.get = lambda self: 3"],
        [STORE.format("0"), STORE.format("three()") + "def three(): return 3"],
        [
            "from dataclasses import dataclass",
            f"@dataclass\n{STORE.format('self.n')}    n: int = 3",
        ],
        ["from __future__ import annotations\nclass Store:\n    def get(self: Store): return 3"],
        [STORE.format("N") + "N = len([n for n in 'abc'])\nfor n in 'a': lambda: undefined"],
    ],
)
def test_saved_class_works_without_its_notebook(define, cells):
    save_class(define(*cells), "my_store.py")
    assert load_saved("my_store.py")().get() == 3


@pytest.mark.parametrize(
    ("cells", "missing"),
    [
        (["def majority(): pass\nN = 3", STORE.format("majority(N)")], "N, majority"),
        (["N = 0\n" + STORE.format("N"), "N = 1"], "N"),
        ([STORE.format("self.N"), "Store.N = 1"], "Store.N"),
        (["class Base: pass", "class Store(Base): pass"], "Base"),
        (["def format(): pass", STORE.format("format()")], "format"),
        (["from math import pi", "pi = 3", STORE.format("pi")], "pi"),
        ([STORE.format("0"), "Store.put = lambda self: 1"], "Store.put"),
        ([STORE.format("helper()") + "def helper(): pass", "def helper(): return 1"], "helper"),
    ],
)
def test_names_what_the_file_would_lack(define, folder, cells, missing):
    with pytest.raises(IncompleteClassError, match=f"Store needs {missing}, but"):
        save_class(define(*cells), "my_store.py")
    assert list(folder.iterdir()) == []


@pytest.mark.parametrize(
    ("cell", "reason"),
    [("class Store(Store): pass", "NameError"), (f"exec({STORE.format('4')!r})", "plain cell")],
)
def test_never_saves_an_earlier_draft_or_half_a_class(define, folder, cell, reason):
    with pytest.raises(IncompleteClassError, match=reason):
        save_class(define(STORE.format("3"), cell), "my_store.py")
    assert list(folder.iterdir()) == []


def test_file_that_was_run_or_loaded_is_never_replaced(define, folder):
    (file := folder / "my_store.py").write_text(text := STORE.format("3") + "x = 1", "utf-8")
    save_class(runpy.run_path(str(file))["Store"], file.name)
    setup = "from kvcore.lab.saved_classes import load_saved"
    with pytest.raises(IncompleteClassError, match="depends on your own"):
        save_class(define(setup, "class Store(load_saved('my_store.py')): pass"), file.name)
    assert file.read_text("utf-8") == text


def test_class_without_methods_is_not_confused_with_the_reference(define):
    store = define("class Base:\n    def get(self): return 3\nclass Store(Base): pass")
    for name in [name for name in linecache.cache if name.startswith("<kvcourse.")]:
        del linecache.cache[name]
    right_answers("b1b")  # now the newest code that defines a `Store`
    save_class(store, "my_store.py")
    assert load_saved("my_store.py")().get() == 3


def test_backs_up_only_a_file_that_differs(define, folder):
    (folder / "my_store.py").write_bytes(b"# edited")
    for _ in range(2):
        save_class(define(STORE.format("3")), "my_store.py")
    assert [path.read_bytes() for path in folder.glob("*.old-*")] == [b"# edited"]


def test_reference_stays_out_of_the_learners_folder(folder):
    assert callable(load_class(save_class(right_answers("b5a")[0].parts["MyRaft"])).propose)
    assert list(folder.iterdir()) == []


@pytest.mark.parametrize("module", ["my_store", "mine"])
def test_imported_module_is_used_and_never_replaced(define, folder, module):
    (folder / f"{module}.py").write_text(STORE.format("3"), encoding="utf-8")
    save_class(define(f"from {module} import Store"), "my_store.py")
    assert load_saved("my_store.py")().get() == 3
    with pytest.raises(IncompleteClassError, match="depends on your own"):
        save_class(define(f"import {module}", f"class Store({module}.Store): pass"), f"{module}.py")
    assert (folder / f"{module}.py").read_text(encoding="utf-8") == STORE.format("3")


def test_grading_and_nbval_ignore_saved_files(define, folder, monkeypatch):
    save_class(define(STORE.format("3")), "my_store.py")
    monkeypatch.chdir(folder)
    monkeypatch.setenv("KVCOURSE_PROGRESS", "off")
    assert load_saved("my_store.py") is ...
    assert str(folder) not in save_class(define(STORE.format("4")), "my_store.py")


def test_broken_file_is_reported(folder, capsys):
    (folder / "my_log.py").write_bytes(b"\nclass Log(")
    assert load_saved("my_log.py") is ...
    assert "my_log.py, line 2: SyntaxError" in capsys.readouterr().out


def solve(lesson, folder):
    """Return a solved lesson's cells by ID, and the code of its setup and its answer."""
    grading.solve(find_lesson(lesson), target := folder / "solved.ipynb")
    cells = nbformat.read(target, 4).cells
    start = [c.source for c in cells if {"setup", "exercise"} & {*c.metadata.get("tags", ())}]
    return {cell.id: cell.source for cell in cells}, ["%reset -f", *start]


def run_cells(sources, folder):
    notebook = nbformat.v4.new_notebook(cells=list(map(nbformat.v4.new_code_cell, sources)))
    progress = str(folder / ".progress.json")
    ran = run(notebook, KVCOURSE_PROGRESS=progress, KVCOURSE_TIMEOUT_FACTOR="10")
    return [join_outputs(cell.outputs) for cell in ran.cells]


@pytest.mark.slow
def test_builds_add_up_to_one_system(folder):
    sources = []
    for lesson, last in [("b1", "save"), ("b2", "save"), ("b5", "system-parts")]:
        cells, start = solve(lesson, folder)
        sources += [*start, cells[last]]
    naive = "from kvcourse.exercises.build2_log.experiments import NaiveLog as Log"
    control = f"{naive}\nlog = Log\n{cells['system-cut']}"
    break_log = f"%%writefile '{folder / 'my_log.py'}'\n{naive}"
    sources += [cells["system-cut"], control, break_log, cells["system-parts"]]
    *_, parts, with_fsync, without_fsync, _, mixed_parts = run_cells(sources, folder)
    assert re.findall(r"(\w+): yours", parts) == ["Store", "Log", "MyRaft"]
    assert "after the power cut: b'4711' at revision 1" in with_fsync
    assert "acked" in without_fsync
    assert "4711" not in without_fsync
    assert re.findall(r"(\w+): the reference", mixed_parts) == ["Log"]


@pytest.mark.slow
@pytest.mark.parametrize("lesson", ["b3", "b5"])
def test_code_in_the_text_runs_when_pasted(folder, lesson):
    cells, start = solve(lesson, folder)
    blocks = re.findall(r"(?s)```python\n(.*?)```", "\n".join(cells.values()))
    assert run_cells([*start, "".join(blocks) + "print('done')"], folder)[-1].endswith("done\n")


@pytest.mark.slow
@pytest.mark.parametrize("timeout_ms", ["randint(1500, 3000)", "randint(150, 300) * 2**self.term"])
@pytest.mark.sweep
def test_build_4_experiments_wait_for_slow_elections(folder, timeout_ms):
    cells, start = solve("b4", folder)
    slow_down = f"Elections.election_timeout = lambda self: self.rng.{timeout_ms} * 10**6"
    experiments = [cells["cell-18"], cells["cell-20"], cells["cell-22"]]

    *_, first_put, failover, crashes = run_cells([*start, slow_down, *experiments], folder)
    assert first_put == "Elections: yours (it passes b4c)\nthe first put has revision 1\n"
    assert float(failover.rpartition("seconds:")[2]) >= 1
    assert crashes.endswith("every acknowledged put survived: True\n")
