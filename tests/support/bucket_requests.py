"""Raw requests for the bucket `b` on real servers, retried until the cluster has recovered."""

from tests.support.real_cluster import ConfiguredCluster
from tests.support.wait import eventually


def put(servers: ConfiguredCluster, name: str, key: str, value: bytes) -> int:
    """Retry a put until it is acknowledged, and return its revision."""

    def try_put() -> int:
        answer = servers.ask(name, f"$KV.b.{key}", value, prefix="", within=2.0) or {}
        return int(answer.get("seq", 0))

    return int(eventually(try_put, what=f"{key} is put"))


def bucket(replicas: int) -> dict[str, object]:
    return {
        "name": "KV_b", "subjects": ["$KV.b.>"], "num_replicas": replicas, "allow_direct": True,
        "max_msgs_per_subject": 1, "deny_delete": True, "allow_rollup_hdrs": True,
        "discard": "new",
    }  # fmt: skip


def request_until_ok(
    servers: ConfiguredCluster, name: str, endpoint: str, body: object = None
) -> dict:
    """Retry an API request until it succeeds, and return the reply."""

    def try_request() -> dict | None:
        answer = servers.ask(name, endpoint, body, within=2.0)
        return answer if answer and "type" in answer and "error" not in answer else None

    return eventually(try_request, what=endpoint)


def wait_for_replicas(servers: ConfiguredCluster, name: str, others: int) -> None:
    def are_all_current() -> bool:
        found = request_until_ok(servers, name, "STREAM.INFO.KV_b")["cluster"]
        followers = found.get("replicas", [])
        is_whole = len(followers) == others and all(each["current"] for each in followers)
        return is_whole and bool(found.get("leader"))

    eventually(are_all_current, what="all replicas are current")
