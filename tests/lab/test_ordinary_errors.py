"""A beginner's usual errors look the same in a lesson as in a plain kernel."""

import re

import pytest

from tests.support.kernel import Kernel

pytestmark = pytest.mark.slow

PLAIN = """
import asyncio, json, time, warnings
import nats.errors
warnings.simplefilter("ignore")  # Python shows each warning only once
def divide(a, b): return a / b
async def fetch(key): return {}[key]
"""
ORDINARY = (
    "print('a'",
    "print 'a'",
    "if True:\nprint(1)",
    "if True:\n    a = 1\n  b = 2",
    "if True:\n\ta = 1\n        b = 2",
    "if a = 1: pass",
    "print(“a”)",
    "kind = 'coroutine' 1",
    "return 1",
    "def read(): await fetch('a')",
    "eval('1 +')",
    "undefined",
    "def count():\n    total += 1\ncount()",
    "divide(1, 0)",
    "divide(1)",
    "'1' + 1",
    "[][0]",
    "int(b'one')",
    "'text'.decode()",
    "import numpyy",
    "open('missing.txt')",
    "json.loads('{')",
    "assert 1 == 2, 'wrong'",
    "try:\n    divide(1, 0)\nexcept ZeroDivisionError:\n    undefined",
    "await fetch('a')",
    "await 1",
    "await asyncio.gather(fetch('a'))",
    "await asyncio.wait_for(asyncio.sleep(9), 0)",
    "await asyncio.sleep('1')",
    "time.sleep('1')",
    "import sys; sys.exit(1)",
    "%unknown",
    "%%capture\nprint('a'",
)
# The intended differences: a cell, and a line that only a lesson adds.
ADDED = {
    "fetch('a').value": "Is an `await` missing?",
    "entry = fetch('a')": "Is an `await` missing?",
    "asyncio.run(fetch('a'))": "Write `await main()` instead.",
    "time.sleep(0)": "does not advance the simulated clock",  # once per simulated cluster
}
# A lesson also omits library frames after an interrupt, a NATS error or a refusal by kvcore.
SHORTENED = ("raise KeyboardInterrupt", "raise nats.errors.TimeoutError")


def read_output(kernel, code):
    reply = kernel.run(code)
    text = f"{reply.stdout}\n{reply.stderr}\n{reply.result}\n{reply.error}\n{reply.traceback}"
    return re.sub(r"(?<=In\[)\d+", "", re.sub(r"\x1b\[[0-9;]*m", "", text))


@pytest.fixture(scope="module")
def outputs():
    """Return each cell's output in a plain kernel, after the import, and in a simulation."""
    kernel, stages = Kernel(), []
    shortened = [f"def fail(*_): {it}\njson.loads('1', parse_int=fail)" for it in SHORTENED]
    try:
        for setup in (PLAIN, "import kvcore.lab", "cluster = kvcore.lab.Cluster.sim(seed=1)"):
            assert not kernel.run(setup).error
            cells = zip(
                [*ADDED, *SHORTENED, *ORDINARY], [*ADDED, *shortened, *ORDINARY], strict=True
            )
            stages.append({name: read_output(kernel, code) for name, code in cells})
    finally:
        kernel.stop()
    return stages


@pytest.mark.parametrize("code", ORDINARY)
def test_error_equals_that_of_a_plain_kernel(outputs, code):
    plain, imported, simulated = (stage[code] for stage in outputs)
    assert re.search("Error|Exit", plain)
    assert imported == plain
    assert simulated == plain


@pytest.mark.parametrize("code", ADDED)
def test_lesson_explains_a_slip(outputs, code):
    assert [ADDED[code] in outputs[stage][code] for stage in (0, -1)] == [False, True]


@pytest.mark.parametrize("code", SHORTENED)
def test_lesson_omits_library_frames(outputs, code):
    assert ["raw_decode" in stage[code] for stage in outputs] == [True, False, False]
