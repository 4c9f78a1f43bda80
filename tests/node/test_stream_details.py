"""Deleted sequences, placement and metadata in STREAM.INFO."""

from kvcore import limits
from tests.support.node_harness import NodeHarness, bucket_config


def create_bucket(server, **config):
    return server.request("$JS.API.STREAM.CREATE.KV_b", bucket_config(**config))


def put(server, *keys):
    for key in keys:
        server.publish(f"$KV.b.{key}", b"v")
    server.sync()
    server.take_output()


def state(server, name="KV_b"):
    return server.request(f"$JS.API.STREAM.INFO.{name}", {"deleted_details": True})["state"]


def test_lists_interior_and_trailing_deletes(server):
    create_bucket(server, max_msgs_per_subject=9)
    put(server, *"abcdef")
    for seq in (3, 6):
        server.request("$JS.API.STREAM.MSG.DELETE.KV_b", {"seq": seq})
    stream_state = state(server)
    assert (stream_state["deleted"], stream_state["num_deleted"]) == ([3, 6], 2)


def test_deleted_list_is_capped_but_count_is_exact(server, monkeypatch):
    monkeypatch.setattr(limits, "MAX_DELETED_DETAILS", 4)
    create_bucket(server)
    put(server, "first", *["k"] * 10)
    stream_state = state(server)
    assert (stream_state["deleted"], stream_state["num_deleted"]) == ([2, 3, 4, 5], 9)


def test_huge_gap_is_handled_without_scanning(server):
    create_bucket(server)
    put(server, "a")
    server.request(
        "$JS.API.STREAM.CREATE.M", {"name": "M", "mirror": {"name": "KV_b"}, "storage": "memory"}
    )
    server.sync()
    far = 10**15
    server.request("$JS.API.STREAM.PURGE.KV_b", {"seq": far})
    put(server, "z")
    stream_state = state(server, "M")
    assert (stream_state["messages"], stream_state["first_seq"], stream_state["last_seq"]) == (
        2,
        1,
        far,
    )
    assert stream_state["num_deleted"] == far - 2
    assert stream_state["deleted"] == list(range(2, 2 + limits.MAX_DELETED_DETAILS))
    server.request("$JS.API.STREAM.MSG.DELETE.M", {"seq": 1})
    assert state(server, "M")["first_seq"] == far


def test_standalone_server_stores_and_updates_placement(server):
    wanted = {"cluster": "x", "tags": ["ssd", "eu"]}
    assert create_bucket(server, placement=wanted)["config"]["placement"] == wanted
    assert (
        "placement" not in server.request("$JS.API.STREAM.UPDATE.KV_b", bucket_config())["config"]
    )
    other = server.request("$JS.API.STREAM.UPDATE.KV_b", bucket_config(placement={"tags": ["ssd"]}))
    assert other["config"]["placement"] == {"tags": ["ssd"]}


def test_rejects_preferred_server_in_placement(server):
    error = create_bucket(server, placement={"preferred": "n1"})["error"]
    assert (error["code"], error["err_code"]) == (500, 10052)
    assert error["description"] == "preferred server not permitted in placement"


def test_metadata_and_compression_survive_restart(server):
    metadata = {"team": "a", "": "empty name", "long": "x" * 1000}
    config = create_bucket(server, metadata=metadata, compression="s2")["config"]
    assert {key: config["metadata"][key] for key in metadata} == metadata
    assert config["compression"] == "s2"
    again = NodeHarness(server.stores)
    again.sync()
    again.client()
    assert again.request("$JS.API.STREAM.INFO.KV_b")["config"] == config
