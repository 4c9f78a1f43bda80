"""Exercise checks run in isolated simulations, both from scripts and from notebook cells."""

import asyncio
import re
from functools import partial

import pytest

from kvcore.lab import check, replay, show_trace
from kvcore.lab.checks.sandbox import NeverReturned
from tests.support.grading import SAMPLE
from tests.support.kernel import Kernel

SETUP = """
import asyncio
from kvcore.lab import Cluster, check
cluster = Cluster.sim(seed=1)
client = await cluster.connect()
kv = await client.jetstream().create_key_value(bucket="mine")
"""


async def right(kv, key):
    return (await kv.get(key)).value.decode()


async def hard_coded(kv, key):
    return "hello 1"


async def misspelt(kv, key):
    return (await kv.get(key)).valu.decode()


async def waits(kv, key, timeout=None):
    watcher = await kv.watch("nothing.>")
    await watcher.updates()
    return (await watcher.updates(timeout=timeout)).value


pytestmark = pytest.mark.usefixtures("sample_course")


def test_check_creates_new_simulation_per_seed():
    assert check("91d", right)
    assert "runs seed 2" in check("91d", hard_coded).text


def test_error_in_simulation_shows_learner_line():
    result = check("91d", misspelt)
    assert result.hint_id == "91d.error"
    assert "return (await kv.get(key)).valu.decode()" in result.text


def test_error_trace_includes_protocol_messages(capsys):
    check("91d", misspelt)
    assert 'show_trace("91d")' in capsys.readouterr().out
    show_trace("91d")
    trace = capsys.readouterr().out
    assert "kv = <KeyValue>, key = 'greeting'" in trace
    assert "n1 receives  PUB $JS.API." in trace
    assert "n1 sends " in trace


@pytest.mark.parametrize(
    ("timeout", "hint", "observed"),
    [(None, "91d.wait", "never returned"), (1, "91d.error", "TimeoutError")],
)
def test_distinguishes_time_limit_from_answers_timeout(timeout, hint, observed):
    result = check("91d", partial(waits, timeout=timeout))
    assert result.hint_id == hint
    assert result.verdict.observed.startswith(observed)
    assert "watcher.updates(timeout=timeout)" in result.text
    with pytest.raises(TimeoutError if timeout else NeverReturned):
        replay("91d")


@pytest.fixture(scope="module")
def kernel():
    kernel = Kernel(KVCOURSE_PROGRESS="off")
    kernel.run(f"import kvcourse; kvcourse.__path__.append({str(SAMPLE / 'kvcourse')!r})")
    reply = kernel.run(SETUP)
    assert (reply.error, reply.stderr) == ("", "")
    yield kernel
    kernel.stop()


RIGHT = "async def get_text(kv, key):\n    return (await kv.get(key)).value.decode()\n"
ENDLESS = "async def get_text(kv, key):\n    while True:\n        await asyncio.sleep(0)\n"
BUSY = "async def get_text(kv, key):\n    while True:\n        pass\n"


@pytest.mark.slow
def test_check_does_not_affect_notebook_cluster(kernel):
    before = kernel.run("cluster.now()").result
    reply = kernel.run(RIGHT + "check('91d', get_text)")
    assert (reply.stdout, reply.result) == ("", "✓ PASS  91d\n  tried     8 simulations")
    assert (reply.error, reply.stderr) == ("", "")
    assert kernel.run("cluster.now()").result == before
    assert kernel.run("await kv.put('a', b'1')").error == ""


@pytest.mark.slow
@pytest.mark.parametrize("text", [ENDLESS, BUSY], ids=["endless", "busy"])
def test_infinite_loop_is_reported_and_cluster_stays_usable(kernel, text):
    reply = kernel.run(text + "check('91d', get_text)")
    assert reply.error == ""
    assert reply.result.startswith("✗ NOT YET  91d\n")
    assert re.search(r" line [23]\b", reply.result)
    assert kernel.run("await kv.put('a', b'2')").error == ""


@pytest.mark.slow
def test_a_stub_in_a_cell_is_not_attempted(kernel):
    reply = kernel.run("async def get_text(kv, key):\n    'Read.'\n    ...\ncheck('91d', get_text)")
    assert reply.result.startswith("○ NOT ATTEMPTED  91d\n  open      get_text\n")


def test_global_lock_works_in_every_simulation():
    lock = asyncio.Lock()

    async def read_alone(kv, key):
        async with lock:
            return await right(kv, key)

    async def contends(kv, key):
        return (await asyncio.gather(read_alone(kv, key), read_alone(kv, key)))[0]

    assert check("91d", contends)
