"""Expected outcomes of the predictions in lesson 08."""

from collections.abc import Iterable, Mapping, Sequence

from kvcore.lab.predictions import ExpectedOutcome


def _format_counts(counts: Iterable[int]) -> str:
    return ", ".join(map(str, counts))


def _describe_notified_watchers(received: Mapping[str, Sequence[object]]) -> str:
    """Describe how many watchers received a second entry, which signals the expiry."""
    count = sum(len(entries) > 1 for entries in received.values())
    return ("neither", "one of them", "both watchers")[count]


def _describe_keys_after_power_cut(flag: str | None, lease: str | None) -> str:
    """Describe both keys from their latest operations, where None means a put."""
    return f"{'deleted' if flag else 'back'} / {'expired' if lease else 'still there'}"


OUTCOMES = {
    "08.depth": ExpectedOutcome("2, 6, 7", _format_counts),
    "08.gone": ExpectedOutcome("8, 2", _format_counts),
    "08.expiry": ExpectedOutcome("one of them", _describe_notified_watchers),
    "08.power": ExpectedOutcome("deleted / expired", _describe_keys_after_power_cut),
    "08.compact": ExpectedOutcome("25"),
}
