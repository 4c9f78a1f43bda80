"""Exercise 18a: count a stream's healthy replicas from its STREAM.INFO reply.

`answers.json` holds replies recorded from nats-server 2.15.2, one per replica state.
`tests/lessons/test_recorded_answers.py` verifies them against running servers.
"""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from nats.js.api import StreamInfo

from kvcore.lab.authoring import (
    Rejected,
    Verdict,
    exercise,
    from_numpy,
    passed,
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
        "assumes_discard_policy": "That is what a plain stream, or another bucket, would do. What does *this* one's `config` say?",
        "assumes_replica_count": "That is not the configured replica count. Where does the reply state it?",
        "counts_listed_replicas": "`cluster.replicas` lists only the followers. Where is the configured count?",
        "counts_dead_replica": "You counted a replica whose server is down. What does its entry say?",
        "ignores_current_flag": "This server was killed, so it is not marked `offline` yet. Which other field shows the failure?",
        "ignores_offline_flag": "This server just shut down gracefully, so it is still `current`. Which other field shows that it is down?",
        "omits_leader": "The list contains only followers. Which other server has a replica?",
        "error": "See the error above. A standalone server's reply lacks a field that a cluster's has.",
    },
    compare="One reads the JSON directly, and the other parses it with nats-py. Both must handle missing sections, and add the leader to `replicas`.",
)
def check(replica_health: Any, _seeds: Iterable[int]) -> Verdict:
    """Test `replica_health` against every recorded STREAM.INFO reply."""
    recorded = load_replies()
    actual = {case: from_numpy(replica_health(reply.encode())) for case, reply in recorded.items()}
    expected = {case: _compute_expected(json.loads(reply)) for case, reply in recorded.items()}
    wrong = [case for case in recorded if actual[case] != expected[case]]
    if not wrong:
        return passed(
            f"{len(recorded)} nats-server replies, with healthy, killed and stopped replicas"
        )
    case = wrong[0]
    raise Rejected(
        f"{case}: replica_health returned {short_repr(actual[case])}",
        f"{expected[case]}: the configured replicas, the discard policy and the healthy replicas",
        hint=_diagnose(actual[case], expected[case], wrong),
        trace=[
            f"{case}; the STREAM.INFO reply:",
            *json.dumps(json.loads(recorded[case]), indent=1).splitlines(),
        ],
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


def _diagnose(actual: object, expected: tuple[int, str, int], wrong: list[str]) -> str:
    """Return the hint key for a wrong result. `wrong` lists all failing scenarios."""
    if not isinstance(actual, tuple) or len(actual) != len(expected):
        return "wrong_return_type"
    replicas, discard, healthy = actual
    if not isinstance(healthy, int):
        return "wrong_return_type"
    if discard != expected[1]:
        return "assumes_discard_policy"
    if replicas != expected[0]:
        return "counts_listed_replicas" if replicas == expected[0] - 1 else "assumes_replica_count"
    if healthy < expected[2]:
        return "omits_leader"
    hint_by_fault = {"killed": "ignores_current_flag", "stopped": "ignores_offline_flag"}
    hints = [hint for fault, hint in hint_by_fault.items() if any(fault in case for case in wrong)]
    return hints[0] if len(hints) == 1 else "counts_dead_replica"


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
