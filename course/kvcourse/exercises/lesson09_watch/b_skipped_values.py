"""Exercise 09b: determine whether a watcher skipped a value.

The learner gets the retained revisions of a bucket with history 1, and two revisions of a key that
a watcher received consecutively. A removed revision between them must belong to a key with a later
message. The result is "yes" if that can only be the watched key, "no" if no revision was removed,
and "can't know" otherwise. The simplest cases are checked first.
"""

from collections.abc import Iterable
from random import Random
from typing import Any

from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.check_diagrams import DeferredDiagram, defer_strip
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_yet, passed, short_repr
from kvcore.structs import FrozenStruct
from kvcore.viz.logstrip import StripEntry

ANSWERS = ("yes", "no", "can't know")
WORDS = ("color", "limit", "mode", "theme")
CASES_PER_KIND = 4
KINDS = ("adjacent", "all retained", "single key", "other keys idle", "ambiguous")


class SkipCase(FrozenStruct):
    """The arguments for one call to `skipped`, and the full write log behind them."""

    key: str
    before: int
    after: int
    retained: dict[int, str]
    written_keys: tuple[str, ...]

    @property
    def removed(self) -> list[int]:
        """The removed revisions between `before` and `after`."""
        return [
            revision
            for revision in range(self.before + 1, self.after)
            if revision not in self.retained
        ]

    def owners(self, revision: int) -> set[str]:
        """Return the keys that a removed revision could belong to: those written later."""
        return {key for later, key in self.retained.items() if later > revision}

    @property
    def expected(self) -> str:
        """The result that the retained revisions imply."""
        if any(self.owners(revision) == {self.key} for revision in self.removed):
            return "yes"
        return "can't know" if self.removed else "no"

    @property
    def kind(self) -> str:
        """The category of this case, one of `KINDS`."""
        if self.after == self.before + 1:
            return "adjacent"
        if self.expected == "yes":
            return "single key" if len(self.retained) == 1 else "other keys idle"
        return "all retained" if self.expected == "no" else "ambiguous"


def _generate_case(rng: Random) -> SkipCase | None:
    """Generate a random case, or return None if the watched key has fewer than two writes."""
    keys = rng.sample(WORDS, rng.randint(1, 4))
    early, late = keys, keys[: rng.randint(1, len(keys))]
    written_keys = [rng.choice(early) for _ in range(rng.randint(1, 5))]
    written_keys += [rng.choice(late) for _ in range(rng.randint(1, 6))]
    retained = {
        position + 1: key
        for position, key in enumerate(written_keys)
        if key not in written_keys[position + 1 :]
    }
    key = keys[0]
    own_revisions = [position + 1 for position, name in enumerate(written_keys) if name == key]
    if len(own_revisions) < 2:
        return None
    return SkipCase(
        key, rng.choice(own_revisions[:-1]), own_revisions[-1], retained, tuple(written_keys)
    )


def _generate_cases(seed: int) -> list[SkipCase]:
    """Generate the same number of cases of each kind, in the order of `KINDS`."""
    rng = Random(seed)
    by_kind: dict[str, list[SkipCase]] = {kind: [] for kind in KINDS}
    while any(len(cases) < CASES_PER_KIND for cases in by_kind.values()):
        case = _generate_case(rng)
        if case is not None and len(by_kind[case.kind]) < CASES_PER_KIND:
            by_kind[case.kind].append(case)
    return [case for kind in KINDS for case in by_kind[kind]]


