"""What a client sees while a cluster of three servers loses some of them.

    rows = run_scenarios("kvcore", FAULTS, early=False, late=True)
    rows["A late"]["STREAM.NAMES"] == "10008"

A row is one phase of a scenario. In it a client of one server sends all requests of `PROBES` at
once. An outcome is one of the words in `OUTCOMES` or an err_code of the API; outcomes that differ
between replicas are joined by " or ".

Each scenario begins with n1 leading everything. "Early" is right after the fault, when a leader
without a majority still leads; "late" is when the remaining servers have noticed.
`tests/interop/client_view.py` compares the rows of kvcore and nats-server.
"""

import asyncio
import itertools
import re
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

import nats
from nats.errors import TimeoutError as NatsTimeoutError
from nats.js.errors import NoStreamResponseError

from tests.support.real_cluster import ConfiguredCluster, cluster
from tests.support.wait import eventually

OUTCOMES = ("acked", "value", "ok", "no leader", "timeout", "503", "404")  # or an error's number
DIRECT_READ_COUNT = 4  # reads that may reach another server each time
BUCKETS: dict[str, dict[str, str]] = {"b": {}, "any": {"kvcore.reads": "any"}}

_serial = itertools.count()

Row = dict[str, str]
Rows = dict[str, Row]


# -- single requests


def outcome(reply: object, good: str = "ok") -> str:
    """Classify a reply as one of `OUTCOMES` or an err_code. Success is reported as `good`."""
    match reply:
        case None:
            return "timeout"
        case {"status": str(status)}:
            return status.split()[1]
        case {"error": {"err_code": int(code)}}:
            return str(code)
        case _:
            return good


_CLI_ERRORS = (
    (r"context deadline exceeded|timeout", "timeout"),
    (r"no responders|no response from stream", "503"),
    (r"temporarily unavailable|\(10008\)", "10008"),
    (r"no suitable peers|\(10005\)", "10005"),
)


def run_cli(cluster: ConfiguredCluster, at: str, *args: str, good: str = "ok") -> str:
    """Run a nats CLI command and return its outcome."""
    process = cluster.cli(*args, at=at, check=False)
    text = process.stdout + process.stderr
    if not process.returncode:
        return good
    error = next((word for pattern, word in _CLI_ERRORS if re.search(pattern, text)), None)
    assert error is not None, f"unrecognized CLI error: {args} {text}"
    return error


