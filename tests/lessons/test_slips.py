"""A slip in Python gets NOT YET and a hint about that slip, in any exercise."""

import asyncio
import gc
import linecache

import pytest

from kvcore.lab import check, progress_file, replay
from kvcore.lab.authoring import in_simulation
from kvcore.lab.checks import exercise
from kvcore.lab.checks.answers import right_answers
from tests.support.grading import TIMEOUT_FACTOR

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:coroutine .* was never awaited"),
    pytest.mark.usefixtures("recwarn"),  # A check shows that warning whatever the filters say.
]


@pytest.fixture(autouse=True)
def forget_results(monkeypatch):
    monkeypatch.setattr(exercise, "_last_results", {})
    monkeypatch.setattr(progress_file, "_memory", {})
    yield
    gc.collect()  # or an unawaited coroutine warns in a later test


def load(key, edits, prefix=""):
    """Return the first solution, with each key of `edits` replaced by its value."""
    source, namespace = prefix + right_answers(key)[0].source, {"__name__": "__main__"}
    for old, new in edits.items():
        assert old in source
        source = source.replace(old, new)
    linecache.cache["<cell>"] = len(source), None, source.splitlines(keepends=True), "<cell>"
    exec(compile(source, "<cell>", "exec"), namespace)
    return tuple(namespace[name] for name in exercise.get(key).names)


def grade(key, answers):
    return exercise.grade(key, answers, timeout_factor=TIMEOUT_FACTOR)


GLOBAL_TRIES = {"    rejections = 0": "    global rejections", "== 30": ">= 30"}
STATEFUL = {
    "`rejections`": ("03a", GLOBAL_TRIES, "rejections = 0\n"),
    "`seen`": (
        "02a",
        {"keys = [s": "seen.extend(subjects)\n    keys = [s", "in subjects]": "in seen]"},
        "seen = []\n",
    ),
    "a default argument of `kv_keys`": (
        "02a",
        {"keys(stream)": "keys(stream, keys=[])", "keys = [s": "keys += [s"},
        "",
    ),
}


@pytest.mark.parametrize("variable", STATEFUL)
def test_state_between_calls_is_named_also_in_a_second_check(variable):
    key = STATEFUL[variable][0]
    answers = load(*STATEFUL[variable])
    for _ in range(2):
        result = grade(key, answers)
        assert result.hint_id == f"{key}.shared_state"
        assert f"earlier calls have changed {variable}:" in result.text


def test_state_for_debugging_is_neither_blamed_nor_changed():
    answers = load("04a", {"return n - majority": "seen.append(n); return n // 2"}, "seen = []\n")
    assert grade("04a", answers).hint_id == "04a.treats_half_as_majority"
    assert answers[0].__globals__["seen"] == [1, 2, 3, 4, 5, 6, 7]


@pytest.mark.parametrize(
    ("key", "old", "new", "hint", "observed"),
    [
        ("02a", "def kv_get", "async def kv_get", "async", "kv_get is an `async def`"),
        ("09a", "def get", "async def get", "async", "LocalCache.get is an `async def`"),
        ("03a", "await kv.update", "kv.update", "await", "update() is not awaited at line 11"),
        ("03a", "await kv.update", "new = kv.update", "await", "`new = kv.update("),
        ("04a", "return n - majority", "print(n - majority)", "prints", "is None"),
        ("09a", "self.ready = False", "self.ready = False; self.get = 0", "unexpected", "'int'"),
    ],
)
def test_slip_gets_its_own_hint(key, old, new, hint, observed):
    result = grade(key, load(key, {old: new}))
    assert (result.status, result.hint_id) == ("NOT YET", f"{key}.{hint}")
    assert observed in result.verdict.observed


ODD_STATE = """from collections import OrderedDict
class Recent(OrderedDict):
    def __init__(self, size): self.size = size
class Note:
    def __eq__(self, other): return self.text == other.text
recent, notes, latest = Recent(10), [Note()], None
"""


def test_right_answer_may_keep_objects_that_cannot_be_copied_or_compared():
    line = "global latest; recent[n] = notes[0] = latest = Note(); return n - majority"
    assert grade("04a", load("04a", {"return n - majority": line}, ODD_STATE)).status == "PASS"


def test_printing_is_not_blamed_for_an_exception():
    async def get_text(kv, key):
        print((await kv.get(key)).value.decode())

    result = grade("01a", (get_text,))
    assert "raised KeyNotFoundError" in result.verdict.observed
    assert result.hint_id != "01a.prints"


def test_finished_part_is_checked_while_another_is_open():
    result = grade("02a", (load("02a", {})[0], ...))
    assert (result.status, result.verdict.observed) == ("NOT ATTEMPTED", "kv_get passes")
    assert result.hint_text.startswith("Now write the other part")
    kv_get, kv_keys = load("02a", {"reversed(stream)": "stream"})
    assert grade("02a", (kv_get, ...)).hint_id == "02a.returns_oldest_value"
    assert grade("02a", (..., kv_keys)).status == "NOT ATTEMPTED"  # It calls the open part.


def test_check_of_a_stub_counts_no_hint_and_replay_says_that_it_ran(capsys):
    check("01a", ...)
    replay("01a")
    assert "The last check of 01a gave NOT ATTEMPTED" in capsys.readouterr().out
    assert progress_file.exercise("01a").hint == 0


def test_task_of_a_finished_check_reports_nothing_later(caplog):
    async def scenario(_cluster, _seed):
        task = asyncio.create_task(asyncio.sleep("not a number"))
        await asyncio.wait([task])
        return task

    in_simulation(scenario, seed=1)
    gc.collect()
    assert caplog.text == ""
