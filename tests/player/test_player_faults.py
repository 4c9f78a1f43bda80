"""The player names every fault when it starts and ends, and a test's timeline uses its words."""

import asyncio
import inspect
import re
from pathlib import Path
from typing import get_args

import pytest

import kvcore
from kvcore.player.events import EventReader
from kvcore.sim.faults.nemesis import APP_FAULTS, FaultName, Nemesis, read_faults
from kvcore.sim.simulation import Simulation
from kvcore.sim.tracing.fault_text import FAULT_KINDS
from kvcore.testing import find_failure
from kvcore.testing.recording import record_scenario

IGNORED_KINDS = {
    # The player reads the clients' traffic instead.
    *("send", "receive", "error", "client-connected", "client-connect", "client-closed"),
    # Another record describes the same event.
    *("apply", "snapshot-installed", "meta-leader", "stream-leader", "effects-interrupted"),
    *("replica-deleted", "stream-deleted", "lame-duck"),
    # A server logs the consequence of a fault.
    *("disk", "memory", "disk-latency", "link-latency", "stream-reset", "removed-from-cluster"),
    *("peer-connected", "peer-disconnected", "peer-oversize", "server-refused"),
}
EMITTED_KIND = re.compile(
    r"(?:\b(?:note|note_action|record|_?record_event|_?record_detail|_warn_if_slow)\(\s*"
    r'|Trace\([^,]+, [^,]+, |_store\(\([^"]+|decision == )"([a-z-]+)"'
)
CAPTIONS = {  # words from the caption of each fault's start, and from that of its end
    "crash": ("n1 crashes", "n1 starts"),
    "power-cut": ("n1 loses power", "n1 starts"),
    "outage": ("n2 loses power", "n2 starts"),
    "pause": ("n1 is paused", "n1 resumes"),
    "isolate": ("separates n1 from", "is healed"),
    "partition": ("separates n1", "is healed"),
    "one-way-cut": ("now dropped", "is healed"),
    "bridge": ("now dropped", "is healed"),
    "ring": ("now dropped", "is healed"),
    "slow-links": ("take 24 ms longer", "n1 no longer has slow links"),
    "slow-disk": ("each fsync takes 71 ms longer", "n1 no longer has a slow disk"),
    "disk": ("its next write will fail with ENOSPC", "n1 no longer has a disk that will fail"),
    "full-disk": ("n1 has only 300 bytes", "n1 has free disk space again"),
    "step-down": ("n1 is asked to hand over", "becomes leader"),
    "clock": ("set forward by 0.370 s", "set back by 0.370 s, to the right time"),
    "drift": ("runs 1.9% slow", "runs at the right speed again"),
    "remove": ("n1 is to be removed", "n1 starts"),
    "edit": ("settings: max_msgs_per_subject=4", "asks to undo"),
    "new-disk": ("n1 gets an empty disk", "n1 starts"),
    "torn-crash": ("n1 crashes", "n1 starts"),
    "cold-start": ("n1 gets an empty disk", "n2 starts"),
    "swap-stores": ("is given n1's disk", "n1 is given its own disk"),
    "reuse-store": ("n1 is to be removed", "n1 is given its own disk"),
    "stray-store": ("n1 is given a copy of another disk", "n1 is given its own disk"),
    "stall-disks": ("n2 has a slow disk", "n2 no longer has a slow disk"),
    "stall-links": ("n2 has slow links", "n2 no longer has slow links"),
    "damage-file": ("n1 has a damaged disk: the file log.", "n1 starts"),
    "app-kill": ("app1: killed", "app1: restarted"),
    "app-terminate": ("app1: received SIGTERM", "app1: restarted"),
    "app-pause": ("app1: paused", "app1: resumed"),
    "app-partition": ("app1: partitioned", "app1: partition healed"),
    "app-reset": ("app1: connections reset", ""),  # it has nothing to undo
}


def assert_start_and_end_are_named(name, events):
    start, end = map(re.escape, CAPTIONS[name])
    captions = "\n".join(event.text for event in events if event.text)
    assert re.search(f"{start}.*\n.*{end}", captions, re.DOTALL), captions


def test_every_kind_of_trace_record_is_shown_or_ignored_on_purpose():
    root = Path(kvcore.__file__).parent
    files = [path for name in ("node", "sim", "cluster") for path in (root / name).rglob("*.py")]
    emitted = {kind for path in files for kind in EMITTED_KIND.findall(path.read_text("utf-8"))}
    cases = re.findall(r'case (".*")', inspect.getsource(EventReader._handle_record))
    shown = FAULT_KINDS.union(re.findall(r'"([a-z-]+)"', " ".join(cases)))
    assert emitted == shown | IGNORED_KINDS


@pytest.mark.parametrize("name", get_args(FaultName))
def test_server_fault_is_named(name):
    async def main():
        js = (await simulation.connect()).jetstream()
        await js.create_key_value(bucket="b", replicas=3)
        reader = EventReader(simulation, since=simulation.now)
        faults = read_faults(f"{name} leader at 0.1 for 0.2 seed 3")
        await Nemesis(simulation, "KV_b", faults, {"n1": simulation.host("n2").disk}).run()
        reader.read()
        return reader.recording

    with Simulation(4 if name == "ring" else 3) as simulation:  # a ring of three cuts no link
        recording = simulation.run(main())
    assert_start_and_end_are_named(name, recording.events)


@pytest.mark.parametrize("name", [*APP_FAULTS, "crash", "isolate", "full-disk", "clock"])
def test_failed_test_names_a_fault_once_and_in_the_words_of_its_timeline(name):
    async def scenario(sim):
        sim.spawn(asyncio.sleep, 60)
        await sim.inject_faults(1)
        raise AssertionError

    result = find_failure(scenario, 1, faults=f"{name} leader at 0.1 for 0.2 seed 3").result
    events = record_scenario(result).events
    faults = [entry for entry in result.timeline if entry.kind == "fault"]
    assert faults
    for entry in faults:
        times = [event.at / 1e6 for event in events if event.text.endswith(entry.text)]
        assert times.count(pytest.approx(entry.time, abs=1e-5)) == 1, entry
    if name in APP_FAULTS:
        assert_start_and_end_are_named(name, events)