class PythonClient:
    """A nats-py client of one server, on a thread of its own."""

    def __init__(self, cluster: ConfiguredCluster, at: str) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()
        self._nc = self._do(nats.connect(cluster.url(at), error_cb=_ignore_error))
        self._js = self._nc.jetstream()

    def _do(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _put(self, bucket: str, key: str) -> str:
        try:
            await self._js.publish(f"$KV.{bucket}.{key}", b"1", timeout=5)
        except NatsTimeoutError:
            return "timeout"
        except NoStreamResponseError:
            return "503"
        return "acked"

    def put(self, bucket: str, key: str) -> str:
        return str(self._do(self._put(bucket, key)))

    def close(self) -> None:
        self._do(self._nc.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


async def _ignore_error(_: Exception) -> None:
    """Ignore connection errors."""


# -- probes


@dataclass
class Client:
    """A client of the server `at` that uses raw requests, nats-py and the CLI."""

    cluster: ConfiguredCluster
    at: str
    python: PythonClient
    bucket: str = "b"

    def ask(self, endpoint: str, body: object = None, good: str = "ok", within: float = 5.0) -> str:
        return outcome(self.cluster.ask(self.at, endpoint, body, within=within), good)

    def put(self, within: float = 5.0) -> str:
        subject = f"$KV.{self.bucket}.raw"
        return outcome(self.cluster.ask(self.at, subject, 1, within=within, prefix=""), "acked")

    def name(self) -> str:
        """Return a unique name."""
        return f"x{next(_serial)}"

    def direct_get(self, stream: str) -> str:
        """Send several concurrent direct gets, since any replica may reply."""

        def get_once(_: int) -> str:
            return self.ask(f"DIRECT.GET.KV_{stream}.$KV.{stream}.k", good="value")

        with ThreadPoolExecutor(DIRECT_READ_COUNT) as pool:
            return " or ".join(
                sorted(set(pool.map(get_once, range(DIRECT_READ_COUNT))), reverse=True)
            )

    def info(self) -> str:
        reply = self.cluster.ask(self.at, f"STREAM.INFO.KV_{self.bucket}", within=5.0)
        if reply is None or "error" in reply:
            return outcome(reply)
        return outcome(reply) if reply["cluster"].get("leader") else "no leader"

    def watch(self) -> str:
        subject = f"$KV.{self.bucket}.>"
        config = {"deliver_subject": "d", "ack_policy": "none", "filter_subject": subject}
        config |= {"mem_storage": True, "num_replicas": 1, "flow_control": True}
        config |= {"idle_heartbeat": 5_000_000_000, "inactive_threshold": 1_000_000_000}
        stream = f"KV_{self.bucket}"
        body = {"stream_name": stream, "config": config}
        return self.ask(f"CONSUMER.CREATE.{stream}.{self.name()}.{subject}", body)

    def create(self) -> str:
        name = self.name()
        config = {"name": name, "subjects": [f"{name}.>"], "num_replicas": 3}
        return self.ask(f"STREAM.CREATE.{name}", config)

    def cli(self, *words: str, good: str = "ok") -> str:
        return run_cli(self.cluster, self.at, *words, good=good)


def _stream_request(endpoint: str, body: object) -> Callable[[Client], str]:
    return lambda client: client.ask(f"STREAM.{endpoint}.KV_{client.bucket}", body)


# request name -> (kind of request, probe)
PROBES: dict[str, tuple[str, Callable[[Client], str]]] = {
    "js.publish": ("writes", lambda client: client.python.put(client.bucket, client.name())),
    "kv put": (
        "writes",
        lambda client: client.cli("kv", "put", client.bucket, client.name(), "1", good="acked"),
    ),
    "DIRECT.GET": ("reads", lambda client: client.direct_get(client.bucket)),
    "DIRECT.GET, reads=any": ("reads", lambda client: client.direct_get("any")),
    "STREAM.MSG.GET": (
        "reads",
        lambda client: client.ask(f"STREAM.MSG.GET.KV_{client.bucket}", {"seq": 1}, "value"),
    ),
    "kv get": ("reads", lambda client: client.cli("kv", "get", client.bucket, "k", good="value")),
    "STREAM.INFO": ("admin", Client.info),
    "CONSUMER.CREATE": ("admin", Client.watch),
    "INFO": ("admin", lambda client: client.ask("INFO")),
    "STREAM.NAMES": ("admin", lambda client: client.ask("STREAM.NAMES")),
    "STREAM.CREATE": ("admin", Client.create),
    "STREAM.DELETE of none": ("admin", lambda client: client.ask("STREAM.DELETE.NOPE")),
    "STREAM.LEADER.STEPDOWN to none": (
        "admin",
        _stream_request("LEADER.STEPDOWN", {"placement": {"preferred": "zz"}}),
    ),
    "STREAM.PEER.REMOVE of none": ("admin", _stream_request("PEER.REMOVE", {"peer": "zz"})),
    "kv info": ("admin", lambda client: client.cli("kv", "info", client.bucket)),
    "kv ls": ("admin", lambda client: client.cli("kv", "ls", client.bucket)),
    "server check kv": (
        "admin",
        lambda client: client.cli("server", "check", "kv", "--bucket", client.bucket),
    ),
    "stream report": ("admin", lambda client: client.cli("stream", "report")),
}


def run_probes(client: Client) -> Row:
    """Send all requests of `PROBES` concurrently and return their outcomes."""
    with ThreadPoolExecutor(len(PROBES)) as pool:
        futures = {name: pool.submit(probe, client) for name, (_, probe) in PROBES.items()}
        return {name: future.result() for name, future in futures.items()}


# -- fault scenarios


def is_caught_up(servers: ConfiguredCluster, leader: str = "n1") -> bool:
    """Return whether `leader` leads all groups and all replicas are current.

    Requests a leadership transfer if a group has another leader.
    """
    for bucket in BUCKETS:
        reply = servers.ask(leader, f"STREAM.INFO.KV_{bucket}", within=2.0) or {}
        info = reply.get("cluster", {})
        if info.get("leader") != leader:
            body = {"placement": {"preferred": leader}}
            servers.ask(leader, f"STREAM.LEADER.STEPDOWN.KV_{bucket}", body, within=2.0)
            return False
        if len(info["replicas"]) != 2 or not all(row["current"] for row in info["replicas"]):
            return False
    if servers.leader() != leader:
        body = {"placement": {"tags": [f"host:{leader}"]}}
        servers.ask(leader, "META.LEADER.STEPDOWN", body, user="sys", within=2.0)
        return False
    meta = servers.report(leader, "jsz?raft=1")["meta_cluster"].get("replicas", [])
    return all(row["current"] and not row.get("offline") for row in meta)


def wait_until_caught_up(servers: ConfiguredCluster) -> None:
    """Wait until n1 leads all groups and all replicas are current."""
    eventually(lambda: is_caught_up(servers), what="n1 leads, and the others have caught up")


def is_acked(client: Client) -> bool:
    return client.put(within=2.0) == "acked" and client.ask("STREAM.NAMES", within=2.0) == "ok"


def is_repaired(client: Client) -> bool:
    """Return whether writes are acked and the meta leader reaches all running servers."""
    servers = client.cluster
    leader = servers.leader()
    if not leader or not is_acked(client):
        return False
    rows = servers.report(leader, "jsz?raft=1")["meta_cluster"].get("replicas", [])
    lagging = [row["name"] for row in rows if row.get("offline") or not row["current"]]
    return not set(lagging) & set(servers.running)


def has_stepped_down(client: Client) -> bool:
    return client.put(within=2.0) == "503" and has_no_meta(client)


def has_no_meta(client: Client) -> bool:
    return client.ask("STREAM.NAMES", within=2.0) == "10008" and client.info() != "timeout"


@dataclass(frozen=True)
class Scenario:
    """A fault, the server that the client connects to, and the repair."""

    letter: str
    title: str
    at: str
    fault: tuple[str, ...]  # a cluster method, followed by server names
    late: Callable[[Client], bool]
    repair: tuple[str, ...]
    late_text: str = "after the failure is detected"
    recovered_text: str = "healed"


FAULTS = (
    Scenario(
        *("A", "both followers paused, client on the leader", "n1"),
        *(("pause", "n2", "n3"), has_stepped_down, ("resume", "n2", "n3")),
        late_text="after the leader stepped down",
    ),
    Scenario(
        *("B", "leader and another paused, client on the third", "n3"),
        *(("pause", "n1", "n2"), has_no_meta, ("resume", "n1", "n2")),
    ),
    Scenario(
        *("C", "both followers killed, client on the leader", "n1"),
        *(("kill", "n2", "n3"), has_stepped_down, ("start", "n2")),
        late_text="after the leader stepped down",
        recovered_text="one server restarted",
    ),
    Scenario(
        *("D", "leader killed, client on a follower", "n2"),
        *(("kill", "n1"), is_acked, ("start", "n1")),
        late_text="after failover",
    ),
    Scenario(
        *("E", "leader and another killed, client on the third", "n3"),
        *(("kill", "n1", "n2"), has_no_meta, ("start", "n1")),
        recovered_text="one server restarted",
    ),
)

# -- operator changes on a healthy cluster


def step_down_stream(servers: ConfiguredCluster) -> Callable[[], bool]:
    servers.cli("stream", "cluster", "step-down", "KV_b", "--preferred", "n2")
    return lambda: bool(servers.ask("n1", "STREAM.INFO.KV_b", within=2.0))


def step_down_meta(servers: ConfiguredCluster) -> Callable[[], bool]:
    servers.cli("server", "cluster", "step-down", "--host", "n2", user="sys")
    return lambda: bool(servers.leader())


def replicas(count: int) -> Callable[[ConfiguredCluster], Callable[[], bool]]:
    def edit(servers: ConfiguredCluster) -> Callable[[], bool]:
        servers.cli("kv", "edit", "scaled", "--replicas", str(count))

        def is_scaled() -> bool:
            reply = servers.ask("n1", "STREAM.INFO.KV_scaled", within=2.0) or {}
            info = reply.get("cluster", {})
            rows = info.get("replicas", [])
            is_current = len(rows) == count - 1 and all(row["current"] for row in rows)
            return bool(info.get("leader")) and is_current

        return is_scaled

    return edit


# row -> (title, bucket, function that makes the change and returns a test whether it is done)
OPERATOR_CHANGES: dict[str, tuple[str, str, Callable[[ConfiguredCluster], Callable[[], bool]]]] = {
    "F": ("the stream's leader stepped down", "b", step_down_stream),
    "G": ("the meta leader stepped down", "b", step_down_meta),
    "H": ("`kv edit --replicas 3` of a bucket with one", "scaled", replicas(3)),
    "I": ("`kv edit --replicas 1` again", "scaled", replicas(1)),
}


def list_rows() -> list[str]:
    """Return the names of all rows, in the order of docs/client-view.md."""
    phases = [f"{each.letter} {when}" for each in FAULTS for when in ("early", "late", "recovered")]
    return ["0", *phases, *OPERATOR_CHANGES]


# -- running scenarios


@contextmanager
def client_at(servers: ConfiguredCluster, at: str, bucket: str = "b") -> Iterator[Client]:
    python = PythonClient(servers, at)
    try:
        yield Client(servers, at, python, bucket)
    finally:
        python.close()


def prepare(servers: ConfiguredCluster) -> None:
    """Create two buckets with three replicas and one with one, each holding a key."""
    for bucket, metadata in BUCKETS.items():
        _create_bucket(servers, bucket, 3, metadata)
    _create_bucket(servers, "scaled", 1, {})
    wait_until_caught_up(servers)


def _create_bucket(
    servers: ConfiguredCluster, bucket: str, count: int, metadata: Mapping[str, str]
) -> None:
    config = {"name": f"KV_{bucket}", "subjects": [f"$KV.{bucket}.>"], "num_replicas": count}
    config |= {"max_msgs_per_subject": 1, "allow_direct": True, "allow_rollup_hdrs": True}
    config |= {"deny_delete": True, "metadata": metadata}
    eventually(lambda: outcome(servers.ask("n1", f"STREAM.CREATE.KV_{bucket}", config)) == "ok")
    eventually(
        lambda: outcome(servers.ask("n1", f"$KV.{bucket}.k", 1, within=2.0, prefix="")) == "ok"
    )


def run_scenario(
    servers: ConfiguredCluster, scenario: Scenario, *, early: bool, late: bool
) -> Rows:
    """Run a scenario, restart any stopped servers and return the scenario's rows."""
    rows: Rows = {}
    wait_until_caught_up(servers)
    with client_at(servers, scenario.at) as client:
        _apply_action(servers, scenario.fault)
        if early:
            rows[f"{scenario.letter} early"] = run_probes(client)
        if late:
            eventually(lambda: scenario.late(client), what=f"{scenario.letter}: late")
            rows[f"{scenario.letter} late"] = run_probes(client)
        _apply_action(servers, scenario.repair)
        if late:
            eventually(lambda: is_repaired(client), what=f"{scenario.letter}: recovered")
            rows[f"{scenario.letter} recovered"] = run_probes(client)
    servers.start(*(name for name in servers.names if name not in servers.running))
    return rows


def _apply_action(servers: ConfiguredCluster, words: tuple[str, ...]) -> None:
    actions = {"pause": servers.pause, "resume": servers.resume}
    actions |= {"kill": servers.kill, "start": servers.start}
    actions[words[0]](*words[1:])


def run_operator_changes(servers: ConfiguredCluster) -> Rows:
    """Apply `OPERATOR_CHANGES` and return their rows."""
    rows: Rows = {}
    wait_until_caught_up(servers)
    with client_at(servers, "n1") as client:
        rows["0"] = run_probes(client)
    for letter, (title, bucket, change) in OPERATOR_CHANGES.items():
        is_done = change(servers)
        eventually(is_done, what=title)
        with client_at(servers, "n3", bucket) as client:
            eventually(lambda client=client: is_acked(client), what=title)
            rows[letter] = run_probes(client)
    return rows


def run_scenarios(
    kind: str,
    scenarios: Sequence[Scenario] = FAULTS,
    *,
    early: bool,
    late: bool,
    operator: bool = False,
    flags: Sequence[str] = (),
) -> Rows:
    """Run scenarios in sequence on one cluster and return their rows."""
    rows: Rows = {}
    with cluster(kind, flags=flags) as servers:
        prepare(servers)
        if operator:
            rows |= run_operator_changes(servers)
        for scenario in scenarios:
            rows |= run_scenario(servers, scenario, early=early, late=late)
    return rows
