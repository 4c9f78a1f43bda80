"""A restored bucket equals its source, at the edge of every limit and with any headers."""

import base64
import json
import re
from contextlib import ExitStack
from functools import cache
from random import Random

import pytest

from kvcore.cli.app import app
from kvcore.cli.copy.file import _encode_headers
from kvcore.cli.copy.target_config import build_final_config, build_initial_config
from kvcore.jetstream.stream.config_rules import METADATA_BYTES
from kvcore.limits import MAX_CONTROL_LINE_BYTES, MAX_HEADER_BYTES, MIB, SECOND_NS
from tests.support.limited_proxy import limited_proxy
from tests.support.raw_client import RawClient
from tests.support.seeds import seeds
from tests.support.servers import running

pytestmark = pytest.mark.nats


def block(*lines):
    return b"\r\n".join([b"NATS/1.0", *lines, b"", b""])


BUCKET = {"name": "KV_b", "subjects": ["$KV.b.>"], "max_msgs_per_subject": 2, "discard": "new"}
BUCKET |= {"allow_rollup_hdrs": True, "allow_msg_ttl": True}
SETTINGS = [
    {"max_msg_size": 1},
    {"max_msg_size": 32},
    {"max_msgs": 3},
    {"max_msgs": 3, "discard": "old"},
    {"max_bytes": 300},
    {"max_bytes": 300, "discard": "old"},
    {"max_msgs_per_subject": -1},
    {"max_msgs_per_subject": 1, "discard": "new", "discard_new_per_subject": True},
    {"max_age": 3600 * SECOND_NS, "subject_delete_marker_ttl": 7200 * SECOND_NS},
    {"duplicate_window": 3600 * SECOND_NS},
    {"max_consumers": 1},
    {"consumer_limits": {"inactive_threshold": 59 * SECOND_NS, "max_ack_pending": 1}},
    {
        "description": "d" * 4096,
        "metadata": {"m": "m" * (METADATA_BYTES - len("m_nats.req.level1"))},
    },
    {"subjects": ["$KV.b.a", "other"]},
    {"subjects": ["in.>"], "subject_transform": {"src": "in.>", "dest": "$KV.b.>"}},
    {"republish": {"src": ">", "dest": "out.>"}},
    {"deny_delete": True, "deny_purge": True, "allow_rollup_hdrs": False},
    {"sealed": True},
    {"no_ack": True},
]
TTL = block(b"Nats-TTL: 1h")
PURGE = block(b"KV-Operation: PURGE", b"Nats-Rollup: sub")
VERSION_1_HEADERS = [
    *(b"", block(), PURGE, TTL, block(b"Nats-TTL:1h"), block(b"Nats-TTL: never")),
    block(b"KV-Operation:DEL"),
    block(b"Nats-Marker-Reason: MaxAge", b"Nats-TTL: 2h0m0s", b"Nats-Rollup: sub"),
    block(b"a: 1", b"A: 2", b"Empty:", b"Url:  a://b: c", b"Description: \xc3\xa9"),
    block(b"Nats-Msg-Id: 1", b"Nats-Expected-Stream: KV_b", b"Nats-Subject: s"),
    block(b"Nats-Trace-Dest: trace", b"Nats-Request-Info: {}"),
    block(b"Nats-Scheduler: s", b"Nats-Schedule-Next: purge"),
]
VERSION_2_HEADERS = [
    *(block(b"Status: " + status) for status in (b"shipped", b"404", b"503")),
    block(b"Tag: a", b"Other: b", b"Tag: c", b"Tag: a"),
    block(b"Nats-TTL: 1h", b"Nats-TTL: soon"),
    *(block(line) for line in (b"A: b ", b"A:\tb", b"A: b\nc", b"A: \xff", b"a b: c", b"\xff: c")),
    *(block(line) for line in (b"no colon", b": no name", b"A: b\r\n folded", b"A: b\r\n\r\nC: d")),
    *(b"NATS/1.0 404 No Messages\r\nA: b\r\n\r\n", b"NATS/1.0 503\r\n\r\n"),
    *(b"NATS/1.0", b"NATS/1.0\r\nA: b", b"HTTP/1.1\r\nA: b\r\n\r\n", b"\xff\xfe"),
]
HEADERS = VERSION_1_HEADERS + VERSION_2_HEADERS
LARGE_WRITES = [
    *(("full", header, bytes(MIB - len(header))) for header in (b"", TTL, block(b"Nats-TTL:1h"))),
    *(
        ("wide", block(*ttl, b"A:".ljust(MAX_HEADER_BYTES - 1 - len(block(*ttl, b"")), b"a")), b"")
        for ttl in ([], [b"Nats-TTL: 1h"])
    ),
    *(("k" * (MAX_CONTROL_LINE_BYTES - spare), b"", b"v") for spare in (8, 42, 44)),
]
# These apply to one publish, so a copy omits them.
INSTRUCTION = re.compile(rb"\r\nNats-(Expected-[\w-]+|Msg-Id):[^\r]*")
NATS_SERVER_INSTRUCTION = re.compile(rb"\r\nNats-(Trace-\w+|Request-Info|Schedule[\w-]+):[^\r]*")


