"""The fleet dashboard's status is that of the newest rollout, in any order of button presses."""

import asyncio
import json
import runpy
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kvcore.cluster import run_isolated
from tests.support.fleet_example import CONFIG, HOME, RELEASE

SETTLED_SECONDS = 20  # longer than any rollout


class Dashboard:
    """Presses buttons and polls the bucket as `fleet.py` does, in virtual time."""

    def __init__(self, modules, cluster):
        self.modules, self.cluster = modules, cluster
        self.monitor = Mock(check_stage=self.check_stage)
        self.statuses = []
        self.health = True  # of every stage

    @property
    def has_quorum(self):
        return all(server.status == "up" for server in self.cluster.servers)

    def check_stage(self, _version, _share):
        return self.health if self.has_quorum else None

    async def play(self, script):
        js = (await self.cluster.connect(server="n1")).jetstream(timeout=1)
        self.kv = await js.create_key_value(bucket="fleet", history=64, replicas=3)
        self.control = self.modules["RolloutControl"](self.kv, self.monitor)
        polling, presses = asyncio.create_task(self.poll()), []
        for action, seconds in script:
            presses.append(asyncio.create_task(getattr(self, action)()))
            await asyncio.sleep(seconds)
        await asyncio.sleep(SETTLED_SECONDS)
        polling.cancel()
        release, _ = await self.modules["fetch_latest"](self.kv)
        assert release["next"] is None
        return release["stable"]["version"], [text for press in presses if (text := press.result())]

    async def poll(self):
        async with asyncio.TaskGroup() as group:
            group.create_task(self.control.follow(on_change=Mock()))
            while True:
                status = self.control.describe(has_quorum=self.has_quorum)
                if self.statuses[-1:] != [status]:
                    self.statuses.append(status)
                await asyncio.sleep(0.1)

    async def good(self):
        return await self.control.roll_out(CONFIG)

    async def back(self):
        return await self.control.roll_back()

    async def terminal(self):
        await self.modules["rollout"](self.kv, self.monitor, CONFIG, "ann")

    async def reuse_version(self):
        with pytest.raises(ValueError, match="v7 is the stable version"):
            await self.modules["rollout"](self.kv, self.monitor, CONFIG | {"cache_mb": 300}, "ann")

    async def canary_by_hand(self):  # with the stable version's number
        canary = {"next": CONFIG | {"cache_mb": 300}, "share": 5}
        await self.kv.put("release", json.dumps(RELEASE | canary).encode())

    async def put_invalid(self):
        await self.kv.put("release", b'{"half": "a release"}')

    async def delete(self):
        await self.kv.delete("release")

    async def purge(self):
        await self.kv.purge("release")

    async def silence(self):
        self.health = None

    async def terminal_back(self):
        await self.modules["roll_back"](self.kv, "ann")

    async def kill(self):
        for name in ("n2", "n3"):
            await self.cluster.crash(name)

    async def restart(self):
        for name in ("n2", "n3"):
            await self.cluster.restart(name)


V2, V3, V7 = (f"v{version} is being rolled out." for version in (2, 3, 7))
WAITING = "{} is waiting for a quorum: the bucket has no leader.".format
STOPPED = '{} has stopped: {}. Press "roll back" to end it.'.format
INVALID = STOPPED("v2", "the key holds no valid release")
NO_RELEASE = (
    "The key holds no valid release, so each service keeps its last one. "
    "Its history is gone, so the next rollout starts from the built-in v1."
)
BACK = "{}: rolled back by an operator.".format
FIRST = "v1 is the stable version. Choose what to roll out."
REFUSED = "No new rollout was started, because {} had not ended.".format


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "statuses", "stable", "remarks"),
    [
        ([("good", 1), ("back", 0)], [V2, BACK("v2")], 1, []),
        ([("good", 0.6), ("terminal_back", 0)], [V2, BACK("v2")], 1, []),
        ([("good", 1), ("back", 1), ("good", 0)], [V2, BACK("v2"), V3, "v3: done."], 3, []),
        ([("good", 0), ("good", 0)], [V2, "v2: done."], 2, [REFUSED("v2")]),
        ([("terminal", 1), ("good", 0)], [V7, "v7: done."], 7, [REFUSED("v7")]),
        ([("good", 5), ("back", 0)], [V2, "v2: done."], 2, ["There is no rollout to roll back."]),
        (
            [("kill", 1), ("good", 3), ("good", 3), ("restart", 0)],
            [WAITING("v2"), V2, "v2: done."],
            2,
            [REFUSED("v2")],
        ),
        (
            [("kill", 1), ("good", 3), ("back", 3), ("good", 3), ("restart", 0)],
            [WAITING("v2"), WAITING("The rollback")],
            1,
            ["Canceled v2.", REFUSED("a rollback")],
        ),
        (
            [("good", 0.3), ("kill", 20), ("restart", 0)],
            [V2, WAITING("v2"), V2, "v2: done."],
            2,
            [],
        ),
        ([("silence", 0), ("good", 0)], [V2, "v2: rolled back automatically."], 1, []),
        (
            [("good", 0.3), ("put_invalid", 2), ("good", 1), ("back", 0)],
            [V2, INVALID, BACK("v2")],
            1,
            [REFUSED("v2")],
        ),
        ([("good", 0.3), ("delete", 2), ("back", 0)], [V2, INVALID, BACK("v2")], 1, []),
        ([("good", 0.3), ("purge", 2), ("good", 0)], [V2, NO_RELEASE, V3, "v3: done."], 3, []),
        ([("terminal", 3), ("terminal", 3), ("reuse_version", 0)], [V7, "v7: done."], 7, []),
        (
            [("canary_by_hand", 35), ("back", 0)],
            [V7, STOPPED("v7", "no operator advances it"), BACK("v7")],
            7,
            [],
        ),
    ],
)
def test_status_is_that_of_the_newest_rollout(script, statuses, stable, remarks, monkeypatch):
    monkeypatch.syspath_prepend(HOME)
    modules = runpy.run_path(str(HOME / "rollout.py")) | runpy.run_path(str(HOME / "control.py"))

    async def play(cluster):
        dashboard = Dashboard(modules, cluster)
        result = await dashboard.play(script)
        return [each for each in dashboard.statuses if each != FIRST], *result

    assert run_isolated(play, seed=1, servers=3) == (statuses, stable, remarks)


@pytest.mark.parametrize("restart_seconds", [0, 2])
def test_restart_does_not_hide_the_remark_of_an_overlapping_rollback(restart_seconds, monkeypatch):
    monkeypatch.syspath_prepend(HOME)
    monkeypatch.setattr("kvcore.cluster.local.watchdog.Watchdog", Mock())
    monkeypatch.setattr("tempfile.mkdtemp", lambda prefix: prefix)
    fleet = runpy.run_path(str(HOME / "fleet.py"))["DemoFleet"](Mock())
    fleet.cluster.servers = [SimpleNamespace(name="n1", status="down")]
    fleet.cluster.restart = lambda _name: asyncio.sleep(restart_seconds)
    fleet.control = Mock(roll_back=lambda: asyncio.sleep(1, "Canceled v2."))

    async def press(_cluster):
        fleet.start_action("back")
        fleet.start_action("restart")
        await asyncio.sleep(SETTLED_SECONDS)

    run_isolated(press, seed=1, servers=1)
    remarks = ["Canceled v2.", "Restarted n1."]
    assert fleet.remark == " ".join(remarks if restart_seconds else reversed(remarks))
