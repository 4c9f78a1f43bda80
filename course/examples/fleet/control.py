"""The dashboard's rollout buttons, and the status of the newest rollout.

The status is derived from the key's history, so it also covers `rollout.py` and a put by hand.
"""

import asyncio
from collections.abc import Callable

from client import log_failure
from nats.js.kv import KeyValue
from release import BUILT_IN, Config, Release, parse_release
from rollout import (
    RETRY_SECONDS,
    STAGE_TIMEOUT_SECONDS,
    Monitor,
    fetch_history,
    read_entry,
    roll_back,
    rollout,
)

BY = "the page"
POLL_SECONDS = 0.25
ABANDONED_SECONDS = 2 * STAGE_TIMEOUT_SECONDS  # a running operator would have ended the stage


class RolloutControl:
    """Runs one rollout at a time. Its actions return a remark for the user, or ""."""

    def __init__(self, kv: KeyValue, monitor: Monitor) -> None:
        self._kv, self._monitor = kv, monitor
        self._releases: list[Release] = []  # the valid ones, oldest first
        self._is_valid = True  # whether the key's latest value is
        self._unchanged_seconds = 0.0  # without outages
        self._highest = 1  # of the versions so far
        self._unpublished = 0  # the version that `_task` has yet to store, if any
        self._task: asyncio.Task[str] | None = None
        self._rollback = asyncio.Lock()  # held during a rollback

    @property
    def version(self) -> int:
        """The version whose rollout has not ended, or 0."""
        canary = self._releases and self._releases[-1]["next"]
        return canary["version"] if canary else self._unpublished

    def describe(self, *, has_quorum: bool) -> str:
        """Return the status of the newest rollout."""
        waiting = "is waiting for a quorum: the bucket has no leader."
        if self._rollback.locked() and not has_quorum:
            return f"The rollback {waiting}"
        if not self.version:
            if not self._is_valid:
                status = "The key holds no valid release, so each service keeps its last one."
                reset = " Its history is gone, so the next rollout starts from the built-in v1."
                return status if self._releases else status + reset
            return describe_ending(*[BUILT_IN, BUILT_IN, *self._releases][-2:])

        if self.version != self._unpublished:
            advice = 'Press "roll back" to end it.'
            if not self._is_valid:
                return f"v{self.version} has stopped: the key holds no valid release. {advice}"
            if self._unchanged_seconds > ABANDONED_SECONDS:
                return f"v{self.version} has stopped: no operator advances it. {advice}"
        return f"v{self.version} {'is being rolled out.' if has_quorum else waiting}"

    async def follow(self, on_change: Callable[[str], None]) -> None:
        """Poll the key until canceled, and pass a label for each new value to `on_change`."""
        revision = 0
        while True:
            with log_failure("reading the release"):
                entry = await read_entry(self._kv)
                if entry.revision == revision:
                    self._unchanged_seconds += POLL_SECONDS
                else:
                    entries = [entry]
                    # A poll can miss a release, and a tombstone can be that of a purge.
                    if entry.revision != revision + 1 or not entry.value:
                        entries, self._releases = await fetch_history(self._kv) or entries, []
                    self._add_entries(entries)
                    revision = entries[-1].revision
                    on_change(self._label_latest())
            await asyncio.sleep(POLL_SECONDS)

    def _add_entries(self, entries: list[KeyValue.Entry]) -> None:
        self._unchanged_seconds = 0.0
        for release in (parse_release(entry.value) for entry in entries):
            self._is_valid = release is not None
            if release is None:
                continue
            self._releases.append(release)
            version = (release["next"] or release["stable"])["version"]
            self._highest = max(self._highest, version, release["stable"]["version"])
            if version == self._unpublished:
                self._unpublished = 0

    def _label_latest(self) -> str:
        if not self._is_valid:
            return "no valid release"
        before, release = [BUILT_IN, *self._releases][-2:]
        if release["next"]:
            return f"v{release['next']['version']} for {release['share']} %"
        version = release["stable"]["version"]
        return f"back to v{version}" if is_rollback(before, release) else f"v{version} for all"

    async def roll_out(self, settings: Config) -> str:
        """Roll out the settings as the next version, unless a rollout has not ended."""
        if self.version or self._rollback.locked():  # a rollback would undo a new rollout
            running = "a rollback" if self._rollback.locked() else f"v{self.version}"
            return f"No new rollout was started, because {running} had not ended."

        version = self._unpublished = self._highest = self._highest + 1
        config = settings | {"version": version}
        task = self._task = asyncio.create_task(rollout(self._kv, self._monitor, config, BY))
        await asyncio.wait([task])
        is_published = self._unpublished != version
        if not is_published:
            self._unpublished = 0
        if task.cancelled() or task.result() != "busy" or is_published:
            return ""
        return f"v{version} was not started, because another operator changed the release."

    async def roll_back(self) -> str:
        """Stop the rollout in progress, and return the services to the stable version."""
        async with self._rollback:
            unpublished, task = self._unpublished, self._task
            while task and task.cancel():  # on Python 3.11, a request can swallow a cancellation
                await asyncio.wait([task], timeout=RETRY_SECONDS)
            outcome = await roll_back(self._kv, BY)

        if outcome == "busy":
            return "Not rolled back, because another operator changed the release."
        if outcome == "rolled back":
            return ""
        return f"Canceled v{unpublished}." if unpublished else "There is no rollout to roll back."


def is_rollback(before: Release, release: Release) -> bool:
    """Return whether `release` drops the canary of `before`. Versions alone can be reused."""
    return bool(before["next"]) and release["stable"] == before["stable"]


def describe_ending(before: Release, release: Release) -> str:
    """Return the status for a release without a canary, given the release that it replaced."""
    if is_rollback(before, release):
        is_automatic = release["by"] == before["by"]  # each command signs with its own ID
        cause = "automatically" if is_automatic else "by an operator"
        return f"v{before['next']['version']}: rolled back {cause}."
    version = release["stable"]["version"]
    if release["stable"] == before["next"]:
        return f"v{version}: done."
    return f"v{version} is the stable version. Choose what to roll out."
