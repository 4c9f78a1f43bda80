"""The player's recording: state over time, event descriptions and the saved page."""

import asyncio
import json

import pytest
from nats.errors import TimeoutError as NatsTimeoutError
from nats.js.api import KeyValueConfig
from nats.js.errors import KeyWrongLastSequenceError

from kvcore import limits
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.jetstream.stream import publish
from kvcore.lab.players import player
from kvcore.player.bucket import CommittedBucket
from kvcore.player.calls import GAVE_UP
from kvcore.player.events import VOTE_REJECTED, EventReader
from kvcore.player.state import apply, build_table, state_after
from kvcore.sim.simulation import Simulation
from kvcore.trace import Trace
from kvcore.verify.fault_run import fault_run

GROUP = "KV_b"


async def create_bucket(simulation, **options):
    client = await simulation.connect(**options)
    return await client.jetstream().create_key_value(KeyValueConfig(bucket="b", replicas=3))


async def split(simulation):
    """Partition the leader with one client, whose put the majority then overwrites."""
    kv = await create_bucket(simulation, name="app")
    await kv.put("colour", b"blue")
    leader = simulation.leader(GROUP)
    others = [name for name in simulation.hosts if name != leader]
    url = f"nats://{leader}:{simulation.hosts[leader].config.port}"
    near = await simulation.connect(name="near", servers=[url])
    alone = await near.jetstream(timeout=0.2).key_value("b")
    simulation.partition([leader, "near"], [*others, "app"])
    with pytest.raises(NatsTimeoutError):
        await alone.put("colour", b"red")
    await asyncio.sleep(1.5)
    await kv.put("colour", b"green")
    simulation.heal()
    await asyncio.sleep(0.5)
    return leader


@pytest.fixture(scope="module")
def run():
    """Return the final replica views, the partitioned leader and the recording."""
    with Simulation(3, seed=7) as simulation:
        leader = simulation.run(split(simulation))
        reader = EventReader(simulation)
        reader.read()
        return simulation.views(GROUP), leader, reader.recording


def states(recording):
    """Each event, with the state after it."""
    state = {}
    for event in recording.events:
        apply(state, event.change)
        yield event, state


def assert_matches_servers(views, recording):
    """Assert that the recording's final state matches the servers."""
    state = state_after(event.change for event in recording.events)
    replicas = state["groups"][GROUP]["replicas"]
    for view in views:
        shown = replicas[view.server]
        assert (shown["role"], shown["term"]) == (view.role, view.term)
        assert (shown["last"], shown["commit"]) == (view.last_index, view.commit)
        first = view.log[0].index  # servers compact applied entries; the diagram keeps them
        log = {int(index): term for index, term in shown["log"].items() if int(index) >= first}
        assert log == {entry.index: entry.term for entry in view.log}


def test_final_state_matches_servers(run):
    views, _, recording = run
    assert_matches_servers(views, recording)
    state = state_after(event.change for event in recording.events)
    replicas = state["groups"][GROUP]["replicas"]
    votes = {view.server: view.vote for view in views}
    assert {name: replica.get("vote", "") for name, replica in replicas.items()} == votes


def test_truncated_entry_keeps_label_and_sets_no_value(run):
    _, leader, recording = run
    state = state_after(event.change for event in recording.events)
    ((index, term),) = state["groups"][GROUP]["replicas"][leader]["truncated"].items()
    assert recording.texts[GROUP][f"{index}.{term}"] == "colour=red"
    assert state["groups"][GROUP]["values"] == {"colour": "green"}
    (loss,) = [event.text for event in recording.events if event.kind == "loss"]
    assert loss.startswith(f"{leader} truncates #{index} colour=red: it was not committed")


def test_partition_lasts_until_heal_event(run):
    _, leader, recording = run
    cut = [event.at for event, state in states(recording) if state.get("partition")]
    begin, end = (
        next(event.at for event in recording.events if event.text.startswith(words))
        for words in ("A partition", "The network is healed")
    )
    assert (min(cut), max(cut)) == (begin, max(at for at in cut if at <= end))
    lost = [event for event in recording.events if event.is_lost and event.group == GROUP]
    assert lost
    assert all(leader in (event.sender, event.receiver) for event in lost)