@exercise(
    "09b",
    names=("skipped", "why"),
    seeds=6,
    hints=(
        "Which revisions lie between the two, and what happened to each? For `why`: what does a watch guarantee?",
        "A retained revision has a known key. A removed one was overwritten by a later write to the same key, so which keys were written later? For `why`: recall what the stream held when the watcher reconnected in experiment 4.",
        "List the revisions between the two that are not in `retained`. If there are none, return 'no'. A removed revision's candidates are the keys with a higher retained revision. If `key` is the only candidate for any of them, return 'yes'. Otherwise return \"can't know\".",
    ),
    wrong={
        "assumes_nothing_skipped": "With history 1, what happens to a value that is overwritten before the watcher receives it?",
        "counts_endpoints": "The watcher received both `before` and `after`. How many revisions lie strictly between them?",
        "treats_gap_as_loss": "Every revision between the two is still in the bucket. Which keys do they belong to?",
        "doubts_readable_revisions": "Every revision between the two is retained. Is there any doubt about their keys?",
        "assumes_own_revision": "A revision was removed, and several keys were written after it. Must it have belonged to this key?",
        "doubts_single_key": "A revision was removed, and the bucket has only one key. Could it have belonged to another key?",
        "counts_unchanged_keys": "A removed message was overwritten by a later message for the same key. Which keys have a later message here?",
        "blames_network": "In experiment 3, a delivery was lost when the connection dropped. Did the watcher still receive that value?",
        "blames_batching": "In experiment 1, each write was delivered separately. Try two puts back to back: how many does the watcher receive?",
        "blames_numbering": "Gaps in a key's revisions may belong to other keys. Does that mean its own values are never skipped? See the diagram in experiment 4.",
        "wrong_return_type": 'skipped must return "yes", "no" or "can\'t know", and why must be one of the four options in the table.',
    },
    compare="One solution finds the candidate keys for each removed revision. The other needs one comparison: a revision removed after the last write to any other key must belong to this key.",
)
def check(learner: Any, seeds: Iterable[int]) -> Verdict:
    """Check `skipped` on every kind of case, then check the `why` choice."""
    skipped, why = learner
    count = 0
    for seed in seeds:
        for case in _generate_cases(seed):
            verdict = _check_case(skipped, case, seed)
            if verdict is not None:
                return verdict
            count += 1
    if why == "newest":
        return passed(f"{count} pairs of revisions, and the reason")
    hints = {"network": "blames_network", "batch": "blames_batching", "numbers": "blames_numbering"}
    hint = hints.get(str(why), "wrong_return_type")
    return not_yet(
        f"why is {short_repr(why)}", "the reason why a watcher may skip a value", hint=hint
    )


def _check_case(skipped: Any, case: SkipCase, seed: int) -> Verdict | None:
    result = skipped(case.key, case.before, case.after, dict(case.retained))
    if isinstance(result, str) and result == case.expected:
        return None
    return not_yet(
        f"skipped({case.key!r}, {case.before}, {case.after}, {case.retained}) returned {short_repr(result)}",
        "exactly what the retained revisions imply; the trace lists every write",
        seed=seed,
        hint=_diagnose(result, case),
        trace=_format_trace(case),
        diagram=_defer_log(case),
    )


def _diagnose(result: object, case: SkipCase) -> str:
    """Return the hint key that explains a wrong `skipped` result."""
    if not isinstance(result, str) or result not in ANSWERS:
        return "wrong_return_type"
    if case.kind == "adjacent":
        return "counts_endpoints"
    if case.kind == "all retained":
        return "treats_gap_as_loss" if result == "yes" else "doubts_readable_revisions"
    if result == "no":
        return "assumes_nothing_skipped"
    return {"single key": "doubts_single_key", "other keys idle": "counts_unchanged_keys"}.get(
        case.kind, "assumes_own_revision"
    )


def _format_trace(case: SkipCase) -> list[str]:
    """Format the full write log, including the removed revisions."""
    lines = [f"the watcher on {case.key!r} received #{case.before}, then #{case.after}"]
    for position, key in enumerate(case.written_keys, start=1):
        lines.append(f"  #{position:<3} {key}{'' if position in case.retained else '   (removed)'}")
    return lines


def _defer_log(case: SkipCase) -> DeferredDiagram:
    entries = (
        StripEntry(
            revision, key, "…", state="committed" if revision in case.retained else "removed"
        )
        for revision, key in enumerate(case.written_keys, start=1)
    )
    return defer_strip(
        entries, f"The watcher on {case.key!r} received #{case.before}, then #{case.after}"
    )


# Solutions, which `reveal` prints.


