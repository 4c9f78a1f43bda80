"""11b: decide whether a stream accepts a write, and which messages the write removes.

The check compares the learner's function with kvcore streams under many limits. On a mismatch,
it gives the hint of the misconception in `limit_model.py` that best explains the results.
"""

import json
from collections.abc import Iterable, Iterator
from functools import lru_cache
from random import Random
from typing import Any

from kvcore.custom_code import from_numpy
from kvcore.jetstream.commands import Publish
from kvcore.jetstream.stream.config import from_document
from kvcore.jetstream.stream.config_rules import normalize_config
from kvcore.jetstream.stream.stream import Stream
from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.check_diagrams import defer_strip
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_yet, passed, short_repr
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.overlay import Overlay
from kvcore.structs import FrozenStruct
from kvcore.viz.logstrip import StripEntry
from kvcourse.exercises.lesson11_limits.limit_model import (
    ERRORS,
    MISCONCEPTIONS,
    Outcome,
    Settings,
    Stored,
    Write,
    predict_outcome,
    size_of,
)

WRITES = 13
SUBJECTS = ("s.a", "s.b", "s.a.b")
DELETE_HEADER = b"NATS/1.0\r\nKV-Operation: DEL\r\n\r\n"

UNLIMITED: Settings = {
    "history": -1, "max_msgs": -1, "max_bytes": -1, "max_msg_size": -1,
    "discard": "new", "discard_new_per_subject": False,
}  # fmt: skip


class AdmissionCase(FrozenStruct):
    """A write, the stream's configuration and prior contents, and the outcome."""

    cfg: Settings
    state: tuple[Stored, ...]
    write: Write
    outcome: Outcome


def generate_configs(rng: Random) -> Iterator[Settings]:
    """Yield stream configurations with randomized limits."""
    byte_limit = {"max_bytes": rng.choice((180, 200, 230))}
    kinds: tuple[dict[str, object], ...] = (
        {"history": 1, **byte_limit},
        {"history": rng.choice((2, 3)), **byte_limit},
        {"history": rng.choice((1, 2)), "max_msgs": 3},
        {"history": 2, "max_msgs": 4, **byte_limit},
        {"history": 1, "discard_new_per_subject": True, "max_msgs": 2, **byte_limit},
        {"history": 2, "max_msg_size": 40, **byte_limit},
        {"history": 2, "discard": "old", **byte_limit},
        {"history": rng.choice((1, 2)), "discard": "old", "max_msgs": 3},
        {"max_msg_size": 45, "discard": "old", "max_msgs": 4, **byte_limit},
        {"history": 2},
        {"max_msgs": 1, "max_msg_size": 30},
        {"max_msgs": 1, "max_msg_size": 27, "discard": "old"},
        {"max_msg_size": 1},
    )
    for kind in kinds:
        yield {**UNLIMITED, **kind}


def generate_writes(rng: Random) -> Iterator[Write]:
    """Yield writes with few distinct keys and sizes, so that they often hit limit boundaries."""
    for _ in range(WRITES):
        body = b"x" * rng.choice((0, 1, 10, 27, 30, 41, 60))
        header = DELETE_HEADER if rng.randrange(4) == 0 else b""
        yield Write(rng.choice(SUBJECTS), body, header)


@lru_cache(maxsize=64)
def generate_cases(seed: int) -> tuple[AdmissionCase, ...]:
    """Apply random writes to kvcore streams and return the recorded cases."""
    rng = Random(seed)
    cases: list[AdmissionCase] = []
    for cfg in generate_configs(rng):
        stream = _create_stream(cfg)
        state: tuple[Stored, ...] = ()
        for write in generate_writes(rng):
            case, state = _apply_write(stream, cfg, write, state)
            cases.append(case)
    return tuple(cases)


def _create_stream(cfg: Settings) -> Stream:
    fields = {key: value for key, value in cfg.items() if key != "history"}
    document = {"name": "S", "subjects": ["s.>"], "max_msgs_per_subject": cfg["history"], **fields}
    return Stream(1, normalize_config(from_document(document)), 0, Overlay(MemoryStorage()))