def test_call_outcomes_are_ok_or_unknown(run):
    _, _, recording = run
    state = state_after(event.change for event in recording.events)
    outcomes = {
        (each["client"], each["text"]): each["outcome"] for each in state["operations"].values()
    }
    assert outcomes["app", "puts colour=green"] == "ok"
    assert outcomes["near", "puts colour=red"] == "unknown"


@pytest.mark.parametrize("name", ["app", "web app", 'Ann\'s "a|b", c'])
def test_a_request_that_the_network_loses_is_shown(name):
    async def lost(simulation):
        kv = await create_bucket(simulation, name=name)
        simulation.partition([name], list(simulation.hosts))
        with pytest.raises(NatsTimeoutError):
            await kv.put("colour", b"red")

    with Simulation(3, seed=7) as simulation:
        simulation.run(lost(simulation))
        events = EventReader(simulation).read()["events"]
    (request,) = [each for each in events if "colour=red" in each.get("text", "")]
    assert request["lost"]
    assert f"A partition separates {name} from n1, n2 and n3" in [e.get("text") for e in events]


def test_leader_confirms_leadership_before_read():
    async def read(simulation):
        kv = await create_bucket(simulation, name="app")
        await kv.put("colour", b"red")
        await asyncio.sleep(0.5)
        await kv.get("colour")
        await asyncio.sleep(0.5)

    with Simulation(3, seed=7) as simulation:
        simulation.run(read(simulation))
        events = EventReader(simulation).read()["events"]
    events = [each for each in events if each.get("group") == GROUP]
    asked = [each for each in events if each.get("label") == "still leader?"]
    confirmations = [each for each in events if "confirms that" in each.get("text", "")]
    assert len(asked) == len(confirmations) == 2
    assert {each["from"] for each in confirmations} == {each["to"] for each in asked}


def test_incremental_reads_equal_full_read():
    async def put(kv):
        for number in range(20):
            await kv.put(f"key{number}", b"1")

    async def begin(simulation):
        return asyncio.ensure_future(put(await create_bucket(simulation)))

    with Simulation(3, seed=7) as simulation:
        task = simulation.run(begin(simulation))
        reader = EventReader(simulation)
        events, beats = [], []
        while not task.done():
            part = reader.read()
            events[part["start"] :] = part["events"]
            beats[part["beatsStart"] :] = part["beats"]
            simulation.run(asyncio.sleep(0.0013))  # shorter than a put: messages are in flight
        part = reader.read()
        events[part["start"] :] = part["events"]
        beats[part["beatsStart"] :] = part["beats"]
        whole = EventReader(simulation).read()
    assert events == whole["events"]
    assert beats == whole["beats"]


def test_a_forked_run_keeps_the_calls_that_came_before():
    async def puts(simulation):
        kv = await create_bucket(simulation, name="app")
        await kv.put("colour", b"blue")
        moment = simulation.elapsed
        await asyncio.sleep(0.1)
        await kv.put("colour", b"green")
        return moment

    with Simulation(3, seed=7) as simulation:
        moment = simulation.run(puts(simulation))
        reader = EventReader(simulation)
        reader.read()
        at = moment // limits.MICROSECOND_NS
        count = sum(event.at <= at for event in reader.recording.events)
        with simulation.run(simulation.rewind(at * limits.MICROSECOND_NS)) as again:
            forked = reader.forked(again, at - 1, count)  # before the microsecond of the ack
            forked.read()
            state = state_after(event.change for event in forked.recording.events)
    *_, call = state["operations"].values()
    assert (call["text"], call["outcome"]) == ("puts colour=blue", "ok")
    assert state["groups"][GROUP]["values"] == {"colour": "blue"}


