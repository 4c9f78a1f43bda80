"""Listing a large bucket reads only the requested keys.

The tests count storage reads instead of measuring time. The bucket has 10,000 keys: `few.0` to
`few.999`, and the rest under `many.`.
"""

import json

import pytest

from kvcore import limits
from kvcore.limits import SECOND_NS
from kvcore.nats.interest import Interest
from kvcore.node.io import ClientData, TimerFired
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.ordered import SortedKeys
from tests.support.node_harness import NodeHarness, bucket_config

KEYS = 10_000
FEW = 1_000
SEARCHED = 5_000  # keys of the bucket that is searched in small steps


class CountingStorage(MemoryStorage):
    """A store that counts message reads."""

    reads = 0

    def get(self, key):
        self.reads += key[:1] == b"M"
        return super().get(key)

    def scan(self, start, end):
        for key, value in super().scan(start, end):
            self.reads += key[:1] == b"M"
            yield key, value


def server_with_keys(keys, **config):
    """Return a server whose bucket has the given number of keys."""
    server = NodeHarness({"file": CountingStorage(), "memory": CountingStorage()})
    server.sync()
    server.client()
    server.request("$JS.API.STREAM.CREATE.KV_b", bucket_config(**{"storage": "memory", **config}))
    puts = [f"few.{number}" for number in range(min(FEW, keys))]
    puts += [f"many.{number}" for number in range(len(puts), keys)]
    for at in range(0, keys, 1000):
        lines = "".join(f"PUB $KV.b.{key} 1\r\nv\r\n" for key in puts[at : at + 1000])
        server.iterate(ClientData(1, lines.encode()))
        server.sync()
        server.wait(0)  # each iteration applies only some of the puts
    return server


@pytest.fixture(scope="module")
def large_bucket():
    return server_with_keys(KEYS)


def count_reads(server, act) -> int:
    store = server.stores["memory"]
    before = store.reads
    act()
    return store.reads - before


def watch(server, name, pattern, **config):
    """Run a KV-style watch until it has caught up, and return the client's output."""
    given = {
        "name": name,
        "deliver_subject": f"_I.{name}",
        "deliver_policy": "last_per_subject",
        "ack_policy": "none",
        "filter_subject": pattern,
        "idle_heartbeat": 5 * SECOND_NS,
        **config,
    }
    body = {"stream_name": "KV_b", "config": given}
    server.take_output()
    subject = f"$JS.API.CONSUMER.CREATE.KV_b.{name}.{pattern}"
    server.publish(subject, json.dumps(body).encode(), "_I.answer")
    server.sync()
    server.wait(1)
    return server.take_output()


def test_watch_on_one_key_of_10_000_reads_one_message(large_bucket):
    output = []
    assert (
        count_reads(
            large_bucket, lambda: output.append(watch(large_bucket, "one", "$KV.b.many.5000"))
        )
        == 1
    )
    assert b"MSG $KV.b.many.5000 1 $JS.ACK.KV_b.one.1." in output[0]


def test_history_reads_only_messages_of_its_key(large_bucket):
    def read():
        watch(large_bucket, "past", "$KV.b.many.6000", deliver_policy="all")

    assert count_reads(large_bucket, read) == 1


def test_get_reads_one_message(large_bucket):
    assert (
        count_reads(
            large_bucket, lambda: large_bucket.publish("$JS.API.DIRECT.GET.KV_b.$KV.b.many.7000")
        )
        == 1
    )
    assert b"Nats-Subject: $KV.b.many.7000" in large_bucket.take_output()


def test_keys_with_a_narrow_filter_read_what_matches(large_bucket):
    assert (
        count_reads(
            large_bucket, lambda: watch(large_bucket, "few", "$KV.b.few.>", headers_only=True)
        )
        == FEW
    )
    assert (
        count_reads(
            large_bucket, lambda: watch(large_bucket, "none", "$KV.b.no.*", headers_only=True)
        )
        == 0
    )


def test_narrow_filter_scans_only_its_prefix(large_bucket):
    stream = large_bucket.node.streams["KV_b"]
    before = stream.messages.scanned_count
    watch(large_bucket, "narrow", "$KV.b.few.>", headers_only=True)
    watch(large_bucket, "single", "$KV.b.many.5001")
    assert stream.messages.scanned_count - before == 3 * (FEW + 1), (
        "subjects, their messages, in order"
    )
    messages = stream.messages
    assert messages.count_candidates(("$KV.b.few.>",)) == FEW
    assert messages.count_candidates(("$KV.b.no.*", "$KV.b.no.>", "$KV.b.many.5002")) == 1


def test_watch_interest_is_matched_per_iteration_not_per_message(large_bucket, monkeypatch):
    asked, match = [], Interest.match

    def counted(self, subject):
        asked.append(subject)
        return match(self, subject)

    monkeypatch.setattr(Interest, "match", counted)
    output = watch(large_bucket, "all", "$KV.b.>")
    assert output.count(b"MSG $KV.b.") == KEYS
    iterations = KEYS // limits.MAX_DELIVERIES_PER_ITERATION
    assert asked.count("_I.all") <= 2 * iterations + 2, "whether to deliver, and to whom"


