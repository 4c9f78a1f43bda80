"""Build lessons: scoring, saving a class, and grading kvcore's own implementations."""

import pytest

from course.exercises.build5_raft.experiments import NaiveRaft, save_class
from course.exercises.build5_raft.fault_runs import run_next_seeds
from kvcore.jetstream.stream.kvcore_store import KvcoreStore
from kvcore.lab import progress, progress_file
from kvcore.lab.answers import right_answers
from kvcore.lab.exercise import grade
from kvcore.limits import MILLISECOND_NS
from kvcore.raft.kvcore_raft import KvcoreRaft
from kvcore.server.load_class import load_class
from kvcore.storage.kvcore_log import KvcoreLog


@pytest.fixture(autouse=True)
def progress_dir(tmp_path, monkeypatch):
    """Store the learner's progress in a temporary directory."""
    monkeypatch.setenv("KVCOURSE_PROGRESS", str(tmp_path / "progress.json"))
    return tmp_path


def load_reference_raft():
    """Return the reference Raft class."""
    return right_answers("b5a")[0].parts["MyRaft"]


@pytest.mark.slow
def test_score_resumes_and_resets_for_changed_class(capsys):
    assert run_next_seeds(load_reference_raft(), 2) is None
    assert run_next_seeds(load_reference_raft(), 1) is None
    assert capsys.readouterr().out.splitlines()[-1] == "3 of 1,000 runs survived"
    run = run_next_seeds(NaiveRaft, 5)
    assert run.seed == 4
    assert run.violations
    again = run_next_seeds(NaiveRaft, 5)
    assert again.seed == 4
    progress("b5")
    said = capsys.readouterr().out
    assert "b5: 3 of 1,000 runs survived; it fails in run 4" in said
    assert progress_file.score("b5").best == 3


def test_stub_class_has_no_score(capsys):
    class MyRaft:
        def step(self, message, now): ...

    assert run_next_seeds(MyRaft, 2) is None
    assert capsys.readouterr().out == "This class isn't written yet.\n"
    assert progress_file.scores() == []


def test_a_class_is_saved_where_the_notebooks_are_and_can_be_loaded(progress_dir):
    where = save_class(load_reference_raft())
    assert where.startswith(f"{progress_dir}/my_raft.py:")
    assert callable(load_class(where).propose)


@pytest.mark.parametrize(
    ("exercise", "own"),
    [
        ("b1a", KvcoreStore),
        ("b1b", KvcoreStore),
        ("b2a", KvcoreLog),
        ("b2b", KvcoreLog),
        ("b5a", KvcoreRaft),
    ],
)
def test_kvcore_implementations_pass_checks(exercise, own):
    assert grade(exercise, (own,), [1, 2], timeout_factor=20).text.startswith("✓ PASS")


def test_polling_raft_implementation_passes():
    class MyRaft(load_reference_raft()):
        def __init__(self, start):
            self.next_look = start.now
            super().__init__(start)

        def deadline(self):
            return self.next_look

        def on_timer(self, now):
            self.next_look = now + 10 * MILLISECOND_NS
            if now >= self.timer:
                super().on_timer(now)

    assert grade("b5a", (MyRaft,), [1, 2], timeout_factor=20).text.startswith("✓ PASS")


@pytest.mark.slow
@pytest.mark.parametrize("place", [0, 1])
def test_solutions_pass_fault_runs(place):
    answer = right_answers("b5a")[place].parts["MyRaft"]
    assert run_next_seeds(answer, 12) is None
