"""Mirrors and sources on a single server."""

import base64
from random import Random

import pytest

from kvcore.jetstream.stream import sources
from kvcore.node.io import ClientData, Synced, TimerFired
from kvcore.sim.hosts.disk import SimulatedDisk
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.memory import MemoryStorage
from tests.support.node_harness import NodeHarness


class Server(NodeHarness):
    """A harness that runs the server until it is idle after each request."""

    def __init__(self, **more):
        super().__init__(**more)
        self.sync()
        self.client()

    def settle(self):
        """Run until no work is due. Fail if the server never becomes idle."""
        for _ in range(400):
            self.sync()
            at = self.node.deadline()
            if at is None or at > self.now:
                return
            self.iterate(TimerFired())
        raise AssertionError("the server never becomes idle")

    def make(self, name, **config):
        return self.ask(f"STREAM.CREATE.{name}", {"name": name, **config})

    def update(self, name, **config):
        return self.ask(f"STREAM.UPDATE.{name}", {"name": name, **config})

    def ask(self, endpoint, body=None):
        answer = self.request(f"$JS.API.{endpoint}", body)
        self.settle()
        return answer

    def put(self, subject, payload=b"v", headers=""):
        if headers:
            block = f"NATS/1.0\r\n{headers}\r\n\r\n".encode()
            sizes = f"{len(block)} {len(block) + len(payload)}"
            line = f"HPUB {subject} _I.ack {sizes}\r\n".encode() + block
        else:
            line = f"PUB {subject} _I.ack {len(payload)}\r\n".encode()
        self.iterate(ClientData(1, line + payload + b"\r\n"))
        self.settle()

    def subjects_by_seq(self, name):
        """Map each sequence in the stream to its subject."""
        stream = self.node.streams[name]
        return {seq: stream.messages.subject_of(seq) for seq in stream.messages.sequences()}

    def info(self, name):
        return self.ask(f"STREAM.INFO.{name}")

    def headers(self, name, seq):
        found = self.ask(f"STREAM.MSG.GET.{name}", {"seq": seq})["message"]
        return base64.b64decode(found.get("hdrs", "")).decode()


@pytest.fixture
def server():
    server = Server()
    server.make("O", subjects=["o.>"], allow_msg_ttl=True, allow_rollup_hdrs=True)
    return server


def test_mirror_has_the_origins_sequences_subjects_and_times(server):
    server.put("o.a"), server.put("o.b"), server.put("o.a")
    server.ask("STREAM.MSG.DELETE.O", {"seq": 2})
    server.make("M", mirror={"name": "O"})
    server.put("o.c")
    assert server.subjects_by_seq("M") == {1: "o.a", 3: "o.a", 4: "o.c"}
    streams = server.node.streams
    assert [streams["M"].messages.get(seq) for seq in (1, 3, 4)] == [
        streams["O"].messages.get(seq) for seq in (1, 3, 4)
    ]


def test_mirror_keeps_what_its_origin_deletes(server):
    server.make("M", mirror={"name": "O"})
    server.put("o.a"), server.put("o.b")
    server.ask("STREAM.PURGE.O", {})
    assert server.subjects_by_seq("O") == {}
    assert server.subjects_by_seq("M") == {1: "o.a", 2: "o.b"}


def test_publish_to_mirror_has_no_responders(server):
    server.make("M", mirror={"name": "O"})
    server.take_output()
    server.put("M")
    assert b"503" in server.take_output()


def test_mirror_reports_missing_origin_until_it_exists(server):
    response = server.make("M", mirror={"name": "LATE"})
    assert response["mirror"] == {"name": "LATE", "lag": 0, "active": -1}
    status = server.info("M")["mirror"]
    assert (status["active"], status["error"]["err_code"]) == (-1, 10059)
    server.make("LATE", subjects=["late"])
    server.put("late")
    assert server.subjects_by_seq("M") == {1: "late"}
    status = server.info("M")["mirror"]
    assert status["active"] > 0
    assert "error" not in status


