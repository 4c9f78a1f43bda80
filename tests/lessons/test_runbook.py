"""The production guide's runbook, and lesson 15's claims about empty disks, hold on nats-server."""

import os
import re
import secrets
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.real_cluster import ConfiguredCluster
from tests.support.require import ROOT, program, require
from tests.support.wait import HANG_S, eventually

pytestmark = [pytest.mark.nats, pytest.mark.serial, pytest.mark.repeat]

GUIDE = (ROOT / "docs" / "production.md").read_text(encoding="utf-8")
FOUNDERS = ("n1", "n2", "n3")


def read_commands(heading):
    text = GUIDE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    blocks = re.findall(r"```sh\n(.*?) *```", text, re.DOTALL)
    return [line.strip() for line in "".join(blocks).splitlines()]


class Operator:
    """Runs shell commands against n1 to n3 and their replacements, n4 and n5."""

    def __init__(self, directory):
        self.servers = servers = ConfiguredCluster("nats-server", directory, 5)
        cluster_name = f"name: runbook-{secrets.token_hex(4)}"  # no other test's server can join
        for name, config in servers.configs.items():
            # nats-server takes the initial cluster size from the number of routes.
            routes = re.search(r"routes: \[(.*)\]", config)[1]
            servers.configs[name] = config.replace("name: kvc", cluster_name).replace(
                routes, ", ".join(routes.split(", ")[: len(FOUNDERS)])
            )
        self._environment = {
            "PATH": os.pathsep.join([str(Path(program("nats")).parent), os.defpath]),
            "HOME": str(directory),
            "XDG_CONFIG_HOME": str(directory),
        }
        self.peer_ids = {}

    def start(self):
        """Start the cluster, with the key `first` on all three replicas."""
        servers = self.servers
        for context, user in (("sys", "sys"), ("app", "app")):
            urls = ",".join(servers.url(name, user) for name in servers.names)
            self.repeat(f"nats context add {context} --server {urls}")
        self.repeat("nats context select app")
        servers.start(*FOUNDERS)
        self.repeat("nats kv add orders --replicas 3")
        self.repeat("nats kv put orders first 1")
        for name in FOUNDERS:
            eventually(lambda name=name: servers.report(name, "jsz")["messages"] == 1)
        eventually(lambda: len(self.list_peer_ids()) == len(FOUNDERS))
        self.peer_ids = self.list_peer_ids()

    def list_peer_ids(self):
        """Return the meta group's peer IDs by name, or nothing if it has no leader."""
        leader = self.servers.leader()
        meta = self.servers.report(leader, "jsz")["meta_cluster"] if leader else {}
        if not leader or meta.get("leader") != leader:
            return {}
        return {peer["name"]: peer["peer"] for peer in meta.get("replicas", ())} | {
            leader: meta["peer"]
        }

    def run(self, command, **variables):
        environment = self._environment | variables
        result = subprocess.run(
            command, shell=True, env=environment, capture_output=True, timeout=HANG_S, check=False
        )
        print(f"$ {command}\n{(result.stdout + result.stderr).decode()}")
        return result

    def repeat(self, command, until="", **variables):
        """Run a command until it succeeds and prints `until`, and return its output."""

        def attempt():
            result = self.run(command, **variables)
            return result.returncode == 0 and until.encode() in result.stdout and result

        return eventually(attempt, what=command).stdout.decode()

    def remove(self, command, name):
        """Repeat a removal until it takes effect, which it can do even after a timeout."""

        def attempt():
            self.run(command, PEER_ID=self.peer_ids[name])
            members = self.list_peer_ids().values()
            return members and self.peer_ids[name] not in members

        eventually(attempt, what=command)

    def wait_for_bucket(self, check_replicas, check_membership):
        self.repeat(check_replicas, until="OK")
        self.repeat(check_membership)

    def destroy(self, *names):
        self.servers.kill(*names)
        for name in names:
            shutil.rmtree(self.servers.directory / name)

    def write_without_n3(self):
        self.servers.kill("n3")
        self.repeat("nats kv put orders second 2")

    def list_keys(self):
        """Return the bucket's keys, as its leader reports them."""
        listing = self.repeat("nats stream subjects KV_orders --json")
        return set(re.findall(r"\$KV\.orders\.(\w+)", listing))


@pytest.fixture
def operator(tmp_path):
    require("go")
    operator = Operator(tmp_path)
    try:
        operator.start()
        yield operator
    finally:
        operator.servers.end()


def test_runbook_replaces_a_dead_server(operator):
    report, remove, check_meta, *check_bucket, _, _ = read_commands("Replace a server")
    operator.write_without_n3()
    operator.servers.start("n4")
    eventually(lambda: "n4" in operator.list_peer_ids())
    operator.repeat(report, until=operator.peer_ids["n3"])
    operator.remove(remove, "n3")
    operator.repeat(check_meta, until="OK")
    operator.wait_for_bucket(*check_bucket)

    operator.destroy("n2")  # the next write needs n4
    operator.repeat("nats kv put orders third 3")
    assert operator.list_keys() == {"first", "second", "third"}


def test_runbook_evacuates_a_running_server(operator):
    _, remove, _, *check_bucket, evacuate, step_down = read_commands("Replace a server")
    servers = operator.servers
    servers.start("n4")
    eventually(lambda: "n4" in operator.list_peer_ids())

    def is_led_by_n3():
        operator.run(f"{step_down} --host n3")
        return servers.leader() == "n3"

    eventually(is_led_by_n3)
    operator.repeat(evacuate, SERVER_NAME="n3")
    eventually(lambda: servers.report("n3", "jsz")["streams"] == 0)
    eventually(lambda: servers.report("n4", "jsz")["messages"] == 1)
    operator.remove(f"{remove} || {step_down}", "n3")
    operator.wait_for_bucket(*check_bucket)


def test_runbook_recovers_from_a_lost_majority(operator):
    rescue, report, remove, *check_bucket, list_keys = read_commands("After losing a majority")
    operator.write_without_n3()
    operator.destroy("n1", "n2")
    operator.servers.start("n3", "n4")
    operator.repeat(rescue, until="new_quorum")
    for name in ("n1", "n2"):
        operator.repeat(report, until=operator.peer_ids[name])
        operator.remove(remove, name)
    operator.servers.start("n5")
    operator.wait_for_bucket(*check_bucket)
    assert operator.repeat(list_keys, until="first").split() == ["first"]

    operator.destroy("n3")  # the new servers have the data, and are a majority
    operator.repeat("nats kv put orders third 3")
    assert operator.list_keys() == {"first", "third"}


def test_empty_servers_under_old_names_lose_acked_writes(operator):
    operator.write_without_n3()
    operator.destroy("n1", "n2")
    operator.servers.start(*FOUNDERS)
    operator.repeat("nats kv put orders third 3")
    assert operator.list_keys() == {"first", "third"}
