"""Compare two runs of a script, step by step and field by field.

Values match if they are equal and of the same type. A mismatch that no `Permission` covers is a
`Difference`. A timeout on kvcore is always a difference, even if nats-server timed out too, because
two unresponsive servers would otherwise look identical.
"""

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from tests.differential.permissions import PERMISSIONS, Permission
from tests.differential.session import Step

ABSENT = "(absent)"
LATE = "(timeout)"


@dataclass(frozen=True, slots=True)
class Difference:
    """A result field that differs between the two servers at one step."""

    at: int
    kind: str
    path: str
    ours: object
    theirs: object

    def __str__(self) -> str:
        return f"{self.path or 'result'}: ours {self.ours!r}, nats-server's {self.theirs!r}"


def _describe_outcome(step: Step) -> object:
    """Return a step's outcome, followed by its exception message if any."""
    return f"{step.outcome} {step.facts.get('text', '')}".rstrip()


@dataclass
class Comparer:
    """A comparer of script runs that tracks which allowed differences were used."""

    permissions: Sequence[Permission] = PERMISSIONS
    used: Counter[Permission] = field(default_factory=Counter)
    _covering: dict[tuple[str, str], list[Permission]] = field(default_factory=dict)

    def compare(self, ours: Sequence[Step], theirs: Sequence[Step]) -> list[Difference]:
        """Return kvcore's first timeout, or else the differences of the first differing step."""
        for at, mine in enumerate(ours):
            if mine.is_late:
                return [
                    Difference(
                        at,
                        mine.op.kind,
                        LATE,
                        _describe_outcome(mine),
                        _describe_outcome(theirs[at]),
                    )
                ]
        before: set[str] = set()
        for at, (mine, other) in enumerate(zip(ours, theirs, strict=True)):
            if mine.facts != other.facts:
                differences = self._compare_step(at, mine, other, before)
                if differences:
                    return differences
            before.add(mine.op.kind)
        return []

    def _compare_step(self, at: int, mine: Step, other: Step, before: set[str]) -> list[Difference]:
        differences = []
        kind = mine.op.kind
        for path in [*other.facts, *(path for path in mine.facts if path not in other.facts)]:
            a, b = mine.facts.get(path, ABSENT), other.facts.get(path, ABSENT)
            if a == b and type(a) is type(b):
                continue
            allowed = self._find_permission(kind, path, before) if type(a) is type(b) else None
            if allowed is None:
                differences.append(Difference(at, kind, path, a, b))
            else:
                self.used[allowed] += 1
        return differences

    def _find_permission(self, kind: str, path: str, before: set[str]) -> Permission | None:
        if (kind, path) not in self._covering:
            entries = [entry for entry in self.permissions if entry.covers(kind, path)]
            self._covering[kind, path] = entries
        for entry in self._covering[kind, path]:
            if not entry.after or any(re.fullmatch(entry.after, other) for other in before):
                return entry
        return None

    def unused(self) -> list[Permission]:
        return [entry for entry in self.permissions if not self.used[entry]]
