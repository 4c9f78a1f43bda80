"""Generated questions are repeatable and equally hard, and can't be answered by guessing."""

import re
from collections import Counter
from functools import cache, partial
from statistics import median_low

import pytest
from msgspec.structs import replace

from kvcore.lessons import QUESTION_MODULES, lessons, number
from kvcore.raft.rules import PAPER
from kvcore.verify.raft_harness import RaftHarness
from kvcore.viz.figure import Picture
from kvcourse.questions import commits, partition_runs, practice, raft_runs
from kvcourse.questions.generator import (
    NoQuestionError,
    generate_exam_question,
    generate_question,
    load_kind,
)
from kvcourse.questions.raft_runs import NAMES
from tests.support.diagram_geometry import find_collisions, texts
from tests.support.questions import (
    each_count,
    generate,
    read_calls,
    read_leader,
    read_logs,
    read_numbers,
    read_servers,
    read_steps,
)

pytestmark = pytest.mark.xdist_group("questions")  # one process generates them for all tests
each_lesson = pytest.mark.parametrize("lesson", QUESTION_MODULES)


@cache
def generate_versions(lesson, position=0, count=200):
    return [generate_exam_question(lesson, "exam", version, position) for version in range(count)]


def iter_levels(lesson, count=200):
    """Yield an exam's versions of one question, for each level."""
    for position, _ in enumerate(load_kind(lesson).levels):
        yield generate_versions(lesson, position, count)


def count_shared(question):
    """Return how many of the leader's entries are on five servers, on four, and so on."""
    logs, leader = read_logs(question), read_leader(question)[0]
    return sorted(sum(map(int.__eq__, log, logs[leader])) for log in logs.values())


def describe_difficulty(question):
    """Return the features that must be the same in all versions."""
    if question.title == "Leader election":
        return len(read_servers(question.parts[1].answer))
    if question.title == "Commit":
        return read_numbers(question.parts[1].answer)[0] <= count_shared(question)[2]  # Figure 8
    if question.title == "Linearizability":
        assert "return to" not in question.parts[1].explanation
        read = {price for kind, price, *_ in read_calls(question).values() if kind == "get"}
        return len(read_calls(question)), len(read - {10})
    steps = " ".join(read_steps(question).values())
    return tuple(sorted(re.findall("put|get|update|create|delete|purge|timeout|Msg-Id", steps)))


@pytest.mark.parametrize(
    "count", [pytest.param(4, marks=pytest.mark.slow), pytest.param(200, marks=pytest.mark.repeat)]
)
@each_lesson
def test_versions_differ_but_are_equally_hard(lesson, count):
    for versions in iter_levels(lesson, count):
        (difficulty,) = set(map(describe_difficulty, versions))
        assert difficulty
        assert len({tuple(part.points for part in it.parts) for it in versions}) == 1
        assert len({it.format_text() for it in versions}) > 0.9 * count


def test_exams_draw_their_levels_and_use_each_before_repeating_one():
    first, second = (
        [describe_difficulty(generate_exam_question("02", it, 1, position)) for it in "abcd"]
        for position in (0, 1)
    )
    assert len(set(first)) == 2
    assert all(map(tuple.__ne__, first, second))


def measure_best_guess(answers):
    return Counter(answers).most_common(1)[0][1] / len(answers)


@pytest.mark.repeat
@each_lesson
def test_no_fixed_answer_wins_a_part(lesson):
    for versions in iter_levels(lesson):
        for parts in zip(*(it.parts for it in versions), strict=True):
            assert measure_best_guess([it.answer for it in parts]) < 0.6


@pytest.mark.repeat
@pytest.mark.parametrize(
    ("lesson", "part", "items"), [("02", 1, 2), ("03", 0, 4), ("05", 0, 3), ("06", 1, 3)]
)
def test_no_fixed_answer_wins_an_item_of_a_part(lesson, part, items):
    # A later revision must show that a rejection uses none, so early items are rejected more often.
    for versions in iter_levels(lesson):
        rows = [it.parts[part].answer.split(", ")[:items] for it in versions]
        assert max(map(measure_best_guess, zip(*rows, strict=True))) < 0.7


@pytest.mark.repeat
def test_no_fixed_set_wins_an_election_question():
    questions = generate_versions("04")
    # Chance is 1 in 14 sets that contain the candidate, and 1 in 10 sets of three. The best
    # answer in a sample of this size often reaches 1.6 times that by luck alone.
    others = [
        tuple(name in voters.answer for name in NAMES if name not in voters.prompt)
        for voters, _ in (question.parts for question in questions)
    ]
    assert measure_best_guess(others) < 2.2 / 14
    assert measure_best_guess([question.parts[1].answer for question in questions]) < 2.2 / 10


@pytest.mark.repeat
def test_no_shortcut_answers_a_commit_question():
    rows = []
    for question in generate_versions("05"):
        old, shared = read_leader(question)[2], count_shared(question)
        cases, lost = (read_numbers(part.answer) for part in question.parts)
        assert len(set(cases)) > 1
        copies = [case == number for case in cases for number in (old, shared[-1])]
        rows.append(copies + [lost[0] == safe + 1 for safe in (old, old + 1, *shared)])
    assert max(map(sum, zip(*rows, strict=True))) < 0.6 * len(rows)


