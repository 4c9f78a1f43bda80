"""The meta state machine: stream names, subjects, quotas and replica placement."""

import json
from random import Random

import pytest

from kvcore.jetstream import subject_owners
from kvcore.jetstream.commands import (
    AssignPeers,
    CreateStream,
    DeleteStream,
    MetaCommand,
    UpdateStream,
)
from kvcore.jetstream.meta import Meta, Quota
from kvcore.jetstream.placement import PlacementCandidate, PlacementView, place_replicas
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.outcome import (
    CommandRejected,
    MetaOutcome,
    StreamCreated,
    StreamDeleted,
    StreamMoved,
    StreamUpdated,
)
from kvcore.nats.subject import any_overlap
from kvcore.storage import keys
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.overlay import Overlay


class MetaRig:
    def __init__(self, quota: Quota | None = None) -> None:
        self.records = Overlay(MemoryStorage())
        self.meta = Meta(self.records, quota)
        self.view: PlacementView | None = None
        self.index = 0

    def apply(self, command: MetaCommand) -> MetaOutcome:
        self.index += 1
        outcome = self.meta.apply(self.meta.prepare_proposal(command, self.view), self.index)
        self.meta.save(self.index)
        return outcome

    def create(self, name: str, **fields: object):
        body = json.dumps({"name": name, "subjects": [f"{name}.>"], **fields}).encode()
        return self.apply(CreateStream(body, "inbox", 100 + self.index)).result

    def update(self, name: str, **fields: object):
        body = json.dumps({"name": name, "subjects": [f"{name}.>"], **fields}).encode()
        return self.apply(UpdateStream(body, "inbox", 100 + self.index)).result

    def delete(self, name: str):
        return self.apply(DeleteStream(name, "inbox", 0)).result


def error_code(result: object) -> int:
    assert isinstance(result, CommandRejected)
    return result.error.err_code


def test_stream_gets_a_group_of_its_own():
    rig = MetaRig()
    first, second = rig.create("A"), rig.create("B")
    assert isinstance(first, StreamCreated)
    assert isinstance(second, StreamCreated)
    assert first.assignment.created == 100
    assert len({keys.META_GID, first.assignment.gid, second.assignment.gid}) == 3


def test_overlap_check_agrees_with_comparing_all_streams():
    rig, random = MetaRig(), Random(1)
    patterns = ["a", "a.b", "a.b.c", "a.b.>", "a.c.*", "a.*", "a.>", "*.c.d", "b.c.d", "b.b", "*"]
    for step in range(400):
        name, subjects = random.choice("ABCD"), [random.choice(patterns), f"x.{step % 7}"]
        streams = rig.meta.streams
        taken = [each for key in streams if key != name for each in streams[key].config.subjects]
        apply = rig.update if name in streams else rig.create
        result = apply(name, subjects=subjects, no_ack=True)
        assert isinstance(result, CommandRejected) == any_overlap(subjects, taken)
        rig.delete(random.choice("ABCDEFGH"))
        if step % 50 == 20:
            rig.meta.restore()
        elif step % 50 == 40:
            rig.records.delete_range(*keys.consumers(keys.META_GID))
            rig.meta.wipe()
            rig.delete("Z")


def test_overlap_check_skips_other_buckets(monkeypatch):
    rig, compared = MetaRig(), []
    monkeypatch.setattr(subject_owners, "any_overlap", lambda _, taken: compared.extend(taken))
    for name in "ABC":
        rig.create(name, subjects=[f"$KV.{name}.>"])
    rig.update("A", subjects=["$KV.B.x"])
    assert compared == ["$KV.B.>"]


def test_group_id_is_never_used_twice():
    rig = MetaRig()
    first = rig.create("A").assignment.gid
    rig.delete("A")
    assert rig.create("A").assignment.gid > first


def test_creating_the_same_stream_again_is_no_error():
    rig = MetaRig()
    first = rig.create("A")
    again = rig.create("A", max_msgs=-1, metadata={"_nats.ver": "9"})
    assert again == StreamCreated(first.assignment, existed=True)


def test_another_configuration_under_the_same_name_is_rejected():
    rig = MetaRig()
    rig.create("A")
    assert error_code(rig.create("A", max_msgs=5)) == 10058


def test_subjects_belong_to_one_stream():
    rig = MetaRig()
    rig.create("A")
    assert error_code(rig.create("B", subjects=["A.x"])) == 10065
    rig.create("B")
    assert error_code(rig.update("B", subjects=["B.>", "A.x"])) == 10065


def test_update_of_an_unknown_stream_is_rejected():
    assert error_code(MetaRig().update("A")) == 10059


def test_update_keeps_group_id_and_creation_time():
    rig = MetaRig()
    first = rig.create("A").assignment
    result = rig.update("A", max_msgs=7)
    assert isinstance(result, StreamUpdated)
    assert (result.assignment.gid, result.assignment.created) == (first.gid, first.created)
    assert rig.meta.streams["A"].config.max_msgs == 7


