"""The keys of generated questions are right.

Each test reads only what a student sees, and finds the answer by another route than the generator.
"""

import asyncio
import re
from contextlib import suppress
from functools import partial
from itertools import permutations

import pytest
from nats.js.errors import APIError, KeyNotFoundError, KeyWrongLastSequenceError, NotFoundError

from kvcore.cluster import Cluster, run_isolated
from kvcore.cluster.remote import run_and_close
from kvcore.raft.entry import Entry, EntryKind, HardState
from kvcore.verify.harness_server import DiskImage
from kvcore.verify.linearizability import check_linearizability
from kvcore.verify.raft_harness import RaftHarness
from kvcourse.questions import partitions
from kvcourse.questions.generator import generate_question
from kvcourse.questions.partition_runs import run_story
from kvcourse.questions.raft_runs import NAMES
from tests.support.histories import parse_history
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
from tests.support.require import require

pytestmark = pytest.mark.xdist_group("questions")  # one process generates them for all tests


async def make_call(kv, text, entries):
    """Make a call such as "put(a, 5)" or "b = get(hits)", and return what a student writes."""
    name, op, key, rest = re.match(r"(?:(\w) = )?(\w+)\((\w+)(.*)\)", text).groups()
    base = entries.get(rest[2:3])
    value = b"%d" % (sum(read_numbers(rest)) + int(base.value if base else 0))
    try:
        if op == "get":
            entries[name] = await kv.get(key, int(value) or None)
            return entries[name].value.decode()
        arguments = {"put": [value], "create": [value], "update": [value, base and base.revision]}
        return str(await getattr(kv, op)(key, *arguments.get(op, [])))
    except KeyNotFoundError:
        return "not found"
    except KeyWrongLastSequenceError:
        return "rejected"


async def answer_on_streams(cluster, question, bucket):
    js = (await cluster.connect()).jetstream()
    kv = await js.create_key_value(bucket=bucket, history=read_numbers(question.setting)[0])
    for step in read_steps(question).values():
        await make_call(kv, step, {})
    kept = []
    for sequence in range(1, 20):
        with suppress(NotFoundError):
            kept.append(str((await js.get_msg(f"KV_{bucket}", sequence)).seq))
    gets = re.findall(r"get\(.*?\)", question.parts[1].prompt)
    return [", ".join(kept), ", ".join([await make_call(kv, get, {}) for get in gets])]


async def answer_on_revisions(cluster, question, bucket):
    kv = await (await cluster.connect()).jetstream().create_key_value(bucket=bucket)
    await kv.put("hits", b"%d" % read_numbers(question.setting)[0])
    entries, replies = {}, {}
    for letter, step in read_steps(question).items():
        if step.endswith("timeout"):
            await cluster.pause("n1")
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(make_call(kv, step, entries), 0.2)
            await cluster.resume("n1")
            await make_call(kv, "create(hits, 0)", entries)  # its rejection follows the update
        else:
            replies[letter] = await make_call(kv, step, entries)
    asked, last = re.findall(r"\b[A-J]\b", question.parts[0].prompt), await kv.get("hits")
    return [", ".join(map(replies.get, asked)), f"{int(last.value)} at revision {last.revision}"]


each_single_server_kind = pytest.mark.parametrize(
    ("lesson", "answer"), [("02", answer_on_streams), ("03", answer_on_revisions)], ids=["02", "03"]
)


@each_count
@each_single_server_kind
def test_keys_on_one_server_match_the_printed_calls(lesson, answer, count):
    for seed, question in enumerate(generate(lesson, count), 2):
        answers = run_isolated(partial(answer, question=question, bucket="b"), seed=seed)
        assert answers == [part.answer for part in question.parts]


@pytest.mark.nats
@each_single_server_kind
def test_keys_on_one_server_hold_on_nats_server(lesson, answer):
    require("go")
    questions = generate(lesson, 10)

    async def main():
        cluster = Cluster.nats_processes(1)
        return [await answer(cluster, it, f"b{n}") for n, it in enumerate(questions)]

    answers = asyncio.run(run_and_close(main))
    assert answers == [[part.answer for part in it.parts] for it in questions]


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

        by_length = {name: (len(terms), terms[-1]) for name, terms in logs.items()}
        mistakes = [read_servers(part.mistake) for part in question.parts]
        assert mistakes == answer_by_rank(by_length, candidate)
        for ranks in (by_length, {name: len(logs[name]) for name in logs}):
            wrong_voters, wrong_winners = answer_by_rank(ranks, candidate)
            assert wrong_voters != voters != winners != wrong_winners
        by_term = answer_by_rank({name: logs[name][-1] for name in logs}, candidate)
        assert len(winners) > 3 or by_term != [voters, winners]


def answer_by_rank(ranks, candidate):
    voters = [name for name in ranks if ranks[name] <= ranks[candidate]]
    winners = [name for name in ranks if ranks[name] >= sorted(ranks.values())[2]]
    return [voters, winners]


