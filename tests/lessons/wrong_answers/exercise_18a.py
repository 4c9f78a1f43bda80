"""Wrong answers to exercise 18a."""

from functools import partial

from tests.support.wrong_answers import edit_solution

edit = partial(edit_solution, "18a")
REPLICAS = 'config["num_replicas"]'
DISCARD = 'config["discard"]'
RESULT = f"{REPLICAS}, {DISCARD}, 1 + healthy"

replica_health_assumes_three_replicas = edit("assumes_replica_count", REPLICAS, "3")
replica_health_counts_listed_replicas = edit("counts_listed_replicas", REPLICAS, "len(followers)")
replica_health_assumes_discard_new = edit("assumes_discard_policy", DISCARD, '"new"')
replica_health_assumes_discard_old = edit("assumes_discard_policy", DISCARD, '"old"')
replica_health_counts_dead_replicas = edit("ignores_current_flag", "1 + healthy", REPLICAS)
replica_health_checks_only_current_flag = edit(
    "ignores_offline_flag", 'peer.get("offline", False)', "False"
)
replica_health_checks_only_offline_flag = edit("ignores_current_flag", 'peer["current"]', "True")
replica_health_omits_leader = edit("omits_leader", "1 + healthy", "healthy")
replica_health_requires_cluster_field = edit(
    "error", 'info.get("cluster", {}).get("replicas", [])', 'info["cluster"]["replicas"]'
)
replica_health_returns_list = edit("wrong_return_type", RESULT, f"[{RESULT}]")
replica_health_counts_leader_twice = edit("miscounts", "1 + healthy", "2 + healthy")
replica_health_inverts_offline_flag = edit("miscounts", "and not", "and")