def test_rejects_creating_sealed_stream():
    assert error_code(MetaRig().create("A", sealed=True)) == 10052


def test_rejects_path_as_stream_name():
    assert error_code(MetaRig().create("../a")) == 10128


def test_delete_forgets_the_stream():
    rig = MetaRig()
    assignment = rig.create("A").assignment
    assert rig.delete("A") == StreamDeleted(assignment)
    assert rig.meta.streams == {}
    assert error_code(rig.delete("A")) == 10059


@pytest.mark.parametrize(
    "fields",
    [
        {"mirror": {"name": "Z", "external": {"api": "$JS.d.API"}}, "subjects": []},
        {"sources": [{"name": "Z", "external": {"api": "$JS.d.API"}}]},
        {"sources": [{"name": "Z", "consumer": {"name": "c"}}]},
        {"allow_msg_counter": True},
        {"allow_atomic": True},
        {"allow_msg_schedules": True},
        {"allow_batched": True},
        {"persist_mode": "async"},
    ],
)
def test_rejects_unsupported_features(fields):
    result = MetaRig().create("A", **fields)
    assert isinstance(result, CommandRejected)
    assert result.error.description.endswith("is not supported by this server yet")


def test_replicas_need_a_cluster():
    assert error_code(MetaRig().create("A", num_replicas=3)) == 10074


def test_server_bounds_reserved_bytes():
    rig = MetaRig(Quota(file_bytes=100, memory_bytes=10))
    rig.create("A", max_bytes=60)
    assert error_code(rig.create("B", max_bytes=41)) == 10047
    assert error_code(rig.create("B", max_bytes=11, storage="memory")) == 10028
    rig.create("B", max_bytes=40)
    assert isinstance(rig.update("A", max_bytes=60), StreamUpdated)


def test_smaller_quota_does_not_affect_log_replay():
    """A restart replays the log tail, possibly with different server limits."""
    rig = MetaRig(Quota(file_bytes=100))
    body = json.dumps({"name": "A", "subjects": ["a"], "max_bytes": 90}).encode()
    command = rig.meta.prepare_proposal(CreateStream(body, "", 1))
    replayed = Meta(Overlay(MemoryStorage()), Quota(file_bytes=10)).apply(command, 1)
    assert isinstance(replayed.result, StreamCreated)


def test_streams_survive_a_restart():
    rig = MetaRig()
    rig.create("A", max_age=10**9, metadata={"k": "v"})
    rig.create("B")
    rig.update("B", max_msgs=3)
    rig.create("C")
    rig.delete("C")
    again = Meta(rig.records)
    assert again.streams == rig.meta.streams
    assert keys.applied_index(rig.records.get(keys.state(keys.META_GID))) == 5


# In a cluster.


class ClusterRig(MetaRig):
    """The meta leader of servers n1 to n5; `away` are offline."""

    def __init__(self, size: int = 5) -> None:
        super().__init__()
        self.away: tuple[str, ...] = ()
        self.leaders: dict[str, str] = {}
        self.size = size
        self.view = self

    def leader_of(self, stream: str) -> str:
        return self.leaders.get(stream, "")

    def places(self) -> list[PlacementCandidate]:
        names = [f"n{error_code}" for error_code in range(1, self.size + 1)]
        return [
            PlacementCandidate(name, "c", (f"host:{name}",), name not in self.away)
            for name in names
        ]

    def peers(self, name: str) -> list[str]:
        return sorted(self.meta.streams[name].peers)


def test_replicas_are_placed_on_least_loaded_servers():
    rig = ClusterRig(3)
    for name in "ABCDEF":
        rig.create(name)
    assert [rig.peers(name) for name in "ABCDEF"] == [["n1"], ["n2"], ["n3"]] * 2
    rig.delete("E")
    rig.create("G")
    assert rig.peers("G") == ["n2"]


def test_placement_ranks_disk_level_after_silent_and_joining_but_before_replica_count():
    places = [
        PlacementCandidate("silent", is_silent=True),
        PlacementCandidate("joining", is_joining=True),
        PlacementCandidate("full", disk_rank=2),
        PlacementCandidate("nearly full", disk_rank=1),
        PlacementCandidate("busy", replica_count=9),
    ]
    chosen = place_replicas(StreamConfig(name="A", num_replicas=5), places)
    assert chosen == ("busy", "nearly full", "full", "joining", "silent")
    chosen = place_replicas(StreamConfig(name="A", num_replicas=5, storage="memory"), places)
    assert chosen == ("nearly full", "busy", "full", "joining", "silent")


def test_placement_accounts_for_concurrent_creates():
    rig = ClusterRig(3)
    made = []
    for name in "ABC":
        body = json.dumps({"name": name, "subjects": [f"{name}.>"]}).encode()
        made.append(rig.meta.prepare_proposal(CreateStream(body, f"inbox.{name}", 1), rig))
    for index, command in enumerate(made, 1):
        rig.meta.apply(command, index)
    assert [rig.peers(name) for name in "ABC"] == [["n1"], ["n2"], ["n3"]]


