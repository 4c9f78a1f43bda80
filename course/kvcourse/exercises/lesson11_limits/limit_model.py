"""A model of stream limits, with switches for common misconceptions.

The model only selects hints; kvcore itself decides whether an answer is correct. A wrong
`admit` gets the hint of the misconception that reproduces most of its results.
"""

from collections.abc import Mapping, Sequence
from typing import Literal, TypeAlias

from msgspec.structs import replace

from kvcore.structs import FrozenStruct

Outcome: TypeAlias = str | list[int]  # an error description, or the removed revisions
Settings: TypeAlias = Mapping[str, object]
TOO_LARGE = "message size exceeds maximum allowed"
PER_SUBJECT = "maximum messages per subject exceeded"
MESSAGES = "maximum messages exceeded"
BYTES = "maximum bytes exceeded"
ERRORS = (TOO_LARGE, PER_SUBJECT, MESSAGES, BYTES)  # in the order of checking


class Write(FrozenStruct):
    """An incoming message. `header` is empty if it has no headers."""

    subject: str
    body: bytes
    header: bytes


class Stored(FrozenStruct):
    """A stored message and the number of bytes it counts toward `max_bytes`."""

    revision: int
    subject: str
    size: int


class LimitModel(FrozenStruct):
    """One interpretation of the stream limits. The defaults match kvcore."""

    hint: str = ""
    threshold: Literal["over", "full"] = "over"
    size: Literal["all", "body", "no header"] = "all"
    largest: Literal["message", "body", "size"] = "message"
    rejects: Literal["new", "both", "never"] = "new"
    replaces: Literal["as large", "larger", "newest", "all", "never", "any", "net"] = "as large"
    write_once: Literal["configured", "never", "always"] = "configured"
    order: tuple[str, ...] = ERRORS
    evicts: Literal["oldest", "own", "one"] = "oldest"
    history: Literal["first", "last", "never"] = "first"


CORRECT_MODEL = LimitModel()

MISCONCEPTIONS = (
    replace(CORRECT_MODEL, hint="evicts_under_discard_new", rejects="never"),
    replace(CORRECT_MODEL, hint="rejects_under_discard_old", rejects="both"),
    replace(CORRECT_MODEL, hint="evicts_wrong_message", evicts="own"),
    replace(CORRECT_MODEL, hint="evicts_too_few", evicts="one"),
    replace(CORRECT_MODEL, hint="evicts_before_trimming", history="last"),
    replace(CORRECT_MODEL, hint="ignores_history_limit", history="never"),
    replace(CORRECT_MODEL, hint="overlooks_replacement", replaces="never"),
    replace(CORRECT_MODEL, hint="accepts_larger_replacement", replaces="any"),
    replace(CORRECT_MODEL, hint="compares_net_size", replaces="net"),
    replace(CORRECT_MODEL, hint="rejects_equal_replacement", replaces="larger"),
    replace(CORRECT_MODEL, hint="compares_wrong_message", replaces="newest"),
    replace(CORRECT_MODEL, hint="compares_wrong_message", replaces="all"),
    replace(CORRECT_MODEL, hint="ignores_discard_per_subject", write_once="never"),
    replace(CORRECT_MODEL, hint="rejects_at_history_limit", write_once="always"),
    replace(CORRECT_MODEL, hint="rejects_exact_fit", threshold="full"),
    replace(CORRECT_MODEL, hint="ignores_message_overhead", size="body"),
    replace(CORRECT_MODEL, hint="ignores_message_overhead", size="no header"),
    replace(CORRECT_MODEL, hint="misapplies_max_msg_size", largest="size"),
    replace(CORRECT_MODEL, hint="misapplies_max_msg_size", largest="body"),
    replace(
        CORRECT_MODEL, hint="wrong_limit_order", order=(TOO_LARGE, PER_SUBJECT, BYTES, MESSAGES)
    ),
    replace(
        CORRECT_MODEL, hint="wrong_limit_order", order=(TOO_LARGE, MESSAGES, BYTES, PER_SUBJECT)
    ),
    replace(
        CORRECT_MODEL, hint="wrong_limit_order", order=(PER_SUBJECT, MESSAGES, BYTES, TOO_LARGE)
    ),
)