def test_repeated_forks_at_the_first_step_keep_the_earlier_calls():
    async def start_put(simulation):
        kv = await create_bucket(simulation, name="app")
        put = asyncio.ensure_future(kv.put("colour", b"blue"))
        await asyncio.sleep(0.0001)
        since = simulation.now
        await put
        return since

    with Simulation(3, seed=7) as simulation:
        reader = EventReader(simulation, simulation.run(start_put(simulation)))
        reader.read()
        begin = reader.recording.begin
        for _ in range(2):
            with simulation.run(simulation.rewind(begin * limits.MICROSECOND_NS)) as again:
                reader = reader.forked(again, begin - 1, 0)
                reader.read()
            recording = reader.recording
            state = state_after((event.change for event in recording.events), recording.state)
            *_, call = state["operations"].values()
            assert (call["text"], call["answer"]) == ("puts colour=blue", "cut off by the fork")


def test_table_lists_server_status_and_roles(run):
    _, _, recording = run
    table = build_table(state_after(event.change for event in recording.events), GROUP)
    assert [row[:2] for row in table.rows] == [("n1", "up"), ("n2", "up"), ("n3", "up")]
    assert sorted(row[2] for row in table.rows) == ["follower", "follower", "leader"]


def test_saved_page_is_self_contained_and_escapes_values(tmp_path):
    async def put(simulation):
        await (await create_bucket(simulation)).put("key", b"</script><b>")

    with Simulation(3, seed=7) as simulation:
        simulation.run(put(simulation))
        player(SimulatedCluster(simulation)).save(tmp_path / "run.html")
    page = (tmp_path / "run.html").read_text("utf-8")
    assert "://" not in page.replace("nats://", "")
    data = page.partition('id="recording">')[2].partition("</script>")[0]
    assert "key=</script><b>" in json.loads(data)["texts"][GROUP].values()


def test_a_bucket_with_one_replica_has_a_log_and_values():
    async def writes(simulation):
        client = await simulation.connect(name="app")
        kv = await client.jetstream().create_key_value(KeyValueConfig(bucket="b", history=5))
        await kv.put("colour", b"blue")
        await kv.put("size", b"10")
        await kv.delete("colour")
        with pytest.raises(KeyWrongLastSequenceError):
            await kv.create("size", b"11")

    with Simulation(1, seed=7) as simulation:
        simulation.run(writes(simulation))
        reader = EventReader(simulation)
        reader.read()
    state = state_after(event.change for event in reader.recording.events)
    assert state["groups"][GROUP]["values"] == {"size": "10"}
    assert list(reader.recording.texts[GROUP].values()) == [
        "colour=blue",
        "size=10",
        "colour ✕",
        "✗ size=11",
    ]
    assert list(state["groups"][GROUP]["replicas"]["n1"]["log"]) == ["1", "2", "3", "4"]


def test_a_fork_keeps_the_log_of_a_bucket_with_one_replica():
    async def put(simulation):
        client = await simulation.connect(name="app")
        kv = await client.jetstream().create_key_value(KeyValueConfig(bucket="b"))
        await kv.put("colour", b"blue")

    with Simulation(1, seed=7) as simulation:
        simulation.run(put(simulation))
        reader = EventReader(simulation)
        reader.read()
        moment = simulation.elapsed
        with simulation.run(simulation.rewind(moment)) as again:
            forked = reader.forked(
                again, moment // limits.MICROSECOND_NS, len(reader.recording.events)
            )
            forked.read()
            state = state_after(event.change for event in forked.recording.events)
    assert state["groups"][GROUP]["values"] == {"colour": "blue"}


def test_power_cut_loses_unsynced_entries():
    def get_view(simulation, name):
        return next(view for view in simulation.views(GROUP) if view.server == name)

    async def cut(simulation):
        kv = await create_bucket(simulation)
        for number in range(10):
            await kv.put(f"key{number}", b"1")
        name = next(name for name in simulation.hosts if name != simulation.leader(GROUP))
        simulation.power_cut(name)
        simulation.restart(name)
        while get_view(simulation, name).role == "":  # until the replica has started
            await asyncio.sleep(0.0001)
        return name

    with Simulation(3, seed=7, sync="never") as simulation:
        name = simulation.run(cut(simulation))
        reader = EventReader(simulation)
        reader.read()
        view = get_view(simulation, name)
        leader = get_view(simulation, simulation.leader(GROUP))
    state = state_after(event.change for event in reader.recording.events)
    assert (
        state["groups"][GROUP]["replicas"][name]["last"]
        == view.last_index
        < leader.last_index
        == 12
    )
    (loss,) = [event.text for event in reader.recording.events if event.kind == "loss"]
    assert loss.startswith(f"{name} has lost the end of its log (#")


