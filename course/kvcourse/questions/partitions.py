"""After lesson 06: what becomes of writes that time out in a partition, and of their retries?

Whether an outcome is possible is never left to chance: a run favors a server with each log in turn.
"""

from collections.abc import Iterator
from random import Random
from typing import NamedTuple

from kvcourse.questions.calls import REJECTED, Reply
from kvcourse.questions.partition_runs import (
    FIRST_VALUE,
    PUT,
    PUT_WITH_ID,
    QUORUM,
    UPDATE,
    Ending,
    Story,
    Write,
    simulate_story,
)
from kvcourse.questions.question import (
    STEP_NAMES,
    KeyedQuestion,
    Kind,
    Part,
    join_commas,
    join_words,
    tabulate_steps,
)
from kvcourse.questions.raft_runs import NAMES, LogEnds, list_voters

# The methods of the write in the leader's group, and of the other.
_METHODS = {
    "an update in a log": (UPDATE, PUT_WITH_ID),
    "a put with an ID in a log": (PUT_WITH_ID, UPDATE),
    "a plain put in a log": (PUT, UPDATE),
}
_GROUP_SIZES = ((2, 3), (1, 3, 1), (2, 2, 1), (1, 2, 2))  # the leader's is first
# The term and index of the last entry, counted from the first write.
_UNCHANGED, _WITH_WRITE, _WITH_NO_OP = (1, 1), (1, 2), (2, 2)
_SETTING = (
    "A bucket has five replicas, n1 to n5, and {leader} leads. Its only write, tea={value} at "
    "revision 1, is committed on all five. The history keeps every value, and the duplicate window "
    "outlasts the story. Messages within a group arrive, and those between groups are lost for "
    "good. Each step lasts until the groups have settled: a minority then has no leader, and a "
    "majority has a leader, equal logs and nothing left to commit."
)


class _Retries(NamedTuple):
    replies: list[Reply]
    history: list[int]
    reasons: list[str]  # for each reply


def _search(rng: Random, level: str) -> Iterator[KeyedQuestion | None]:
    fates = rng.choice(([False], [True], [False, True]))  # whether the inside write is stored
    is_stored = rng.choice(fates)
    while True:
        story = _draw_story(rng, level)
        ends = _predict_ends(story)
        winners = [name for name in ends if len(list_voters(ends, name)) >= QUORUM]
        stored, lost = (_predict_retries(story, is_stored=it) for it in (True, False))
        is_suitable = (
            _WITH_WRITE in ends.values()
            and sorted({ends[name] == _WITH_WRITE for name in winners}) == fates
            and stored.replies != lost.replies
        )
        yield _write_question(story, _run_endings(story, rng), is_stored) if is_suitable else None


def _draw_story(rng: Random, level: str) -> Story:
    names = rng.sample(NAMES, len(NAMES))
    groups = tuple(tuple(sorted(names.pop() for _ in range(n))) for n in rng.choice(_GROUP_SIZES))
    servers = rng.choice(groups[0]), rng.choice([name for it in groups[1:] for name in it])
    clients = rng.sample((("Ann", 11), ("Bo", 22)), 2)
    inside, outside = (
        Write(client, server, method, value)
        for (client, value), server, method in zip(clients, servers, _METHODS[level], strict=True)
    )
    after_heal = rng.sample((inside, outside, Write("Cy", "n1", UPDATE, 33, last=None)), 3)
    if rng.random() < 0.5:  # or the resent update is nearly always rejected
        after_heal.sort(key=lambda it: (it.method, it.last) != (UPDATE, 1))
    majority = tuple(sorted(rng.sample(NAMES, rng.choice((3, 4)))))
    return Story(rng.choice(groups[0]), groups, inside, outside, majority, tuple(after_heal))


def _predict_ends(story: Story) -> LogEnds:
    """Return how the logs of the second partition's majority end before its election."""
    ends = {
        name: _WITH_NO_OP if len(group) >= QUORUM else _UNCHANGED
        for group in story.groups
        for name in group
    }
    ends |= dict.fromkeys(story.groups[0], _WITH_WRITE)
    return {name: ends[name] for name in story.majority}


def _predict_retries(story: Story, *, is_stored: bool) -> _Retries:
    """Return the results after the heal, given the fate of the inside write."""
    history = [FIRST_VALUE, *[story.inside.value] * is_stored]
    read = len(history)
    replies: list[Reply] = []
    reasons = []
    for write in story.after_heal:
        is_repeated, last = write.value in history, write.last or read
        if write.method == UPDATE and last != len(history):
            replies.append(REJECTED)
            reasons.append(f"is rejected: it expects revision {last}, not {len(history)}")
        elif write.method == PUT_WITH_ID and is_repeated:
            replies.append(history.index(write.value) + 1)
            reasons.append("is a duplicate, and gets the revision of its first attempt")
        else:
            history.append(write.value)
            replies.append(len(history))
            why = {
                PUT: f"{' again' * is_repeated}: it has neither an ID nor a condition",
                PUT_WITH_ID: ": the stream has no message with its ID",
                UPDATE: f": revision {last} is still the latest",
            }
            reasons.append(f"is stored{why[write.method]}")
    return _Retries(replies, history, reasons)