@pytest.fixture(scope="module")
def get_server():
    @cache
    def start(kind):
        server = stack.enter_context(running(kind))
        with connect(server) as client:
            # In nats-server, deleting the last stream races with creating the next.
            client.api("STREAM.CREATE.spare", {"name": "spare"})
        return server

    with ExitStack() as stack:
        yield start


def connect(server):
    return RawClient(server.port, '{"headers": true, "verbose": false}')


def get_size(client):
    return client.api("STREAM.INFO.KV_b")["state"]["bytes"]


def read_bucket(client):
    """Return the settings, the last revision and the messages, without what a copy may change."""
    info = client.api("STREAM.INFO.KV_b")
    config, last, messages = info["config"], info["state"]["last_seq"], []
    config["metadata"] = {k: v for k, v in config["metadata"].items() if not k.startswith("_nats")}
    for seq in range(1, last + 1):
        if message := client.api("STREAM.MSG.GET.KV_b", {"seq": seq}).get("message"):
            header = INSTRUCTION.sub(b"", base64.b64decode(message.get("hdrs", "")))
            header = re.sub(rb"Nats-TTL: ?\d\w*", b"Nats-TTL", header, count=1)
            if not config["allow_rollup_hdrs"]:
                header = header.replace(b"\r\nNats-Rollup: sub", b"")
            messages.append([seq, message["subject"], header or block(), message.get("data")])
    return config, last, messages


def fill_bucket(client, settings, steps):
    """Create the bucket. A step is a write, an edit, or the name of a key to purge."""
    client.api("STREAM.DELETE.KV_b")
    info = client.api("STREAM.CREATE.KV_b", BUCKET | settings)
    assert "error" not in info
    for step in steps:
        match step:
            case (key, b"", value) if len(key) > 4000:  # there is no space for a reply subject
                client.send(b"PUB $KV.b.%s %d\r\n%s\r\n" % (key.encode(), len(value), value))
                client.request("$KV.b.a", b"after")
            case (key, header, value):
                client.request(f"$KV.b.{key}", value, header)
            case str(key):
                client.api("STREAM.PURGE.KV_b", {"filter": f"$KV.b.{key}"})
            case edit:
                assert "error" not in client.api("STREAM.UPDATE.KV_b", info["config"] | edit)


def start_application(client, config):
    """Create the bucket again and put a new key. Return the error code and the revision, if any."""
    error = client.api("STREAM.CREATE.KV_b", config).get("error", {})
    if config.get("no_ack") or "$KV.b.>" not in config["subjects"]:  # a put would get no ack
        return error.get("err_code")
    ack = json.loads(client.request("$KV.b.new", b"v").payload)
    return error.get("err_code"), ack.get("error", {}).get("err_code"), ack.get("seq")


@pytest.fixture(
    params=[
        "kvcore to kvcore",
        "kvcore to nats-server",
        pytest.param("nats-server to kvcore", marks=pytest.mark.repeat),
        pytest.param("nats-server to nats-server", marks=pytest.mark.repeat),
    ]
)
def check_round_trip(request, get_server, tmp_path):
    source, target = map(get_server, request.param.split(" to "))

    def check(settings, steps, cut_after=0):
        file = str(tmp_path / "b")
        with connect(source) as client:
            fill_bucket(client, settings, steps)
            config, last, messages = read_bucket(client)
            assert app(["copy", "--from", source.url, "--to", file, "b", "--force"]) == 0
            is_over_limit = 0 < config["max_bytes"] < get_size(client)
            outcome = start_application(client, config)

        with connect(target) as client:
            client.api("STREAM.DELETE.KV_b")
            if cut_after:
                with limited_proxy(target.port, cut_after, is_cut=True) as proxy:
                    app(["copy", "--from", file, "--to", proxy.url, "b"])
            assert app(["copy", "--from", file, "--to", target.url, "b"]) == 0
            restored = read_bucket(client)
            if is_over_limit:  # the limit was lowered, and a copy never sets one below the size
                config["max_bytes"] = max(config["max_bytes"], get_size(client))
            else:
                assert start_application(client, config) == outcome

        if target.kind == "nats-server":  # it doesn't store a status
            for message in messages:
                message[2] = re.sub(rb"\ANATS/1.0 [^\r]*", b"NATS/1.0", message[2])
                message[2] = NATS_SERVER_INSTRUCTION.sub(b"", message[2])
        assert restored == (config, last, messages)
        return json.loads((tmp_path / "b").read_bytes().partition(b"\n")[0])["version"]

    return check


