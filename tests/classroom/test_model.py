"""A random term gives the marks of a simple model.

It has gradings, appeals, interrupts, kills, penalties on the platform, and a changed exercise.
"""

import re
from collections import defaultdict
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest

from kvcore.cli.app import app
from kvcore.lessons import find_lesson
from tests.support.fake_grader import (
    KILLED,
    REMOVED,
    build_notebook,
    interrupt_after,
    read_table,
    start_grader,
    write,
)
from tests.support.platforms import MOODLE, ROSTER, read_marks

STUDENTS = {"a": 101, "b": 102, "c": 103, "d": 104}
EXERCISES = {"00": {"00a"}, "b1": {"b1a", "b1b"}}
LESSONS = list(EXERCISES)


class Work(NamedTuple):
    step: int
    outcome: float | str  # a score, "failed" or "corrupt"


class Model:
    """For each student and lesson: the works so far, the latest, and the one whose score counts."""

    def __init__(self, is_canvas):
        self.is_canvas = is_canvas
        self.seen, self.latest, self.counted = defaultdict(list), {}, {}
        self.set_scores, self.assignments, self.graded_lessons = {}, {}, set()
        self.failed = {}
        self.received, self.exercises, self.graded_on = set(), dict(EXERCISES), {}

    def is_new(self, key, work):
        if self.is_canvas:
            return all(work.step > other.step for other in self.seen[key])
        return work not in self.seen[key]

    def receive(self, name, works, lessons, stated_lessons):
        self.graded_lessons.update(lessons)
        is_resubmission = any(
            work.outcome != "corrupt"
            and (name, it) in self.received
            and self.is_new((name, it), work)
            for it, work in works.items()
            if it in lessons
        )
        for lesson in lessons:
            key, work = (name, lesson), works.get(lesson)
            if stated_lessons and lesson not in stated_lessons and not work:
                continue
            self.received.add(key)
            replaces_corrupt = is_resubmission or lesson in stated_lessons
            if replaces_corrupt and key in self.latest and self.latest[key].outcome == "corrupt":
                self.latest[key] = self.counted.get(key) or self.failed.get(key)
                if not self.latest[key]:
                    del self.latest[key]
            if work and (lesson in stated_lessons or self.is_new(key, work)):
                self.latest[key] = work
                self.seen[key].append(work)

    def grade(self, name, works, lessons):
        for lesson, work in works.items():
            key = (name, lesson)
            is_wanted = work in (self.latest.get(key), self.counted.get(key, work))
            if lesson in lessons and isinstance(work.outcome, float) and is_wanted:
                self.counted[key], self.graded_on[key] = work, frozenset(self.exercises[lesson])
            elif lesson in lessons and work.outcome == "failed" and work == self.latest.get(key):
                self.failed[key] = work

    def list_versions(self, lesson):
        return {exercises for key, exercises in self.graded_on.items() if key[1] == lesson}

    def list_exercises(self, name, lesson):
        columns = set().union(*self.list_versions(lesson)) or self.exercises[lesson]
        return [(name, it) for it in sorted(self.graded_on.get((name, lesson), columns))]

    def list_points(self):
        points = {
            it: work.outcome
            for key, work in self.counted.items()
            for it in self.list_exercises(*key)
        }
        return points | {
            (name, key): score
            for (name, key), score in self.set_scores.items()
            if (name, key) in self.list_exercises(name, key[:2])
        }

    def is_mixed(self, assignment):
        return any(len(self.list_versions(it)) > 1 for it in self.assignments.get(assignment, ()))

    def list_marks(self, assignment, stated):
        lessons, points, marks = self.assignments.get(assignment), self.list_points(), {}
        if not lessons or self.is_mixed(assignment):
            return None
        for name in [stated] if stated else STUDENTS:
            keys = [(name, lesson) for lesson in lessons]
            is_waiting = any(
                it in self.latest and self.latest[it] != self.counted.get(it)
                for it in keys
                if not self.set_scores.keys() >= set(self.list_exercises(*it))
            )
            is_waiting |= bool(self.counted.keys() & keys) and not self.received >= set(keys)
            exercises = [it for key in keys for it in self.list_exercises(*key)]
            if not is_waiting and points.keys() & exercises:
                total = sum(points.get(it, 0) for it in exercises)
                marks[STUDENTS[name]] = round(total / len(exercises) * 10, 2)
        return marks