def _apply_write(
    stream: Stream, cfg: Settings, write: Write, state: tuple[Stored, ...]
) -> tuple[AdmissionCase, tuple[Stored, ...]]:
    """Apply a write. Return its case and the stream's new contents."""
    command = Publish(write.subject, "reply", write.header or None, write.body, time=0)
    result = stream.apply(command, stream.last_seq + 1)
    if not result.stored:
        error = json.loads(result.payload)["error"]
        return AdmissionCase(cfg, state, write, str(error["description"])), state
    removed = [stored.revision for stored in state if stored.revision in result.removed]
    known = (*state, Stored(result.stored, write.subject, size_of(write)))
    after = tuple(stored for stored in known if stored.revision not in result.removed)
    return AdmissionCase(cfg, state, write, removed), after


@exercise(
    "11b",
    names=("admit",),
    seeds=2,
    hints=(
        "First decide whether the write is accepted. Then decide which messages it removes.",
        "Follow the flowchart and stop at the first rejection. Only `new` rejects for lack of space. After storing, apply the subject's history limit; then, with `old`, evict the oldest messages.",
        "Let same be the subject's messages, and at_cap = 0 < history <= len(same). With new, reject on: at_cap and per subject; max_msgs unless at_cap; max_bytes unless at_cap and same[0].size >= size. Then append, trim to history, and with old evict while over a limit.",
    ),
    wrong={
        "evicts_under_discard_new": "This stream's discard policy is `new`. Does it ever evict messages to free space?",
        "rejects_under_discard_old": "This stream's discard policy is `old`. Does it reject writes when it is full?",
        "evicts_wrong_message": "The exceeded limit applies to the whole stream. Which message is the oldest in the stream?",
        "evicts_too_few": "You evicted one message. Is the stream within its limits now?",
        "evicts_before_trimming": "This write exceeds two limits. After the history limit is applied, how much must still be evicted?",
        "ignores_history_limit": "The write was stored. How many messages can its subject keep?",
        "overlooks_replacement": "The subject is at its history limit. Which message does this write replace, and does that free enough space?",
        "accepts_larger_replacement": "The write replaces an older message on its subject. Compare the two sizes.",
        "compares_net_size": "The write would fit once the old message is removed. But does the server compute that total, or compare the two messages?",
        "rejects_equal_replacement": "The write replaces a message of exactly the same size. Does it need more space?",
        "compares_wrong_message": "The key has several messages. Which one is replaced, and how large is it?",
        "ignores_discard_per_subject": "One setting rejects writes to a subject that is at its history limit. Is it enabled here?",
        "rejects_at_history_limit": "The subject is at its history limit. Does `new` alone reject the write?",
        "rejects_exact_fit": "The limit is reached but not exceeded. Can a stream be exactly full?",
        "ignores_message_overhead": "max_bytes counts more than the body. Include the overhead, the subject and any headers.",
        "misapplies_max_msg_size": "max_msg_size does not count storage overhead. Which parts of the message does it count?",
        "wrong_limit_order": "This write violates two limits, but the client sees one error. Which limit is checked first?",
        "wrong_error_text": "Return the error description exactly as in the flowchart, without the numeric code.",
        "mutates_input": "Your function modified `state`. It should only report what would happen.",
        "wrong_return_type": "Return the error description or a list of revisions, which is empty if nothing is removed.",
    },
    compare="One solution follows the flowchart with if statements. The other lists the checks as data and returns the first that fails, which makes their order easy to see.",
)
def check(admit: Any, seeds: Iterable[int]) -> Verdict:
    """Compare `admit` with kvcore on every generated write."""
    count = rejected = 0
    for seed in seeds:
        cases = generate_cases(seed)
        answers = []
        for case in cases:
            state = list(case.state)
            answer = from_numpy(admit(case.write, state, dict(case.cfg)))
            if state != list(case.state):
                return _report_mismatch(case, answer, seed, "mutates_input")
            if not _has_valid_type(answer):
                return _report_mismatch(case, answer, seed, "wrong_return_type")
            if isinstance(answer, str) and answer not in ERRORS:
                return _report_mismatch(case, answer, seed, "wrong_error_text")
            answers.append(_normalize(answer))
        wrong = [
            position for position, case in enumerate(cases) if answers[position] != case.outcome
        ]
        if wrong:
            hint, position = _choose_hint(cases, answers, wrong)
            return _report_mismatch(cases[position], answers[position], seed, hint)
        count += len(cases)
        rejected += sum(isinstance(case.outcome, str) for case in cases)
    return passed(f"{count} writes under different limits, {rejected} of them rejected")


