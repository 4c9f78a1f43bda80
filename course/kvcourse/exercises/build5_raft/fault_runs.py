"""Score a learner's Raft class on up to a thousand fault-injection runs.

    run = run_next_seeds(MyRaft, 10)
    player(run)  # opens a failing run at its violation

The runs are those of lesson 13. The score is saved with the learner's progress, and restarts from
seed 1 when the class changes.
"""

import dis
import inspect
import sys
from collections.abc import Iterable, Iterator
from hashlib import sha256
from numbers import Number
from types import CodeType

from msgspec.structs import replace

from kvcore.lab import progress_file
from kvcore.lab.checks.feedback import clip, print_message
from kvcore.lab.checks.stubs import is_stub
from kvcore.lab.checks.traceback_text import extract_from_error, format_stack
from kvcore.raft.custom import MakeConsensus
from kvcore.verify.fault_run import FaultRunResult, fault_run, shrink
from kvcourse.exercises.lesson13_testing.fault_runs import SHORT_RUN

LESSON = "b5"


def run_next_seeds(consensus: MakeConsensus, count: int = 10) -> FaultRunResult | None:
    """Test the class on the next `count` seeds and save the score.

    Returns:
        The first failing run, shrunk, or None if no run fails.
    """
    if is_stub(consensus):
        print_message("This class isn't written yet.")
        return None
    version = hash_class(consensus)
    score = progress_file.score(LESSON)
    if score.version != version:
        score = progress_file.Score(version=version, best=score.best)
    last = min(score.survived + count, score.total)
    run = find_failing_run(consensus, range(score.survived + 1, (score.failed or last) + 1))
    score.failed = run.seed if run else 0
    score.survived = run.seed - 1 if run else last
    score.best = max(score.best, score.survived)
    progress_file.save_score(LESSON, score)
    print_message(str(score))
    return run


def find_failing_run(consensus: MakeConsensus, seeds: Iterable[int]) -> FaultRunResult | None:
    """Shrink, print and return the first failing run among `seeds`, or return None."""
    config = replace(SHORT_RUN, consensus=consensus, check_invariants=True)
    for seed in seeds:
        run = fault_run(seed, config)
        if run.violations:
            run = shrink(run)
            faults = [f"{fault.name} at {fault.at:.2f} s" for fault in run.faults]
            print_message(f"seed {seed}: {', '.join(faults) or 'no faults'}")
            print_message(f"  {clip(f'{run.violations[0].kind}: {run.violations[0].text}')}")
            for line in format_stack(extract_from_error(run.error, {})) if run.error else ():
                print_message(f"  {line}")
            return run
    return None


def hash_class(consensus: MakeConsensus) -> str:
    """Return a digest of a class, its base classes, and the constants and helpers that they use."""
    return sha256(_describe(consensus, {}).encode()).hexdigest()[:12]


def _describe(value: object, seen: dict[int, object]) -> str:
    """Describe a value without memory addresses, so that a score survives a kernel restart."""
    if isinstance(value, Number | str | bytes | range | None):
        return repr(value)
    if id(value) in seen:
        return "..."
    seen[id(value)] = value  # The reference prevents the ID from being reused.
    return f"({', '.join(_describe(part, seen) for part in _list_parts(value))})"


def _list_parts(value: object) -> Iterable[object]:
    match value:
        case dict():
            return [item for item in value.items() if item[0] != "__firstlineno__"]
        case list() | tuple():
            return value
        case set() | frozenset():
            return sorted(value, key=repr)
        case property():
            return value.fget, value.fset
        case staticmethod() | classmethod():
            return (value.__func__,)
        case CodeType():
            return value.co_code, value.co_consts, value.co_names
    return _list_learner_parts(value)


def _list_learner_parts(value: object) -> Iterable[object]:
    package = str(getattr(value, "__module__", "builtins")).partition(".")[0]
    if package == "kvcore" or package in sys.stdlib_module_names:
        return ()
    if inspect.isfunction(value):
        used = [value.__globals__.get(name) for name in _find_global_names(value.__code__)]
        closure = [cell.cell_contents for cell in value.__closure__ or ()]
        return value.__code__, value.__defaults__, value.__kwdefaults__, used, closure
    return getattr(value, "__bases__", type(value)), dict(getattr(value, "__dict__", {}))


def _find_global_names(code: CodeType) -> Iterator[str]:
    yield from (op.argval for op in dis.get_instructions(code) if op.opname == "LOAD_GLOBAL")
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _find_global_names(constant)