@each_count
def test_commit_keys_match_figure_2_and_real_overwrites(count):
    for question in generate("05", count):
        logs, (leader, term, old) = read_logs(question), read_leader(question)
        commits, wrong = [], []
        for matches in map(read_numbers, re.findall(r"Case \d:(.*)", question.parts[0].prompt)):
            confirmed = [n for n in range(old + 1, 10) if sum(it >= n for it in matches) >= 3]
            commits.append(max([old, *(n for n in confirmed if logs[leader][n - 1] == term)]))
            wrong.append(max(confirmed))
        groups = {name: campaign(logs, name) for name in logs}
        lost = sorted({entry.index for it in groups.values() for entry in it.truncated[leader]})
        assert [read_numbers(part.answer) for part in question.parts] == [commits, lost]
        assert all(index > old for index in lost)
        assert read_numbers(question.parts[0].mistake) == wrong != commits

        explanation = question.parts[1].explanation
        rival, voters = re.search(r"(n\d) can win with the votes of (.*?)\.", explanation).groups()
        votes = [it for it in logs if groups[rival].state(it).hard.voted_for == rival]
        assert read_servers(voters) == votes
        held = logs[rival][lost[0] - 1 :]
        assert f"{f'term {held[0]}' if held else 'no entry'} at index {lost[0]}," in explanation


def read_groups(step):
    return list(map(read_servers, re.findall(r"\{.*?\}", step)))


def is_committed_under(question, candidate):
    """Return whether a candidate of step B commits the leader's entry, or None if it can't win."""
    first, second = (read_groups(read_steps(question)[letter]) for letter in "AB")
    leader = re.search(r"(n\d) leads", question.setting)[1]
    group = RaftHarness(NAMES, trace_messages=False)
    group.elect(leader)
    group.partition(*first)
    group.put(leader, "x")
    group.run(2)
    group.partition(*second)
    for name in NAMES:
        group.crash(name)
        group.restart(name)
    for _ in range(2):  # its first term may be an old one
        group.expire_leases()
        group.start_election(candidate)
        group.deliver_all()
        if group.is_leader(candidate):
            return "x" in group.commands(candidate)
    return None


async def retry_on_one_server(cluster, requests, first_attempts):
    js = (await cluster.connect()).jetstream()
    kv = await js.create_key_value(bucket="b", history=10)
    replies = [await kv.put("tea", b"10")]
    for text in [*first_attempts, *requests]:
        headers = {"Nats-Msg-Id": text} if "Nats-Msg-Id" in text else {}
        if "updates" in text:
            last = 1 if "last=1" in text else 1 + len(first_attempts)
            headers["Nats-Expected-Last-Subject-Sequence"] = str(last)
        value = re.search(r"\d\d", text)[0].encode()
        try:
            replies.append((await js.publish("$KV.b.tea", value, headers=headers)).seq)
        except APIError:
            replies.append("rejected")
    history = [entry.value.decode() for entry in await kv.history("tea")]
    return f"{', '.join(map(str, replies[-3:]))}, and the history {', '.join(history)}"


@pytest.mark.parametrize(
    "count",
    [1, pytest.param(10, marks=pytest.mark.slow), pytest.param(200, marks=pytest.mark.repeat)],
)
def test_partition_keys_match_every_election_and_real_retries(count):
    for question in generate("06", count):
        steps, (values, retries) = read_steps(question), question.parts
        leader = re.search(r"(n\d) leads", question.setting)[1]
        (near,) = [group for group in read_groups(steps["A"]) if leader in group]
        sent = dict(re.findall(r"(Ann|Bo) at (.*?)[,.]", steps["A"]))
        (inside,) = [text for text in sent.values() if text[:2] in near]
        fates = {it: is_committed_under(question, it) for it in read_groups(steps["B"])[0]}
        possible = {read_numbers(inside)[1] if it else 10 for it in set(fates.values()) - {None}}
        assert read_numbers(values.answer) == sorted(possible)

        requests = [sent.get(steps[letter].split()[0], steps[letter]) for letter in "DEF"]
        is_stored = fates[read_servers(retries.prompt)[0]]
        lost, stored = (
            run_isolated(partial(retry_on_one_server, requests=requests, first_attempts=it), seed=2)
            for it in ([], [inside])
        )
        right, wrong = {True: (stored, lost), False: (lost, stored)}[is_stored]
        assert retries.answer == right
        assert retries.mistake.endswith(f" gives {wrong}.")


@pytest.mark.slow
@pytest.mark.sweep
@pytest.mark.parametrize("seed", range(20))
@pytest.mark.parametrize(("like", "timeout"), [("kvcore", 1), ("nats", 20)])
def test_partition_keys_hold_when_no_server_is_favored(like, timeout, seed, monkeypatch):
    stories, simulate = [], partitions.simulate_story
    monkeypatch.setattr(
        partitions, "simulate_story", lambda it, name: stories.append(it) or simulate(it, name)
    )
    values, retries = generate_question("06", seed).parts
    main = partial(run_story, story=stories[0], timeout=timeout)
    ending = run_isolated(main, seed=seed + 2, servers=5, like=like)
    assert ending.value in read_numbers(values.answer)
    key = retries.mistake if (ending.value == 10) != ("truncated" in retries.explanation) else None
    expected = re.findall(r"\d+|rejected", key or retries.answer)
    assert list(map(str, ending.replies + ending.history)) == expected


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
        calls, (verdict, part) = read_calls(question), question.parts
        answered = [name for name, call in calls.items() if call[3] != 99]
        candidates = [*permutations(calls), *permutations(answered)]
        orders = {"".join(it) for it in candidates if is_valid_order(map(calls.get, it))}
        assert set(re.findall("[A-G]{6,}", f"{part.answer} {part.explanation}")) == orders
        assert (verdict.answer == "Yes") == is_linearizable(calls) == bool(orders)
        if orders:
            assert re.search("[A-G]{6,}", part.mistake)[0] not in orders
            continue
        puts = {name: call for name, call in calls.items() if call[0] == "put"}
        named = {name: calls[name] for name in re.findall(r"\b[A-G]\b", part.answer)}
        assert not is_linearizable(puts | named)
        assert all(is_linearizable(puts | {name: call}) for name, call in calls.items())
