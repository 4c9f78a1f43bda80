"""A slip in a cell ends in the real error, followed by at most one line of context."""

import re

import pytest

pytestmark = pytest.mark.slow

SETUP = """
import gc
from kvcore.lab import Cluster, check, logs, run, stream
cluster = Cluster.{}(3)
js = (await cluster.connect(server="n3")).jetstream()
kv = await js.create_key_value(bucket="b", replicas=3)
await kv.put("a", b"1")
"""
AWAIT = "Is an `await` missing?"


@pytest.fixture
def kernel(shared_kernel, request):
    assert not shared_kernel.run(SETUP.format(getattr(request, "param", "sim"))).error
    yield shared_kernel
    assert not shared_kernel.run("cluster.close()").error


def last_line(reply):
    return re.sub(r"\x1b\[[\d;]*m", "", reply.traceback).splitlines()[-1]


@pytest.mark.parametrize(
    ("cell", "error", "ending"),
    [
        ("await kv.put('a', 'text')", "TypeError", "must be bytes, not str"),
        ("await kv.create('c', 5)", "TypeError", 'must be bytes, not int. Write b"text" or str('),
        ("await kv.put('a', {'n': 1})", "TypeError", "json.dumps(value).encode()"),
        ("await kv.put('a', ['x'])", "TypeError", "json.dumps(value).encode()"),
        ("await kv.get(5)", "TypeError", "must be a str, not int"),
        ("await js.key_value('c')", "BucketNotFoundError", "no bucket 'c'"),
        ("await cluster.replicas('c')", "ValueError", "no bucket 'c'"),
        ("await js.create_key_value(bucket='c', replicas=5)", "BadRequestError", "own server"),
        ("await js.create_key_value(bucket='b')", "BadRequestError", "another name"),
        ("await kv.get('c')", "KeyNotFoundError", "key not found"),
        ("await kv.get('a').value", "AttributeError", AWAIT),
        ("await cluster.partition([cluster.leader('b')])", "ValueError", AWAIT),
        ("logs(cluster.rewind(0), 'b')", "TypeError", AWAIT),
    ],
)
def test_error_ends_with_context(kernel, cell, error, ending):
    reply = kernel.run(cell)
    assert reply.error == error
    assert ending in last_line(reply)
    assert "site-packages" not in reply.traceback
    assert kernel.run("1 / 0").stderr + kernel.run("gc.collect()").stderr == ""


@pytest.mark.parametrize("kernel", ["sim", "processes"], indirect=True)
def test_unavailable_cluster_lists_its_faults(kernel):
    reply = kernel.run(
        "await cluster.crash('n1')\nawait cluster.partition(['n1', 'n2'])\nawait kv.put('a', b'2')"
    )
    assert last_line(reply) == "Servers now: n1 crashed, n2 up, n3 up. The network is partitioned."
    kernel.run("await cluster.heal()\nawait cluster.crash('n3')\nawait kv.get('a')")
    assert last_line(kernel.run("await kv.get('a')")).endswith(
        "connect a new one. Servers now: n1 crashed, n2 up, n3 crashed."
    )
    assert last_line(kernel.run("await cluster.connect(server='n1')")).startswith("Servers now")


def test_error_of_another_cluster_does_not_describe_the_current_one(kernel):
    reply = kernel.run(
        "async def main():\n"
        "    js = (await Cluster.sim(1).connect()).jetstream()\n"
        "    await js.create_key_value(bucket='b', replicas=3)\n"
        "run(main)"
    )
    assert last_line(reply) == "Each replica needs its own server."


def test_unrelated_error_keeps_its_traceback(kernel):
    reply = kernel.run("import json\njson.loads(5)")
    assert "__init__.py" in reply.traceback
    assert "interactiveshell" not in reply.traceback
    assert last_line(reply).startswith("TypeError")


@pytest.mark.parametrize("cell", ["cluster.crash('n1')", "stream(cluster, 'b')", "x = kv.get('a')"])
def test_coroutine_left_by_a_cell_is_reported_once(kernel, cell):
    assert kernel.run(cell).stderr.count(AWAIT) == 1
    assert kernel.run("pass").stderr + kernel.run("x = gc.collect()").stderr == ""


def test_reported_coroutine_can_still_be_awaited(kernel):
    kernel.run("put = kv.put('a', b'2')")
    assert kernel.run("await put").result == "2"


@pytest.mark.parametrize("body", ["return kv.update('a', b'')", "e = kv.get('a'); return e.value"])
def test_check_leaves_no_warning_for_a_later_cell(kernel, body):
    reply = kernel.run(f"gc.disable()\nasync def f(kv, *_): {body}\ncheck('06b', f)")
    assert "await" in reply.stdout + reply.result
    later = kernel.run("async def f(*_): return 0\ncheck('06b', f)\ngc.enable()\ngc.collect()")
    assert reply.stderr + later.stderr == ""
