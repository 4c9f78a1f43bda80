"""Extreme numbers in any request stop no server, neither at once nor when the log is replayed.

Each number may be valid alone and overflow later, so a run combines them and then uses the result.
"""

import json
import re
from random import Random

import pytest

from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.consumer_config import RequestedConsumer
from kvcore.limits import MILLISECOND_NS, SECOND_NS
from kvcore.node.monitor.request import QUERY_OPTIONS, MonitorQueryError, from_url
from tests.support.cluster_harness import ClusterHarness
from tests.support.fuzz_input import EXTREMES, LARGE
from tests.support.node_harness import NodeHarness
from tests.support.seeds import seeds

TIMES = (
    *("0001-01-01T00:00:00Z", "1969-12-31T23:59:59Z", "1970-01-01T00:00:00Z"),
    *("2262-04-12T00:00:00Z", "2554-07-22T00:00:00Z", "9999-12-31T23:59:59.999999999Z"),
)
HEADERS = ("Nats-TTL", "Nats-Expected-Last-Sequence", "Nats-Expected-Last-Subject-Sequence")
JSON_INTEGER = re.compile(rb'(?<!\\)":(-?[0-9]+)[,}]')


def list_integer_fields(schema):
    fields = zip(schema.__struct_fields__[::-1], schema.__struct_defaults__[::-1], strict=False)
    return [name for name, default in fields if type(default) is int]


class ExtremeRequests:
    """Random requests, as (subject, JSON body or text, header), for the streams A, B and C."""

    def __init__(self, seed):
        self.rng = Random(seed)

    def number(self):
        return self.rng.choice(self.rng.choice((LARGE, EXTREMES)))

    def numbers(self, names):
        chosen = self.rng.sample(names, self.rng.randint(1, min(2, len(names))))
        return {name: self.number() for name in chosen}

    def start(self):
        time = self.rng.choice(TIMES)
        return self.rng.choice(({}, {"opt_start_seq": self.number()}, {"opt_start_time": time}))

    def stream(self, name):
        config = {"name": name, "num_replicas": 3 if name == "A" else 1}
        config |= {"allow_direct": True, "allow_msg_ttl": True}
        origin = {"name": "A", **self.start()}
        config |= {"mirror": origin} if name == "B" else {"subjects": [f"{name}.>"]}
        config |= {"sources": [origin]} if name == "C" else {}
        inherited = {"consumer_limits": self.numbers(["inactive_threshold", "max_ack_pending"])}
        own = self.numbers(list_integer_fields(StreamConfig))
        return config | self.rng.choice((own, own, inherited, self.numbers(["first_seq"])))

    def consumer(self):
        config = {"ack_policy": self.rng.choice(("explicit", "all")), **self.start()}
        for field, policy in (("opt_start_seq", "sequence"), ("opt_start_time", "time")):
            config |= {"deliver_policy": f"by_start_{policy}"} if field in config else {}
        config |= self.rng.choice(({}, {"deliver_subject": "_I.push"}))
        other = {"backoff": [self.number()], "pause_until": self.rng.choice(TIMES)}
        own = self.numbers(list_integer_fields(RequestedConsumer))
        sampled = {"sample_freq": str(self.number())}
        return config | self.rng.choice(({}, own, own, other, sampled))

    def create_all(self):
        for name in "ABC" * 2:  # many attempts are rejected
            yield f"$JS.API.STREAM.CREATE.{name}", self.stream(name)
            body = {"stream_name": name, "config": self.consumer()}
            yield f"$JS.API.CONSUMER.CREATE.{name}.c", body

    def draw(self):
        rng, number, numbers = self.rng, self.number, self.numbers
        name, time, report = rng.choice("AABC"), rng.choice(TIMES), rng.choice([*QUERY_OPTIONS])
        get = numbers(["seq", "batch", "max_bytes", "up_to_seq"])
        get |= rng.choice(({}, {"multi_last": [">"]}, {"start_time": time}, {"up_to_time": time}))
        pull = numbers(["batch", "max_bytes", "expires", "idle_heartbeat"])
        seq, count = (rng.choice((1, 2, number())) for _ in range(2))
        delays = (f'-NAK {{"delay":{number()}}}', f"-NAK {number()}ns")
        ack = rng.choice(("+ACK", "+TERM", "+WPI", f"+NXT {number()}", *delays))
        api = {
            f"STREAM.UPDATE.{name}": self.stream(name),
            rng.choice((f"STREAM.DELETE.{name}", f"CONSUMER.DELETE.{name}.c")): "",
            f"STREAM.INFO.{name}": {"offset": number(), "subjects_filter": ">"},
            f"STREAM.PURGE.{name}": numbers(["seq", "keep"]),
            f"STREAM.MSG.{rng.choice(('GET', 'DELETE'))}.{name}": {"seq": number()},
            f"STREAM.{rng.choice(('LIST', 'NAMES'))}": {"offset": number()},
            f"DIRECT.GET.{name}": get,
            f"CONSUMER.PAUSE.{name}.c": {"pause_until": time},
            f"CONSUMER.{rng.choice(('LIST', 'NAMES'))}.{name}": {"offset": number()},
            f"CONSUMER.MSG.NEXT.{name}.c": rng.choice((pull, number())),
        }
        query = {"subscriptions": True, "consumer": True, "config": True}
        query |= numbers(["offset", "limit", "cid", "state"])
        return rng.choice([
            *((f"$JS.API.{endpoint}", body, None) for endpoint, body in api.items()),
            (f"$SYS.REQ.SERVER.PING.{report.upper()}", query, None),
            (f"$JS.ACK.{name}.c.{number()}.{seq}.{count}.{number()}.{number()}", ack, None),
            (f"{name}.k", "", f"{rng.choice(HEADERS)}: {number()}{rng.choice(('', 'ns', 'h'))}"),
        ])  # fmt: skip