@solution(part="skipped", approach="candidate_keys")
def skipped_candidate_keys(key, before, after, retained):
    """Find the keys that each removed revision could belong to."""
    verdict = "no"
    for removed in range(before + 1, after):
        if removed in retained:
            continue
        owners = {retained[later] for later in retained if later > removed}
        if owners == {key}:
            return "yes"
        verdict = "can't know"
    return verdict


why_candidate_keys = solution("newest", part="why", approach="candidate_keys")


@solution(part="skipped", approach="last_other_write")
def skipped_last_other_write(key, before, after, retained):
    """Look for a removed revision that is newer than every other key's last write."""
    removed = set(range(before + 1, after)) - retained.keys()
    if not removed:
        return "no"
    others = max((revision for revision, owner in retained.items() if owner != key), default=0)
    return "yes" if max(removed) > others else "can't know"


why_last_other_write = solution("newest", part="why", approach="last_other_write")


# Wrong answers, which test the check.


@wrong_answer(hint="assumes_nothing_skipped", part="skipped")
def skipped_always_returns_no(key, before, after, retained):
    return "no"


@wrong_answer(hint="treats_gap_as_loss", part="skipped")
def skipped_gap_is_a_loss(key, before, after, retained):
    return "yes" if after > before + 1 else "no"


@wrong_answer(hint="counts_endpoints", part="skipped")
def skipped_always_unknown(key, before, after, retained):
    return "can't know"


def _classify_gap(key, between, retained, candidates):
    removed = [revision for revision in between if revision not in retained]
    if any(set(candidates(revision)) == {key} for revision in removed):
        return "yes"
    return "can't know" if removed else "no"


@wrong_answer(hint="counts_endpoints", part="skipped")
def skipped_includes_start_revision(key, before, after, retained):
    later = lambda removed: [retained[revision] for revision in retained if revision > removed]  # noqa: E731
    return _classify_gap(key, range(before, after), retained, later)


@wrong_answer(hint="doubts_readable_revisions", part="skipped")
def skipped_any_gap_is_unknown(key, before, after, retained):
    return "can't know" if after > before + 1 else "no"


@wrong_answer(hint="assumes_own_revision", part="skipped")
def skipped_any_removal_is_a_skip(key, before, after, retained):
    return _classify_gap(key, range(before + 1, after), retained, lambda _removed: [key])


@wrong_answer(hint="doubts_single_key", part="skipped")
def skipped_any_removal_is_unknown(key, before, after, retained):
    return _classify_gap(key, range(before + 1, after), retained, lambda _removed: [])


@wrong_answer(hint="counts_unchanged_keys", part="skipped")
def skipped_counts_unchanged_keys(key, before, after, retained):
    return _classify_gap(
        key, range(before + 1, after), retained, lambda _removed: retained.values()
    )


@wrong_answer(hint="counts_unchanged_keys", part="skipped")
def skipped_requires_all_removals(key, before, after, retained):
    removed = [revision for revision in range(before + 1, after) if revision not in retained]
    if not removed:
        return "no"
    is_own = [
        {retained[later] for later in retained if later > revision} == {key} for revision in removed
    ]
    return "yes" if all(is_own) else "can't know"


@wrong_answer(hint="counts_unchanged_keys", part="skipped")
def skipped_compares_oldest_removal(key, before, after, retained):
    removed = [revision for revision in range(before + 1, after) if revision not in retained]
    others = [revision for revision in retained if retained[revision] != key]
    if not removed:
        return "no"
    return "yes" if min(removed) > max(others, default=0) else "can't know"


@wrong_answer(hint="wrong_return_type", part="skipped")
def skipped_returns_bool(key, before, after, retained):
    return any(revision not in retained for revision in range(before + 1, after))


why_network = wrong_answer("network", hint="blames_network", part="why")
why_batches = wrong_answer("batch", hint="blames_batching", part="why")
why_numbers = wrong_answer("numbers", hint="blames_numbering", part="why")
why_in_words = wrong_answer("because it is legal", hint="wrong_return_type", part="why")
