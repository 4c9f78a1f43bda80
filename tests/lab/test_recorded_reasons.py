"""Captions and labels state only the facts and reasons that a run has recorded."""

import asyncio
import errno
import json
import subprocess
from importlib.resources import files
from itertools import takewhile

import pytest
from nats.errors import TimeoutError as NatsTimeoutError

from kvcore.cluster import Cluster, run_isolated
from kvcore.lab import overview, stream, timeline
from kvcore.player.events import EventReader
from kvcore.raft.kvcore_raft import KvcoreRaft
from kvcore.sim.simulation import Simulation
from tests.support.require import require

GROUP = "KV_b"
PRINT_STEPS = """
const playback = new Playback(part);
for (const step of buildSteps(playback, part.group, [])) {
  playback.goTo(step.at, step.count);
  console.log(step.caption ?? describeWait(playback, part.group, step));
}"""


def record(script, *, servers=3, seed=1, storage="file", **options):
    """Run a script after one put, and return the recording and the script's timeline."""

    async def main(cluster):
        js = (await cluster.connect(name="ann", server="n1")).jetstream(timeout=1)
        kv = await js.create_key_value(bucket="b", replicas=servers, storage=storage)
        await kv.put("k", b"1")
        await asyncio.sleep(0.01)
        began = cluster.time()
        await script(cluster, kv)
        reader = EventReader(cluster.simulation, group=GROUP)
        reader.read()
        return reader.recording, timeline(cluster, "b", since=began, fsyncs=True)

    return run_isolated(main, seed=seed, servers=servers, **options)


def list_texts(recording):
    return [event.text for event in recording.events if event.text and event.group in ("", GROUP)]


def list_labels(picture):
    return [(row[1], row[2]) for row in picture.table.rows]


async def put(_, kv):
    await kv.put("k", b"2")
    await asyncio.sleep(0.5)


def test_custom_vote_rule_is_not_given_one_of_rafts_reasons():
    async def refuse_all(cluster, _):
        for name in ("n2", "n3"):
            cluster.swap(name, can_grant_vote=lambda *_: False)
        await cluster.crash("n1")
        await asyncio.sleep(2)

    refusals = [text for text in list_texts(record(refuse_all)[0]) if "refuses" in text]
    assert refusals
    assert all(text.endswith("its custom vote rule says no") for text in refusals)


def test_custom_class_is_given_no_reason_that_it_did_not_report():
    async def isolate_leader(cluster, _):
        await cluster.partition([await cluster.leader("b")])
        await asyncio.sleep(2)
        await cluster.heal()
        await asyncio.sleep(1)

    texts = list_texts(record(isolate_leader, consensus=KvcoreRaft)[0])
    decisions = [text for text in texts if "refuses" in text or "steps down as leader" in text]
    assert any("refuses" in text for text in decisions)
    assert [text for text in decisions if ": " in text and "higher term" not in text] == []
    assert any(text.endswith("timer expires") for text in texts)


def test_transfer_is_not_an_election_timeout():
    async def transfer(cluster, _):
        await cluster.step_down("b", to="n2")
        await asyncio.sleep(0.1)

    labels = list_labels(record(transfer)[1])
    assert ("n2", "campaigns: leadership transfer") in labels
    assert ("n1", "steps down: saw a higher term") in labels
    assert ("n2", "election timeout") not in labels


@pytest.mark.parametrize("sync", ["always", "never"])
def test_restart_neither_creates_a_replica_nor_learns_its_own_commit_index(sync):
    async def restart(cluster, _):
        for name in ("n1", "n2", "n3"):
            await cluster.power_cut(name)
        for name in ("n1", "n2", "n3"):
            await cluster.restart(name)
        await asyncio.sleep(2)

    texts = list_texts(record(restart, sync=sync, seed=2)[0])
    assert sum("creates its replica" in text for text in texts) == 3
    after = texts[texts.index("n3 loses power; what it had not synced may be lost") :]
    before_election = takewhile(lambda text: "becomes leader" not in text, after)
    assert [text for text in before_election if "learns" in text] == []


def test_memory_bucket_has_nothing_on_disk():
    recording, picture = record(put, storage="memory")
    assert "n1 commits #4 k=2: a majority has it" in list_texts(recording)
    assert [text for text in list_texts(recording) if "on disk" in text] == []
    assert "fsync" not in picture.alt


