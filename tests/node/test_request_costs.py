"""A request's cost doesn't grow with unrelated keys or consumers.

Cost is measured in executed lines of Python, which unlike time is the same in every run.
"""

import sys
from random import Random
from unittest.mock import patch

import pytest

from kvcore.limits import SECOND_NS
from kvcore.node.membership.meta_leader import MetaLeader
from tests.support.cluster_harness import ClusterHarness
from tests.support.node_harness import NodeHarness, bucket_config


def call_api(server: NodeHarness, endpoint: str, **body) -> None:
    assert "error" not in server.request(f"$JS.API.{endpoint}", body)


def build_server(*, keys: int = 10, consumers: int = 1) -> NodeHarness:
    """Return a server with one bucket, and `consumers` idle watchers and waiting pulls each."""
    server = NodeHarness()
    server.sync()
    server.client()
    call_api(server, "STREAM.CREATE.KV_b", **bucket_config())
    server.send_raw(b"".join(b"PUB $KV.b.k.%d 0\r\n\r\n" % key for key in range(keys)))
    server.sync()
    for number in range(consumers):
        watch = {"deliver_subject": f"_I.w{number}", "idle_heartbeat": SECOND_NS}
        for name, settings in (f"w{number}", watch), (f"p{number}", {}):
            config = {"filter_subject": f"$KV.b.{name}", "ack_policy": "none", **settings}
            call_api(server, f"CONSUMER.CREATE.KV_b.{name}", stream_name="KV_b", config=config)
        server.publish(f"$JS.API.CONSUMER.MSG.NEXT.KV_b.p{number}", reply=f"_I.p{number}")
    server.wait(0.01)
    return server


def count_lines(request, server: NodeHarness) -> int:
    count = 0

    def trace(_frame, event, _argument):
        nonlocal count
        count += event == "line"
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        request(server)
        server.sync()
    finally:
        sys.settrace(previous)
    return count


REQUESTS = {
    "subscribe": lambda server: server.send_raw(b"SUB _I.new.* 9\r\nUNSUB 9\r\n"),
    "new key": lambda server: server.publish("$KV.b.new"),
    "last match": lambda server: call_api(server, "STREAM.MSG.GET.KV_b", last_by_subj="$KV.b.>"),
    "next match": lambda server: call_api(
        server, "STREAM.MSG.GET.KV_b", seq=5, next_by_subj="$KV.b.>"
    ),
    "new consumer": lambda server: call_api(
        server, "CONSUMER.CREATE.KV_b.new", stream_name="KV_b", config={"deliver_policy": "new"}
    ),
    "purge oldest": lambda server: call_api(server, "STREAM.PURGE.KV_b", seq=2),
    "update": lambda server: call_api(
        server, "STREAM.UPDATE.KV_b", **bucket_config(max_msgs_per_subject=5)
    ),
}


@pytest.mark.parametrize("name", REQUESTS)
def test_cost_does_not_grow_with_other_keys(name):
    small, large = (count_lines(REQUESTS[name], build_server(keys=count)) for count in (10, 1000))
    assert large < 1.1 * small


@pytest.mark.parametrize("name", ["subscribe", "new key", "new consumer"])
def test_cost_does_not_grow_with_other_consumers(name):
    small, large = (
        count_lines(REQUESTS[name], build_server(consumers=count)) for count in (1, 300)
    )
    assert large < 1.1 * small


def create_stream(server: NodeHarness, **config) -> None:
    call_api(server, "STREAM.CREATE.s", name="s", **config)


def create_work_queue(server: NodeHarness, filters: list[str]) -> None:
    create_stream(server, subjects=["a.>"], retention="workqueue")
    for name, half in ("c", filters[::2]), ("d", filters[1::2]):
        config = {"durable_name": name, "ack_policy": "explicit", "filter_subjects": half}
        call_api(server, f"CONSUMER.CREATE.s.{name}", stream_name="s", config=config)


PATTERN_LISTS = {
    "subjects": lambda server, patterns: create_stream(server, subjects=patterns),
    "consumer filters": create_work_queue,
}


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("name", PATTERN_LISTS)
def test_cost_of_a_pattern_list_and_its_replay_is_linear(name, seed):
    def count(length):
        rng = Random(seed)
        patterns = [".".join(["a", *rng.choices("a*", k=60), str(n)]) for n in range(length)]

        def create_and_restart(server):
            PATTERN_LISTS[name](server, patterns)
            NodeHarness(server.stores).sync()

        return count_lines(create_and_restart, build_server())

    assert count(128) < 4.4 * count(32)


def test_meta_leader_checks_all_placements_once_per_change():
    servers = ClusterHarness(3)
    servers.wait(1)
    with patch.object(
        MetaLeader, "_place_streams", autospec=True, side_effect=MetaLeader._place_streams
    ) as place_streams:
        servers.create("b")
        servers.wait(1)
    assert place_streams.call_count == 1