def _has_valid_type(answer: object) -> bool:
    if isinstance(answer, str):
        return True
    return isinstance(answer, list | tuple | set) and all(
        type(revision) is int for revision in answer
    )


def _normalize(answer: Any) -> Outcome:
    return answer if isinstance(answer, str) else sorted(answer)


def _choose_hint(
    cases: tuple[AdmissionCase, ...], answers: list[Outcome], wrong: list[int]
) -> tuple[str, int]:
    """Return the hint key of the best-fitting misconception and the index of an example case."""
    best = sum(answers[index] == case.outcome for index, case in enumerate(cases))
    hint, position = "", wrong[0]
    for model in MISCONCEPTIONS:
        predictions = [predict_outcome(model, case.write, case.state, case.cfg) for case in cases]
        fits = sum(
            predicted == actual for predicted, actual in zip(predictions, answers, strict=True)
        )
        explained = [index for index in wrong if predictions[index] == answers[index]]
        if explained and fits > best:
            best, hint, position = fits, model.hint, explained[0]
    return hint, position


def _report_mismatch(case: AdmissionCase, answer: object, seed: int, hint: str) -> Verdict:
    limits = ", ".join(
        f"{key} {value}" for key, value in case.cfg.items() if value not in (-1, False)
    )
    header_text = f" and {len(case.write.header)} of header" if case.write.header else ""
    size = f"{len(case.write.body)} bytes{header_text}"
    required = {
        "wrong_return_type": "an error description or a list of revisions",
        "wrong_error_text": "one of the four error descriptions in the flowchart, or a list of revisions",
        "mutates_input": "`state` is unchanged",
    }.get(hint, f"{case.outcome!r}, as on kvcore")
    return not_yet(
        f"a write of {size} to {case.write.subject} with {limits}: admit returned {short_repr(answer)}",
        required,
        seed=seed,
        hint=hint,
        trace=[
            f"settings: {limits}",
            f"write: {case.write.subject}, {size}; it takes {size_of(case.write)}",
            f"state: {len(case.state)} messages, {sum(e.size for e in case.state)} bytes",
            *(f"  #{stored.revision} {stored.subject:<6} {stored.size}" for stored in case.state),
            f"kvcore: {case.outcome!r}",
        ],
        diagram=defer_strip(
            (
                StripEntry(stored.revision, stored.subject, f"{stored.size} B")
                for stored in case.state
            ),
            "The stream before the write",
        ),
    )


# Solutions, which `reveal` prints.

TOO_LARGE = "message size exceeds maximum allowed"
PER_SUBJECT = "maximum messages per subject exceeded"
MESSAGES = "maximum messages exceeded"
BYTES = "maximum bytes exceeded"


def _size(write):
    header = 4 + len(write.header) if write.header else 0
    return 30 + len(write.subject) + len(write.body) + header


@solution
def admit_by_flowchart(write, state, cfg):
    """Follow the flowchart, then work out which messages are removed."""
    size = _size(write)
    if 0 < cfg["max_msg_size"] < len(write.header) + len(write.body):
        return TOO_LARGE
    same_subject = [stored for stored in state if stored.subject == write.subject]
    at_cap = 0 < cfg["history"] <= len(same_subject)
    total = sum(stored.size for stored in state)
    if cfg["discard"] == "new":
        if at_cap and cfg["discard_new_per_subject"]:
            return PER_SUBJECT
        if 0 < cfg["max_msgs"] <= len(state) and not at_cap:
            return MESSAGES
        if 0 < cfg["max_bytes"] < total + size and not (at_cap and same_subject[0].size >= size):
            return BYTES
    removed = [same_subject[0].revision] if at_cap else []
    remaining = [stored for stored in state if stored.revision not in removed]
    if cfg["discard"] == "old":
        while remaining and (
            0 < cfg["max_msgs"] <= len(remaining)
            or 0 < cfg["max_bytes"] < sum(stored.size for stored in remaining) + size
        ):
            removed.append(remaining.pop(0).revision)
    return sorted(removed)


