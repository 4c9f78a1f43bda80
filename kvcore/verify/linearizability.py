"""A black-box linearizability checker for key-value histories.

    verdict = check_linearizability(history)
    print(verdict)

A history is linearizable if each operation can be assigned an instant between its start and end so
that running them in that order gives the observed results. The checker looks for such an order by
backtracking search with memoization (Wing and Gong 1993, Lowe 2017).

- A rejected operation has no effect. A write with an unknown outcome may take effect at any time
  after its start, or never.
- Each key is checked separately, which keeps the search small. A write must raise the key's
  revision. Revision 0 means "not recorded". An empty `get` needs an unwritten or deleted key.
- An entry may disappear from its `expires` time on, and may leave a marker with a new revision.
- Revisions order the writes of all keys. A write has therefore taken effect once any client has
  observed its revision or a later one, and `_partition_by_key` tightens its end time accordingly.
  Gaps are allowed, since writes may be missing from the history.

`history.py` also reads the log, so it detects more, such as a lost write that no client read.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Literal, NamedTuple, TypeAlias

from msgspec.structs import replace

from kvcore.limits import Nanos
from kvcore.nats.display import escape_controls
from kvcore.sim.faults.operations import History, Operation
from kvcore.structs import FrozenStruct
from kvcore.verify.shrinking import remove_unneeded

Validity: TypeAlias = Literal["valid", "invalid", "unknown"]

MAX_STEPS = 1_000_000
_MAX_PART_STEPS = 10_000  # search budget per candidate while minimizing a counterexample
_FIRST_PART_COUNT = 8  # operations
_NEVER: Nanos = 1 << 100  # after the end of any history
_UNRECORDED, _DELETED = "unrecorded", "deleted"  # effects of a write besides value and revision


class LinearizabilityReport(FrozenStruct):
    """The result of a linearizability check: "valid", "invalid", or "unknown" if it gave up.

    For an invalid history, `counterexample` is a minimal set of operations with no valid order: one
    would exist if any of them had an unknown outcome. `illegal` is the operation that cannot follow
    the others.
    """

    result: Validity
    counterexample: tuple[Operation, ...] = ()
    illegal: Operation | None = None
    reason: str = ""

    def __str__(self) -> str:
        lines = [f"{self.result}: {escape_controls(self.reason)}" if self.reason else self.result]
        return "\n".join(lines + [f"    {operation.line()}" for operation in self.counterexample])


def check_linearizability(history: History, *, steps: int = MAX_STEPS) -> LinearizabilityReport:
    """Check whether a history is linearizable, giving up after `steps` search steps."""
    operations = [op for op in history.operations if op.result == "ok" or _is_unknown(op)]
    result, search = _search(operations, steps)
    if search is None:
        return LinearizabilityReport(result)
    needed, search = _minimize_counterexample(operations, search)
    number = search.blocked_operation().number
    illegal = next(op for op in needed if op.number == number)
    return LinearizabilityReport(
        "invalid", tuple(needed), illegal, _explain_violation(illegal, search.furthest.key, needed)
    )


def _is_unknown(operation: Operation) -> bool:
    """Return whether this is a write with an unknown outcome. Such reads can be ignored."""
    return operation.result == "unknown" and operation.is_write


# The sequential specification of one key.


class _Key(NamedTuple):
    """The modeled state of a key. Unless `is_exact`, `revision` is an exclusive lower bound."""

    revision: int = 0
    is_exact: bool = True
    value: bytes | None = None
    has_value: bool = False
    is_unseen: bool = False  # the last write has an unknown outcome and has not been observed
    expires: Nanos | None = None

    def after(self, operation: Operation) -> "_Key | None":
        """Return the state after the operation, or None if its result is impossible here."""
        state = self._apply(operation)
        if state is None and self._may_be_seen_expired(operation):
            return _Key(self.revision, is_exact=False, expires=self.expires)._apply(operation)  # noqa: SLF001 - same class
        return state

    def _may_be_seen_expired(self, operation: Operation) -> bool:
        return (
            self.expires is not None
            and self.expires <= _end_time(operation)
            and operation.kind in ("get", "create", "update")
        )

    def _apply(self, operation: Operation) -> "_Key | None":
        if operation.kind == "get":
            return self._after_get(operation)
        before = self.revision
        if operation.kind == "update":
            if not self._may_be_at(operation.expected):
                return None
            before = operation.expected
        elif operation.kind == "create":
            if self.has_value:
                return None
        elif self.is_unseen:
            return None  # the order without the unknown write is tried as well
        if operation.revision and operation.revision <= before:
            return None
        return _Key(
            revision=operation.revision or before,
            is_exact=operation.revision > 0,
            value=operation.value,
            has_value=operation.kind not in ("delete", "purge"),
            is_unseen=operation.result == "unknown",
            expires=operation.expires,
        )

    def _after_get(self, get: Operation) -> "_Key | None":
        if _found_nothing(get):
            return None if self.has_value else self._replace(is_unseen=False)
        if get.value not in (None, self.value):
            return None
        if not get.revision:
            return self._replace(is_unseen=False)
        if not self._may_be_at(get.revision):
            return None
        return self._replace(revision=get.revision, is_exact=True, is_unseen=False)

    def _may_be_at(self, revision: int) -> bool:
        return revision == self.revision if self.is_exact else revision > self.revision


def _found_nothing(get: Operation) -> bool:
    return get.revision == 0 and get.value is None


# The search.


class _Prefix(NamedTuple):
    """A partial linearization: the operations ordered so far, and the resulting key state."""

    first: int = 0  # all completed operations before this index are linearized
    done: int = 0  # a bit for each completed operation from `first` on
    used: int = 0  # a bit for each unknown write; those with a revision can't come twice anyway
    key: _Key = _Key()

    def extended(self, index: int, key: _Key) -> "_Prefix":
        """Return this prefix extended by the completed operation at `index`."""
        first, done = self.first, self.done | 1 << (index - self.first)
        while done & 1:
            first, done = first + 1, done >> 1
        return _Prefix(first, done, self.used, key)

    @property
    def length(self) -> int:
        """The number of completed operations linearized so far."""
        return self.first + self.done.bit_count()


class _KeySearch:
    """A depth-first search for a linearization of one key's operations."""

    def __init__(self, key: str, operations: Iterable[Operation]) -> None:
        self.key = key
        ordered = sorted(operations, key=_start_time)
        self.completed = [op for op in ordered if op.result == "ok"]
        read_values = {op.value for op in self.completed if op.kind == "get"}
        self.unknown = [  # writes whose values were never read are interchangeable
            op if op.value in read_values else replace(op, value=None)
            for op in ordered
            if op.result == "unknown"
        ]
        # The writes with an unknown outcome.
        self.writes_by_effect: dict[object, list[int]] = defaultdict(list)
        for number, write in enumerate(self.unknown):
            for effect in _effects_of(write):
                self.writes_by_effect[effect].append(number)
        self.furthest = _Prefix()

    def run(self, steps: int) -> tuple[Validity, int]:
        """Search for a linearization; return the result and the unused step budget."""
        stack = [iter([_Prefix()])]  # at each depth, the alternatives not yet tried
        seen: set[_Prefix] = set()
        while stack:
            prefix = next(stack[-1], None)
            if prefix is None:
                stack.pop()
            elif prefix not in seen:
                if prefix.first == len(self.completed):
                    return "valid", steps
                if steps == 0:
                    return "unknown", 0
                steps -= 1
                seen.add(prefix)
                if prefix.length > self.furthest.length:
                    self.furthest = prefix
                stack.append(self._successors(prefix))
        return "invalid", steps

    def _successors(self, prefix: _Prefix) -> Iterator[_Prefix]:
        """Yield the prefixes that are one operation longer, most promising first."""
        key = prefix.key
        candidates, horizon = self._candidates(prefix)
        for index in candidates:
            if self.completed[index].kind == "get" and key.after(self.completed[index]) == key:
                yield prefix.extended(index, key)  # a matching read can safely go first
                return
        for index in sorted(candidates, key=self._by_revision):
            after = key.after(self.completed[index])
            if after is not None:
                yield prefix.extended(index, after)
            if self.completed[index].revision:
                break  # the others have later revisions
        # A put and an update with the same effect are not interchangeable: only the put can still
        # take effect later.
        tried: set[tuple[str, _Key]] = set()
        for number in self._relevant_unknown_writes(prefix, candidates, horizon):
            write = self.unknown[number]
            after = key.after(write)
            if after is not None and (write.kind, after) not in tried:
                tried.add((write.kind, after))
                bit = 0 if write.revision else 1 << number
                yield prefix._replace(used=prefix.used | bit, key=after)

    def _relevant_unknown_writes(
        self, prefix: _Prefix, candidates: Iterable[int], horizon: Nanos
    ) -> list[int]:
        """Return the unknown writes that a candidate may depend on, directly or transitively.

        The others can be assumed not to have happened.
        """
        relevant: set[int] = set()
        pending = [self.completed[index] for index in candidates]
        while pending:
            for effect in _required_effects(pending.pop()):
                for number in self.writes_by_effect.get(effect, ()):
                    write = self.unknown[number]
                    if write.began > horizon:
                        break
                    is_past = 0 < write.revision <= prefix.key.revision
                    if not (is_past or prefix.used >> number & 1 or number in relevant):
                        relevant.add(number)
                        pending.append(write)
        return sorted(relevant)

    def _candidates(self, prefix: _Prefix) -> tuple[list[int], Nanos]:
        """Return the completed operations that may come next, and their earliest end time.

        An operation that starts after that time cannot come next.
        """
        pending: list[int] = []
        horizon = _NEVER
        for index in range(prefix.first, len(self.completed)):
            operation = self.completed[index]
            if operation.began > horizon:
                break
            if not prefix.done >> (index - prefix.first) & 1:
                pending.append(index)
                horizon = min(horizon, _end_time(operation))
        return [index for index in pending if self.completed[index].began <= horizon], horizon

    def _by_revision(self, index: int) -> tuple[int, bool]:
        operation = self.completed[index]
        return operation.revision, operation.kind == "get"

    def blocked_operation(self) -> Operation:
        """Return the operation that had to extend the longest prefix but could not."""
        prefix = self.furthest
        missing = enumerate(self.completed[prefix.first :])
        return min((op for index, op in missing if not prefix.done >> index & 1), key=_end_time)

    def latest_start(self) -> Nanos:
        """Return the latest start time of an operation that could extend the longest prefix."""
        return max(self.blocked_operation().began, self._candidates(self.furthest)[1])