@pytest.mark.parametrize("asked", [{"filter": "$KV.b.many.>"}, {}, {"filter": "$KV.*.many.>"}])
def test_purge_takes_keys_out_of_the_index_in_one_pass(monkeypatch, asked):
    server = server_with_keys(3_000)
    one_by_one = []
    remove = SortedKeys.remove

    def counted(self, key):
        one_by_one.append(key)
        remove(self, key)

    monkeypatch.setattr(SortedKeys, "remove", counted)
    server.request("$JS.API.STREAM.PURGE.KV_b", asked)
    stream = server.node.streams["KV_b"]
    assert len(stream.messages) == (FEW if asked else 0)
    assert stream.messages.next_seq() == (1 if asked else 0)
    assert list(stream.messages.count_by_subject()) == sorted(
        f"$KV.b.few.{n}" for n in range(FEW if asked else 0)
    )
    assert not one_by_one


def test_updates_only_watch_and_subject_counts_do_not_scan_storage(large_bucket):
    assert (
        count_reads(
            large_bucket, lambda: watch(large_bucket, "new", "$KV.b.>", deliver_policy="new")
        )
        == 0
    )

    def ask():
        large_bucket.publish("$JS.API.STREAM.INFO.KV_b", b'{"subjects_filter":">"}', "_I.info")
        large_bucket.wait(1)

    assert count_reads(large_bucket, ask) == 1, "the first message's, for its time"
    assert large_bucket.take_output().count(b'":1') >= KEYS


@pytest.fixture
def searching_server(monkeypatch):
    """A server on which a watch of the whole bucket has begun to search, in small steps."""
    server = server_with_keys(SEARCHED)
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_STEP", 100)
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_ITERATION", 100)
    config = {
        "name": "slow",
        "deliver_subject": "_I.slow",
        "ack_policy": "none",
        "deliver_policy": "last_per_subject",
        "filter_subject": "$KV.b.>",
    }
    body = json.dumps({"stream_name": "KV_b", "config": config}).encode()
    server.publish("$JS.API.CONSUMER.CREATE.KV_b.slow.$KV.b.>", body, "_I.made")
    assert b"_I.made" not in server.take_output()
    return server


def run_iteration(server) -> bytes:
    """Run one event-loop iteration and return the client's output."""
    server.take_output()
    server.iterate(TimerFired())
    return server.take_output()


def test_others_are_served_while_a_watch_searches_a_big_bucket(searching_server):
    server = searching_server
    server.iterate(ClientData(1, b"PING\r\n"))
    assert server.take_output() == b"PONG\r\n"
    server.publish("$JS.API.DIRECT.GET.KV_b.$KV.b.few.7", reply="_I.got")
    output = server.take_output()
    assert b"HMSG _I.got" in output
    assert b"_I.made" not in output


def test_large_watch_does_not_delay_pong():
    server = server_with_keys(3_000)
    server.publish(
        "$JS.API.CONSUMER.CREATE.KV_b",
        b'{"stream_name":"KV_b","config":{"deliver_subject":"_I.w","ack_policy":"none"}}',
    )
    server.take_output()
    for _ in range(3):
        server.iterate(TimerFired(), ClientData(1, b"PING\r\n"))
        output = server.take_output()
        assert output.startswith(b"PONG\r\n")
        assert output.count(b"MSG $KV.b.") == limits.MAX_DELIVERIES_PER_ITERATION


def test_pending_count_is_exact_despite_writes_during_search(searching_server):
    server = searching_server
    server.publish("$KV.b.few.0", b"new")  # already scanned
    server.publish("$KV.b.many.4999", b"new")  # not scanned yet
    server.publish("$KV.b.more", b"new")
    server.request("$JS.API.STREAM.MSG.DELETE.KV_b", {"seq": 2})
    server.request("$JS.API.STREAM.MSG.DELETE.KV_b", {"seq": 4_998})
    response = b""
    while b"_I.made" not in response:
        response = run_iteration(server)
    assert b"$JS.ACK.KV_b.slow" not in response, "the answer comes before what it counts"
    assert b'"num_pending":4999,' in response
    output = b""
    while (chunk := run_iteration(server)) and b"$JS.ACK.KV_b.slow" in chunk:
        output += chunk
    keys = [line.split()[1] for line in output.split(b"\r\n") if line.startswith(b"MSG $KV.")]
    assert len(keys) == len(dict.fromkeys(keys)) == 4_999
    assert keys[-3:] == [b"$KV.b.few.0", b"$KV.b.many.4999", b"$KV.b.more"]


def test_stream_delete_during_search_fails_consumer_create(searching_server):
    server = searching_server
    server.publish("$JS.API.STREAM.DELETE.KV_b")
    server.sync()
    assert b'"err_code":10014' in server.take_output().partition(b"_I.made")[2]


