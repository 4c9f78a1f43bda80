"""An index of all streams' subjects, so that an overlap check doesn't visit every stream.

Subjects are grouped by their first two tokens, such as `$KV.bucket`. Subjects in different groups
can't overlap, unless one of those tokens is a wildcard. Such subjects have a group of their own.
"""

from kvcore.jetstream.stream.config import StreamConfig
from kvcore.nats.subject import any_overlap, has_wildcard

_WILDCARD_GROUP = ">"


def _list_groups(config: StreamConfig) -> list[str]:
    prefixes = (".".join(subject.split(".", 2)[:2]) for subject in config.subjects)
    return list({_WILDCARD_GROUP if has_wildcard(each) else each: None for each in prefixes})


class SubjectOwners:
    """The streams that have subjects in each group."""

    def __init__(self) -> None:
        self._groups: dict[str, dict[str, StreamConfig]] = {}  # by stream name

    def add(self, config: StreamConfig) -> None:
        """Index a stream. Remove its previous configuration first."""
        for group in _list_groups(config):
            self._groups.setdefault(group, {})[config.name] = config

    def remove(self, config: StreamConfig) -> None:
        """Remove a configuration that was added."""
        for group in _list_groups(config):
            del self._groups[group][config.name]
            if not self._groups[group]:
                del self._groups[group]

    def overlaps(self, config: StreamConfig) -> bool:
        """Return whether a stream's subjects overlap those of a stream with another name."""
        groups = _list_groups(config)
        others: dict[str, StreamConfig] = {}
        for group in self._groups if _WILDCARD_GROUP in groups else (*groups, _WILDCARD_GROUP):
            others |= self._groups.get(group, {})
        others.pop(config.name, None)
        taken = [subject for other in others.values() for subject in other.subjects]
        return any_overlap(config.subjects, taken)
