"""Measure real servers through nats-py. Every server fsyncs a write before it acknowledges it."""

import asyncio
import re
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path
from random import Random
from statistics import median
from tempfile import TemporaryDirectory
from time import perf_counter

import nats
import psutil
from nats.js.kv import KeyValue

from tests.support.real_cluster import ConfiguredCluster
from tests.support.require import find
from tests.support.servers import KINDS, command
from tests.support.wait import eventually

IN_FLIGHT = 64
VALUE = b"v" * 64
KEYS_PER_BUCKET = 100
TIMEOUT_S = 60
WATCHER_COUNTS = (10, 990)  # a stream allows 1,000 consumers by default

PUT_LATENCY = "Put latency (ms)"
GET_LATENCY = "Get latency (ms)"
WATCH_LATENCY = "Watch latency (ms)"
PUT_THROUGHPUT = "Put throughput (ops/s)"
GET_THROUGHPUT = "Get throughput (ops/s)"
MEMORY = "Memory per server (MB)"
RESTART_TIME = "Restart time (s)"

Metrics = dict[str, float]
Operation = Callable[[int], Awaitable[object]]


@contextmanager
def run_servers(
    kind: str, size: int, *, trace: bool = False, argv: Sequence[str] | None = None
) -> Iterator[ConfiguredCluster]:
    """Run `size` servers. With `trace`, strace logs their fsync calls to `NAME.trace`."""
    with TemporaryDirectory(prefix="kvcore-bench-") as directory, ExitStack() as stack:
        cluster = ConfiguredCluster(kind, Path(directory), size)
        stack.callback(cluster.end)
        for name in cluster.names:
            config = cluster.configs[name].replace("store_dir", "sync_interval: always, store_dir")
            cluster.configs[name] = config if size > 1 else config.partition("cluster {")[0]
            strace = ["strace", "-Dfqq", "--seccomp-bpf", "-e", "trace=fsync,fdatasync"]
            strace += ["-o", f"{directory}/{name}.trace", *command(kind)]
            cluster.start(name, argv=strace if trace else argv)
        yield cluster


def wait_for_reply(cluster: ConfiguredCluster, subject: str, body: object = None) -> dict:
    """Repeat a request until it succeeds, which may take a leader election."""

    def request() -> dict | None:
        reply = cluster.ask("n1", subject, body, prefix="", within=0.25) or {}
        return None if "error" in reply or "status" in reply else reply

    return eventually(request, what=f"a reply to {subject}")


def create_bucket(cluster: ConfiguredCluster, bucket: str) -> str:
    """Create a bucket with a replica on every server, and return its leader's URL."""
    config = {"name": f"KV_{bucket}", "subjects": [f"$KV.{bucket}.>"], "discard": "new"}
    config |= {"max_msgs_per_subject": 1, "allow_direct": True, "num_replicas": len(cluster.names)}
    wait_for_reply(cluster, f"$JS.API.STREAM.CREATE.KV_{bucket}", config)
    wait_for_reply(cluster, f"$KV.{bucket}.k0", VALUE)
    info = wait_for_reply(cluster, f"$JS.API.STREAM.INFO.KV_{bucket}")
    return cluster.url(info["cluster"]["leader"] if len(cluster.names) > 1 else "n1")


async def measure_latency(operation: Operation, numbers: Sequence[int]) -> float:
    """Return the median latency of sequential calls, in milliseconds."""
    latencies = []
    for number in numbers:
        start = perf_counter()
        await operation(number)
        latencies.append(perf_counter() - start)
    return 1000 * median(latencies)


async def measure_throughput(operation: Operation, count: int, in_flight: int = IN_FLIGHT) -> float:
    """Call `operation` with 0 to `count` - 1, and return the calls per second."""
    numbers = iter(range(count))

    async def work() -> None:
        for number in numbers:
            await operation(number)

    start = perf_counter()
    await asyncio.gather(*(work() for _ in range(in_flight)))
    return count / (perf_counter() - start)


def bind_operations(kv: KeyValue) -> tuple[Operation, Operation]:
    """Return functions that put and get the key with a given number."""
    return lambda number: kv.put(f"k{number}", VALUE), lambda number: kv.get(f"k{number}")


async def measure_watch_latency(kv: KeyValue, samples: int) -> float:
    """Return the median time until a put is both acknowledged and delivered, in milliseconds."""
    watcher = await kv.watch("watched")
    await watcher.updates(TIMEOUT_S)  # the marker that ends the initial values

    async def put_and_receive(_: int) -> None:
        revision = await kv.put("watched", VALUE)
        assert (await watcher.updates(TIMEOUT_S)).revision == revision

    latency = await measure_latency(put_and_receive, range(samples))
    await watcher.stop()
    return latency


async def measure_operations(cluster: ConfiguredCluster, bucket: str, samples: int) -> Metrics:
    async with await nats.connect(create_bucket(cluster, bucket)) as client:
        kv = await client.jetstream(timeout=TIMEOUT_S).key_value(bucket)
        put, get = bind_operations(kv)
        return {
            PUT_THROUGHPUT: await measure_throughput(put, 10 * samples),
            PUT_LATENCY: await measure_latency(put, range(samples)),
            GET_THROUGHPUT: await measure_throughput(get, 10 * samples),
            GET_LATENCY: await measure_latency(get, range(samples)),
            WATCH_LATENCY: await measure_watch_latency(kv, samples),
        }


