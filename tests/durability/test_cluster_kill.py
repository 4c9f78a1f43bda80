"""Acknowledged writes survive SIGKILL of one, two or all three servers under load.

The workload and checker come from `support/write_load.py`. Each round kills some servers, including
the client's, while writes are in flight. After the restart, the bucket must hold every acknowledged
write. Each server then becomes leader in turn, and all three must return the same messages.

The last test acknowledges writes before fsync, to show that the checker can fail.
"""

import json
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random

import pytest

from kvcore.cluster.credentials import Credentials
from kvcore.cluster.local.process_group import ProcessGroup
from tests.support.raw_client import RawClient
from tests.support.require import require
from tests.support.wait import eventually
from tests.support.write_load import (
    CONFIG,
    STREAM,
    Load,
    LostError,
    Model,
    Stored,
    read_after_expiry,
    read_all_messages,
)

pytestmark = pytest.mark.slow

ROUNDS = 3  # one, two and three failed servers
ACKS = 1_000
CONNECT = '{"verbose":false,"headers":true,"no_responders":true}'
NAMES = ("n1", "n2", "n3")
IMPOSSIBLE = b"NATS/1.0\r\nNats-Expected-Last-Subject-Sequence: 999999999\r\n\r\n"

InjectFault = Callable[[ProcessGroup, list[str]], None]


def kill(group: ProcessGroup, names: list[str]) -> None:
    """Send SIGKILL to all the named servers at once."""
    for name in names:
        group.get_member(name).process.kill()
    for name in names:
        group.crash(name)


def cut_power(group: ProcessGroup, names: list[str]) -> None:
    kill(group, names)
    for name in names:
        group.power_cut(name)


class Rounds:
    """A three-server cluster, its workload, and the expected state after each round."""

    def __init__(self, group: ProcessGroup, engine: str) -> None:
        self.group = group
        self.model = Model()
        self.random = Random(engine)
        self.load = Load(self.model, self.random)
        with self.wire("n1") as wire:
            metadata = {} if engine == "file" else {"kvcore.engine": engine}
            config = {**CONFIG, "num_replicas": 3, "metadata": metadata}
            answer = wire.api(f"STREAM.CREATE.{STREAM}", config)
            assert "error" not in answer, answer

    def wire(self, name: str) -> RawClient:
        return RawClient(self.group.get_member(name).port, CONNECT)

    def round(self, number: int, inject_fault: InjectFault) -> None:
        """Run one round. The number of failed servers cycles through 1, 2 and 3."""
        names = self.random.sample(NAMES, number % 3 + 1)
        if number % 2 == 0 and self.leader() not in names:
            names[-1] = self.leader()
        with self.wire(names[0]) as wire:
            in_flight = self.load.run(
                wire, ACKS + self.random.randrange(400), partial(inject_fault, self.group, names)
            )
        assert in_flight > 0, "no writes were in flight"
        down = [name for name in NAMES if self.group.get_member(name).status != "up"]
        for name in down:
            self.group.begin_restart(name)
        for name in down:
            self.group.wait(lambda name=name: self.group.is_listening(name))
        eventually(lambda: self.is_back(names[0]), what="the bucket takes writes again")
        with self.wire(names[0]) as wire:
            self.model.check(
                read_after_expiry(wire, self.model, all_expired=True), time.monotonic()
            )
        self.compare()

    def is_back(self, name: str) -> bool:
        """Return whether the bucket processes writes. Raise `LostError` if it no longer exists."""
        if (self.info(name).get("error") or {}).get("err_code") == 10059:
            raise LostError("the bucket is gone")
        return self.serves(name)

    def serves(self, name: str) -> bool:
        """Return whether this server processes writes, probing with a failing compare-and-set."""
        try:
            with self.wire(name) as wire:
                wire.send(b"SUB _INBOX.p 1\r\n")
                subject, size = f"$KV.load.probe _INBOX.p {len(IMPOSSIBLE)}", len(IMPOSSIBLE)
                wire.send(f"HPUB {subject} {size}\r\n".encode() + IMPOSSIBLE + b"\r\n")
                frame = wire.frame(1.0)
        except (OSError, AssertionError):
            return False
        return b"10071" in getattr(frame, "payload", b"")

    def info(self, name: str) -> dict:
        try:
            with self.wire(name) as wire:
                return wire.api(f"STREAM.INFO.{STREAM}")
        except (OSError, AssertionError, ValueError):  # ValueError: a status without a body
            return {}

    def leader(self) -> str:
        return eventually(
            lambda: next(
                (
                    found["leader"]
                    for name in NAMES
                    if (found := self.info(name).get("cluster") or {}).get("leader")
                ),
                "",
            ),
            what="the bucket has a leader",
        )

    def compare(self) -> None:
        """Make each server the leader in turn, and check that all return the same messages."""
        found: dict[str, list[Stored]] = {}
        for name in NAMES:
            eventually(lambda name=name: self.leads(name), what=f"{name} leads")
            eventually(lambda name=name: self.serves(name), what=f"{name} serves")
            with self.wire(name) as wire:
                found[name] = read_all_messages(wire)
        assert found["n1"] == found["n2"] == found["n3"]

    def leads(self, name: str) -> bool:
        """Return whether the server is the leader. If not, request a leadership transfer to it."""
        if self.leader() == name:
            return True
        body = json.dumps({"placement": {"preferred": name}}).encode()
        try:
            with self.wire(name) as wire:
                wire.api(f"STREAM.LEADER.STEPDOWN.{STREAM}", body)
        except (OSError, AssertionError, ValueError):
            pass
        return False


def run_rounds(
    tmp_path: Path, engine: str, inject_fault: InjectFault, *flags: str, count: int
) -> Rounds:
    """Run `count` rounds. Raise `LostError` if the bucket doesn't match the model."""
    if engine == "rocksdb":
        require("rocksdb")
    group = ProcessGroup(3, tmp_path, flags, Credentials(is_public=True))
    try:
        group.start()
        runner = Rounds(group, engine)
        for number in range(count):
            runner.round(number, inject_fault)
    finally:
        group.end()
    return runner


@pytest.mark.parametrize(
    ("inject_fault", "engine", "count"),
    [
        (kill, "rocksdb", ROUNDS),
        (cut_power, "file", ROUNDS),
        pytest.param(kill, "file", 100, marks=pytest.mark.soak),
        pytest.param(cut_power, "rocksdb", 100, marks=pytest.mark.soak),
    ],
)
def test_server_failures_lose_no_acked_write(
    tmp_path: Path, inject_fault: InjectFault, engine: str, count: int
) -> None:
    runner = run_rounds(tmp_path, engine, inject_fault, count=count)
    assert runner.model.ack_count >= count * ACKS
    assert runner.load.refused > 0, "no compare-and-set was ever refused"


def test_cluster_power_cut_loses_acked_writes_with_sync_interval(tmp_path: Path) -> None:
    def cut_all(group: ProcessGroup, _names: list[str]) -> None:
        cut_power(group, list(NAMES))

    with pytest.raises(LostError):
        run_rounds(tmp_path, "file", cut_all, "--sync", "interval", count=ROUNDS)
