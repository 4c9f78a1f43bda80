"""A bucket's values, computed from the effects that the servers report for applied entries."""

from collections.abc import Mapping

from kvcore.trace import Field, read_int


class CommittedBucket:
    """The state of the replica that has applied the most entries.

    Methods return the values that changed, by key; None means that the key has no value.
    """

    def __init__(self) -> None:
        self.effects: dict[int, Mapping[str, Field]] = {}  # by log index
        self._keys: dict[int, str] = {}  # by revision
        self._histories: dict[str, dict[int, Field]] = {}  # values by key and revision

    def apply(self, effect: Mapping[str, Field]) -> dict[str, Field]:
        """Apply the fields of an `effect` record, replacing any conflicting suffix of the log."""
        index = read_int(effect, "index")
        reverted = self.revert(index) if index in self.effects else {}
        self.effects[index] = effect
        keys = []
        if revision := read_int(effect, "revision"):
            key = self._keys[revision] = str(effect["key"])
            self._histories.setdefault(key, {})[revision] = effect["value"]
            keys.append(key)
        for revision in map(int, str(effect.get("removed", "")).split()):
            if key := self._keys.pop(revision, ""):
                del self._histories[key][revision]
                keys.append(key)
        return reverted | {key: self._get_value(key) for key in keys}

    def revert(self, first: int) -> dict[str, Field]:
        """Undo the entries from index `first` on: servers that ack before an fsync lose them."""
        kept = [effect for index, effect in self.effects.items() if index < first]
        if len(kept) == len(self.effects):
            return {}
        before = {key: self._get_value(key) for key in self._histories}
        self.effects, self._keys, self._histories = {}, {}, {}
        for effect in kept:
            self.apply(effect)
        return {key: value for key in before if (value := self._get_value(key)) != before[key]}

    def _get_value(self, key: str) -> Field:
        return next(reversed(self._histories.get(key, {}).values()), None)
