"""An index from the subjects that consumers deliver to, their inboxes, to the consumers' names.

Every client subscribes to a wildcard such as `_INBOX.x.*` for its replies. The inboxes are sorted,
so the pattern's literal prefix selects the few that it could match.
"""

from kvcore.nats.subject import bounds, is_literal
from kvcore.storage.ordered import SortedKeys


class InboxIndex:
    """Finds the consumers that a subscribe or unsubscribe may affect."""

    def __init__(self) -> None:
        self._inboxes_of: dict[str, tuple[str, ...]] = {}
        self._names_of: dict[str, dict[str, None]] = {}
        self._sorted = SortedKeys("")

    def update(self, name: str, inboxes: tuple[str, ...]) -> None:
        """Replace a consumer's inboxes, which must be distinct. Pass none to remove it."""
        if inboxes == self._inboxes_of.get(name, ()):
            return
        previous = dict.fromkeys(self._inboxes_of.pop(name, ()))
        for inbox in inboxes:
            if inbox in previous:
                del previous[inbox]
            else:
                self._add(name, inbox)
        for inbox in previous:
            self._remove(name, inbox)
        if inboxes:
            self._inboxes_of[name] = inboxes

    def find(self, pattern: str) -> list[str]:
        """Return the consumers whose inbox is this subject, or has this wildcard's prefix."""
        inboxes = [pattern] if is_literal(pattern) else self._sorted.between(*bounds(pattern))
        return [name for inbox in inboxes for name in self._names_of.get(inbox, ())]

    def _add(self, name: str, inbox: str) -> None:
        if inbox not in self._names_of:
            self._names_of[inbox] = {}
            self._sorted.add(inbox)
        self._names_of[inbox][name] = None

    def _remove(self, name: str, inbox: str) -> None:
        del self._names_of[inbox][name]
        if not self._names_of[inbox]:
            del self._names_of[inbox]
            self._sorted.remove(inbox)
