"""Exercise 18a: count a stream's healthy replicas from its STREAM.INFO reply.

`answers.json` holds replies recorded from nats-server 2.15.2, one per replica state.
`tests/lessons/test_recorded_answers.py` verifies them against running servers.
"""

import json
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Any

from nats.js.api import StreamInfo

from kvcore.lab.authoring import (
    Rejected,
    Verdict,
    exercise,
    from_numpy,
    passed,
    run_case,
    short_repr,
    solution,
)


@exercise(
    "18a",
    names=("replica_health",),
    seeds=1,
    hints=(
        "In your function, print the reply. Which part is configuration, and which is current state?",
        "`config` has `num_replicas` and `discard`. `cluster` has `leader` and `replicas`, a list of followers with `current` and, if down, `offline`. A standalone server has one replica and no `replicas` list.",
        "info = json.loads(reply); peers = info.get('cluster', {}).get('replicas', []); up = sum(p['current'] and not p.get('offline', False) for p in peers); then num_replicas and discard from info['config'], and 1 + up.",
    ),
    wrong={
        "wrong_return_type": "Return a tuple of an int, a str and an int.",
        "assumes_discard_policy": "That is not this stream's discard policy. Which field of `config` states it?",
        "assumes_replica_count": "That is not the configured replica count. Where does the reply state it?",
        "counts_listed_replicas": "Your first number is one less than the configured replica count. `cluster.replicas` lists only the followers. Where is the configured count?",
        "ignores_current_flag": "You counted every replica, but one server was killed. It is not marked `offline` yet. Which other field shows the failure, and must both conditions hold?",
        "ignores_offline_flag": "You counted every replica, but one server has shut down gracefully, and may still be `current`. Which other field shows that it is down?",
        "omits_leader": "The list contains only followers. Which other server has a replica?",
        "miscounts": "Print each follower's entry. Does each healthy follower add exactly one to your count, and the leader one more?",
        "error": "Read the error and the line that it points to. A standalone server's reply has no list of followers, and only a follower that is down has the field `offline`.",
    },
    compare="One reads the JSON directly, and the other parses it with nats-py. Both must handle missing sections, and add the leader to `replicas`.",
)
def check(replica_health: Any, _seeds: Iterable[int]) -> Verdict:
    """Test `replica_health` against every recorded STREAM.INFO reply."""
    recorded = load_replies()
    for case, reply in recorded.items():
        run_case(f'the reply "{case}"', partial(_check_reply, case, reply), replica_health)
    return passed(f"{len(recorded)} nats-server replies, with healthy, killed and stopped replicas")


def _check_reply(case: str, reply: str, replica_health: Any) -> None:
    info = json.loads(reply)
    actual, expected = from_numpy(replica_health(reply.encode())), _compute_expected(info)
    if actual != expected:
        raise Rejected(
            f"{case}: replica_health returned {short_repr(actual)}",
            f"{expected}: the configured replicas, the discard policy and the healthy replicas",
            hint=_diagnose(actual, expected, case),
            trace=[f"{case}; the STREAM.INFO reply:", *json.dumps(info, indent=1).splitlines()],
        )


def load_replies() -> dict[str, str]:
    """Return the recorded STREAM.INFO replies, keyed by scenario."""
    text = Path(__file__).with_name("answers.json").read_text(encoding="utf-8")
    replies: dict[str, str] = json.loads(text)
    return replies


def _compute_expected(info: dict[str, Any]) -> tuple[int, str, int]:
    followers = info.get("cluster", {}).get("replicas", [])
    healthy = sum(peer["current"] and not peer.get("offline", False) for peer in followers)
    return info["config"]["num_replicas"], info["config"]["discard"], 1 + healthy


def _diagnose(actual: object, expected: tuple[int, str, int], case: str) -> str:
    """Return the hint key for a wrong result."""
    if not isinstance(actual, tuple) or len(actual) != len(expected):
        return "wrong_return_type"
    replicas, discard, healthy = actual
    if not isinstance(healthy, int):
        return "wrong_return_type"
    if discard != expected[1]:
        return "assumes_discard_policy"
    if replicas != expected[0]:
        return "counts_listed_replicas" if replicas == expected[0] - 1 else "assumes_replica_count"
    if healthy == 0 and replicas == 1:
        return "omits_leader"
    if healthy == replicas:  # It counted the server that is down.
        return "ignores_current_flag" if "killed" in case else "ignores_offline_flag"
    return "miscounts"


# Solutions, which `reveal` prints.


@solution
def replica_health_from_json(reply):
    """Read the JSON directly, treating missing sections as empty."""
    info = json.loads(reply)
    config = info["config"]
    followers = info.get("cluster", {}).get("replicas", [])
    healthy = sum(peer["current"] and not peer.get("offline", False) for peer in followers)
    return config["num_replicas"], config["discard"], 1 + healthy


@solution
def replica_health_with_nats_py(reply):
    """Parse the reply with nats-py."""
    info = StreamInfo.from_response(json.loads(reply))
    peers = (info.cluster.replicas or []) if info.cluster else []
    counted = [peer for peer in peers if peer.current and not peer.offline]
    return info.config.num_replicas, info.config.discard, len(counted) + 1
