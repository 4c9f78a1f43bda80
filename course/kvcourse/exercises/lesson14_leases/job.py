"""The job that only the leader of a service may run, and a record of who ran it."""

import asyncio
from dataclasses import dataclass
from typing import Any

from kvcore.testing import ApplicationProcess, Scenario

STARTED, STOPPED, RECORDED = "starts the job with token ", "stops the job", "the job records: "
_POLL_SECONDS = 0.05


@dataclass(frozen=True, eq=False)
class Tenure:
    """One uninterrupted run of the job by one process."""

    process: ApplicationProcess
    token: Any
    incarnation: int  # the process's start count; a restart ends the tenure

    @property
    def is_alive(self) -> bool:
        """Whether the process has run, or been paused, ever since it started the job."""
        return self.process.starts == self.incarnation and self.process.status != "stopped"


class Job:
    """A job that all simulated processes share. A process runs it while it believes that it leads.

    Attributes:
        tenures: Every start of the job so far, oldest first.
    """

    def __init__(self, sim: Scenario) -> None:
        self.tenures: list[Tenure] = []
        self._sim = sim
        self._running: dict[ApplicationProcess, Tenure] = {}

    def start(self, token: object) -> None:
        """Start the job in the calling process, unless it is already running there."""
        process = self._get_caller()
        if not any(tenure.process is process for tenure in self.running):
            self._running[process] = Tenure(process, token, process.starts)
            self.tenures.append(self._running[process])
            self._sim.log(f"{STARTED}{token!r}")

    def stop(self) -> None:
        """Stop the job in the calling process, if it is running there."""
        tenure = self._running.pop(self._get_caller(), None)
        if tenure and tenure.is_alive:
            self._sim.log(STOPPED)

    def record_write(self, *, is_accepted: bool | None) -> None:
        """Record a write of the calling process, for the diagram."""
        if is_accepted is None:
            raise TypeError("The write returned None. Return True if it was accepted, else False.")
        self._sim.log(f"{RECORDED}write {'accepted' if is_accepted else 'rejected'}")

    @property
    def running(self) -> list[Tenure]:
        """The current tenures, including those of paused processes."""
        return [tenure for tenure in self._running.values() if tenure.is_alive]

    async def wait_for_leader(self) -> ApplicationProcess:
        """Wait until exactly one process runs the job, and return that process."""
        while len(self.running) != 1:
            await asyncio.sleep(_POLL_SECONDS)
        return self.running[0].process

    def _get_caller(self) -> ApplicationProcess:
        process = self._sim.current_process
        assert process is not None, "only a simulated process can run the job"
        return process
