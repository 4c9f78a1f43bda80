"""The keys of generated questions are right, and can't be guessed.

Each test reads only what a student sees, and finds the answer by another route than the generator.
"""

import re
from collections import Counter
from functools import cache
from itertools import permutations
from statistics import mean

import pytest

from kvcore.raft.entry import Entry, EntryKind, HardState
from kvcore.verify.harness_server import DiskImage
from kvcore.verify.linearizability import check_linearizability
from kvcore.verify.raft_harness import RaftHarness
from kvcourse.questions import practice
from kvcourse.questions.generator import LESSONS, generate_question
from kvcourse.questions.question import join_words
from tests.support.diagram_geometry import find_collisions, texts
from tests.support.histories import parse_history

pytestmark = pytest.mark.xdist_group("questions")  # one process generates them for all tests
each_count = pytest.mark.parametrize("count", [3, pytest.param(200, marks=pytest.mark.repeat)])


@cache
def generate(lesson, count):
    return [generate_question(lesson, seed) for seed in range(count)]


def read_numbers(text):
    return list(map(int, re.findall(r"\d+", text)))


def read_servers(text):
    return re.findall(r"n\d", text)


def read_logs(question):
    return {label[:2]: read_numbers(terms) for label, terms in question.picture.table.rows}


def campaign(logs, candidate):
    """Start real servers with these logs, let one campaign, and deliver every message."""
    group = RaftHarness(logs, check_invariants=False, trace_messages=False)
    members = group.state(candidate).log.entries[0]
    hard = HardState(max(map(max, logs.values())))
    for name, terms in logs.items():
        rest = [Entry(index, term, EntryKind.NOOP, b"") for index, term in enumerate(terms[1:], 2)]
        group.servers[name].synced = DiskImage(hard, (members, *rest))
        group.restart(name)
    group.expire_leases()
    group.start_election(candidate)
    group.deliver_all()
    return group


@each_count
def test_election_keys_match_real_elections(count):
    for question in generate("04", count):
        logs, (candidate,) = read_logs(question), read_servers(question.parts[0].prompt)
        groups = {name: campaign(logs, name) for name in logs}
        voters = [it for it in logs if groups[candidate].state(it).hard.voted_for == candidate]
        winners = [name for name in logs if groups[name].is_leader(name)]
        assert [read_servers(part.answer) for part in question.parts] == [voters, winners]

        right = question.format_answers()
        by_length = {name: (len(terms), terms[-1]) for name, terms in logs.items()}
        assert right != answer_by_rank(by_length, candidate)
        assert answer_by_rank(by_length, candidate) in question.mistake
        assert right != answer_by_rank({name: len(logs[name]) for name in logs}, candidate)
        by_term = answer_by_rank({name: logs[name][-1] for name in logs}, candidate)
        assert len(winners) > 3 or (by_term != right and by_term in question.mistake)


def answer_by_rank(ranks, candidate):
    voters = [name for name in ranks if ranks[name] <= ranks[candidate]]
    winners = [name for name in ranks if ranks[name] >= sorted(ranks.values())[2]]
    return f"(a) {join_words(voters)}; (b) {join_words(winners)}"


def read_leader(question):
    """Return the leader's name, its term and its commit index when it was elected."""
    leader, term, commit = re.search(
        r"(n\d) leads term (\d+).* was (\d)", question.setting
    ).groups()
    return leader, int(term), int(commit)


@each_count
def test_commit_keys_match_figure_2_and_real_overwrites(count):
    for question in generate("05", count):
        logs, (leader, term, old) = read_logs(question), read_leader(question)
        commits, wrong = [], []
        for matches in map(read_numbers, re.findall(r"\(.*?\)", question.parts[0].prompt)):
            confirmed = [n for n in range(old + 1, 10) if sum(it >= n for it in matches) >= 3]
            commits.append(max([old, *(n for n in confirmed if logs[leader][n - 1] == term)]))
            wrong.append(max(confirmed))
        groups = [campaign(logs, name) for name in logs]
        lost = sorted({entry.index for group in groups for entry in group.truncated[leader]})
        assert [read_numbers(part.answer) for part in question.parts] == [commits, lost]
        assert all(index > commits[-1] for index in lost)
        assert read_numbers(question.mistake)[:3] == wrong != commits


def read_calls(question):
    """Return the kind, price, start and end of each call by its letter. No end is 99."""
    return {
        call[0]: (call[3:6], *read_numbers(f"{call} {start} {end} 99")[:3])
        for _, call, start, end in question.picture.table.rows
    }


def is_linearizable(calls):
    lines = ["shop 0-0 put k 10 → 0"]
    for name, (kind, price, start, end) in calls.items():
        call = (
            f"get k → 0 {price}" if kind == "get" else f"put k {price} → {'?' if end == 99 else 0}"
        )
        lines.append(f"{name} {start}-{end} {call}")
    return check_linearizability(parse_history("\n".join(lines))).result == "valid"


