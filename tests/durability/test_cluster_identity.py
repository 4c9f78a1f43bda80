"""Bootstrap, store identity and start-up diagnosis, on real server processes."""

import re
import shutil
from base64 import b64decode
from contextlib import ExitStack

import pytest

from kvcore.storage.marker import MARKER
from tests.support.bucket_requests import bucket, put, request_until_ok, wait_for_replicas
from tests.support.real_cluster import ConfiguredCluster
from tests.support.servers import ServerFailedError
from tests.support.stores import read_files

pytestmark = pytest.mark.slow


@pytest.fixture
def make_cluster(tmp_path):
    with ExitStack() as stack:

        def create(name):
            (tmp_path / name).mkdir()
            servers = ConfiguredCluster("kvcore", tmp_path / name, 3)
            stack.callback(servers.end)
            return servers

        yield create


@pytest.fixture
def servers(make_cluster):
    return make_cluster("main")


def route_to(servers, name, host="127.0.0.1"):
    port = re.search(r'listen: ".*:(\d+)"', servers.configs[name])[1]
    return f'"nats://{host}:{port}"'


def set_routes(servers, *routes):
    for name, config in servers.configs.items():
        servers.configs[name] = re.sub(r"routes: .*", f"routes: [{', '.join(routes)}]", config)


def remove_cluster_settings(servers, name):
    servers.configs[name] = re.sub(r"(?s)cluster \{.*", "", servers.configs[name])


def start_with_value(servers, value, order=("n1", "n2", "n3")):
    servers.start(*order)
    request_until_ok(servers, "n1", "STREAM.CREATE.KV_b", bucket(3))
    put(servers, "n1", "k", value)
    wait_for_replicas(servers, "n1", 2)


def get(servers, name, bucket_name="b"):
    request = {"last_by_subj": f"$KV.{bucket_name}.k"}
    return b64decode(
        request_until_ok(servers, name, f"STREAM.MSG.GET.KV_{bucket_name}", request)["message"][
            "data"
        ]
    )


def swap_stores(one, other):
    spare = one.rename(one.with_name("spare"))
    other.rename(one)
    spare.rename(other)


def test_seed_with_empty_store_accepts_no_write_and_rejoins(servers):
    set_routes(servers, route_to(servers, "n1"))
    start_with_value(servers, b"old")
    servers.stop(*servers.names)
    shutil.rmtree(servers.directory / "n1")
    servers.start("n1")
    servers.running["n1"].wait_for("waits for 1 more server.*has never run, set --cluster_size 1")
    assert servers.ask("n1", "STREAM.CREATE.KV_b", bucket(1))["error"]["err_code"] == 10008
    assert servers.ask("n1", "$KV.b.k", b"new", prefix="") == {"status": "NATS/1.0 503"}
    servers.start("n2", "n3")
    wait_for_replicas(servers, "n1", 2)
    assert [get(servers, name) for name in servers.names] == [b"old"] * 3


@pytest.mark.parametrize("seeds", [("n3",), ("n2", "n3"), ("n1", "n2", "n3")], ids="-".join)
def test_routes_by_host_name_form_one_cluster(servers, seeds):
    # Like a host name, "127.1" is recognizable as the server's own address only by dialing it.
    set_routes(servers, *(route_to(servers, name, "127.1") for name in seeds))
    start_with_value(servers, b"v", order=("n2", "n1", "n3"))
    assert [get(servers, name) for name in servers.names] == [b"v"] * 3


def test_explicit_cluster_of_one_accepts_writes(servers):
    servers.flags = ("--cluster_size", "1")
    servers.start("n1")
    request_until_ok(servers, "n1", "STREAM.CREATE.KV_b", bucket(1))
    assert put(servers, "n1", "k", b"v") == 1