def test_rejected_vote_gives_reason():
    async def behind(simulation):
        """Make a lagging follower the only candidate after the leader crashes."""
        kv = await create_bucket(simulation)
        leader = simulation.leader(GROUP)
        late, other = (name for name in simulation.hosts if name != leader)
        simulation.partition([late])
        await kv.put("colour", b"blue")
        simulation.crash(leader)
        simulation.heal()
        simulation.swap(other, election_timeout=lambda *_: 1000 * limits.SECOND_NS)
        await asyncio.sleep(2)
        return late, other

    with Simulation(3, seed=7) as simulation:
        late, other = simulation.run(behind(simulation))
        events = EventReader(simulation).read()["events"]
    refused = [each["text"] for each in events if each.get("from") == other and "text" in each]
    assert any(f"{other} refuses {late}'s pre-vote: its log was newer" in text for text in refused)


def test_repeated_pre_votes_are_described_once(run):
    _, leader, recording = run
    asks = [event for event in recording.events if event.label == "pre-vote?"]
    lost = [each for each in asks if each.is_lost and (each.sender, each.group) == (leader, GROUP)]
    assert len(lost) > 4
    assert len([each for each in lost if each.text]) == 2  # one for each of the others


def test_single_server_reverts_to_synced_value_after_power_cut():
    async def cut(simulation):
        client = await simulation.connect(name="app")
        kv = await client.jetstream().create_key_value(KeyValueConfig(bucket="b", history=5))
        await kv.put("colour", b"blue")
        await asyncio.sleep(130)  # it syncs every two minutes
        await kv.put("colour", b"green")
        simulation.power_cut("n1")
        simulation.restart("n1")
        await asyncio.sleep(1)

    with Simulation(1, seed=3, sync="interval") as simulation:
        simulation.run(cut(simulation))
        reader = EventReader(simulation)
        reader.read()
    state = state_after(event.change for event in reader.recording.events)
    replica = state["groups"][GROUP]["replicas"]["n1"]
    assert (replica["log"].keys(), replica["truncated"].keys()) == ({"1"}, {"2"})
    assert (replica["last"], replica["synced"]) == (1, 1)
    assert state["groups"][GROUP]["values"] == {"colour": "blue"}


def test_leaders_next_write_clears_all_of_its_lost_entries():
    async def cut(simulation):
        kv = await (await simulation.connect()).jetstream().create_key_value(bucket="b")
        await asyncio.sleep(130)  # it syncs every two minutes
        for number in range(20):
            await kv.put(f"key{number}", b"1")
        simulation.power_cut("n1")
        simulation.restart("n1")
        await (await (await simulation.connect()).jetstream().key_value("b")).put("a", b"1")

    with Simulation(1, seed=3, sync="interval") as simulation:
        simulation.run(cut(simulation))
        events = EventReader(simulation).read()["events"]
    lost = next(each for each in events if each["kind"] == "loss")["change"]
    assert len(lost["groups"][GROUP]["replicas"]["n1"]["truncated"]) > 1
    state = state_after(each.get("change", {}) for each in events)
    assert state["groups"][GROUP]["replicas"]["n1"]["truncated"] == {}