def test_failed_fsync_is_not_drawn_as_an_fsync():
    async def fail(cluster, kv):
        cluster.simulation.host("n3").disk.fail("sync", OSError(errno.EIO, "I/O error"))
        await put(cluster, kv)

    labels = list_labels(record(fail)[1])
    assert ("n2", "write + fsync") in labels
    assert ("n3", "write + fsync") not in labels


def test_replaced_disk_explains_the_loss_of_a_log():
    async def replace_disk(cluster, _):
        await cluster.crash("n3")
        await cluster.replace_disk("n3")
        await cluster.restart("n3")
        await asyncio.sleep(2)

    events = record(replace_disk)[0].events
    _crash, loss = [event for event in events if event.kind in ("fault", "loss")]
    assert loss.text == "n3 gets an empty disk; the data on the old one is lost"
    assert loss.change["groups"][GROUP]["replicas"] == {"n3": None}


def test_faults_that_no_schedule_injects_are_named():
    async def inject(cluster, _):
        await cluster.disconnect(cluster.clients[0])
        cluster.swap("n1", advance_commit=min).undo()
        await cluster.remove_server("n2")
        await cluster.partition(["n3"])
        await cluster.recover("n3")

    assert set(list_texts(record(inject)[0])) >= {
        "The connection of the client ann is dropped",
        "n1 switches rules: advance_commit",
        "n1 returns to the standard rules",
        "n2 is to be removed from the cluster, at an operator's request",
        "n3 is made the only member of a new cluster",
    }


def test_custom_append_rule_may_truncate_what_the_leader_has():
    async def truncate(cluster, kv):
        await cluster.slow_disk("n1", 0.05)
        await cluster.slow_disk("n2", 0.05)
        cluster.swap("n3", append_entries=lambda log, *_: 3)
        await put(cluster, kv)

    texts = [text for text in list_texts(record(truncate)[0]) if "truncates" in text]
    assert texts
    assert [text for text in texts if "the leader doesn't have it" in text] == []


@pytest.mark.parametrize("old_style", [False, True])
def test_canceled_call_has_not_timed_out(old_style):
    async def cancel(cluster, _kv):
        await cluster.pause("n1")
        (client,) = cluster.clients
        task = asyncio.create_task(client.request("$KV.b.k", b"2", old_style=old_style))
        await asyncio.sleep(0.1)
        task.cancel()
        await asyncio.sleep(0.01)

    recording, picture = record(cancel, servers=1)
    assert list_texts(recording)[-1] == "ann stops waiting: the outcome of its put is unknown"
    assert "put 2 ? canceled" in picture.alt


def test_request_to_a_paused_server_is_not_drawn_as_lost():
    async def pause(cluster, kv):
        await cluster.pause("n1")
        with pytest.raises(NatsTimeoutError):
            await kv.put("k", b"2")

    assert ">lost<" not in record(pause, servers=1)[1].svg


def test_pause_ends_with_a_crash_and_leadership_with_the_bucket():
    async def fail(cluster, _):
        await cluster.pause("n3")
        await asyncio.sleep(0.1)
        await cluster.crash("n3")
        await (await cluster.connect(server="n1")).jetstream().delete_key_value("b")

    ends = {row[2]: row[4] for row in record(fail)[1].table.rows}
    assert (ends["paused"], ends["down"]) == ("100.00 ms", "ongoing")
    assert ends["leads in term 2"] != "ongoing"


def test_notification_without_a_value_shows_none():
    async def watch(_, kv):
        await kv.watch("k", meta_only=True)
        await asyncio.sleep(0.1)

    assert "n1 notifies watcher ann: k, revision 1" in list_texts(record(watch, servers=1)[0])


def test_network_is_healed_only_when_its_last_fault_ends():
    with Simulation(3) as simulation:
        cuts = [simulation.add_partition([], [("n1", name)]) for name in ("n2", "n3")]
        for number in cuts:
            simulation.remove_partition(number)
        events = EventReader(simulation).read()["events"]
    texts = [event["text"] for event in events if event["kind"] == "heal"]
    assert texts == ["One of the network faults ends", "The network is healed"]


