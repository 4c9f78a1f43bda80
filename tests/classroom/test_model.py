"""A term of random gradings, appeals, interrupts and kills gives the marks of a simple model."""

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
    build_notebook,
    interrupt_after,
    read_table,
    start_grader,
    write,
)
from tests.support.platforms import MOODLE, ROSTER, read_marks

STUDENTS = {"a": 101, "b": 102, "c": 103, "d": 104}
LESSONS = ("00", "03")  # each has one exercise
GRADEBOOK = "Student,ID,Section,A (1),B (2)\nPoints Possible,,,10,10\n" + "".join(
    f"{name},{number},,,\n" for name, number in STUDENTS.items()
)
WORKSHEET = MOODLE.partition("\n")[0] + "".join(
    f"\nParticipant {number},{name},,,10,Yes,-,-," for name, number in STUDENTS.items()
)


class Work(NamedTuple):
    step: int
    outcome: float | str  # a score, "failed" or "corrupt"


class Model:
    """For each student and lesson: the works so far, the latest, and the one whose score counts."""

    def __init__(self, is_canvas):
        self.is_canvas = is_canvas
        self.seen, self.latest, self.counted = defaultdict(list), {}, {}
        self.set_scores, self.assignments, self.graded_lessons = {}, {}, set()
        self.received = set()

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
                self.latest[key] = self.counted.get(key)
                if not self.latest[key]:
                    del self.latest[key]
            if work and (lesson in stated_lessons or self.is_new(key, work)):
                self.latest[key] = work
                self.seen[key].append(work)

    def grade(self, name, works, lessons):
        for lesson, work in works.items():
            key = (name, lesson)
            is_wanted = work == self.latest.get(key) or key not in self.counted
            if lesson in lessons and isinstance(work.outcome, float) and is_wanted:
                self.counted[key] = work

    def list_points(self):
        return {key: work.outcome for key, work in self.counted.items()} | self.set_scores

    def list_marks(self, assignment):
        lessons, points, marks = self.assignments.get(assignment), self.list_points(), {}
        for name, number in STUDENTS.items() if lessons else ():
            keys = [(name, lesson) for lesson in lessons]
            is_waiting = any(
                it in self.latest and self.latest[it] != self.counted.get(it)
                for it in keys
                if it not in self.set_scores
            )
            is_waiting |= bool(self.counted.keys() & keys) and not self.received >= set(keys)
            if not is_waiting and points.keys() & keys:
                marks[number] = round(sum(points.get(it, 0) for it in keys) / len(keys) * 10, 2)
        return marks if lessons else None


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
                {"has_failed": True} if score == "failed" else {"scores": {f"{lesson}a": score}}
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
        (name, lesson): float(cell)
        for lesson in LESSONS
        if f"{lesson}a" in header
        for name, cell in read_table("student", f"{lesson}a")
        if float(cell)
    }


def change_score(random, model, sheet):
    key = (random.choice(list(STUDENTS)), random.choice(sorted(model.graded_lessons)))
    if model.set_scores and random.random() < 0.4:
        key = random.choice(sorted(model.set_scores))
        del model.set_scores[key]
        change = [f"--withdraw-score={key[1]}a"]
    else:
        model.set_scores[key] = random.randint(1, 10) / 10
        model.received.add(key)
        change = [f"--set-score={key[1]}a={model.set_scores[key]}", "--reason=Appeal"]
    assert app(["grade", f"--student={key[0]}", *change, *sheet]) == 0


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
        assert all(points.get((name, it)) == read_points().get((name, it)) for it in LESSONS)


@pytest.mark.slow
@pytest.mark.usefixtures("fake_runner")
@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.repeat) for seed in range(2, 40))]
)
def test_random_term_matches_a_model(seed, monkeypatch, capsys):
    random, model, downloads = Random(seed), Model(is_canvas=seed % 2 == 0), []
    write({"roster.csv": GRADEBOOK if model.is_canvas else WORKSHEET}, ".")
    for step in range(1, 41):
        assignment = random.choice("12") if model.is_canvas else ""
        sheet = [ROSTER, *[f"--assignment={assignment}"] * model.is_canvas]
        if model.graded_lessons and random.random() < 0.2:
            change_score(random, model, sheet)
            assert (read_points(), read_marks()) == (
                model.list_points(),
                model.list_marks(assignment),
            )
            continue

        if not downloads or random.random() < 0.4:
            downloads.append(write_download(random, step, model.is_canvas))
        folder, download = random.choice([downloads[-1], random.choice(downloads)])
        stated = random.choice([None, None, None, random.choice(list(download))])
        known = model.assignments.get(assignment, [])
        given = sorted(random.sample(LESSONS, random.randint(0 if known else 1, 2)))
        is_change = given and not stated and random.random() < 0.2
        arguments = [folder, *sheet, "--feedback=feedback", *(f"--lesson={it}" for it in given)]
        arguments += [f"--student={stated}"] * bool(stated) + ["--change-lessons"] * bool(is_change)
        if known and not is_change and not set(given) <= set(known):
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
        reached, chance = names, random.random()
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
            outcomes = [
                download[it][n].outcome for it in names for n in lessons if n in download[it]
            ]
            assert app(["grade", *arguments]) == ("failed" in outcomes)
        for name in names:
            model.receive(name, download[name], {*lessons, *related}, lessons if stated else ())
        for name in reached:
            model.grade(name, download[name], lessons)
        marks = model.list_marks(assignment) if reached == names else None
        assert (read_points(), read_marks()) == (model.list_points(), marks), (step, arguments)
