"""A run with random faults that samples the servers' actual state, to check the player against."""

import asyncio
from dataclasses import dataclass, field
from functools import cache
from random import Random

import msgspec

from kvcore.cluster.recording_client import OperationLog, RecordingClient
from kvcore.jetstream.commands import Publish, decode
from kvcore.player.events import EventReader
from kvcore.raft.entry import EntryKind
from kvcore.sim.faults.nemesis import WEIGHTS, Nemesis, schedule
from kvcore.sim.faults.workload import Workload, WorkloadConfig
from kvcore.sim.simulation import Simulation
from kvcore.verify.fault_run import read_bucket_entries

WORK = WorkloadConfig(clients=3, watchers=0, pause=0.15, has_ids=True)
GROUP = f"KV_{WORK.bucket}"


@dataclass
class ObservedRun:
    """Times are microseconds since the start, as in the player."""

    calls: OperationLog  # the results that the clients' code received
    steps: dict = field(default_factory=dict)  # the servers' states, by time and name
    parts: list = field(default_factory=list)  # the updates that an open player received
    recording: object = None


def observe_run(servers, seed, *, faults=WEIGHTS, sync="always"):
    """Run a workload with faults, sampling all servers after every event-loop iteration."""
    with Simulation(servers, seed, sync=sync) as simulation:
        run = ObservedRun(OperationLog(lambda: simulation.elapsed // 1000))  # ns to microseconds
        reader, buckets = EventReader(simulation), {}

        def sample():
            hosts = simulation.hosts.items()
            run.steps[run.calls.clock()] = {name: read_host(host, buckets) for name, host in hosts}

        def connect(**options):
            return simulation.connect(RecordingClient(run.calls), **options)

        async def main():
            rng = Random(seed)
            workload = Workload(connect, lambda: simulation.now, rng, WORK)
            await workload.create(replicas=servers, storage="file")
            await workload.start()
            nemesis = Nemesis(simulation, GROUP, schedule(rng, 4, faults=faults))
            task = asyncio.create_task(nemesis.run())
            while not task.done():
                run.parts.append(msgspec.to_builtins(reader.read()))
                await asyncio.sleep(0.1)
            await task
            await asyncio.sleep(1)
            await workload.stop()
            await asyncio.sleep(0.1)

        for host in simulation.hosts.values():
            host.on_iteration = sample
        simulation.run(main())
        run.parts.append(reader.read())
        run.recording = reader.recording
        return run


def read_host(host, buckets):
    """Return a host's status, and its Raft state, applied index and values if it has a replica."""
    group = host.node.groups.get(GROUP) if host.node else None
    if group is None:
        return host.state.value, None, 0, {}
    version = group, group.applied
    if version not in buckets:
        latest = {entry.key: entry for entry in read_bucket_entries(host, GROUP)}
        buckets[version] = {key: e.value.decode() for key, e in latest.items() if not e.operation}
    return host.state.value, group.raft.state, group.applied, buckets[version]


@cache
def label_write(entry):
    """Return the label that a put or delete must have, or None for other entries."""
    command = decode(entry.data) if entry.kind is EntryKind.COMMAND else None
    if not isinstance(command, Publish):
        return None
    key = command.subject.rpartition(".")[2]
    is_tombstone = b"KV-Operation" in (command.header or b"")
    return f"{key} ✕" if is_tombstone else f"{key}={command.payload.decode()}"