def _search(operations: Sequence[Operation], steps: int) -> tuple[Validity, _KeySearch | None]:
    """Check each key; return the overall result and the first failed search, if any."""
    result: Validity = "valid"
    for key, key_operations in _partition_by_key(operations).items():
        search = _KeySearch(key, key_operations)
        key_result, steps = search.run(steps)
        if key_result == "invalid":
            return key_result, search
        if key_result == "unknown":
            result = key_result
    return result, None


def _partition_by_key(operations: Sequence[Operation]) -> dict[str, list[Operation]]:
    """Group operations by key, and add the timing constraints that revisions imply.

    A completed write ends no later than the first observation of its revision or a higher one. For
    an observed revision without a completed write, a synthetic read carries that constraint.
    """
    revision_times = _RevisionTimes(operations)
    latest_first = sorted(filter(_is_unknown, operations), key=_start_time, reverse=True)
    earliest = {op.value: op.began for op in latest_first if op.value is not None}
    by_key: dict[str, list[Operation]] = defaultdict(list)
    for op in operations:
        by_key[op.key].append(op)
        if op.result != "ok":
            continue
        if op.is_write and op.revision:
            end = min(_end_time(op), revision_times.since(op.key, op.revision))
            by_key[op.key][-1] = replace(op, ended=end)
        revision = op.expected if op.kind == "update" else op.revision
        if revision and revision_times.claim(op.key, revision):
            value = op.value if op.kind == "get" else None
            began = earliest.get(value, 0) if value is not None else 0
            end = revision_times.since(op.key, revision)
            read = replace(op, kind="get", value=value, revision=revision, began=began, ended=end)
            by_key[op.key].append(read)
    return by_key