def _exceeds(limit, amount):
    return limit > 0 and amount > limit


def _evaluate_limits(write, state, cfg, oldest):
    """Yield (error, whether it applies) for each limit, in the order of checking."""
    total = sum(stored.size for stored in state) + _size(write)
    is_new = cfg["discard"] == "new"
    shrinks = oldest is not None and oldest.size >= _size(write)
    yield TOO_LARGE, _exceeds(cfg["max_msg_size"], len(write.header + write.body))
    yield PER_SUBJECT, is_new and cfg["discard_new_per_subject"] and oldest is not None
    yield MESSAGES, is_new and _exceeds(cfg["max_msgs"], len(state) + 1) and oldest is None
    yield BYTES, is_new and _exceeds(cfg["max_bytes"], total) and not shrinks


@solution
def admit_by_table(write, state, cfg):
    """List the checks as data, then evict the shortest sufficient prefix."""
    same_subject = [stored for stored in state if stored.subject == write.subject]
    oldest = same_subject[0] if 0 < cfg["history"] <= len(same_subject) else None
    for text, fires in _evaluate_limits(write, state, cfg, oldest):
        if fires:
            return text
    remaining = [stored for stored in state if stored is not oldest]
    front = 0
    if cfg["discard"] == "old":
        sizes = [stored.size for stored in remaining] + [_size(write)]
        while _exceeds(cfg["max_msgs"], len(sizes) - front) or _exceeds(
            cfg["max_bytes"], sum(sizes[front:])
        ):
            front += 1
    kept = {stored.revision for stored in remaining[front:]}
    return [stored.revision for stored in state if stored.revision not in kept]


# Wrong answers, which test the check.


_ERROR_TEXTS = {
    "size": "message size exceeds maximum allowed",
    "subject": "maximum messages per subject exceeded",
    "count": "maximum messages exceeded",
    "bytes": "maximum bytes exceeded",
}

ORDER = ("size", "subject", "count", "bytes")


def _partial_size(write, parts=("line", "body", "header")):
    line = 30 + len(write.subject) if "line" in parts else 0
    header = 4 + len(write.header) if write.header and "header" in parts else 0
    return line + len(write.body) + header


def _find_violated_limits(write, state, cfg, *, size, replaced, message, fits, slack):
    """Yield the names of the limits that reject this write."""
    if 0 < cfg["max_msg_size"] < (len(write.header + write.body) if message is None else message):
        yield "size"
    if cfg["discard"] == "old":
        return
    if replaced and cfg["discard_new_per_subject"]:
        yield "subject"
    if 0 < cfg["max_msgs"] <= len(state) + slack and not replaced:
        yield "count"
    total = sum(stored.size for stored in state) + size + slack
    if 0 < cfg["max_bytes"] < total and not (replaced and fits(replaced[0].size, size, total)):
        yield "bytes"


def _history_if_full(write, state, cfg):
    same_subject = [stored for stored in state if stored.subject == write.subject]
    return same_subject if 0 < cfg["history"] <= len(same_subject) else []


def _replacement_fits(old, new, _total):
    return old >= new


def _find_rejection(
    write, state, cfg, *, order=ORDER, size=None, fits=_replacement_fits, message=None, slack=0
):
    size = _partial_size(write) if size is None else size
    replaced = _history_if_full(write, state, cfg)
    options = {"size": size, "replaced": replaced, "message": message, "fits": fits, "slack": slack}
    violated = list(_find_violated_limits(write, state, cfg, **options))
    return next((_ERROR_TEXTS[limit] for limit in order if limit in violated), None)


def _exceeds_stream_limits(remaining, size, cfg, slack=0):
    count = 0 < cfg["max_msgs"] < len(remaining) + 1 + slack
    return count or 0 < cfg["max_bytes"] < sum(stored.size for stored in remaining) + size + slack


