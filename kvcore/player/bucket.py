"""A bucket's values, computed from the effects that the servers report for applied entries."""

from collections.abc import Mapping

from kvcore.trace import Field, Trace, read_int


class CommittedBucket:
    """The state of the replica that has applied the most entries.

    A broken Raft rule can commit different entries on different servers. This is then the state of
    the server that applied one last.

    Methods return the values that changed, by key; None means that the key has no value.
    """

    def __init__(self) -> None:
        self.effects: dict[int, Mapping[str, Field]] = {}  # by log index
        self._server = ""
        self._reported: dict[tuple[int, int], Mapping[str, Field]] = {}  # by index and term
        self._keys: dict[int, str] = {}  # by revision
        self._histories: dict[str, dict[int, Field]] = {}  # values by key and revision

    def apply(self, record: Trace, log: Mapping[int, int]) -> dict[str, Field]:
        """Apply an `effect` record on top of its server's `log`, which holds terms by index."""
        index, changed = read_int(record.fields, "index"), {}
        # As long as no report has been contradicted or undone, all servers share one history.
        is_shared = len(self._reported) == len(self.effects)
        is_next = is_shared and index > next(reversed(self.effects), 0)
        if not is_next and (record.server != self._server or index in self.effects):
            # A server that has installed a snapshot lacks the entries before it.
            own = (
                self._reported.get((i, log.get(i, 0)), self.effects.get(i)) for i in range(index)
            )
            changed = self._rebuild([effect for effect in own if effect])
        self._server = record.server
        self._reported[index, read_int(record.fields, "term")] = record.fields
        return changed | self._append(record.fields)

    def _append(self, effect: Mapping[str, Field]) -> dict[str, Field]:
        self.effects[read_int(effect, "index")] = effect
        keys = []
        if revision := read_int(effect, "revision"):
            key = self._keys[revision] = str(effect["key"])
            self._histories.setdefault(key, {})[revision] = effect["value"]
            keys.append(key)
        for revision in map(int, str(effect.get("removed", "")).split()):
            if key := self._keys.pop(revision, ""):
                del self._histories[key][revision]
                keys.append(key)
        return {key: self._get_value(key) for key in keys}

    def revert(self, first: int) -> dict[str, Field]:
        """Undo the entries from index `first` on: servers that ack before an fsync lose them."""
        return self._rebuild([effect for index, effect in self.effects.items() if index < first])

    def _rebuild(self, effects: list[Mapping[str, Field]]) -> dict[str, Field]:
        if effects == list(self.effects.values()):
            return {}
        before = {key: self._get_value(key) for key in self._histories}
        self.effects, self._keys, self._histories = {}, {}, {}
        for effect in effects:
            self._append(effect)
        after = {key: self._get_value(key) for key in (*before, *self._histories)}
        return {key: value for key, value in after.items() if value != before.get(key)}

    def _get_value(self, key: str) -> Field:
        return next(reversed(self._histories.get(key, {}).values()), None)
