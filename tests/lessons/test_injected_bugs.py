"""Lesson 13's fault-injection runs pass on kvcore and detect every injected bug."""

from collections import Counter

import pytest

from kvcore.lab import progress_file
from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import grade
from kvcourse.exercises.lesson13_testing import builds
from kvcourse.exercises.lesson13_testing.builds import CHANGES, assign_changes, find_build
from kvcourse.exercises.lesson13_testing.experiments import show_changes, show_run
from kvcourse.exercises.lesson13_testing.fault_runs import parse_faults, run_with_faults
from tests.support.seeds import seeds

FAULTS = (None, "outage")  # what the lesson tells learners to try
SEEDS_COUNT = 20
HARMLESS = [name for name, change in CHANGES.items() if not change.is_bug]


@pytest.mark.parametrize("seed", seeds(0, slow=3, repeat=10, soak=200))
@pytest.mark.parametrize("faults", FAULTS)
def test_no_violations_under_faults(seed, faults):
    run = run_with_faults(seed, faults)
    assert run.violations == []


@pytest.mark.slow
def test_tolerates_connection_loss_while_client_closes():
    assert run_with_faults(136, "outage").violations == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "faults", "is_found"),
    [
        ("weak revision check", None, True),
        ("misspelled header", None, True),
        ("skipped fsync", None, False),
        ("skipped fsync", "outage", True),
    ],
)
@pytest.mark.sweep("outage")
def test_seed_search_needs_an_aimed_fault_for_one_bug(change, faults, is_found):
    runs = (run_with_faults(seed, faults, find_build(change)) for seed in range(SEEDS_COUNT))
    assert any(run.violations for run in runs) == is_found


@pytest.mark.parametrize("seed", seeds(0, slow=1, soak=20))
@pytest.mark.parametrize("change", HARMLESS)
def test_harmless_build_behaves_like_kvcore(change, seed):
    assert (
        run_with_faults(seed, build=find_build(change)).digest() == run_with_faults(seed).digest()
    )


def load_solution(exercise_id):
    """Return a solution as notebooks before 0.7.0 have it, without an ID."""
    (answer,) = right_answers(exercise_id)[0].parts.values()
    del answer["student"]
    return (answer,)


@pytest.mark.parametrize("exercise_id", [pytest.param("13b", marks=pytest.mark.slow), "13c"])
def test_solution_follows_the_student_id(exercise_id, monkeypatch):
    monkeypatch.setenv("KVCOURSE_STUDENT", "ada")
    answers = load_solution(exercise_id)
    assert grade(exercise_id, answers, timeout_factor=20)
    monkeypatch.setenv("KVCOURSE_STUDENT", "grace")
    assert grade(exercise_id, answers, timeout_factor=20).status == "NOT YET"


def test_answer_must_state_the_student_id_except_in_older_notebooks(monkeypatch):
    monkeypatch.setenv("KVCOURSE_STUDENT", "ada")
    monkeypatch.setattr(builds, "_is_id_required", False)
    (answer,) = load_solution("13c")
    assert grade("13c", (answer,))
    builds.require_student_id()
    assert 'required  "student": "ada"' in grade("13c", (answer,)).text
    assert grade("13c", (answer | {"student": "Ada"},))
    monkeypatch.setenv("KVCOURSE_STUDENT", "1234")
    assert grade("13c", (load_solution("13c")[0] | {"student": 1234},))


def test_few_students_share_their_correct_builds(monkeypatch):
    counts = Counter()
    for number in range(1000):
        monkeypatch.setenv("KVCOURSE_STUDENT", f"s{number}")
        counts[frozenset(map(find_build, HARMLESS))] += 1
    assert max(counts.values()) < 150


@pytest.mark.parametrize("text", [" Ada ", '"ada"', "'Ada'"])
def test_student_id_ignores_case_whitespace_and_quotes(text, monkeypatch):
    monkeypatch.setenv("KVCOURSE_STUDENT", "ada")
    answer = load_solution("13c")[0] | {"student": "ada"}
    monkeypatch.setenv("KVCOURSE_STUDENT", text)
    assert grade("13c", (answer,))


def test_answer_that_states_a_quoted_id_keeps_its_builds(monkeypatch):
    with builds.select_builds('"ada"'):
        answer, changes = load_solution("13c")[0] | {"student": '"ada"'}, assign_changes()
    monkeypatch.setenv("KVCOURSE_STUDENT", '"Ada"')
    assert assign_changes() != changes
    assert grade("13c", (answer,))


def test_output_says_whose_builds_it_shows(monkeypatch, capsys):
    monkeypatch.setattr(
        progress_file, "exercise", lambda _: progress_file.ExerciseProgress(passed=True)
    )
    monkeypatch.setenv("KVCOURSE_STUDENT", "ada")
    show_changes()
    expected = capsys.readouterr().out
    assert expected.startswith('The builds of the student ID "ada":')

    monkeypatch.delenv("KVCOURSE_STUDENT")  # as after a kernel restart
    show_changes({"student": "Ada"})
    assert capsys.readouterr().out == expected
    show_run(run_with_faults(0, "", "B"))
    assert capsys.readouterr().out.startswith("build B for no student ID\n")


@pytest.mark.parametrize(
    ("faults", "advice"),
    [
        ("power cut", "Did you mean 'power-cut'?"),
        ("crash pause", "commas"),
        (["Crash"], "'crash'?"),
    ],
)
def test_mistyped_fault_gets_short_advice(faults, advice):
    with pytest.raises(ValueError, match=r'^.{,120}"crash, pause".{,80}$') as raised:
        run_with_faults(0, faults)
    assert advice in str(raised.value)
    report = dict.fromkeys("ABCDE", (0, faults)) | {"student": ""}
    assert advice in grade("13b", (report,)).text


def test_fault_kinds_can_be_a_list():
    assert parse_faults(["crash", "pause"]) == parse_faults("crash, pause")


@pytest.mark.parametrize("passed", [False, True])
def test_changed_lines_unlock_with_a_pass(passed, monkeypatch, capsys):
    state = progress_file.ExerciseProgress(passed=passed, attempts=1)
    monkeypatch.setattr(progress_file, "exercise", lambda _: state)
    show_changes()
    output = capsys.readouterr().out
    assert {change.new in output for change in CHANGES.values()} == {passed}