def count_fsyncs(cluster: ConfiguredCluster) -> int:
    traces = "".join(path.read_text() for path in cluster.directory.glob("*.trace"))
    return len(re.findall(r"f(?:data)?sync\(", traces))


async def measure_fsyncs(kind: str, replicas: int, samples: int) -> Metrics:
    """Count fsyncs per put and replica, on separate servers because strace slows them down."""
    metrics = {}
    with run_servers(kind, replicas, trace=True) as cluster:
        async with await nats.connect(create_bucket(cluster, "b")) as client:
            put, _ = bind_operations(await client.jetstream(timeout=TIMEOUT_S).key_value("b"))
            for in_flight in (1, IN_FLIGHT):
                before = count_fsyncs(cluster)
                await measure_throughput(put, samples, in_flight)
                fsyncs = count_fsyncs(cluster) - before
                metrics[f"Fsyncs per put, {in_flight} in flight"] = fsyncs / samples / replicas
    return metrics


def compute_medians(runs: Sequence[Metrics]) -> Metrics:
    return {name: median(run[name] for run in runs) for name in runs[0]}


async def compare_servers(replicas: int, samples: int, rounds: int) -> dict[str, Metrics]:
    """Measure both kinds of server in alternating rounds, so that noise affects them equally."""
    runs = defaultdict(list)
    with ExitStack() as stack:
        clusters = [stack.enter_context(run_servers(kind, replicas)) for kind in KINDS]
        for number in range(rounds):
            for cluster in clusters:
                runs[cluster.kind].append(await measure_operations(cluster, f"b{number}", samples))
    columns = {}
    for kind in KINDS:
        metrics = compute_medians(runs[kind])
        if find("strace"):
            metrics |= await measure_fsyncs(kind, replicas, samples)
        columns[f"{kind} R{replicas}"] = metrics
    return columns


async def measure_cpu(pid: int, operation: Operation, count: int, in_flight: int) -> float:
    """Return a server's CPU time per call, in milliseconds."""
    process = psutil.Process(pid)
    before = process.cpu_times()
    await measure_throughput(operation, count, in_flight)
    after = process.cpu_times()
    return 1000 * (after.user + after.system - before.user - before.system) / count


async def measure_with_watchers(kind: str, watchers: int, samples: int) -> Metrics:
    """Measure the cost of requests that concern none of the bucket's watchers."""
    with run_servers(kind, 1) as cluster:
        url, pid = create_bucket(cluster, "b"), cluster.running["n1"].pid

        async def connect_and_put(_: int) -> None:
            async with await nats.connect(url) as client:
                await client.jetstream(timeout=TIMEOUT_S).publish("$KV.b.k0", VALUE)

        async with await nats.connect(url) as client:
            kv = await client.jetstream(timeout=TIMEOUT_S).key_value("b")
            for number in range(watchers):
                await kv.watch(f"w{number}")
            put, _ = bind_operations(kv)
            return {
                "CPU time per connection (ms)": await measure_cpu(pid, connect_and_put, samples, 1),
                "CPU time per new key (ms)": await measure_cpu(pid, put, 10 * samples, IN_FLIGHT),
            }


async def compare_watcher_counts(samples: int, rounds: int) -> dict[str, Metrics]:
    """Measure both kinds of server with few and many watchers, in alternating rounds."""
    runs = defaultdict(list)
    for _, count, kind in product(range(rounds), WATCHER_COUNTS, KINDS):
        runs[f"{kind}, {count}"].append(await measure_with_watchers(kind, count, samples))
    return {heading: compute_medians(metrics) for heading, metrics in runs.items()}


def measure_restart(cluster: ConfiguredCluster, buckets: Sequence[str]) -> float:
    """Kill all servers, and return the seconds until every bucket accepts a put again."""
    cluster.kill(*cluster.names)
    start = perf_counter()
    with ThreadPoolExecutor(len(cluster.names)) as pool:
        list(pool.map(cluster.start, cluster.names))
    for bucket in buckets:
        wait_for_reply(cluster, f"$KV.{bucket}.k0", VALUE)
    return perf_counter() - start


async def measure_size(
    samples: int, rounds: int, *, replicas: int = 1, buckets: int = 1, keys: int = KEYS_PER_BUCKET
) -> Metrics:
    """Measure kvcore while it stores `buckets` buckets of `keys` keys each."""
    names = [f"b{number}" for number in range(buckets)]
    with run_servers("kvcore", replicas) as cluster:
        leaders = [create_bucket(cluster, name) for name in names]
        async with await nats.connect(leaders[-1]) as client:
            for name in names:
                put, get = bind_operations(
                    await client.jetstream(timeout=TIMEOUT_S).key_value(name)
                )
                await measure_throughput(put, keys)
            # Only the last bucket is timed, at its leader, so the hops are the same at every size.
            numbers = Random(0).choices(range(keys), k=samples * rounds)
            metrics = {
                PUT_LATENCY: await measure_latency(put, numbers),
                GET_LATENCY: await measure_latency(get, numbers),
                MEMORY: max(server.rss() for server in cluster.running.values()) / 1e6,
            }
        metrics[RESTART_TIME] = median(measure_restart(cluster, names) for _ in range(rounds))
        info = wait_for_reply(cluster, f"$JS.API.STREAM.INFO.KV_{names[-1]}")
        assert info["state"]["messages"] == keys, "the restart lost keys"
    return metrics