class Platform:
    """The marks on Canvas or Moodle, by assignment and number."""

    def __init__(self, is_canvas):
        self.is_canvas, self.marks = is_canvas, defaultdict(dict)

    def export(self):
        canvas = ["Student,ID,Section,A (1),B (2)", "Points Possible,,,10,10"]
        moodle = MOODLE.splitlines()[:1]
        for name, number in STUDENTS.items():
            first, second, only = (self.marks[it].get(number, "") for it in ("1", "2", ""))
            canvas.append(f"{name},{number},,{first},{second}")
            moodle.append(f"Participant {number},{name},,{only},10,Yes,-,-,")
        write({"roster.csv": "\n".join(canvas if self.is_canvas else moodle)}, ".")

    def upload(self, assignment, stated, messages):
        """Import the sheet, which changes only the marks that the grader has named."""
        marks, sheet = self.marks[assignment], read_marks() or {}
        changed = {number for number in marks if marks[number] != sheet.get(number, marks[number])}
        assert changed <= set(map(int, re.findall(r"#(\d+) \([\d.]+ -> ", messages)))
        assert not stated or changed <= {STUDENTS[stated]}
        marks.update(sheet)


def write_download(random, step, is_canvas):
    download = {}
    for name in sorted(random.sample(list(STUDENTS), random.randint(2, 4))):
        number = STUDENTS[name]
        prefix = (
            f"{name}_{number}_{step}_" if is_canvas else f"{name}_{number}_assignsubmission_file/"
        )
        if random.random() < 0.15:
            download[name] = dict.fromkeys(LESSONS, Work(step, "corrupt"))
            write({f"{prefix}work.zip": f"corrupt {step}"}, str(step))
            continue
        download[name] = {}
        for lesson in random.sample(LESSONS, random.choice([1, 2, 2])):
            score = "failed" if random.random() < 0.15 else random.randint(1, 999) / 1000
            report = (
                {"has_failed": True}
                if score == "failed"
                else {"scores": dict.fromkeys(sorted(EXERCISES[lesson]), score)}
            )
            download[name][lesson] = Work(step, score)
            notebook = build_notebook(**report, verdicts={"step": str(step)})
            write({prefix + find_lesson(lesson).name: notebook}, str(step))
    return str(step), download


def read_points():
    if not Path("grades.csv").exists():
        return {}
    header = Path("grades.csv").read_text("utf-8").partition("\n")[0]
    return {
        (name, key): float(cell)
        for key in re.findall(r"\w\d[ab]", header)
        for name, cell in read_table("student", key)
        if cell and float(cell)
    }


def change_score(random, model, assignment, sheet):
    """Set or withdraw a score, and return its student."""
    name, lesson = random.choice(list(STUDENTS)), random.choice(sorted(model.graded_lessons))
    key = random.choice(model.list_exercises(name, lesson))
    if (counted := model.set_scores.keys() & model.list_points()) and random.random() < 0.4:
        key = random.choice(sorted(counted))
        del model.set_scores[key]
        change = [f"--withdraw-score={key[1]}"]
    else:
        model.set_scores[key] = random.randint(1, 10) / 10
        model.received.add((name, lesson))
        change = [f"--set-score={key[1]}={model.set_scores[key]}", "--reason=Appeal"]
    assert app(["grade", f"--student={key[0]}", *change, *sheet]) == model.is_mixed(assignment)
    return key[0]