def test_info_and_list_show_mirrors_and_sources(server):
    server.make("M", mirror={"name": "O"}, max_msgs=1, discard="new")
    server.make("S", sources=[{"name": "O", "filter_subject": "o.a"}])
    server.put("o.a"), server.put("o.b"), server.put("o.c")
    assert server.info("M")["mirror"] | {"active": 0} == {"name": "O", "lag": 2, "active": 0}
    (status,) = server.info("S")["sources"]
    shown = {"name": "O", "lag": 0, "active": 0, "seq": 1, "filter_subject": "o.a"}
    assert status | {"active": 0} == shown
    listed = server.ask("STREAM.LIST", {})["streams"]
    assert [("mirror" in one, "sources" in one) for one in listed] == [
        (True, False),
        (False, False),
        (False, True),
    ]


def test_source_assigns_new_sequences_and_adds_source_header(server):
    server.make("P", subjects=["p.>"])
    server.put("o.a"), server.put("p.a")
    server.make("S", subjects=["s"], sources=[{"name": "O"}, {"name": "P"}])
    server.put("s"), server.put("o.b")
    assert sorted(server.subjects_by_seq("S").values()) == ["o.a", "o.b", "p.a", "s"]
    assert list(server.subjects_by_seq("S")) == [1, 2, 3, 4]
    assert "\r\nNats-Stream-Source: O 2 > > o.b " in server.headers("S", 4)


def test_source_filters_and_renames(server):
    pairs = [{"src": "o.a.*", "dest": "x.{{wildcard(1)}}"}, {"src": "o.b", "dest": ""}]
    server.make("S", sources=[{"name": "O", "subject_transforms": pairs}])
    server.put("o.a.1"), server.put("o.b"), server.put("o.c")
    assert server.subjects_by_seq("S") == {1: "x.1", 2: "o.b"}
    assert "Nats-Stream-Source: O 1 o.a.*\fo.b x.{{wildcard(1)}}\f> o.a.1 " in server.headers(
        "S", 1
    )


def test_stream_with_two_sources_of_one_origin_can_be_updated_and_deleted(server):
    server.make("twice", subjects=["twice.*"])
    both = [{"name": "twice", "filter_subject": f"twice.{key}"} for key in "ab"]
    server.make("S", sources=both)
    assert "error" not in server.update("S", sources=both, max_msgs=5)
    server.put("twice.b")
    assert server.subjects_by_seq("S") == {1: "twice.b"}
    assert server.ask("STREAM.DELETE.S")["success"]


def test_copy_strips_expected_headers_and_replaces_source_header(server):
    server.make("M", mirror={"name": "O"})
    server.make("S", sources=[{"name": "O"}])
    server.make("SS", sources=[{"name": "S"}])
    server.put("o.a", headers="Nats-Expected-Last-Sequence: 0\r\nX: 1")
    assert server.headers("M", 1) == "NATS/1.0\r\nX: 1\r\n\r\n"
    assert server.headers("SS", 1).count("Nats-Stream-Source") == 1
    assert "Nats-Stream-Source: S 1 > > o.a " in server.headers("SS", 1)


def test_copied_ttl_requires_allow_msg_ttl(server):
    server.make("KEEPS", mirror={"name": "O"})
    server.make("DROPS", mirror={"name": "O"}, allow_msg_ttl=True)
    server.put("o.a", headers="Nats-TTL: 1")
    server.wait(2)
    server.settle()
    assert server.subjects_by_seq("O") == server.subjects_by_seq("DROPS") == {}
    assert server.subjects_by_seq("KEEPS") == {1: "o.a"}
    server.update("KEEPS", mirror={"name": "O"}, allow_msg_ttl=True)
    server.wait(1)
    server.settle()
    assert server.subjects_by_seq("KEEPS") == {}


def test_copied_rollup_requires_allow_rollup(server):
    server.make("M", mirror={"name": "O"})
    server.make("R", mirror={"name": "O"}, allow_rollup_hdrs=True)
    server.put("o.a"), server.put("o.a", headers="Nats-Rollup: sub")
    assert server.subjects_by_seq("O") == server.subjects_by_seq("R") == {2: "o.a"}
    assert list(server.subjects_by_seq("M")) == [1, 2]


def test_deduplicates_across_sources(server):
    server.make("P", subjects=["p.>"])
    server.make("S", sources=[{"name": "O"}, {"name": "P"}], duplicate_window=10**10)
    server.put("o.a", headers="Nats-Msg-Id: one"), server.put("p.a", headers="Nats-Msg-Id: one")
    assert server.subjects_by_seq("S") == {1: "o.a"}