@pytest.mark.repeat
@pytest.mark.parametrize(("lesson", "words"), [("03", "arrives, and is stored"), ("06", "becomes")])
def test_a_write_that_timed_out_is_stored_half_the_time(lesson, words):
    for versions in iter_levels(lesson):
        if re.search("times? out", versions[0].format_text()):
            assert 0.4 < sum(words in it.format_key_html() for it in versions) / len(versions) < 0.6


def is_unanswered_put_read(calls):
    (price,) = [price for _, price, _, end in calls if end == 99]
    return any(call[:2] == ("get", price) for call in calls)


@pytest.mark.repeat
def test_a_put_without_a_reply_takes_effect_half_the_time():
    reads = [is_unanswered_put_read(read_calls(it).values()) for it in generate_versions("07")]
    assert measure_best_guess(reads) < 0.6


@pytest.mark.repeat
@pytest.mark.parametrize(
    "clue",
    [
        is_unanswered_put_read,
        lambda calls: sum(price == 10 for _, price, *_ in calls),
        lambda calls: min((start, price) for kind, price, start, _ in calls if kind == "get")[1],
    ],
    ids=["a put without a reply", "reads of the first price", "the first get"],
)
def test_no_clue_answers_a_history_question(clue):
    rows = [
        (clue(read_calls(it).values()), it.parts[0].answer == "No")
        for it in generate_versions("07")
    ]
    counts = Counter(rows)
    assert sum(max(counts[it, True], counts[it, False]) for it in dict(rows)) < 0.62 * len(rows)


@each_count
@each_lesson
def test_no_likely_mistake_is_right(lesson, count):
    for question in generate(lesson, count):
        assert not any(f" gives {part.answer}." in part.mistake for part in question.parts)


@each_count
@each_lesson
def test_pictures_are_legible_and_mark_no_answer(lesson, count):
    for question in generate(lesson, count):
        picture = question.figure
        assert not re.search("committed|missing|conflict|lineariz|order|more|×|●", picture.text())
        if isinstance(picture, Picture):
            assert find_collisions(picture.svg) == []
            drawn = " ".join(texts(picture))
            assert not re.search("committed|missing|conflict|lineariz|order|more|×|●", drawn)
            if terms := re.findall(r"\bt(\d+)", drawn):
                logs = read_logs(question).values()
                assert list(map(int, terms)) == [term for log in logs for term in log]


FIXED_ANSWERS = {
    "02": "(a) 1, 5, 7, 8, 9; (b) not found, 92",
    "03": "(a) 2, rejected, rejected, 5; (b) 405 at revision 5",
    "04": "(a) n1, n2, n4 and n5; (b) n1, n2, n3 and n4",
    "05": "(a) 7, 1, 1; (b) 2, 3, 4, 5, 6, 7 and 8",
    "06": "(a) 10; (b) 2, 3, rejected, and the history 10, 22, 11",
    "07": "(a) No; (b) C and D",
}


@each_lesson
def test_seed_gives_the_same_question_on_every_system(lesson):
    assert generate(lesson, 1)[0].format_answers() == FIXED_ANSWERS[lesson]


@pytest.mark.parametrize(
    ("rule", "broken", "message"),
    [
        ("advance_commit", lambda matches, *_: median_low(matches), "None of 50 attempts"),
        ("can_grant_vote", lambda *_: False, "A run raised NotElectedError"),
    ],
)
def test_search_stops_if_a_rule_has_changed(rule, broken, message, monkeypatch):
    rules = replace(PAPER, **{rule: broken})
    monkeypatch.setattr(raft_runs, "RaftHarness", partial(RaftHarness, rules=rules))
    monkeypatch.setattr(commits, "advance_commit", rules.advance_commit)
    monkeypatch.setattr(commits, "KIND", replace(commits.KIND, max_attempts=50))
    with pytest.raises(NoQuestionError, match=f"no question on lesson 05 .* {message}"):
        generate_question("05", 1)


def test_run_stops_if_the_servers_never_settle(monkeypatch):
    monkeypatch.setattr(partition_runs, "QUORUM", 1)  # so it waits for a minority's leader
    monkeypatch.setattr(partition_runs, "_MAX_POLLS", 5)
    with pytest.raises(NoQuestionError, match="don't agree on a leader and a log"):
        generate_question("06", 0)


def test_practice_folds_its_key_and_can_repeat_a_question(monkeypatch):
    shown = []
    monkeypatch.setattr("IPython.display.display", lambda bundle, raw: shown.append(bundle))
    for _ in range(3):
        practice("02")
    assert len({bundle["text/plain"] for bundle in shown}) > 1
    visible, _, folded = shown[0]["text/html"].rpartition("<details>")
    assert "Likely mistake" in folded
    assert "Likely mistake" not in visible + shown[0]["text/plain"]
    practice(2, seed=int(re.search(r"seed=(\d+)", folded)[1]))
    assert shown[-1] == shown[0]


def test_practice_names_the_lessons_that_have_questions():
    with pytest.raises(ValueError, match=f"Choose one of {', '.join(QUESTION_MODULES)}"):
        practice("99")


@pytest.mark.parametrize("path", lessons(), ids=number)
def test_lessons_with_questions_offer_practice(path):
    offers = f'practice(\\"{number(path)}\\")' in path.read_text("utf-8")
    assert offers == (number(path) in QUESTION_MODULES), f"Add or remove `practice` in {path}."