def test_listing_10_000_keys_reads_each_of_them_once(large_bucket):
    output = []
    reads = count_reads(
        large_bucket,
        lambda: output.append(watch(large_bucket, "keys", "$KV.b.>", headers_only=True)),
    )
    assert reads == 10_000
    assert output[0].count(b"\r\nHMSG $KV.b.") == 10_000


@pytest.mark.slow
def test_listing_work_per_iteration_is_bounded(searching_server):
    """Scans and reads measure an iteration's length independently of the machine."""
    server, stream = searching_server, searching_server.node.streams["KV_b"]
    most_looked = most_read = 0
    while (at := server.node.deadline()) is not None and at <= server.now:
        looked, read = stream.messages.scanned_count, server.stores["memory"].reads
        server.iterate(TimerFired())
        most_looked = max(most_looked, stream.messages.scanned_count - looked)
        most_read = max(most_read, server.stores["memory"].reads - read)
    assert 0 < most_looked <= limits.MAX_SEARCHED_PER_ITERATION
    assert 0 < most_read <= limits.MAX_DELIVERIES_PER_ITERATION
    assert server.take_output().count(b"MSG $KV.b.") == SEARCHED


@pytest.mark.parametrize(
    ("asked", "offset", "page"),
    [
        ({"subjects_filter": ">"}, 0, 100_000),
        ({"subjects_filter": "$KV.*.few.>"}, 999, 5),
        ({"subjects_filter": ">"}, 30_000, 5),
        ({"subjects_filter": ">"}, 60, 100),
    ],
)
def test_incremental_subject_page_equals_single_step_page(monkeypatch, asked, offset, page):
    server = server_with_keys(3_000)
    monkeypatch.setattr(limits, "MAX_SUBJECTS_PER_PAGE", page)

    def info():
        server.take_output()
        body = json.dumps({**asked, "offset": offset}).encode()
        server.publish("$JS.API.STREAM.INFO.KV_b", body, "_I.info")
        iterations = len(server.iterations)
        server.wait(1)
        text = server.take_output().partition(b"MSG _I.info 1 ")[2].partition(b"\r\n")[2]
        answer = json.loads(text.partition(b"\r\n")[0])
        del answer["ts"]
        return answer, len(server.iterations) - iterations

    short, iterations = info()
    assert iterations <= 1
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_STEP", 70)
    long, iterations = info()
    assert iterations >= 1_000 / 70
    assert long == short
    assert list(long["state"].get("subjects", {})) == list(short["state"].get("subjects", {}))


@pytest.mark.parametrize("step", [70, 5_000])
def test_subject_page_size_is_bounded(monkeypatch, step):
    monkeypatch.setattr(limits, "MAX_SUBJECTS_PAGE_BYTES", 10_000)
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_STEP", step)
    server = server_with_keys(1_500)
    found, limit = [], 0
    while len(found) < 1_500:
        server.take_output()
        body = json.dumps({"subjects_filter": ">", "offset": len(found)}).encode()
        server.publish("$JS.API.STREAM.INFO.KV_b", body, "_I.info")
        server.wait(1)
        text = server.take_output().partition(b"MSG _I.info 1 ")[2].partition(b"\r\n")[2]
        answer = json.loads(text.partition(b"\r\n")[0])
        assert len(text) < 12_000
        assert answer["total"] == 1_500
        found += answer["state"]["subjects"]
        limit += answer["limit"]
        # Clients advance by each page's "limit", so only the last page may overstate its size.
        assert limit == len(found) or limit > len(found) == 1_500
    assert found == server.node.streams["KV_b"].messages.find_candidates(())


@pytest.mark.parametrize("storage", ["memory", "file"])
def test_mass_expiry_runs_in_batches(storage):
    server = server_with_keys(3_500, storage=storage, max_age=10 * SECOND_NS)
    stream = server.node.streams["KV_b"]
    gone = []
    run_iteration = server.iterate

    def counted(*events):
        before = len(stream.messages)
        effects = run_iteration(*events)
        gone.append(before - len(stream.messages))
        return effects

    server.iterate = counted
    server.wait(11)
    assert len(stream.messages) == 0
    assert stream.first_seq == 3_501
    assert list(filter(None, gone)) == [1000, 1000, 1000, 500]


def test_consumer_list_does_not_block_on_running_searches(monkeypatch):
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_STEP", 10)
    monkeypatch.setattr(limits, "MAX_SEARCHED_PER_ITERATION", 10)
    server = server_with_keys(2000)
    for number in range(20):
        config = {"name": f"w{number}", "deliver_subject": f"_I.{number}"}
        config["filter_subject"] = "$KV.b.*.*.1"  # no key can be skipped
        body = json.dumps({"stream_name": "KV_b", "config": config}).encode()
        server.publish(f"$JS.API.CONSUMER.CREATE.KV_b.w{number}", body)
    server.sync()
    stream = server.node.streams["KV_b"]
    server.publish("$JS.API.CONSUMER.LIST.KV_b", b"", "_I.list")
    most = 0
    while b"MSG _I.list" not in server.out.get(1, b""):
        before = stream.messages.scanned_count
        server.iterate(TimerFired())
        most = max(most, stream.messages.scanned_count - before)
    assert 0 < most <= 200
