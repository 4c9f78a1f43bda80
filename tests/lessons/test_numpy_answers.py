"""Checks and servers accept NumPy's booleans and numbers in place of the built-in ones."""

import ast
import asyncio

import numpy as np
import pytest

from kvcore.cluster import run_isolated
from kvcore.custom_code import from_numpy
from kvcore.lab.checks.answers import right_answers
from kvcore.lab.checks.exercise import get, grade
from kvcore.lab.exercise_modules import list_exercise_ids
from kvcore.raft.rules import PAPER
from tests.support import grading


def to_numpy(value):
    if type(value) in (tuple, list):
        return type(value)(map(to_numpy, value))
    if type(value) is dict:
        return {key: to_numpy(item) for key, item in value.items()}
    return np.array(value)[()] if type(value) in (bool, int, float) else value


def load_numpy_solution(exercise_id):
    """Return the last solution, with its values, results and commit index converted to NumPy."""
    tree = ast.parse(right_answers(exercise_id)[-1].source)
    for node in list(ast.walk(tree)):
        match node:
            case ast.Return(value=ast.expr()) | ast.Assign(targets=[ast.Attribute(attr="commit")]):
                node.value = ast.Call(ast.Name("to_numpy"), [node.value], [])
    namespace = {"__name__": __name__, "to_numpy": to_numpy}
    exec(compile(ast.unparse(tree), "<NumPy solution>", "exec"), namespace)
    return tuple(to_numpy(namespace[name]) for name in get(exercise_id).names)


@pytest.mark.slow
@pytest.mark.parametrize("exercise_id", list_exercise_ids())
@pytest.mark.sweep("05a")
def test_check_accepts_numpy_results(exercise_id):
    answers = load_numpy_solution(exercise_id)
    result = grade(exercise_id, answers, [1], timeout_factor=grading.TIMEOUT_FACTOR)
    assert result, result.text


def test_cluster_fails_over_with_numpy_rules_and_store():
    rules = {
        name: lambda *args, name=name: to_numpy(getattr(PAPER, name)(*args))
        for name in PAPER.__struct_fields__
    }

    async def scenario(cluster):
        client = await cluster.connect()
        kv = await client.jetstream().create_key_value(bucket="b", replicas=3)
        for server in cluster.servers:
            cluster.swap(server.name, **rules)
        await cluster.crash(await cluster.leader("b"))
        await asyncio.sleep(5)
        await kv.put("key", b"value")
        return (await kv.get("key")).value

    (store,) = load_numpy_solution("b1b")
    assert run_isolated(scenario, seed=1, servers=3, store=store) == b"value"


def test_from_numpy_keeps_booleans_integers_and_floats_distinct():
    converted = from_numpy({"a": (np.True_, np.int32(1), np.float32(1)), "b": np.arange(2)})
    assert repr(converted) == "{'a': (True, 1, 1.0), 'b': [0, 1]}"


def test_from_numpy_preserves_the_identity_of_other_values():
    token = {"revisions": [1]}
    token["cycle"] = token
    assert from_numpy(token) is token
