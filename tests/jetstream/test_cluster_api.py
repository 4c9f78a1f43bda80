"""Clustered JetStream API responses and errors, as recorded from three nats-server nodes."""

import json
from collections.abc import Mapping, Sequence

import pytest

from kvcore.jetstream.actions import Gather, RemoveServer, StepDown
from kvcore.jetstream.api.api import Scope, resolve_route
from kvcore.jetstream.api.cluster_info import (
    Follower,
    GroupInfo,
    describe_cluster,
    describe_meta_cluster,
)
from kvcore.jetstream.api.request import ServerIdentity
from kvcore.jetstream.placement import PlacementCandidate, Planner
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.outcome import StreamAssignment
from tests.support.api_harness import START, ApiHarness

NAMES = ("n1", "n2", "n3")


class View:
    """A fake three-server cluster view in which the local server, n1, leads every stream."""

    name = "kvc"

    def __init__(self, api: ApiHarness) -> None:
        self.api = api
        self.spare: tuple[PlacementCandidate, ...] = ()

    def places(self) -> Sequence[PlacementCandidate]:
        own = [PlacementCandidate(name, "kvc", (f"host:{name}",)) for name in NAMES]
        return (*own, *self.spare)

    def meta_leader(self) -> str:
        return "n1"

    def meta_info(self) -> GroupInfo:
        return GroupInfo(NAMES, "n1")

    def streams(self) -> Mapping[str, StreamAssignment]:
        return self.api.meta.streams

    def holds(self, stream: str) -> bool:
        return stream in self.streams()

    def leader_of(self, stream: str) -> str:
        return "n1"

    def group_info(self, stream: str) -> GroupInfo:
        peers = self.streams()[stream].peers
        others = (name for name in peers if name != "n1")
        followers = tuple(Follower(name, is_current=True, active=5) for name in others)
        return GroupInfo(peers, "n1", START, followers)

    def replace_peer(self, stream: str, without: str) -> tuple[str, ...]:
        return Planner().peers(
            self.streams()[stream].config,
            self.streams(),
            self,
            current_peers=self.streams()[stream].peers,
            without=(without,),
        )


@pytest.fixture
def api() -> ApiHarness:
    api = ApiHarness(ServerIdentity("n1", "ID1", "2.11.0", cluster="kvc"))
    api.view = view = View(api)
    api.cluster = view
    api.make("KV_1")
    api.make("R3", subjects=["r3.>"], num_replicas=3)
    return api


def refused(api: ApiHarness, endpoint: str, body: object = b"") -> tuple[int, int, str]:
    return api.refused(endpoint, body)


def test_cluster_info_lists_leader_and_followers():
    config = StreamConfig("S", num_replicas=3)
    assignment = StreamAssignment(7, config, 0, NAMES, NAMES)
    followers = (
        Follower("n1", is_current=True, active=264753),
        Follower("n2", is_current=False, active=0, lag=3, is_offline=True),
    )
    assert describe_cluster("kvc", assignment, GroupInfo(NAMES, "n3", START, followers)) == {
        "name": "kvc",
        "raft_group": "S-R3F-00000007",
        "leader": "n3",
        "leader_since": "2026-01-01T00:00:00Z",
        "system_account": True,
        "traffic_account": "$SYS",
        "replicas": [
            {"name": "n1", "current": True, "active": 264753, "peer": "n1"},
            {"name": "n2", "current": False, "offline": True, "active": 0, "lag": 3, "peer": "n2"},
        ],
    }
    assert "leader" not in describe_cluster("kvc", assignment, GroupInfo(NAMES, "", 0, followers))


@pytest.mark.parametrize(
    ("peers", "members", "learners", "description"),
    [
        (NAMES, NAMES, (), ""),
        (NAMES[:2], NAMES[:2], (), "2 of 3 replicas, waiting for a server"),
        (NAMES, NAMES, ("n2",), "2 of 3 replicas, copying to n2: 40 %"),
        (NAMES, NAMES[:2], (), "2 of 3 replicas, copying to n3: 0 %"),
        (("n1",), ("n1",), (), "1 of 3 replicas, waiting for a server"),
        (
            NAMES[:2],
            NAMES[:2],
            ("n2",),
            "1 of 3 replicas, copying to n2: 40 %, waiting for a server",
        ),
    ],
)
def test_cluster_info_reports_missing_replicas(peers, members, learners, description):
    assignment = StreamAssignment(7, StreamConfig("S", num_replicas=3), 0, peers, peers)
    followers = (Follower("n2", is_current=False, active=1, copied=40),)
    found = describe_cluster(
        "kvc", assignment, GroupInfo(members, "n1", START, followers, learners)
    )
    status = {
        "description": description,
        "type": "catchup" if "copying" in description else "quorum",
    }
    assert found.get("desired") == ({"name": "kvc", "status": status} if description else None)