def _find_removed(write, state, cfg, *, size=None, victim=lambda _remaining, _write: 0, slack=0):
    """Return the revisions removed by the history limit and then by discard old."""
    size = _partial_size(write) if size is None else size
    removed = _history_if_full(write, state, cfg)[:1]
    remaining = [stored for stored in state if stored not in removed]
    while (
        cfg["discard"] == "old"
        and remaining
        and _exceeds_stream_limits(remaining, size, cfg, slack)
    ):
        removed.append(remaining.pop(victim(remaining, write)))
    return sorted(stored.revision for stored in removed)


def _admit(write, state, cfg):
    """Return the correct outcome, on which the wrong answers build."""
    return _find_rejection(write, state, cfg) or _find_removed(write, state, cfg)


@wrong_answer(hint="evicts_under_discard_new")
def admit_discard_new_evicts(write, state, cfg):
    return _admit(write, state, cfg | {"discard": "old"})


@wrong_answer(hint="wrong_return_type")
def admit_drops_silently(write, state, cfg):
    return None if _find_rejection(write, state, cfg) else _find_removed(write, state, cfg)


@wrong_answer(hint="rejects_under_discard_old")
def admit_discard_old_rejects(write, state, cfg):
    return _admit(write, state, cfg | {"discard": "new"})


@wrong_answer(hint="evicts_wrong_message")
def admit_evicts_same_subject(write, state, cfg):
    def own(remaining, write):
        positions = [
            index for index, stored in enumerate(remaining) if stored.subject == write.subject
        ]
        return positions[0] if positions else 0

    return _find_rejection(write, state, cfg) or _find_removed(write, state, cfg, victim=own)


@wrong_answer(hint="evicts_too_few")
def admit_evicts_only_one(write, state, cfg):
    rejection = _find_rejection(write, state, cfg)
    if rejection:
        return rejection
    removed = _find_removed(write, state, cfg)
    same_subject = [stored.revision for stored in _history_if_full(write, state, cfg)[:1]]
    return sorted(
        same_subject + [revision for revision in removed if revision not in same_subject][:1]
    )


@wrong_answer(hint="evicts_before_trimming")
def admit_evicts_before_trimming(write, state, cfg):
    rejection = _find_rejection(write, state, cfg)
    if rejection:
        return rejection
    remaining = list(state)
    while (
        cfg["discard"] == "old"
        and remaining
        and _exceeds_stream_limits(remaining, _partial_size(write), cfg)
    ):
        del remaining[0]
    removed = _history_if_full(write, remaining, cfg)[:1]
    return [stored.revision for stored in state if stored not in remaining or stored in removed]


@wrong_answer(hint="ignores_history_limit")
def admit_ignores_history(write, state, cfg):
    rejection = _find_rejection(write, state, cfg)
    return rejection or _find_removed(write, state, cfg | {"history": -1})


@wrong_answer(hint="overlooks_replacement")
def admit_ignores_replacement(write, state, cfg):
    if 0 < cfg["max_msg_size"] < len(write.header + write.body):
        return _ERROR_TEXTS["size"]
    if cfg["discard"] == "new":
        if cfg["discard_new_per_subject"] and _history_if_full(write, state, cfg):
            return _ERROR_TEXTS["subject"]
        if 0 < cfg["max_msgs"] <= len(state):
            return _ERROR_TEXTS["count"]
        if 0 < cfg["max_bytes"] < sum(stored.size for stored in state) + _partial_size(write):
            return _ERROR_TEXTS["bytes"]
    return _find_removed(write, state, cfg)


@wrong_answer(hint="accepts_larger_replacement")
def admit_replacement_always_fits(write, state, cfg):
    def fits(_old, _new, _total):
        return True

    return _find_rejection(write, state, cfg, fits=fits) or _find_removed(write, state, cfg)


@wrong_answer(hint="compares_net_size")
def admit_subtracts_replaced_message_size(write, state, cfg):
    def fits(old, _new, total):
        return total - old <= cfg["max_bytes"]

    return _find_rejection(write, state, cfg, fits=fits) or _find_removed(write, state, cfg)