def size_of(write: Write, parts: str = "all") -> int:
    """Return a message's stored size in bytes, counting the selected parts."""
    if parts == "body":
        return len(write.body)
    block = 4 + len(write.header) if write.header and parts == "all" else 0
    return 30 + len(write.subject) + len(write.body) + block


def predict_outcome(
    model: LimitModel, write: Write, state: Sequence[Stored], cfg: Settings
) -> Outcome:
    """Return the outcome of a write under the given model of stream limits."""
    errors = _find_rejections(model, write, state, cfg)
    for text in model.order:
        if text in errors:
            return text
    return _find_removed(model, write, state, cfg)


def _get_limit(cfg: Settings, name: str) -> int:
    value = cfg[name]
    assert isinstance(value, int)
    return value


def _exceeds(model: LimitModel, amount: int, limit: int) -> bool:
    return limit > 0 and (amount > limit or (model.threshold == "full" and amount == limit))


def _find_rejections(
    model: LimitModel, write: Write, state: Sequence[Stored], cfg: Settings
) -> list[str]:
    size = size_of(write, model.size)
    message = len(write.header) + len(write.body)
    largest = {"message": message, "body": len(write.body), "size": size}[model.largest]
    errors = (
        [TOO_LARGE] if _exceeds(CORRECT_MODEL, largest, _get_limit(cfg, "max_msg_size")) else []
    )
    same_subject = [stored for stored in state if stored.subject == write.subject]
    is_new = cfg["discard"] == "new"
    if not (model.rejects == "both" or (model.rejects == "new" and is_new)):
        return errors
    history = _get_limit(cfg, "history")
    at_cap = 0 < history <= len(same_subject)
    is_per_subject = is_new and bool(cfg["discard_new_per_subject"])
    if (
        at_cap
        and {"configured": is_per_subject, "never": False, "always": is_new}[model.write_once]
    ):
        errors.append(PER_SUBJECT)
    replaces = at_cap and model.replaces != "never"
    if _exceeds(model, len(state) + 1, _get_limit(cfg, "max_msgs")) and not replaces:
        errors.append(MESSAGES)
    total = sum(stored.size for stored in state)
    max_bytes = _get_limit(cfg, "max_bytes")
    freed = same_subject[0].size if replaces else 0
    fits = {
        "as large": freed >= size, "any": True, "net": total - freed + size <= max_bytes,
        "never": False, "larger": freed > size, "newest": replaces and same_subject[-1].size >= size,
        "all": sum(stored.size for stored in same_subject) >= size,
    }[model.replaces]  # fmt: skip
    if _exceeds(model, total + size, max_bytes) and not (replaces and fits):
        errors.append(BYTES)
    return errors


def _find_removed(
    model: LimitModel, write: Write, state: Sequence[Stored], cfg: Settings
) -> list[int]:
    """Return the existing revisions that storing the write removes."""
    new = Stored(0, write.subject, size_of(write, model.size))
    remaining = [*state, new]
    if model.history == "first":
        remaining = _trim_history(remaining, write.subject, _get_limit(cfg, "history"))
    if cfg["discard"] == "old" or model.rejects == "never":
        remaining = _evict(model, remaining, write.subject, cfg)
    if model.history == "last":
        remaining = _trim_history(remaining, write.subject, _get_limit(cfg, "history"))
    return [stored.revision for stored in state if stored not in remaining]


def _trim_history(remaining: list[Stored], subject: str, history: int) -> list[Stored]:
    same_subject = [stored for stored in remaining if stored.subject == subject]
    removed = same_subject[: max(0, len(same_subject) - history)] if history > 0 else []
    return [stored for stored in remaining if stored not in removed]


def _evict(model: LimitModel, remaining: list[Stored], subject: str, cfg: Settings) -> list[Stored]:
    while remaining:
        count = _exceeds(model, len(remaining), _get_limit(cfg, "max_msgs"))
        size = _exceeds(
            model, sum(stored.size for stored in remaining), _get_limit(cfg, "max_bytes")
        )
        if not count and not size:
            break
        own = [stored for stored in remaining if stored.subject == subject and stored.revision]
        victim = own[0] if model.evicts == "own" and own else remaining[0]
        remaining = [stored for stored in remaining if stored is not victim]
        if model.evicts == "one":
            break
    return remaining