@pytest.mark.parametrize("kind", ["mirror", "sources"])
def test_full_discard_new_stream_pauses_copying_without_loss(server, kind):
    origin = {"mirror": {"name": "O"}, "sources": [{"name": "O"}]}[kind]
    server.make("C", **{kind: origin}, max_msgs=2, discard="new")
    for number in range(4):
        server.put(f"o.{number}")
    assert server.subjects_by_seq("C") == {1: "o.0", 2: "o.1"}
    server.ask("STREAM.PURGE.C", {})
    assert server.subjects_by_seq("C") == {3: "o.2", 4: "o.3"}


def test_copying_starts_at_sequence_or_time(server):
    server.put("o.a")
    server.wait(5)
    server.put("o.b"), server.put("o.c")
    server.make("M", mirror={"name": "O", "opt_start_seq": 3})
    server.make("S", sources=[{"name": "O", "opt_start_time": "2026-01-01T00:00:04Z"}])
    assert server.subjects_by_seq("M") == {3: "o.c"}
    assert server.subjects_by_seq("S") == {1: "o.b", 2: "o.c"}


def test_removing_mirror_config_promotes_stream(server):
    server.put("o.a")
    server.make("M", mirror={"name": "O"})
    assert server.update("M", mirror={"name": "P"})["error"]["err_code"] == 10055
    answer = server.update("M", subjects=["m.>"])
    assert "mirror" not in answer
    server.put("o.b"), server.put("m.a")
    assert server.subjects_by_seq("M") == {1: "o.a", 2: "m.a"}
    assert server.update("M", mirror={"name": "O"})["error"]["err_code"] == 10055


def test_readded_source_resumes_from_position(server):
    server.put("o.a")
    server.make("S", sources=[{"name": "O"}], subjects=["s"])
    server.update("S", subjects=["s"])
    server.put("o.b")
    assert server.subjects_by_seq("S") == {1: "o.a"}
    server.update("S", sources=[{"name": "O"}], subjects=["s"])
    assert server.subjects_by_seq("S") == {1: "o.a", 2: "o.b"}


def test_source_copies_recreated_origin_from_start(server):
    server.make("S", sources=[{"name": "O"}])
    server.put("o.a"), server.put("o.b")
    server.ask("STREAM.DELETE.O")
    server.make("O", subjects=["o.>"])
    server.put("o.new")
    assert server.subjects_by_seq("S") == {1: "o.a", 2: "o.b", 3: "o.new"}


def test_mirror_catches_up_in_batches(server):
    for number in range(700):
        server.publish(f"o.{number}")
    server.sync()
    server.make("M", mirror={"name": "O"})
    assert server.subjects_by_seq("M") == server.subjects_by_seq("O")
    copied = [effects for effects in server.iterations if effects.sync is not None]
    assert len(copied) >= 3


def test_mirror_copies_messages_beyond_the_byte_limit_of_a_batch(server, monkeypatch):
    monkeypatch.setattr(sources, "MAX_COPIES_PER_ITERATION_BYTES", 100)
    for size in (60, 60, 200, 60):
        server.put("o.a", bytes(size))
    server.make("M", mirror={"name": "O"})
    assert list(server.subjects_by_seq("M")) == [1, 2, 3, 4]
    origin = server.node.streams["O"].messages
    assert len(sources.read_origin_batch(origin, (), "", after=0, ahead=1).messages) == 1


def test_mirror_keeps_scanning_after_a_batch_without_matches(server, monkeypatch):
    monkeypatch.setattr(sources, "MAX_COPY_SCAN_SEQUENCES", 2)
    for key in "aaaaaaab":
        server.put(f"o.{key}")
    server.make("M", mirror={"name": "O", "filter_subject": "o.b"})
    assert server.subjects_by_seq("M") == {8: "o.b"}


def test_batch_from_large_origin_is_bounded_and_estimates_lag(server, monkeypatch):
    monkeypatch.setattr(sources, "MAX_COPY_SCAN_SEQUENCES", 2)
    for key in "abxxxxc":
        server.put(f"o.{key}")
    server.ask("STREAM.PURGE.O", {"filter": "o.x"})
    origin = server.node.streams["O"].messages
    batch = sources.read_origin_batch(origin, (), "", after=0, ahead=1, most=1)
    assert [message.seq for message in batch.messages] == [1]
    assert 2 <= batch.lag <= len(origin)