def send(servers, conn, subject, body="", header=None):
    text = body if isinstance(body, str) else json.dumps(body)
    servers.send(conn, subject, text.encode(), "_I.reply", header)


def assert_go_can_parse(output):
    assert [
        text for text in JSON_INTEGER.findall(output) if not -(2**63) <= int(text) < 2**64
    ] == []


def use_streams(servers, conn):
    for name in "ABC":
        send(servers, conn, f"{name}.k")
        send(servers, conn, f"$JS.API.CONSUMER.MSG.NEXT.{name}.c")
        send(servers, conn, f"$JS.API.STREAM.INFO.{name}")
        send(servers, conn, f"$JS.API.CONSUMER.INFO.{name}.c")
    send(servers, conn, "$JS.API.INFO")
    send(servers, conn, "$SYS.REQ.SERVER.PING.JSZ")
    servers.wait(0.2)
    assert_go_can_parse(servers.take_output(conn))


def connect(servers):
    conn = servers.client("a")
    servers.send_raw(conn, b"SUB _I.> 1\r\nSUB $JS.EVENT.METRIC.> 2\r\n")
    return conn


@pytest.mark.parametrize("seed", seeds(0, slow=4, repeat=10, soak=300))
def test_cluster_survives_extreme_numbers_and_a_restart(seed):
    servers, requests = ClusterHarness(3, seed=seed), ExtremeRequests(seed)
    conn = connect(servers)
    for _ in range(5):
        for request in requests.create_all():
            send(servers, conn, *request)
        use_streams(servers, conn)
        for _ in range(25):
            send(servers, conn, *requests.draw())
        use_streams(servers, conn)
    for name in servers.names:
        servers.crash(name)
    for name in servers.names:
        servers.restart(name)
    servers.wait(2)
    use_streams(servers, connect(servers))
    assert servers.meta_leader()
    assert servers.unlinked == [], "a server rejected a peer's frame"


@pytest.fixture
def server():
    harness = NodeHarness()
    harness.sync()
    harness.client()
    return harness


@pytest.mark.parametrize("report", ["connz", "subsz", "jsz", "raftz"])
def test_monitoring_answers_extreme_numbers(server, report):
    for name in ("offset", "limit", "cid"):
        for number in EXTREMES:
            body = {name: number, "subscriptions": True, "streams": True}
            reply = server.request(f"$SYS.REQ.SERVER.PING.{report.upper()}", body)
            assert "data" in reply or (reply["error"]["code"] == 400 and number not in LARGE)
            pairs = [(name, str(number)), ("subs", "1"), ("streams", "1")]
            try:
                assert server.node.report(from_url(report, pairs), server.now).status == 200
            except MonitorQueryError:
                assert number not in LARGE


def test_acknowledges_the_right_message_beyond_int64(server):
    server.request("$JS.API.STREAM.CREATE.A", {"name": "A", "first_seq": 2**63 - 1})
    config = {"ack_policy": "explicit", "deliver_subject": "_I.push"}
    server.request("$JS.API.CONSUMER.CREATE.A.c", {"stream_name": "A", "config": config})
    for subject in ("A", "A", f"$JS.ACK.A.c.1.{2**63}.2.0.0"):
        server.publish(subject)
        server.wait(0.1)
        server.sync()
    assert list(server.node.streams["A"].consumer_states["c"].pending) == [2**63 - 1]


def test_sums_of_limits_fit_in_64_bits():
    servers = ClusterHarness(3)
    for number in range(9):
        assert "error" not in servers.make(f"b{number}", replicas=1, max_bytes=2**63 - 1)
    use_streams(servers, connect(servers))
    assert servers.unlinked == []


@pytest.mark.parametrize(
    ("config", "pull"),
    [
        ({"deliver_subject": "_I.push", "ack_wait": 1}, {}),
        ({"deliver_subject": "_I.push", "backoff": [0]}, {}),
        ({}, {"batch": 2, "expires": SECOND_NS, "idle_heartbeat": 1}),
    ],
)
def test_tiny_interval_does_not_keep_the_server_busy(server, config, pull):
    server.request("$JS.API.STREAM.CREATE.A", {"name": "A", "storage": "memory"})
    body = {"stream_name": "A", "config": {"ack_policy": "explicit", **config}}
    server.request("$JS.API.CONSUMER.CREATE.A.c", body)
    server.publish("A")
    server.publish("$JS.API.CONSUMER.MSG.NEXT.A.c", json.dumps(pull).encode())
    server.iterate()
    assert server.node.deadline() > server.now + MILLISECOND_NS // 2