@pytest.mark.parametrize("edit", SETTINGS, ids="+".join)
def test_restores_bucket_with_gaps_after_an_edit(check_round_trip, edit):
    writes = [(key, PURGE if key == "c" else TTL, b"v" * 40) for key in "xabbbbbcdy"]
    assert check_round_trip({}, [*writes, "x", "y", edit]) == 1


def test_restores_every_header_and_the_largest_messages(check_round_trip):
    writes = [(f"k{n}", header, b"v" * (n % 2)) for n, header in enumerate(HEADERS)]
    assert check_round_trip({"max_msgs_per_subject": -1}, writes + LARGE_WRITES) == 2


@pytest.mark.parametrize("kind", ["kvcore", "nats-server"])
def test_copy_needs_no_subject_of_another_stream(get_server, tmp_path, kind):
    server, file = get_server(kind), str(tmp_path / "b")
    with connect(server) as client:
        keys = ("eu.a", "eu.b", "flat", "old.a", "old.*", *(f"old.{n}" for n in range(300)))
        writes = [(key, b"", b"v") for key in keys]
        fill_bucket(client, {}, [*writes, "eu.b", {"subjects": ["$KV.b.eu.>"]}])
        before = read_bucket(client)
        client.api("STREAM.CREATE.us", {"name": "us", "subjects": ["$KV.b.us.>"]})
        assert app(["copy", "--from", server.url, "--to", file, "b"]) == 0
        client.api("STREAM.DELETE.KV_b")
        status = app(["copy", "--from", file, "--to", server.url, "b"])
        assert client.api("STREAM.DELETE.us")["success"]
        assert (status, read_bucket(client)) == (0, before)


def test_copy_keeps_no_subject_that_it_added():
    source = {"config": {"name": "KV_b", "sources": [{"name": "KV_a"}]}, "state": {}}
    target = {"config": {"name": "KV_b", "subjects": ["KV_b", "$KV.a.k"], "num_replicas": 1}}
    assert build_final_config(source, target)["subjects"] == ["KV_b"]


def test_empty_bucket_starts_with_a_filler_for_its_last_revision():
    source = {"config": BUCKET, "state": {"first_seq": 21, "last_seq": 20}}
    assert build_initial_config(source, "id", replicas=3)["first_seq"] == 20


def test_backup_needs_version_2_only_if_a_dict_would_lose_something():
    assert [it for it in HEADERS if _encode_headers(it)[1] == 2] == VERSION_2_HEADERS


@pytest.mark.parametrize("seed", seeds(3, repeat=25, soak=100))
def test_restores_random_bucket(check_round_trip, seed):
    rng = Random(seed)
    settings = {"storage": rng.choice(["file", "memory"]), "first_seq": rng.choice([0, 5])}
    edits = rng.sample(SETTINGS, 3)
    if not edits[0].keys() & {"sealed", "no_ack", "subjects"}:  # these would stop the writes
        settings |= edits[0]

    keys, steps = ["a", "b", "a.b", "a.*", "é", "x"], []
    for _ in range(rng.choice([0, 5, 40, 40])):
        header = rng.choice(HEADERS)
        size = rng.choice([0, 9, max(settings.get("max_msg_size", 300) - len(header), 0)])
        write = (rng.choice(keys), header, rng.randbytes(size))
        steps += rng.choices([write, rng.choice(keys), rng.choice(LARGE_WRITES)], [30, 2, 1])
    edit = {name: value for it in SETTINGS if it in edits for name, value in it.items()}
    check_round_trip(settings, [*steps, edit], cut_after=rng.choice([0, rng.randrange(500, 5000)]))