def _run_endings(story: Story, rng: Random) -> dict[str, Ending]:
    """Return each possible ending, by a server whose election leads to it."""
    ends = _predict_ends(story)
    favorites = {ends[name]: name for name in rng.sample(story.majority, len(story.majority))}
    runs = {name: simulate_story(story, name) for name in favorites.values()}
    # A favorite that can't win at first may still lead later, so a question doesn't name it.
    winners = {name: it for name, it in runs.items() if len(list_voters(ends, name)) >= QUORUM}
    expected = [_predict_retries(story, is_stored=ends[name] == _WITH_WRITE) for name in winners]
    assert [it[1:] for it in winners.values()] == [it[:2] for it in expected], "unexpected retries"
    assert all(it in winners.values() for it in runs.values()), "an unexpected ending"
    return winners


def _write_question(story: Story, endings: dict[str, Ending], is_stored: bool) -> KeyedQuestion:
    values = sorted({it.value for it in endings.values()})
    leader = next(name for name, it in endings.items() if (it.value != FIRST_VALUE) == is_stored)
    sent = ", and ".join(map(_format_write, sorted((story.inside, story.outside), key=str)))
    isolated = [name for name in NAMES if name not in story.majority]
    second = sorted([story.majority, *((name,) for name in isolated)], key=len, reverse=True)
    split = join_words(map(_format_group, sorted(story.groups)))
    steps = [
        f"The network splits into {split}. Before any server notices, {sent}. Both time out.",
        f"The groups change to {join_words(map(_format_group, second))}.",
        "The network heals. Then Cy reads the latest revision of tea.",
        *(
            f"{it.client} resends the request of step A, unchanged."
            if it.last
            else f"Cy updates tea to {it.value}, with the revision from step C as last."
            for it in story.after_heal
        ),
    ]
    return KeyedQuestion(
        "Partitions and retries",
        _SETTING.format(leader=story.leader, value=FIRST_VALUE),
        tabulate_steps(["event"], [[step] for step in steps]),
        (_ask_about_commit(story, values), _ask_about_retries(story, leader, endings[leader])),
    )


def _format_write(write: Write) -> str:
    action = {
        PUT: f"puts tea={write.value}",
        PUT_WITH_ID: f"puts tea={write.value} with a Nats-Msg-Id",
        UPDATE: f"updates tea to {write.value} with last={write.last}",
    }
    return f"{write.client} at {write.server} {action[write.method]}"


def _format_group(group: tuple[str, ...]) -> str:
    return f"{{{join_commas(group)}}}".replace(" ", "\N{NO-BREAK SPACE}")


def _ask_about_commit(story: Story, values: list[int]) -> Part:
    ends, value = _predict_ends(story), story.inside.value
    rivals = "".join(
        f" {join_words(group)} elect a leader, so their logs end with a no-op of a later term."
        for group in story.groups
        if len(group) >= QUORUM
    )
    votes = join_words(f"{name} would get {len(list_voters(ends, name))}" for name in ends)
    holders = [name for name in ends if ends[name] == _WITH_WRITE]
    conclusion = {
        (FIRST_VALUE,): f"No winner has {value}.",
        (value,): f"Every winner has {value}, and commits it with its no-op.",
        (FIRST_VALUE, value): f"Only {join_words(holders, 'or')} would commit {value} as leader.",
    }[tuple(values)]
    mistake = f"Assuming that a write on a minority is lost gives {FIRST_VALUE}."
    if value not in values:
        mistake = f"Assuming that any write in a log can commit gives {FIRST_VALUE} or {value}."
    return Part(
        "What is the latest committed value of tea at the end of step B? If that depends on "
        "timing, list all values that it can be.",
        join_words(values, "or"),
        f"In step A, {story.outside.client}'s request is forwarded into the partition, and lost. "
        f"{story.inside.client}'s {value} reaches the log of {' and of '.join(story.groups[0])}, "
        f"uncommitted.{rivals} Any election in step B would take three votes: {votes}. {conclusion}",
        mistake,
        points=2,
    )


def _ask_about_retries(story: Story, leader: str, ending: Ending) -> Part:
    is_stored, attempt = ending.value != FIRST_VALUE, f"{story.inside.client}'s first attempt"
    fate = "becomes revision 2" if is_stored else "is truncated"
    reasons = zip(
        STEP_NAMES[3:], _predict_retries(story, is_stored=is_stored).reasons, strict=False
    )
    replies, history, _ = _predict_retries(story, is_stored=not is_stored)
    return Part(
        f"Suppose that the leader of step B's majority is {leader}, and never changes. What "
        f"do steps D, E and F return? For each, write a revision or “{REJECTED}”.\n"
        "Which values are in the history of tea at the end, oldest first?",
        f"{join_commas(ending.replies)}, and the history {join_commas(ending.history)}",
        f"Under {leader}, {attempt} {fate}. "
        + " ".join(f"{step} {reason}." for step, reason in reasons),
        f"Assuming that {attempt} was {'not ' * is_stored}stored gives {join_commas(replies)}, "
        f"and the history {join_commas(history)}.",
        points=4,
        lines=2,
    )


KIND = Kind(_search, tuple(_METHODS), max_attempts=2000)
