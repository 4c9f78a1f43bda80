"""The linearizability checker agrees with Porcupine, an independent implementation."""

import json
import subprocess
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from kvcore.verify.linearizability import check_linearizability
from tests.support.client_builds import build_go
from tests.support.histories import RandomHistory
from tests.support.require import require

COUNT = 1000
NEVER = (1 << 63) - 1


def generate_history(seed):
    rng = Random(seed)
    return RandomHistory(
        rng,
        clients=rng.randint(2, 5),
        keys=rng.randint(1, 3),
        operations=rng.randint(5, 30),
        unanswered=rng.choice((0, 0.1, 0.3)),
        mistakes=0.3,
    ).history


def encode_history(history):
    return json.dumps(
        [
            {
                "client": int(operation.client[1:]),
                "kind": operation.kind,
                "key": int(operation.key[1:]),
                "value": (operation.value or b"").decode(),
                "expected": operation.expected,
                "revision": operation.revision,
                "began": operation.began,
                "ended": NEVER if operation.ended is None else operation.ended,
                "result": operation.result,
            }
            for operation in history.operations
            if operation.result == "ok" or (operation.result == "unknown" and operation.is_write)
        ]
    )


@pytest.mark.nats
@pytest.mark.slow
def test_porcupine_gives_the_same_verdicts():
    require("compiler")
    histories = [generate_history(seed) for seed in range(COUNT)]
    program = build_go(Path(__file__).parent / "porcupine")
    text = "\n".join(map(encode_history, histories))
    process = subprocess.run(program, input=text, capture_output=True, text=True, check=True)
    ours = [check_linearizability(each).result for each in histories]
    theirs = process.stdout.split()
    assert [seed for seed in range(COUNT) if ours[seed] != theirs[seed]] == []
    assert Counter(ours)["invalid"] in range(400, 600), Counter(ours)