class _RevisionTimes:
    """The earliest time at which any client observed each revision or a higher one."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        completed = [op for op in operations if op.result == "ok" and _proven_revision(op)]
        completed.sort(key=_proven_revision, reverse=True)
        self._key_by_revision: dict[int, str] = {}
        self._revisions: list[int] = []  # negated, because bisect needs ascending order
        self._since: list[Nanos] = []
        earliest = _NEVER
        for op in completed:
            earliest = min(earliest, _end_time(op))
            self._key_by_revision.setdefault(_proven_revision(op), op.key)
            self._revisions.append(-_proven_revision(op))
            self._since.append(earliest)
        self._accounted_for = {
            (op.key, op.revision) for op in completed if op.is_write and op.revision
        }

    def since(self, key: str, revision: int) -> Nanos:
        """Return when the revision was first known to exist, or -1 if another key has it."""
        if self._key_by_revision.get(revision, key) != key:
            return -1  # an impossible end time: two keys cannot share a revision
        return self._since[bisect_right(self._revisions, -revision) - 1]

    def claim(self, key: str, revision: int) -> bool:
        """Return True the first time it is called for a revision without a completed write."""
        is_new = (key, revision) not in self._accounted_for
        self._accounted_for.add((key, revision))
        return is_new


def _effects_of(write: Operation) -> list[object]:
    """Return a write's observable effects: its value, its revision and any deletion."""
    effects: list[object] = [write.value, write.revision or _UNRECORDED]
    return [*effects, _DELETED] if write.kind in ("delete", "purge") else effects