@wrong_answer(hint="rejects_equal_replacement")
def admit_rejects_same_size_replacement(write, state, cfg):
    def fits(old, new, _total):
        return old > new

    return _find_rejection(write, state, cfg, fits=fits) or _find_removed(write, state, cfg)


@wrong_answer(hint="compares_wrong_message")
def admit_compares_size_with_newest_message(write, state, cfg):
    def fits(_old, new, _total):
        return [stored.size for stored in state if stored.subject == write.subject][-1] >= new

    return _find_rejection(write, state, cfg, fits=fits) or _find_removed(write, state, cfg)


@wrong_answer(hint="compares_wrong_message")
def admit_compares_size_with_subject_total(write, state, cfg):
    def fits(_old, new, _total):
        return sum(stored.size for stored in state if stored.subject == write.subject) >= new

    return _find_rejection(write, state, cfg, fits=fits) or _find_removed(write, state, cfg)


@wrong_answer(hint="ignores_discard_per_subject")
def admit_ignores_discard_per_subject(write, state, cfg):
    return _admit(write, state, cfg | {"discard_new_per_subject": False})


@wrong_answer(hint="rejects_at_history_limit")
def admit_rejects_at_history_limit(write, state, cfg):
    return _admit(write, state, cfg | {"discard_new_per_subject": True})


@wrong_answer(hint="rejects_exact_fit")
def admit_rejects_exact_fit(write, state, cfg):
    rejection = _find_rejection(write, state, cfg, slack=1)
    return rejection or _find_removed(write, state, cfg, slack=1)


@wrong_answer(hint="ignores_message_overhead")
def admit_counts_only_payload_bytes(write, state, cfg):
    size = _partial_size(write, ("body",))
    return _find_rejection(write, state, cfg, size=size) or _find_removed(
        write, state, cfg, size=size
    )


@wrong_answer(hint="ignores_message_overhead")
def admit_ignores_header_size(write, state, cfg):
    size = _partial_size(write, ("line", "body"))
    return _find_rejection(write, state, cfg, size=size) or _find_removed(
        write, state, cfg, size=size
    )


@wrong_answer(hint="misapplies_max_msg_size")
def admit_counts_overhead_in_max_msg_size(write, state, cfg):
    return _find_rejection(write, state, cfg, message=_partial_size(write)) or _find_removed(
        write, state, cfg
    )


@wrong_answer(hint="misapplies_max_msg_size")
def admit_omits_header_from_max_msg_size(write, state, cfg):
    return _find_rejection(write, state, cfg, message=len(write.body)) or _find_removed(
        write, state, cfg
    )


@wrong_answer(hint="wrong_limit_order")
def admit_checks_max_bytes_before_max_msgs(write, state, cfg):
    order = ("size", "subject", "bytes", "count")
    return _find_rejection(write, state, cfg, order=order) or _find_removed(write, state, cfg)


@wrong_answer(hint="wrong_limit_order")
def admit_checks_subject_limit_last(write, state, cfg):
    order = ("size", "count", "bytes", "subject")
    return _find_rejection(write, state, cfg, order=order) or _find_removed(write, state, cfg)


@wrong_answer(hint="wrong_limit_order")
def admit_checks_max_msg_size_last(write, state, cfg):
    order = ("subject", "count", "bytes", "size")
    return _find_rejection(write, state, cfg, order=order) or _find_removed(write, state, cfg)


@wrong_answer(hint="wrong_error_text")
def admit_with_error_code(write, state, cfg):
    answer = _admit(write, state, cfg)
    return f"10077 {answer}" if isinstance(answer, str) else answer


@wrong_answer(hint="mutates_input")
def admit_mutates_state(write, state, cfg):
    removed = _admit(write, state, cfg)
    if not isinstance(removed, str):
        state[:] = [stored for stored in state if stored.revision not in removed]
    return removed


@wrong_answer(hint="wrong_return_type")
def admit_returns_bool(write, state, cfg):
    return _find_rejection(write, state, cfg) is None


@wrong_answer(hint="wrong_return_type")
def admit_returns_messages_not_revisions(write, state, cfg):
    removed = _admit(write, state, cfg)
    return removed if isinstance(removed, str) else [e for e in state if e.revision in removed]
