"""Measure garbage collection pauses, elections under load, and memory under churn.

As a script, this is a server that logs each collection that is slower than all before it.
"""

import gc
import json
import re
import sys
import time
from collections.abc import Callable
from contextlib import suppress

from kvcore.cli.main import run
from tests.bench.workloads import IN_FLIGHT, VALUE, Metrics, create_bucket, run_servers
from tests.support.raw_client import RawClient
from tests.support.real_cluster import ConfiguredCluster
from tests.support.servers import ServerUnderTest

CONNECT = '{"verbose":false}'
WINDOW = 4 * IN_FLIGHT
CHURN_ROUNDS = 20
RETRY_S = 5


def put_keys(port: int, bucket: str, numbers: range) -> None:
    """Put keys without nats-py, which would use more CPU time than the servers."""
    line = b"PUB $KV.%b.k%%d ack %d\r\n%b\r\n" % (bucket.encode(), len(VALUE), VALUE)
    while numbers:
        # An election drops the puts in flight, so reconnect and repeat them.
        with suppress(TimeoutError), RawClient(port, CONNECT) as client:
            client.send(b"SUB ack 1\r\n")
            while window := numbers[:WINDOW]:
                client.send(b"".join(line % number for number in window))
                for _ in window:
                    assert b"error" not in client.frame(RETRY_S).payload
                numbers = numbers[WINDOW:]


def sum_terms(cluster: ConfiguredCluster) -> int:
    accounts = cluster.report("n1", "raftz").values()
    return sum(group["term"] for groups in accounts for group in groups.values())


def measure_load(keys: int) -> Metrics:
    with run_servers("kvcore", 3, argv=[sys.executable, "-m", __name__]) as cluster:
        port = int(create_bucket(cluster, "b").rpartition(":")[2])
        terms = sum_terms(cluster)
        put_keys(port, "b", range(keys))
        logs = "".join(server.read_log() for server in cluster.running.values())
        return {
            "Longest pause (ms of CPU)": max(map(int, re.findall(r"pause (\d+)", logs))) / 1e6,
            "Elections during the load": str(sum_terms(cluster) - terms),
        }


def churn(server: ServerUnderTest, keys: int) -> None:
    """Fill a new bucket, connect up to 200 watchers, and discard them all."""
    with RawClient(server.port, CONNECT) as admin:
        admin.api("STREAM.CREATE.KV_c", {"name": "KV_c", "subjects": ["$KV.c.>"]})
        put_keys(server.port, "c", range(keys))
        clients = [RawClient(server.port, CONNECT) for _ in range(min(keys, 200))]
        for number, client in enumerate(clients):
            config = {"deliver_subject": f"d{number}", "filter_subject": "$KV.c.none"}
            client.send(b"SUB d%d 1\r\n" % number)
            body = json.dumps({"stream_name": "KV_c", "config": config}).encode()
            assert "error" not in client.api("CONSUMER.CREATE.KV_c", body)
        for client in clients:
            client.socket.close()
        admin.api("STREAM.DELETE.KV_c")


def measure_churn(keys: int) -> Metrics:
    """Compare the memory after the first and the second half of the rounds."""
    with run_servers("kvcore", 1) as cluster:
        server, sizes = cluster.running["n1"], []
        for _ in range(CHURN_ROUNDS):
            churn(server, max(keys // CHURN_ROUNDS, 1))
            sizes.append(server.rss() / 1e6)
    middle = CHURN_ROUNDS // 2
    return {
        "Churn, first half (MB)": max(sizes[:middle]),
        "Churn, second half (MB)": max(sizes[middle:]),
    }


def make_pause_logger() -> Callable[[str, object], None]:
    started = longest = 0

    def log_pause(phase: str, _info: object) -> None:
        nonlocal started, longest
        if phase == "start":
            started = time.thread_time_ns()
            return
        pause = time.thread_time_ns() - started
        if pause > longest:
            longest = pause
            print(f"pause {pause}", file=sys.stderr)

    return log_pause


if __name__ == "__main__":
    gc.freeze()  # a server doesn't import the benchmark
    gc.callbacks.append(make_pause_logger())
    sys.exit(run("kvcore", ["serve", *sys.argv[1:]]))