def is_valid_order(order):
    price, now = 10, 0
    for kind, value, start, end in order:
        now = max(now, start)
        if now > end or (kind == "get" and value != price):
            return False
        price = value
    return True


@each_count
def test_history_keys_match_the_checker_and_list_every_order(count):
    for question in generate("07", count):
        calls, (part,) = read_calls(question), question.parts
        orders = {"".join(it) for it in permutations(calls) if is_valid_order(map(calls.get, it))}
        assert set(re.findall("[A-F]{6}", part.answer)) == orders
        assert part.answer.startswith("Yes") == is_linearizable(calls) == bool(orders)
        if orders:
            assert re.search("[A-F]{6}", question.mistake)[0] not in orders
            continue
        puts = {name: call for name, call in calls.items() if call[0] == "put"}
        named = {name: calls[name] for name in re.findall(r"\b[A-F]\b", part.explanation)}
        assert not is_linearizable(puts | named)
        assert all(is_linearizable(puts | {name: call}) for name, call in calls.items())


def measure_best_guess(answers):
    return Counter(answers).most_common(1)[0][1] / len(answers)


@pytest.mark.repeat
def test_no_fixed_answer_wins_an_election_question():
    questions = generate("04", 200)
    # Chance is 1 in 16 sets that contain the candidate, and 1 in 16 majorities. The best of
    # 16 answers in a sample of this size often reaches 1.6 times that by luck alone.
    others = [
        tuple(name in voters.answer for name in read_logs(question) if name not in voters.prompt)
        for question in questions
        for voters in question.parts[:1]
    ]
    assert measure_best_guess(others) < 2.2 / 16
    assert measure_best_guess([question.parts[1].answer for question in questions]) < 2.2 / 16


@pytest.mark.repeat
def test_no_fixed_answer_wins_a_commit_question():
    stays, rows, chances = [], [], []
    for question in generate("05", 200):
        leader, _, old = read_leader(question)
        last = len(read_logs(question)[leader])
        commits, lost = (read_numbers(part.answer) for part in question.parts)
        stays.append(commits.count(old))
        rows.append((tuple(commits), tuple(lost), len(lost)))  # such as "none" or "the last entry"
        chances.append(1 / (last - old + 1))
    assert measure_best_guess(stays) < 1.3 / 3
    for answers in zip(*rows, strict=True):
        assert measure_best_guess(answers) < 2 * mean(chances)


@pytest.mark.repeat
@pytest.mark.parametrize(
    "clue",
    [
        lambda _: None,
        lambda calls: any(end == 99 for *_, end in calls),
        lambda calls: sum(price == 10 for _, price, *_ in calls),
        lambda calls: min((start, price) for kind, price, start, _ in calls if kind == "get")[1],
    ],
    ids=["nothing", "a put without a reply", "reads of the first price", "the first get"],
)
def test_no_fixed_answer_wins_a_history_question(clue):
    rows = [
        (clue(read_calls(it).values()), it.parts[0].answer == "No") for it in generate("07", 200)
    ]
    counts = Counter(rows)
    assert sum(max(counts[it, True], counts[it, False]) for it in dict(rows)) < 0.62 * len(rows)


@each_count
@pytest.mark.parametrize("lesson", LESSONS)
def test_pictures_are_legible_and_mark_no_answer(lesson, count):
    for question in generate(lesson, count):
        picture = question.picture
        assert find_collisions(picture.svg) == []
        shown = " ".join([*texts(picture), picture.text()])
        assert not re.search("committed|missing|conflict|lineariz|order|more|×|●", shown)
        if lesson != "07":
            drawn = [int(text[1:]) for text in texts(picture) if re.fullmatch(r"t\d+", text)]
            assert drawn == [term for terms in read_logs(question).values() for term in terms]


@pytest.mark.parametrize(
    ("lesson", "answers"),
    [
        ("04", "(a) n2, n3 and n4; (b) n1, n2, n4 and n5"),
        ("05", "(a) 5, 5, 5; (b) 6, 7, 8 and 9"),
        ("07", "Yes: ACEBDF"),
    ],
)
def test_seed_gives_the_same_question_on_every_system(lesson, answers):
    assert generate_question(lesson, "fixed").format_answers() == answers


def test_practice_folds_its_key_and_can_repeat_a_question(monkeypatch):
    shown = []
    monkeypatch.setattr("IPython.display.display", lambda bundle, raw: shown.append(bundle))
    for _ in range(3):
        practice("07")
    assert len({bundle["text/plain"] for bundle in shown}) > 1
    visible, _, folded = shown[0]["text/html"].rpartition("<details>")
    assert "Likely mistake" in folded
    assert "Likely mistake" not in visible + shown[0]["text/plain"]
    practice(7, seed=int(re.search(r"seed=(\d+)", folded)[1]))
    assert shown[-1] == shown[0]


def test_practice_names_the_lessons_that_have_questions():
    with pytest.raises(ValueError, match="Choose one of 04, 05, 07"):
        practice("06")
