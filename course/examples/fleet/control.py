"""The dashboard's rollout buttons, and the status of the newest rollout.

The status follows the releases in the bucket, so it also covers a rollout from `rollout.py`.
"""

import asyncio

from nats.js.kv import KeyValue
from release import Config, Release
from rollout import RETRY_SECONDS, Monitor, roll_back, rollout

BY = "the page"


class RolloutControl:
    """Runs one rollout at a time. Its actions return a remark for the user, or ""."""

    def __init__(self, kv: KeyValue, monitor: Monitor) -> None:
        self._kv, self._monitor = kv, monitor
        self._highest = 1  # of the versions so far
        self._canary = 0  # the version that the bucket is rolling out, if any
        self._own = 0  # the version that `_task` is rolling out, if any
        self._task: asyncio.Task[str] | None = None
        self._rollback = asyncio.Lock()  # held during a rollback
        self._ending = "Choose what to roll out."  # of the last rollout that has ended

    @property
    def version(self) -> int:
        """The version whose rollout is in progress, or 0."""
        return self._canary or self._own

    def describe(self, *, has_quorum: bool) -> str:
        """Return the status of the newest rollout."""
        if not has_quorum and (self.version or self._rollback.locked()):
            subject = "The rollback" if self._rollback.locked() else f"v{self.version}"
            return f"{subject} is waiting for a quorum: the bucket has no leader."
        return f"v{self.version} is being rolled out." if self.version else self._ending

    def follow(self, release: Release) -> None:
        """Update the status with a release that was read from the bucket."""
        stable = release["stable"]["version"]
        before, self._canary = self._canary, release["next"]["version"] if release["next"] else 0
        self._highest = max(self._highest, stable, self._canary)
        if before and before != self._canary:
            self._ending = f"v{before}: {'done' if stable == before else 'rolled back'}."
            if before == self._own:  # another operator may have rolled it back
                self._task.cancel()

    async def roll_out(self, settings: Config) -> str:
        """Roll out the settings as the next version, unless a rollout is in progress."""
        if self.version or self._rollback.locked():  # a rollback would undo a new rollout
            running = "a rollback" if self._rollback.locked() else f"v{self.version}"
            return f"No new rollout was started, because {running} was still in progress."

        version = self._own = self._highest = self._highest + 1
        config = settings | {"version": version}
        task = self._task = asyncio.create_task(rollout(self._kv, self._monitor, config, BY))
        await asyncio.wait([task])
        self._own = 0
        if task.cancelled():
            return ""
        if task.result() == "busy":
            return f"v{version} has stopped, because another operator changed the release."
        self._ending = f"v{version}: {task.result()}."
        return ""

    async def roll_back(self) -> str:
        """Stop the rollout in progress, and return the services to the stable version."""
        async with self._rollback:
            own, task = self._own, self._task
            while own and task.cancel():  # on Python 3.11, a request can swallow a cancellation
                await asyncio.wait([task], timeout=RETRY_SECONDS)
            if own and own != self._canary:
                self._ending = f"v{own}: canceled."
            outcome = await roll_back(self._kv, BY)

        if outcome == "busy":
            return "Not rolled back, because another operator changed the release."
        return "" if own or outcome == "rolled back" else "There is no rollout to roll back."