def test_overview_shows_no_forwarding_to_an_unreachable_leader():
    async def main(cluster):
        js = (await cluster.connect(server="n2")).jetstream()
        await js.create_key_value(bucket="b", replicas=3)
        before = overview(cluster, "b")
        await cluster.partition(["n1"])
        return before, overview(cluster, "b")

    pictures = run_isolated(main, seed=1, servers=3)
    assert ["forwards writes" in picture.svg for picture in pictures] == [True, False]


def test_overview_does_not_call_an_external_server_crashed():
    external = Cluster.nats("nats://127.0.0.1:1")
    try:
        assert "crashed" not in overview(external, "b").alt
    finally:
        external.close()


def build_captions(part):
    """Return the captions of the steps that the player's scripts build."""
    require("node")
    scripts = [files("kvcore.player").joinpath(name) for name in ("playback.js", "steps.js")]
    code = "".join(script.read_text("utf-8") for script in scripts)
    code += f"const part = {json.dumps(part)};{PRINT_STEPS}"
    node = subprocess.run(["node", "-"], input=code.encode(), capture_output=True, check=True)
    return node.stdout.decode().splitlines()


def test_rewording_captions_does_not_change_the_steps():
    part = record(put)[0].part()
    captions = build_captions(part)
    assert "n1 appends #4 k=2 and sends it to n2 and n3." in captions
    for event in part["events"]:
        if event["kind"] == "append" and "text" in event:
            event["text"] = f"The leader {event['text']}"
    reworded = build_captions(part)
    assert [caption.removeprefix("The leader ") for caption in reworded] == captions


def test_wait_mentions_only_recorded_heartbeats():
    part = record(put)[0].part()
    with_beats = "n1 is the leader, and its heartbeats keep n2 and n3 following it."
    assert build_captions(part)[-1] == with_beats
    assert build_captions(part | {"beats": []})[-1] == "n1 is the leader."


def test_deduplicated_write_is_not_called_stored():
    async def publish_twice(cluster, _):
        js = (await cluster.connect(name="bo", server="n1")).jetstream()
        for value in (b"11", b"33"):
            await js.publish("$KV.b.k", value, headers={"Nats-Msg-Id": "one"})

    recording, picture = record(publish_twice)
    assert "n1 replies to bo: dropped as a duplicate of revision 2" in list_texts(recording)
    assert ("bo", "put 33 → duplicate") in list_labels(picture)


def test_value_with_a_comma_is_drawn_whole():
    async def read_pair(_, kv):
        await kv.put("k", b"a,b")
        await kv.get("k")

    assert ("ann", "get → a,b") in list_labels(record(read_pair)[1])


def test_caption_names_the_bucket_once_there_are_two():
    async def use_two(cluster, kv):
        js = (await cluster.connect(name="bo", server="n1")).jetstream()
        await (await js.create_key_value(bucket="c")).put("k", b"9")
        await kv.get("k")

    texts = list_texts(record(use_two)[0])
    assert {"bo puts k=9 in bucket c through n1", "ann reads k in bucket b through n1"} < {*texts}


def test_inspecting_a_bucket_adds_no_client():
    async def inspect(cluster, _):
        await stream(cluster, "b")

    assert not [text for text in list_texts(record(inspect)[0]) if "kvcore-lab" in text]


def test_read_of_a_recreated_bucket_is_not_called_stale():
    async def recreate(cluster, kv):
        await kv.put("k", b"2")
        js = (await cluster.connect(server="n1")).jetstream()
        await js.delete_key_value("b")
        await js.create_key_value(bucket="b", replicas=3)
        await kv.put("k", b"3")
        await kv.get("k")

    assert ("ann", "get → 3") in list_labels(record(recreate)[1])


def test_scaling_up_is_not_called_an_election():
    async def scale_up(cluster):
        js = (await cluster.connect()).jetstream()
        await js.create_key_value(bucket="b")
        await js.update_stream((await js.stream_info(GROUP)).config, num_replicas=3)
        await asyncio.sleep(1)
        reader = EventReader(cluster.simulation, group=GROUP)
        reader.read()
        return [text for text in list_texts(reader.recording) if "becomes leader" in text]

    elections = run_isolated(scale_up, seed=1, servers=3)
    assert len(elections) == len(set(elections)) <= 1
