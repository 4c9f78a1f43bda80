"""Wrong answers to exercise 18a."""

import json

from tests.support.wrong_answers import wrong_answer


def _parse_correctly(reply):
    info = json.loads(reply)
    followers = info.get("cluster", {}).get("replicas", [])
    healthy = 1 + sum(peer["current"] and not peer.get("offline", False) for peer in followers)
    return info["config"]["num_replicas"], info["config"]["discard"], healthy


@wrong_answer(hint="assumes_replica_count")
def replica_health_assumes_three_replicas(reply):
    _, discard, healthy = _parse_correctly(reply)
    return 3, discard, healthy


@wrong_answer(hint="counts_listed_replicas")
def replica_health_counts_listed_replicas(reply):
    _, discard, healthy = _parse_correctly(reply)
    return len(json.loads(reply).get("cluster", {}).get("replicas", [])), discard, healthy


@wrong_answer(hint="assumes_discard_policy")
def replica_health_assumes_discard_new(reply):
    replicas, _, healthy = _parse_correctly(reply)
    return replicas, "new", healthy


@wrong_answer(hint="assumes_discard_policy")
def replica_health_assumes_discard_old(reply):
    replicas, _, healthy = _parse_correctly(reply)
    return replicas, "old", healthy


@wrong_answer(hint="counts_dead_replica")
def replica_health_counts_dead_replicas(reply):
    replicas, discard, _ = _parse_correctly(reply)
    return replicas, discard, replicas


def _count_with(reply, is_up):
    info = json.loads(reply)
    followers = info.get("cluster", {}).get("replicas", [])
    return info["config"]["num_replicas"], info["config"]["discard"], 1 + sum(map(is_up, followers))


@wrong_answer(hint="ignores_offline_flag")
def replica_health_checks_only_current_flag(reply):
    return _count_with(reply, lambda peer: peer["current"])


@wrong_answer(hint="ignores_current_flag")
def replica_health_checks_only_offline_flag(reply):
    return _count_with(reply, lambda peer: not peer.get("offline"))


@wrong_answer(hint="omits_leader")
def replica_health_omits_leader(reply):
    replicas, discard, healthy = _parse_correctly(reply)
    return replicas, discard, healthy - 1


@wrong_answer(hint="error")
def replica_health_requires_cluster_field(reply):
    info = json.loads(reply)
    followers = info["cluster"]["replicas"]
    healthy = 1 + sum(peer["current"] and not peer.get("offline", False) for peer in followers)
    return info["config"]["num_replicas"], info["config"]["discard"], healthy


@wrong_answer(hint="wrong_return_type")
def replica_health_returns_list(reply):
    return list(_parse_correctly(reply))