def test_values_match_bucket_after_committed_entries_are_lost():
    async def cut(simulation):
        kv = await create_bucket(simulation)
        for number in range(8):
            await kv.put("colour", b"old")
            await kv.put(f"key{number}", b"1")
        for name in simulation.hosts:
            simulation.power_cut(name)
        for name in simulation.hosts:
            simulation.restart(name)
        await asyncio.sleep(2)
        left = await (await simulation.connect()).jetstream().key_value("b")
        await left.put("colour", b"new")
        await asyncio.sleep(0.1)
        return {key: (await left.get(key)).value.decode() for key in await left.keys()}

    with Simulation(3, seed=7, sync="never") as simulation:
        left = simulation.run(cut(simulation))
        reader = EventReader(simulation)
        reader.read()
    assert len(left) < 9
    state = state_after(event.change for event in reader.recording.events)
    assert state["groups"][GROUP]["values"] == left


def test_initial_state_includes_earlier_events(run):
    async def later(simulation):
        await split(simulation)
        return simulation.now

    with Simulation(3, seed=7) as simulation:
        since = simulation.run(later(simulation))
        simulation.run(asyncio.sleep(0.2))
        reader = EventReader(simulation, since)
        reader.read()
    _, _, whole = run
    recording = reader.recording
    assert all(event.at >= recording.begin for event in recording.events)
    replicas = state_after([], recording.state)["groups"][GROUP]["replicas"]
    before = state_after(event.change for event in whole.events)["groups"][GROUP]["replicas"]
    assert replicas == before


def test_closed_client_is_removed_from_diagram():
    async def close(simulation):
        await (await create_bucket(simulation, name="app")).put("colour", b"blue")
        other = await simulation.connect(name="other")
        await (await other.jetstream().key_value("b")).put("colour", b"red")
        for client in simulation.clients:
            if client.options["name"] == "app":
                await client.close()
        await asyncio.sleep(0.1)

    with Simulation(3, seed=7) as simulation:
        simulation.run(close(simulation))
        reader = EventReader(simulation)
        reader.read()
    state = state_after(event.change for event in reader.recording.events)
    assert list(state["clients"]) == ["other"]
    assert {each["client"] for each in state["operations"].values()} == {"other"}


def test_rejected_update_changes_no_value():
    async def writes(simulation):
        kv = await create_bucket(simulation, name="app")
        await kv.put("colour", b"blue")
        await kv.put("colour", b"red")
        with pytest.raises(KeyWrongLastSequenceError):
            await kv.update("colour", b"green", last=1)
        await asyncio.sleep(0.1)

    with Simulation(3, seed=7) as simulation:
        simulation.run(writes(simulation))
        reader = EventReader(simulation)
        reader.read()
    state = state_after(event.change for event in reader.recording.events)
    assert state["groups"][GROUP]["values"] == {"colour": "red"}
    assert "✗ colour=green" in reader.recording.texts[GROUP].values()


@pytest.mark.slow
def test_fault_run_opens_at_violating_reply(monkeypatch, tmp_path):
    monkeypatch.setattr(publish, "check_compare_and_set", lambda *_: None)
    outcome = fault_run(seed=0)
    opened = player(outcome)
    recording = opened._recording
    last = next(event for event in recording.events if event.until == recording.shown)
    violating = outcome.violations[-1].operations[-1]
    assert f"replies to {violating.client}: stored as revision" in last.text
    (violation,) = [event for event in recording.events if event.kind == "violation"]
    assert violation.at == recording.shown
    assert outcome.violations[-1].text in violation.text
    assert {event.text for event in recording.events if event.kind == "fault"} >= {
        "n1 loses power; what it had not synced may be lost"
    }
    assert all(event.at < recording.end for event in recording.events if event.kind == "fault")
    opened.save(tmp_path / "run.html")
    assert "Seed 0: power-cut n1" in (tmp_path / "run.html").read_text()
    assert repr(opened).startswith("seed 0: power-cut n1")