@pytest.mark.parametrize("replicas", [1, 2, 3, 4, 5])
def test_one_to_five_replicas_are_placed_on_as_many_servers(replicas):
    rig = ClusterRig()
    rig.create("A", num_replicas=replicas)
    assert len(rig.peers("A")) == replicas
    assert rig.meta.streams["A"].founders == tuple(rig.peers("A"))


def test_more_replicas_than_servers_online_are_rejected():
    rig = ClusterRig(3)
    assert error_code(rig.create("A", num_replicas=4)) == 10005
    rig.away = ("n2",)
    refused = rig.create("B", num_replicas=3)
    assert isinstance(refused, CommandRejected)
    assert refused.error.description == "no suitable peers for placement"
    assert error_code(rig.create("C", num_replicas=6)) == 10052
    assert error_code(rig.create("D", num_replicas=-1)) == 10133


def test_config_errors_precede_placement_errors():
    rig = ClusterRig(3)
    rig.create("A")
    assert error_code(rig.create("A", num_replicas=4)) == 10058
    assert error_code(rig.create("B", subjects=["A.x"], num_replicas=4)) == 10065


def test_tags_choose_servers_and_a_missing_one_is_named():
    rig = ClusterRig(3)
    rig.create("A", placement={"tags": ["HOST:n2"]})
    assert rig.peers("A") == ["n2"]
    refused = rig.create("B", placement={"tags": ["x:y"]})
    assert refused.error.description == (
        "no suitable peers for placement, tags not matched ['x:y']"
    )
    assert error_code(rig.create("C", placement={"cluster": "other"})) == 10005


def test_scale_up_keeps_existing_replicas():
    rig = ClusterRig()
    rig.create("A", placement={"tags": ["host:n4"]})
    assert rig.peers("A") == ["n4"]
    rig.update("A", num_replicas=3)
    assert rig.peers("A") == ["n1", "n2", "n4"]
    assert rig.meta.streams["A"].founders == ("n4",)
    assert sorted(rig.meta.streams["A"].joiners) == ["n1", "n2"]
    rig.update("A", num_replicas=5)
    assert rig.peers("A") == ["n1", "n2", "n3", "n4", "n5"]


def test_scale_down_drops_offline_replicas_and_keeps_leader():
    rig = ClusterRig(3)
    rig.create("A", num_replicas=3)
    rig.leaders["A"], rig.away = "n3", ("n1",)
    rig.update("A", num_replicas=2)
    assert rig.peers("A") == ["n2", "n3"]
    rig.update("A", num_replicas=1)
    assert rig.peers("A") == ["n3"]


def test_readded_replica_is_not_initial_member():
    """It has lost its Raft state, so it must not vote before it has caught up."""
    rig = ClusterRig(3)
    rig.create("A", num_replicas=3)
    assert rig.meta.streams["A"].is_founder("n3")
    rig.update("A", num_replicas=1)
    rig.update("A", num_replicas=3)
    assignment = rig.meta.streams["A"]
    assert [name for name in ("n1", "n2", "n3") if assignment.is_founder(name)] == ["n1"]


def test_placement_survives_restart():
    rig = ClusterRig(3)
    rig.create("A", num_replicas=2)
    rig.update("A", num_replicas=3)
    assert Meta(rig.records).streams == rig.meta.streams


def test_peer_reassignment_requires_matching_group_id():
    rig = ClusterRig()
    gid = rig.create("A", num_replicas=3).assignment.gid
    moved = rig.apply(AssignPeers("A", gid, ("n1", "n2", "n5"), "", 9)).result
    assert isinstance(moved, StreamMoved)
    assert moved.before.peers == ("n1", "n2", "n3")
    assert (rig.peers("A"), moved.assignment.joiners) == (["n1", "n2", "n5"], ("n5",))
    assert error_code(rig.apply(AssignPeers("A", gid + 1, ("n1",), "", 9)).result) == 10059
    recreated = rig.apply(AssignPeers("A", gid, ("n4", "n2", "n1"), "", 9, recreate=True)).result
    assert isinstance(recreated, StreamMoved)
    assert recreated.assignment.gid > gid
    assert (recreated.assignment.founders, recreated.assignment.joiners) == (("n1", "n2", "n4"), ())


def test_standalone_stream_has_no_peers():
    rig = MetaRig()
    assignment = rig.create("A").assignment
    assert (assignment.peers, assignment.founders) == ((), ())
    assert b"\n" not in rig.records.get(keys.consumer(keys.META_GID, "A"))
    assert error_code(rig.update("A", num_replicas=3)) == 10074


def test_standalone_stream_converts_to_clustered():
    alone = MetaRig()
    gid = alone.create("A").assignment.gid
    rig = ClusterRig(3)
    rig.records, rig.index = alone.records, alone.index
    rig.meta = Meta(alone.records)
    rig.apply(AssignPeers("A", gid, ("n2",), "", 9))
    rig.update("A", num_replicas=3)
    assignment = rig.meta.streams["A"]
    assert (assignment.founders, assignment.joiners) == (("n2",), ("n1", "n3"))
