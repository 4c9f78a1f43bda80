"""Tests for mirrors and sources on three real servers, using the official CLI."""

from collections.abc import Iterator

import pytest

from tests.support.real_cluster import ConfiguredCluster, cluster
from tests.support.require import require
from tests.support.servers import KIND_PARAMS
from tests.support.wait import eventually

pytestmark = pytest.mark.nats


@pytest.fixture(scope="module", params=KIND_PARAMS)
def servers(request) -> Iterator[ConfiguredCluster]:
    require("go")
    with cluster(request.param) as found:
        yield found


def run_cli(servers: ConfiguredCluster, *words: str) -> str:
    """Retry a CLI command until it succeeds, and return its output."""

    def try_command() -> tuple[str] | None:
        done = servers.cli(*words, check=False)
        return (done.stdout,) if done.returncode == 0 else None

    return eventually(try_command, what=" ".join(words))[0]


def put(servers: ConfiguredCluster, bucket: str, key: str, value: str) -> None:
    """Put a value at least once. An attempt that timed out may also have been stored."""
    run_cli(servers, "kv", "put", bucket, key, value)


def info(servers: ConfiguredCluster, stream: str) -> dict:
    def try_request() -> dict | None:
        try:
            answer = servers.ask(next(iter(servers.running)), f"STREAM.INFO.{stream}", within=2.0)
        except OSError:
            return None
        return answer if answer and "error" not in answer else None

    return eventually(try_request, what=f"{stream} tells how it is")


def wait_for_messages(servers: ConfiguredCluster, streams: tuple[str, ...], least: int) -> None:
    """Wait until all streams hold the same number of messages, and no fewer than `least`."""

    def are_caught_up() -> bool:
        found = [info(servers, stream)["state"]["messages"] for stream in streams]
        return len(set(found)) == 1 and found[0] >= least

    eventually(are_caught_up, what=f"{streams} have {least} messages")


def separate_leaders(servers: ConfiguredCluster, one: str, other: str) -> None:
    """Force step-downs until the two streams have different leaders."""

    def are_apart() -> bool:
        leaders = [info(servers, name)["cluster"].get("leader", "") for name in (one, other)]
        if all(leaders) and leaders[0] != leaders[1]:
            return True
        servers.cli("stream", "cluster", "step-down", other, check=False)
        return False

    eventually(are_apart, what=f"{one} and {other} have two leaders")


def test_mirror_and_source_survive_origin_leader_failure(servers):
    run_cli(servers, "kv", "add", "o", "--replicas", "3", "--history", "64")
    for number in range(10):
        put(servers, "o", f"k{number}", "v")
    run_cli(servers, "kv", "add", "m", "--mirror", "o", "--replicas", "3", "--history", "64")
    run_cli(servers, "kv", "add", "s", "--source", "o", "--replicas", "3", "--history", "64")
    for copy in ("KV_m", "KV_s"):
        separate_leaders(servers, "KV_o", copy)
        wait_for_messages(servers, ("KV_o", copy), 10)
    gone = info(servers, "KV_o")["cluster"]["leader"]
    servers.kill(gone)
    for number in range(10):
        put(servers, "o", f"k{number}", "w")
    wait_for_messages(servers, ("KV_o", "KV_m", "KV_s"), 20)
    servers.start(gone)
    assert run_cli(servers, "kv", "get", "s", "k3", "--raw") == "w"
    about = info(servers, "KV_m")["mirror"]
    assert (about["name"], about["lag"]) == ("KV_o", 0)