def test_reports_commit_without_quorum():
    async def main():
        kv = await create_bucket(simulation, name="app")
        leader = simulation.leader(GROUP)
        others = [name for name in simulation.hosts if name != leader]
        simulation.swap(leader, advance_commit=lambda matches, *_: max(matches))
        url = f"nats://{leader}:{simulation.hosts[leader].config.port}"
        near = await simulation.connect(name="near", servers=[url])
        alone = await near.jetstream(timeout=0.2).key_value("b")
        await kv.put("colour", b"blue")
        await asyncio.sleep(0.1)
        simulation.partition([leader, "near"], [*others, "app"])
        await alone.put("colour", b"red")
        return leader

    with Simulation(3, seed=7) as simulation:
        leader = simulation.run(main())
        reader = EventReader(simulation)
        reader.read()
    words = [each.text for each in reader.recording.events if each.kind.endswith("commit")]
    assert any("commits #3 colour=blue" in each for each in words)
    assert words[-1].endswith(f"colour=red, though only {leader} has it")


def test_values_are_those_of_one_server_when_commits_conflict():
    committed, values = CommittedBucket(), {}
    for server, index, term, key, expected in [
        ("n1", 1, 2, "a", "a"),
        ("n2", 1, 3, "x", "x"),
        ("n1", 2, 2, "b", "ab"),
        ("n1", 3, 2, "c", "abc"),
        ("n2", 2, 3, "y", "xy"),
    ]:
        fields = {"index": index, "term": term, "revision": index, "key": key, "value": "1"}
        record = Trace(time=0, server=server, kind="effect", fields=fields)
        apply(values, committed.apply(record, dict.fromkeys(range(1, index + 1), term)))
        assert set(values) == set(expected)


def test_shows_watcher_notifications_for_puts_and_deletes():
    async def main():
        kv = await create_bucket(simulation, name="app")
        watcher = await (await create_bucket(simulation, name="screen")).watch("colour")
        await kv.put("colour", b"blue")
        await kv.delete("colour")
        await asyncio.sleep(0.1)
        await watcher.stop()

    with Simulation(3, seed=7) as simulation:
        simulation.run(main())
        reader = EventReader(simulation)
        reader.read()
    notifications = [each for each in reader.recording.events if "notifies watcher" in each.text]
    assert [each.label for each in notifications] == ["colour=blue", "colour ✕"]
    assert {each.receiver for each in notifications} == {"screen"}
    assert notifications[0].text.endswith("notifies watcher screen: colour=blue, revision 1")


def test_rejected_vote_follows_its_request():
    async def main():
        kv = await create_bucket(simulation, name="app")
        leader = simulation.leader(GROUP)
        late, other = (name for name in simulation.hosts if name != leader)
        simulation.partition([late], [leader, other, "app"])
        await asyncio.sleep(0.6)
        url = f"nats://{leader}:{simulation.hosts[leader].config.port}"
        kv = await (await simulation.connect(servers=[url])).jetstream().key_value("b")
        await kv.put("colour", b"blue")
        simulation.crash(leader)
        simulation.heal()
        await asyncio.sleep(0.05)
        return late, other

    with Simulation(3, seed=7) as simulation:
        late, other = simulation.run(main())
        reader = EventReader(simulation)
        reader.read()
    refused = next(each for each in reader.recording.events if each.kind == VOTE_REJECTED)
    reason = f"its log was newer than {late}'s when it read the request"
    assert refused.text == f"{other} refuses {late}'s pre-vote: {reason}"
    asked = f"Once again, {late} asks {other}: would you vote for me?"
    assert asked in [each.text for each in reader.recording.events if each.at < refused.at][-3:]
    until = [each.change for each in reader.recording.events if each.at <= refused.at]
    state = state_after(until)
    replica = state["groups"][GROUP]["replicas"][late]
    assert replica["refusals"] == {other: reason}


def describe_failover(fail, revive):
    """Return the event texts of a run in which the leader, n1, fails and comes back."""

    async def main():
        await (await create_bucket(simulation)).put("a", b"1")
        fail(simulation, "n1")
        await asyncio.sleep(1)
        revive(simulation, "n1")
        await asyncio.sleep(0.1)

    with Simulation(3, seed=6) as simulation:
        simulation.run(main())
        reader = EventReader(simulation)
        reader.read()
    return "\n".join(each.text for each in reader.recording.events if each.group == GROUP)


def test_election_after_a_crash_names_the_closed_connection():
    text = describe_failover(Simulation.crash, Simulation.restart)
    assert "campaigns early: its connection to the leader, n1, has closed" in text