def test_skips_large_sequence_gap_in_origin(server):
    server.make("M", mirror={"name": "O"})
    server.put("o.a")
    server.ask("STREAM.PURGE.O", {"seq": 2**40})
    server.put("o.b")
    assert server.subjects_by_seq("M") == {1: "o.a", 2**40: "o.b"}
    server.make("S", sources=[{"name": "M"}, {"name": "M", "filter_subject": "o.b"}])
    server.put("o.c")
    assert list(server.subjects_by_seq("S").values()) == ["o.a", "o.b", "o.b", "o.c"]


def test_rejects_source_cycles_regardless_of_filters(server):
    server.make("A", subjects=["a.>"], sources=[{"name": "B"}])
    server.make("B", subjects=["b.>"], sources=[{"name": "C", "filter_subject": "x.>"}])
    refused = server.make("C", sources=[{"name": "A", "filter_subject": "y.>"}])
    assert refused["error"]["description"] == "detected cycle"
    refused = server.update("B", subjects=["b.>"], sources=[{"name": "B"}])
    assert refused["error"]["description"] == "detected cycle"


def test_origin_and_its_mirror_may_be_sources_of_one_stream(server):
    server.make("M", mirror={"name": "O"})
    server.make("S", sources=[{"name": "O"}, {"name": "M"}])
    server.put("o.a")
    assert server.subjects_by_seq("S") == {1: "o.a", 2: "o.a"}


@pytest.mark.parametrize("storage", ["file", "memory"])
def test_republish_cycle_does_bounded_work_per_iteration(server, storage):
    server.make("B", subjects=["b.>"], storage=storage)
    back = {"src": "b.*", "dest": "b.again"}
    response = server.make("A", sources=[{"name": "B"}], republish=back, storage=storage)
    assert response["did_create"]
    server.publish("b.1")
    for _ in range(20):
        before = len(server.node.streams["A"].messages)
        server.iterate()
        if server.tickets:
            server.iterate(Synced(server.tickets.pop()))
        assert len(server.node.streams["A"].messages) <= before + 2


def test_mirror_serves_direct_gets_after_origin_is_deleted(server):
    server.make("D", subjects=["d.>"], allow_direct=True)
    assert server.make("M", mirror={"name": "D"})["config"]["mirror_direct"]
    server.put("d.a")
    for name in ("D", "M"):
        server.take_output()
        server.publish("$JS.API.DIRECT.GET.D.d.a", reply="_I.got")
        answer = server.take_output()
        assert answer.count(b"_I.got") == 1
        assert b"Nats-Stream: %b\r\n" % name.encode() in answer
        server.ask("STREAM.DELETE.D")


def test_subject_transform_applies_on_ingest(server):
    server.make("T", subjects=["t.*"], subject_transform={"src": "t.*", "dest": "u.$1"})
    server.put("t.a"), server.put("t.a", headers="Nats-Expected-Last-Subject-Sequence: 1")
    assert server.subjects_by_seq("T") == {1: "u.a", 2: "u.a"}
    server.update("T", subjects=["t.*"])
    server.put("t.a")
    assert server.subjects_by_seq("T")[3] == "t.a"


def test_copying_resumes_after_restart():
    file = AppendFile(SimulatedDisk(Random(1)))
    stores = {"file": file, "memory": MemoryStorage()}
    server = Server(stores=stores)
    server.make("O", subjects=["o.>"])
    server.make("M", mirror={"name": "O"})
    server.make("S", sources=[{"name": "O"}])
    server.make("V", storage="memory", mirror={"name": "O"})
    server.put("o.a"), server.put("o.b")
    again = Server(stores={"file": file, "memory": MemoryStorage()})
    again.settle()
    again.put("o.c")
    assert (
        again.subjects_by_seq("M") == again.subjects_by_seq("V") == {1: "o.a", 2: "o.b", 3: "o.c"}
    )
    assert again.subjects_by_seq("S") == {1: "o.a", 2: "o.b", 3: "o.c"}