def test_swapped_stores_are_rejected_and_left_untouched(servers):
    start_with_value(servers, b"v")
    buckets = [f"single{number}" for number in range(6)]
    for name in buckets:
        config = bucket(1) | {"name": f"KV_{name}", "subjects": [f"$KV.{name}.>"]}
        request_until_ok(servers, "n1", f"STREAM.CREATE.KV_{name}", config)
        assert servers.ask("n1", f"$KV.{name}.k", b"v", prefix="")["seq"] == 1
    servers.kill(*servers.names)
    swap_stores(servers.directory / "n1", servers.directory / "n2")
    before = read_files(servers.directory)
    for name, owner in (("n1", "n2"), ("n2", "n1")):
        with pytest.raises(ServerFailedError, match=f"belongs to member {owner} .* is {name}"):
            servers.start(name)
    assert read_files(servers.directory) == before
    swap_stores(servers.directory / "n1", servers.directory / "n2")
    servers.start(*servers.names)
    assert [get(servers, "n1", name) for name in buckets] == [b"v"] * 6


def test_two_clusters_with_the_same_server_names_stay_apart(servers, make_cluster):
    others = make_cluster("other")
    start_with_value(servers, b"ours")
    start_with_value(others, b"theirs")
    servers.stop("n2")
    others.stop("n2")
    set_routes(
        others, *(route_to(each, name) for each in (servers, others) for name in ("n1", "n3"))
    )
    others.start("n2")
    for name in ("n1", "n3"):
        servers.running[name].wait_for("server n2, .*belongs to cluster")
        others.running["n2"].wait_for(f"server {name}, .*belongs to cluster")
    servers.start("n2")  # the other cluster's n2 must not have taken its place
    wait_for_replicas(servers, "n2", 2)
    assert [get(servers, name) for name in servers.names] == [b"ours"] * 3
    assert [get(others, name) for name in others.names] == [b"theirs"] * 3
    assert servers.report("n1", "healthz") == {"status": "ok"}
    assert list(servers.report("n1", "jsz")["rejected_servers"]) == ["n2"]


def test_majority_reconnects_through_a_seed_of_another_cluster(servers):
    set_routes(servers, route_to(servers, "n1"))
    start_with_value(servers, b"old")
    servers.stop(*servers.names)
    shutil.rmtree(servers.directory / "n1")
    servers.flags = ("--cluster_size", "1")
    servers.start("n1")
    request_until_ok(servers, "n1", "STREAM.CREATE.KV_b", bucket(1))
    servers.flags = ()
    servers.start("n2", "n3")
    assert get(servers, "n2") == b"old"


def test_last_store_among_empty_ones_explains_recovery(servers):
    start_with_value(servers, b"v")
    servers.stop(*servers.names)
    for name in ("n2", "n3"):
        shutil.rmtree(servers.directory / name)
    servers.start(*servers.names)
    servers.running["n1"].wait_for(r"waits for n2 \(empty store\), n3 \(empty store\)")
    servers.running["n1"].wait_for("run: kvcore recover .*n1 --name n1")
    servers.running["n2"].wait_for("waits for a leader in the cluster of n1.*kvcore recover")


def test_member_without_cluster_settings_explains_recovery(servers):
    start_with_value(servers, b"v")
    servers.stop(*servers.names)
    remove_cluster_settings(servers, "n1")
    servers.flags = ("-n", "renamed")
    servers.start("n1")
    servers.running["n1"].wait_for("waits for n2, n3.*--cluster and --routes")
    servers.running["n1"].wait_for("run: kvcore recover .*n1 --name n1")


def test_rocksdb_data_without_its_metadata_is_rejected(servers):
    remove_cluster_settings(servers, "n1")
    servers.flags = ("--engine", "rocksdb")
    servers.start("n1")
    request_until_ok(servers, "n1", "STREAM.CREATE.KV_b", bucket(1))
    put(servers, "n1", "k", b"v")
    servers.stop("n1")
    store = servers.directory / "n1"
    logs = {path: path.read_bytes() for path in (*store.glob("log.*"), store / MARKER)}
    for path in logs:
        path.unlink()
    with pytest.raises(ServerFailedError, match="rocksdb engine holds stream data"):
        servers.start("n1")
    for path, content in logs.items():
        path.write_bytes(content)
    servers.start("n1")
    assert get(servers, "n1") == b"v"