def test_election_after_a_pause_names_the_timer_and_why_the_old_leader_refuses():
    text = describe_failover(Simulation.pause, Simulation.resume)
    assert "'s timer expires" in text
    assert "campaigns early" not in text
    assert "pre-vote: it was the leader when it read the request" in text


def read_final_state(simulation):
    reader = EventReader(simulation)
    reader.read()
    recording = reader.recording
    return state_after((event.change for event in recording.events), recording.state)


def test_put_that_is_stored_after_its_timeout_stays_unknown():
    async def main():
        kv = await (await simulation.connect()).jetstream().create_key_value(bucket="b")
        simulation.crash()
        await asyncio.sleep(1)
        with pytest.raises(NatsTimeoutError):
            await kv.put("greeting", b"late")
        simulation.restart()
        await asyncio.sleep(5)

    with Simulation(1) as simulation:
        simulation.run(main())
        state = read_final_state(simulation)
    assert state["groups"][GROUP]["values"] == {"greeting": "late"}
    assert list(state["operations"].values())[-1].items() >= GAVE_UP.items()


@pytest.mark.parametrize("replicas", [1, 3])
def test_values_follow_expiry_purge_and_bucket_deletion(replicas):
    def read_values():
        return read_final_state(simulation)["groups"][GROUP]["values"]

    async def main():
        js = (await simulation.connect()).jetstream()
        kv = await js.create_key_value(bucket="b", replicas=replicas, ttl=1)
        await kv.put("old", b"1")
        await asyncio.sleep(1.5)
        await kv.put("a=b", b"2")
        await kv.put("c", b"3")
        assert read_values() == {"a=b": "2", "c": "3"}
        await js.purge_stream(GROUP, subject="$KV.b.c")
        assert read_values() == {"a=b": "2"}
        await js.delete_key_value("b")
        await asyncio.sleep(0.2)
        assert read_values() == {}

    with Simulation(3) as simulation:
        simulation.run(main())


def test_state_survives_trace_eviction(monkeypatch, run):
    monkeypatch.setattr(limits, "MAX_TRACE_RECORDS", 100)
    with Simulation(3, seed=7) as simulation:
        simulation.run(split(simulation))
        reader = EventReader(simulation)
        reader.read()
    assert_matches_servers(run[0], reader.recording)


def test_clients_get_new_inboxes_after_rewind():
    with Simulation(3, seed=7) as simulation:
        simulation.run(create_bucket(simulation))
        with simulation.run(simulation.rewind(simulation.elapsed)) as again:
            again.run(create_bucket(again))
            old, new = (sim.requests()[0].reply_to.split(".")[1] for sim in (simulation, again))
    assert old != new


def test_request_to_a_paused_server_appears_once_and_before_the_server_resumes():
    async def main():
        kv = await (await simulation.connect()).jetstream().create_key_value(bucket="b")
        simulation.pause("n1")
        with pytest.raises(NatsTimeoutError):
            await kv.put("tea", b"11")

    with Simulation(1) as simulation:
        simulation.run(main())
        reader = EventReader(simulation)
        request, timeout = reader.read()["events"][-2:]
        assert (request["label"], request.get("lost"), timeout["kind"]) == ("put", None, "gave up")
        simulation.resume("n1")
        simulation.run(asyncio.sleep(1))
        reader.read()
    kinds = [event.kind for event in reader.recording.events]
    assert (kinds.count("request"), kinds.count("answer")) == (1, 1)


def test_hopeless_campaign_is_described_once():
    async def main():
        js = (await simulation.connect()).jetstream()
        await js.create_key_value(bucket="b", replicas=5)
        simulation.partition(["n1", "n2"])
        await asyncio.sleep(4)

    with Simulation(5, seed=6) as simulation:
        simulation.run(main())
        part = EventReader(simulation).read()
    late = [event for event in part["events"] if event["at"] > part["end"] - 2_000_000]
    assert any(event["kind"] == "VoteReply" for event in late)
    assert [event["text"] for event in late if "text" in event] == []