def test_removed_voter_is_not_counted_as_replica():
    assignment = StreamAssignment(7, StreamConfig("S", num_replicas=3), 0, NAMES, NAMES)
    found = describe_cluster("kvc", assignment, GroupInfo(NAMES, "n1", START, removed=("n3",)))
    description = "2 of 3 replicas, waiting for a server"
    assert found["desired"]["status"] == {"description": description, "type": "quorum"}


def test_single_replica_cluster_info_has_only_leader():
    assignment = StreamAssignment(7, StreamConfig("S"), 0, ("n2",), ("n2",))
    assert describe_cluster("kvc", assignment, GroupInfo(("n2",), "n2")) == {
        "name": "kvc",
        "leader": "n2",
    }


def test_meta_cluster_info_reports_quorum_size():
    found = describe_meta_cluster(
        "kvc", "n1", GroupInfo(NAMES, "n1", 0, (Follower("n2", is_current=True, active=4),))
    )
    assert (found["cluster_size"], found["quorum_needed"], found["leader"]) == (3, 2, "n1")
    assert found["replicas"] == [{"name": "n2", "current": True, "active": 4, "peer": "n2"}]
    lone = describe_meta_cluster("kvc", "n1", GroupInfo(NAMES, ""))
    assert "leader" not in lone
    assert "replicas" not in lone


def test_stream_and_consumer_responses_include_cluster_info(api):
    assert api.ask("STREAM.INFO.KV_1")["cluster"] == {"name": "kvc", "leader": "n1"}
    cluster = api.ask("STREAM.INFO.R3")["cluster"]
    assert [each["name"] for each in cluster["replicas"]] == ["n2", "n3"]
    body = {"name": "X", "subjects": ["x"], "num_replicas": 2}
    made = api.ask("STREAM.CREATE.X", body)["cluster"]
    assert made["raft_group"].startswith("S-R2F-")
    assert api.durable("c", "R3")["cluster"] == cluster
    assert api.info("c", "R3")["cluster"] == cluster


@pytest.mark.parametrize("endpoint", ["STREAM.LEADER.STEPDOWN.R3", "META.LEADER.STEPDOWN"])
@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ({"placement": {"preferred": "zz"}}, (400, 10005, 'preferred server "zz" not known')),
        (
            {"placement": {"preferred": "n1"}},
            (400, 10005, 'preferred server "n1" is already leader'),
        ),
        ({"placement": {"cluster": "zz"}}, (400, 10005, "no replacement peer connected")),
        ({"placement": {"tags": ["a:b"]}}, (400, 10005, "no replacement peer connected")),
        ({"bogus": 1}, (400, 10025, 'invalid JSON: json: unknown field "bogus"')),
    ],
)
def test_rejects_step_down_to_invalid_target(api, endpoint, body, expected):
    assert api.refused(endpoint, body) == expected


@pytest.mark.parametrize(
    ("body", "to"),
    [
        (b"", ""),
        (b"{}", ""),
        (b"step down!", ""),
        ({"placement": {}}, ""),
        ({"placement": {"preferred": "n3"}}, "n3"),
        ({"placement": {"tags": ["host:n2"]}}, "n2"),
        ({"placement": {"cluster": "kvc"}}, "n2"),
    ],
)
def test_step_down_honors_placement(api, body, to):
    payload = body if isinstance(body, bytes) else json.dumps(body).encode()
    found = api.core.handle("$JS.API.STREAM.LEADER.STEPDOWN.R3", "r", payload, START)
    assert found == [StepDown("R3", to, "stream_leader_stepdown", "r")]
    found = api.core.handle("$JS.API.META.LEADER.STEPDOWN", "r", payload, START)
    assert found == [StepDown("", to, "meta_leader_stepdown", "r")]


def test_single_replica_step_down_is_no_op(api):
    assert api.ask("STREAM.LEADER.STEPDOWN.KV_1") == {
        "type": "io.nats.jetstream.api.v1.stream_leader_stepdown_response",
        "success": True,
    }
    assert refused(api, "STREAM.LEADER.STEPDOWN.NOPE")[1] == 10059


def test_consumers_leader_steps_down_with_its_stream(api):
    api.durable("c", "R3")
    found = api.core.handle("$JS.API.CONSUMER.LEADER.STEPDOWN.R3.c", "r", b"", START)
    assert found == [StepDown("R3", "", "consumer_leader_stepdown", "r")]
    assert refused(api, "CONSUMER.LEADER.STEPDOWN.R3.nope")[1] == 10014
    assert refused(api, "CONSUMER.LEADER.STEPDOWN.NOPE.nope")[1] == 10059