def _required_effects(operation: Operation) -> list[object]:
    """Return the effects of an earlier write, any of which could explain this operation."""
    if operation.kind == "create" or (operation.kind == "get" and _found_nothing(operation)):
        return [_DELETED]
    if operation.kind == "update":  # for a completed update, `_partition_by_key` added a read
        return [operation.expected, *([_UNRECORDED] if operation.result == "unknown" else [])]
    if operation.kind == "get":
        return [operation.revision, _UNRECORDED if operation.value is None else operation.value]
    return []


# The counterexample.


def _minimize_counterexample(
    operations: Sequence[Operation], search: _KeySearch
) -> tuple[list[Operation], _KeySearch]:
    """Return a minimal set of completed operations with no valid order, and its failed search.

    Take a suffix of the history and double it until it fails. Then try removing halves, quarters
    and finally single operations.
    """
    latest_start = search.latest_start()
    key_operations = [op for op in operations if op.key == search.key and op.began <= latest_start]
    if failed_search := _search(key_operations, _MAX_PART_STEPS)[1]:
        operations, search = key_operations, failed_search

    def search_part(part: list[Operation]) -> _KeySearch | None:
        return _search(_with_others_unknown(operations, part), _MAX_PART_STEPS)[1]

    needed = [op for op in operations if op.result == "ok"]
    count = _FIRST_PART_COUNT
    while count < len(needed):
        part = needed[-count:]
        if failed_search := search_part(part):
            needed, search = part, failed_search
        count *= 2
    needed.sort(key=_is_write)  # remove reads first, because writes are more informative
    needed, search = remove_unneeded(needed, search, search_part)
    return sorted(needed, key=_start_time), search


def _with_others_unknown(
    operations: Sequence[Operation], needed: Sequence[Operation]
) -> list[Operation]:
    """Return the history as if only the `needed` operations had received replies."""
    numbers = {op.number for op in needed}
    return [
        op if op.number in numbers else replace(op, result="unknown", ended=None)
        for op in operations
        if op.number in numbers or op.is_write
    ]


def _explain_violation(illegal: Operation, key: _Key, needed: Sequence[Operation]) -> str:
    """Explain why `illegal` cannot follow the other operations, given the key's state."""
    label = f"{illegal.client}'s {illegal.kind} of {illegal.key}"
    others = [op for op in needed if op is not illegal]
    known = max((op.revision for op in others if _end_time(op) < illegal.began), default=0)
    if any(op.revision == illegal.revision != 0 and op.key != illegal.key for op in others):
        return f"{label} has revision {illegal.revision}, which belongs to another key"
    if illegal.is_write and 0 < illegal.revision <= known:
        return f"{label} got revision {illegal.revision}, but {known} was known before it began"
    if illegal.kind == "create":
        return f"{label} succeeded, but the key had a value"
    if illegal.kind == "update":
        return f"{label} expected revision {illegal.expected}, but {_describe_key(key, known)}"
    if illegal.kind != "get":
        return f"{label} cannot be ordered after the other operations"
    read_result = (
        f"revision {illegal.revision}" if illegal.revision else _format_value(illegal.value)
    )
    return f"{label} found {read_result}, but " + (
        _describe_key(key, known) if others else "no write had produced it by then"
    )


def _describe_key(key: _Key, known: int) -> str:
    if key.is_exact and key.revision:
        proof = f", as {known} was known" if known > key.revision else ""
        return f"the key was at revision {key.revision} by then{proof}"
    return f"the key had {_format_value(key.value)} by then"


def _format_value(value: bytes | None) -> str:
    return "nothing" if value is None else value.decode("utf-8", "backslashreplace")


def _start_time(operation: Operation) -> Nanos:
    return operation.began


def _end_time(operation: Operation) -> Nanos:
    return _NEVER if operation.ended is None else operation.ended


def _proven_revision(operation: Operation) -> int:
    """Return the highest revision that a successful operation proves to exist."""
    return operation.revision or operation.expected


def _is_write(operation: Operation) -> bool:
    return operation.is_write
