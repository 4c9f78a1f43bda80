"""The fleet dashboard's status is that of the newest rollout, in any order of button presses."""

import asyncio
import runpy
from unittest.mock import Mock

import pytest

from kvcore.cluster import run_isolated
from tests.support.fleet_example import CONFIG, HOME

SETTLED_SECONDS = 30  # longer than any rollout


class Dashboard:
    """Presses buttons and polls the bucket as `fleet.py` does, in virtual time."""

    def __init__(self, modules, cluster):
        self.modules, self.cluster = modules, cluster
        self.monitor = Mock(**{"check_stage.return_value": True})
        self.statuses = []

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
        async def follow():
            while True:
                self.control.follow((await self.modules["fetch_latest"](self.kv))[0])
                await asyncio.sleep(0.25)

        async with asyncio.TaskGroup() as group:
            group.create_task(follow())
            while True:
                has_quorum = all(server.status == "up" for server in self.cluster.servers)
                status = self.control.describe(has_quorum=has_quorum).partition(": the bucket")[0]
                if self.statuses[-1:] != [status]:
                    self.statuses.append(status)
                await asyncio.sleep(0.1)

    async def good(self):
        return await self.control.roll_out(CONFIG)

    async def back(self):
        return await self.control.roll_back()

    async def terminal(self):
        await self.modules["rollout"](self.kv, self.monitor, CONFIG, "ann")

    async def terminal_back(self):
        await self.modules["roll_back"](self.kv, "ann")

    async def kill(self):
        for name in ("n2", "n3"):
            await self.cluster.crash(name)

    async def restart(self):
        for name in ("n2", "n3"):
            await self.cluster.restart(name)


V2, V3, V7 = (f"v{version} is being rolled out." for version in (2, 3, 7))
WAITING = "v2 is waiting for a quorum"
REFUSED = "No new rollout was started, because {} was still in progress.".format


@pytest.mark.parametrize(
    ("script", "statuses", "stable", "remarks"),
    [
        ([("good", 1), ("back", 0)], [V2, "v2: rolled back."], 1, []),
        ([("good", 0.6), ("terminal_back", 0)], [V2, "v2: rolled back."], 1, []),
        ([("good", 1), ("back", 1), ("good", 0)], [V2, "v2: rolled back.", V3, "v3: done."], 3, []),
        ([("good", 0), ("good", 0)], [V2, "v2: done."], 2, [REFUSED("v2")]),
        ([("terminal", 1), ("good", 0)], [V7, "v7: done."], 7, [REFUSED("v7")]),
        ([("good", 5), ("back", 0)], [V2, "v2: done."], 2, ["There is no rollout to roll back."]),
        (
            [("kill", 1), ("good", 3), ("good", 3), ("restart", 0)],
            [WAITING, V2, "v2: done."],
            2,
            [REFUSED("v2")],
        ),
        (
            [("kill", 1), ("good", 3), ("back", 3), ("good", 3), ("restart", 0)],
            [WAITING, "The rollback is waiting for a quorum", "v2: canceled."],
            1,
            [REFUSED("a rollback")],
        ),
    ],
)
def test_status_is_that_of_the_newest_rollout(script, statuses, stable, remarks, monkeypatch):
    monkeypatch.syspath_prepend(HOME)
    modules = runpy.run_path(str(HOME / "rollout.py")) | runpy.run_path(str(HOME / "control.py"))

    async def play(cluster):
        dashboard = Dashboard(modules, cluster)
        result = await dashboard.play(script)
        return [each for each in dashboard.statuses if not each.startswith("Choose")], *result

    assert run_isolated(play, seed=1, servers=3) == (statuses, stable, remarks)