@pytest.mark.parametrize(
    ("endpoint", "body", "expected"),
    [
        ("STREAM.PEER.REMOVE.R3", {"peer": "n2"}, (503, 10075, "peer remap failed")),
        ("STREAM.PEER.REMOVE.R3", {"peer": "zz"}, (400, 10040, "peer not a member")),
        ("STREAM.PEER.REMOVE.KV_1", {"peer": "n3"}, (400, 10040, "peer not a member")),
        ("STREAM.PEER.REMOVE.R3", b"", (400, 10003, "bad request")),
        ("STREAM.PEER.REMOVE.R3", {}, (400, 10003, "bad request")),
        ("STREAM.PEER.REMOVE.NOPE", {"peer": "n1"}, (404, 10059, "stream not found")),
        (
            "STREAM.PEER.REMOVE.R3",
            {"bogus": 1},
            (400, 10025, 'invalid JSON: json: unknown field "bogus"'),
        ),
        ("SERVER.REMOVE", {"peer": "zz"}, (400, 10044, "server is not a member of the cluster")),
        ("SERVER.REMOVE", b"", (400, 10003, "bad request")),
        ("SERVER.REMOVE", {}, (400, 10003, "bad request")),
    ],
)
def test_rejects_invalid_peer_or_server_removal(api, endpoint, body, expected):
    assert api.refused(endpoint, body) == expected


def test_removed_peer_is_replaced_by_spare_server(api):
    api.view.spare = (PlacementCandidate("n4", "kvc"),)
    answer = api.ask("STREAM.PEER.REMOVE.R3", {"peer": "n2"})
    assert answer == {
        "type": "io.nats.jetstream.api.v1.stream_remove_peer_response",
        "success": True,
    }
    assert sorted(api.meta.streams["R3"].peers) == ["n1", "n3", "n4"]


@pytest.mark.parametrize("field", ["peer", "peer_id"])
def test_server_is_removed_by_its_name(api, field):
    body = json.dumps({field: "n3"}).encode()
    found = api.core.handle("$JS.API.SERVER.REMOVE", "r", body, START)
    assert found == [RemoveServer("n3", "meta_server_remove", "r")]


def test_stream_list_reports_missing_streams(api):
    (gather,) = api.core.handle("$JS.API.STREAM.LIST", "r", b"", START)
    assert isinstance(gather, Gather)
    assert gather.names == ("KV_1", "R3")
    listed = api.core.list_streams(("KV_1",), START)
    answer = json.loads(api.core.build_gathered_response(gather, listed, ()))
    assert [each["config"]["name"] for each in answer["streams"]] == ["KV_1"]
    assert (answer["missing"], answer["total"], answer["limit"]) == (["R3"], 2, 256)
    whole = json.loads(
        api.core.build_gathered_response(gather, api.core.list_streams(gather.names, START), ())
    )
    assert "missing" not in whole
    assert api.ask("STREAM.NAMES")["streams"] == ["KV_1", "R3"]


def test_account_usage_is_summed_across_servers(api):
    api.put("k", name="KV_1")
    (gather,) = api.core.handle("$JS.API.INFO", "r", b"", START)
    assert isinstance(gather, Gather)
    own = api.core.usage()
    other = {**dict.fromkeys(own, 0), "storage": 1000, "consumers": 2}
    answer = json.loads(api.core.build_gathered_response(gather, {}, (own, other)))
    assert answer["storage"] == own["storage"] + 1000 > 1000
    assert (answer["streams"], answer["consumers"]) == (2, 2)


def test_standalone_server_rejects_cluster_requests():
    api = ApiHarness()
    api.make("S", subjects=["s"])
    for endpoint in ("STREAM.LEADER.STEPDOWN.S", "STREAM.PEER.REMOVE.S"):
        assert api.refused(endpoint) == (503, 10010, "JetStream clustering support required")
    assert "$JS.API.META.LEADER.STEPDOWN" not in api.core.subscriptions()
    assert api.core.stream_subscriptions("S") == []


def test_stream_leader_subscribes_to_stream_endpoints(api):
    subjects = api.core.stream_subscriptions("KV_1")
    assert "$JS.API.STREAM.INFO.KV_1" in subjects
    assert "$JS.API.CONSUMER.CREATE.KV_1.>" in subjects
    assert "$JS.API.STREAM.CREATE.KV_1" not in subjects


@pytest.mark.parametrize(
    ("subject", "scope", "stream", "waits"),
    [
        ("$JS.API.INFO", Scope.META, "", False),
        ("$JS.API.STREAM.CREATE.S", Scope.META, "S", False),
        ("$JS.API.STREAM.INFO.S", Scope.STREAM, "S", True),
        ("$JS.API.CONSUMER.CREATE.S.c.$KV.b.>", Scope.STREAM, "S", False),
        ("$JS.API.CONSUMER.INFO.S.c", Scope.STREAM, "S", True),
        ("$JS.API.SERVER.REMOVE", Scope.CLUSTER, "", False),
    ],
)
def test_subject_determines_which_leader_responds(subject, scope, stream, waits):
    found = resolve_route(subject)
    assert found is not None
    assert (found.scope, found.stream, found.waits_for_leader) == (scope, stream, waits)
    assert resolve_route("$JS.API.STREAM.NOSUCH.x") is None


def test_replicas_of_a_consumer_are_at_most_those_of_its_stream(api):
    config = {"durable_name": "c", "ack_policy": "explicit", "num_replicas": 5}
    body = {"stream_name": "R3", "config": config}
    assert api.refused("CONSUMER.CREATE.R3.c", body)[1] == 10126