def kill_and_finish(random, arguments):
    """A kill leaves a sheet only with the results that it is from, and loses no reported score."""
    before = read_points(), read_marks()
    run = start_grader(*arguments, die_at=random.randint(1, 160))
    assert run.returncode == KILLED or b"The grades are in" in run.stderr
    marks = read_marks()
    assert app(["grade"]) == 0 or not Path("grades.sqlite").exists()
    points = read_points()
    app(["grade", *arguments])
    assert marks is None or (points, marks) in (before, (read_points(), read_marks()))
    for name in re.findall(r"(?m)^(\w) #\d+: ", run.stderr.decode()):
        keys = [(name, it) for lesson in LESSONS for it in EXERCISES[lesson]]
        assert list(map(points.get, keys)) == list(map(read_points().get, keys))


@pytest.mark.slow
@pytest.mark.usefixtures("fake_runner")
@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.repeat) for seed in range(2, 40))]
)
def test_random_term_matches_a_model(seed, monkeypatch, capsys):
    random, model, downloads = Random(seed), Model(is_canvas=seed % 2 == 0), []
    platform = Platform(model.is_canvas)
    for step in range(1, 41):
        assignment = random.choice("12") if model.is_canvas else ""
        sheet = [ROSTER, *[f"--assignment={assignment}"] * model.is_canvas]
        if platform.marks[assignment] and random.random() < 0.3:  # a late penalty
            platform.marks[assignment][random.choice(list(platform.marks[assignment]))] = 0.01
        platform.export()
        if model.list_versions("b1") and random.random() < 0.1:
            model.exercises["b1"] = model.exercises["b1"] ^ {"b1b"}
            monkeypatch.setenv(REMOVED, "" if "b1b" in model.exercises["b1"] else "b1b")
        capsys.readouterr()
        if model.graded_lessons and random.random() < 0.2:
            stated = change_score(random, model, assignment, sheet)
            marks = model.list_marks(assignment, stated)
            assert (read_points(), read_marks()) == (model.list_points(), marks)
            platform.upload(assignment, stated, capsys.readouterr().err)
            continue

        if not downloads or random.random() < 0.4:
            downloads.append(write_download(random, step, model.is_canvas))
        folder, download = random.choice([downloads[-1], random.choice(downloads)])
        stated = random.choice([None, None, None, random.choice(list(download))])
        known = model.assignments.get(assignment, [])
        given = sorted(random.sample(LESSONS, random.randint(0, 2)))
        is_change = given and not stated and random.random() < 0.2
        arguments = [folder, *sheet, "--feedback=feedback", *(f"--lesson={it}" for it in given)]
        arguments += [f"--student={stated}"] * bool(stated) + ["--change-lessons"] * bool(is_change)
        if not (known or given) or (known and not is_change and not set(given) <= set(known)):
            before = read_points(), read_marks()
            assert app(["grade", *arguments]) == 1
            assert (read_points(), read_marks()) == before
            continue

        if is_change or not (known or stated):
            known = model.assignments[assignment] = given
        lessons, names = given or known, [stated] if stated else list(download)
        related = known or [
            n for it in model.assignments.values() if {*it} & {*lessons} for n in it
        ]
        reached, chance, exit_code = names, random.random(), None
        if chance < 0.15:
            kill_and_finish(random, arguments)
        elif chance < 0.35:
            reached = names[: random.randrange(len(names))]
            with monkeypatch.context() as patch:
                interrupt_after(patch, len(reached))
                assert app(["grade", *arguments]) == 130
            unreached = ", ".join(f"{it} #{STUDENTS[it]}" for it in names[len(reached) :])
            assert f"these students: {unreached}." in capsys.readouterr().err
        else:
            exit_code = app(["grade", *arguments])
        for name in names:
            model.receive(name, download[name], {*lessons, *related}, lessons if stated else ())
        for name in reached:
            model.grade(name, download[name], lessons)
        outcomes = [download[it][n].outcome for it in names for n in lessons if n in download[it]]
        assert exit_code in (None, "failed" in outcomes or model.is_mixed(assignment))
        marks = model.list_marks(assignment, stated) if reached == names else None
        assert (read_points(), read_marks()) == (model.list_points(), marks), (step, arguments)
        platform.upload(assignment, stated, capsys.readouterr().err)
