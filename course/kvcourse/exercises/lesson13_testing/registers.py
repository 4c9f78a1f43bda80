"""Parse, format and generate short histories of a register (a bucket with one key).

Timestamps are small, distinct integers.
"""

from collections.abc import Sequence
from random import Random

from msgspec.structs import replace

from kvcore.sim.faults.operations import History, Operation, OperationResult
from kvcore.sim.runtime.clock import to_timestamp
from kvcore.verify.linearizability import check_linearizability
from kvcore.viz.counterexample import draw_operations
from kvcore.viz.figure import Picture

_OPERATIONS_COUNT = 5
_UNANSWERED_SHARE = 0.25
_REFUSED_SHARE = 0.1
_WRONG_SHARE = 0.3


def parse_history(text: str) -> list[Operation]:
    """Parse lines such as "ann put 1 from 1 to 2" and "bo put 2 from 3 unknown".

    A trailing "refused" marks a rejected operation. "get nothing" is a read of the empty register.
    """
    operations = []
    for number, line in enumerate(text.strip().splitlines()):
        client, kind, value, _, began, *end = line.split()
        assert kind in ("put", "get"), line
        operations.append(
            Operation(
                number,
                client,
                "put" if kind == "put" else "get",
                "k",
                None if value == "nothing" else value.encode(),
                0,
                int(began),
                None if end == ["unknown"] else int(end[1]),
                _name_result(is_unknown=end == ["unknown"], is_refused="refused" in end),
            )
        )
    return operations


def _name_result(*, is_unknown: bool, is_refused: bool) -> OperationResult:
    if is_unknown:
        return "unknown"
    return "refused" if is_refused else "ok"


def format_history(operations: Sequence[Operation]) -> list[str]:
    """Return one line of text per operation."""
    lines = []
    for op in operations:
        value = (op.value or b"nothing").decode()
        label = f"{op.client} {op.kind} {value if op.result != 'unknown' or op.is_write else '?'}"
        end = f"to {op.ended}" if op.ended is not None else "unknown"
        lines.append(f"{label} from {op.began} {end}{' refused' if op.result == 'refused' else ''}")
    return lines


def draw_misclassified(operations: Sequence[Operation], *, expected: bool) -> Picture:
    """Draw a history for which the learner's checker did not return `expected`."""
    timed = [
        replace(op, began=to_timestamp(op.began), ended=op.ended and to_timestamp(op.ended))
        for op in operations
    ]
    title = f"this history is {'linearizable' if expected else 'not linearizable'}"
    return draw_operations(timed, title=title, reason=f"check_register returned {not expected}")


def is_linearizable(operations: Sequence[Operation]) -> bool:
    """Return whether kvcore's checker accepts the history."""
    history = History()
    history.operations = list(operations)
    verdict = check_linearizability(history)
    assert verdict.result != "unknown", "the search must finish on a short history"
    return verdict.result == "valid"


def random_history(rng: Random) -> list[Operation]:
    """Generate a history of a faulty register that sometimes times out or returns a wrong value."""
    clients = ("ann", "bo", "cy")
    moments = sorted(rng.sample(range(1, 10 * _OPERATIONS_COUNT), 3 * _OPERATIONS_COUNT))
    idle_since = dict.fromkeys(clients, 0)
    calls = []
    for _ in range(_OPERATIONS_COUNT):
        client = min(clients, key=lambda name: (idle_since[name], rng.random()))
        later = [moment for moment in moments if moment > idle_since[client]]
        if len(later) < 3:
            break
        began = later[0]
        effect, ended = sorted(rng.sample(later[1:5], 2))
        moments = [moment for moment in moments if moment not in (began, effect, ended)]
        idle_since[client] = ended
        calls.append((effect, began, ended, client))
    return _assign_results(rng, sorted(calls))


def _assign_results(rng: Random, calls: list[tuple[int, int, int, str]]) -> list[Operation]:
    """Assign values and outcomes to calls, which take effect in the given order."""
    value: bytes | None = None
    values = [None, *(b"%d" % (number + 1) for number in range(len(calls)))]
    operations = []
    for number, (_, began, ended, client) in enumerate(calls):
        roll = rng.random()
        if rng.random() < 0.5:
            written = b"%d" % (number + 1)
            is_refused = roll > 1 - _REFUSED_SHARE
            is_unknown = roll < _UNANSWERED_SHARE
            # Half of the unanswered puts take effect.
            if not is_refused and (not is_unknown or rng.random() < 0.5):
                value = written
            end = None if is_unknown else ended
            result = _name_result(is_unknown=is_unknown, is_refused=is_refused)
            operations.append(Operation(number, client, "put", "k", written, 0, began, end, result))
        else:
            read_value = rng.choice(values) if roll < _WRONG_SHARE else value
            operations.append(
                Operation(number, client, "get", "k", read_value, 0, began, ended, "ok")
            )
    return sorted(operations, key=lambda op: op.began)
