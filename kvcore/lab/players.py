"""Show a cluster as an interactive animation, in a notebook or as an HTML page.

Where widgets are unavailable, as in a saved notebook, a static diagram shows the logs.
"""

from bisect import insort
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from kvcore.atomic_files import write_atomically
from kvcore.cluster import BaseCluster
from kvcore.cluster.base import Time
from kvcore.cluster.remote import RealCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.diagrams.raft_logs import draw_group_logs
from kvcore.lab.diagrams.servers import group_name, require_simulated
from kvcore.limits import SECOND_NS, Nanos
from kvcore.player.events import EventReader
from kvcore.player.page import render_page
from kvcore.player.recording import PlayerEvent, Recording
from kvcore.player.replica_table import ReplicaTable
from kvcore.player.state import build_table, state_after
from kvcore.sim.hosts.views import META
from kvcore.testing.failure import ScenarioFailure
from kvcore.testing.recording import record_scenario
from kvcore.verify.fault_run import FaultRunResult
from kvcore.viz.figure import Picture, has_widgets, show_html, show_widget
from kvcore.viz.serverlogs import LogEntry, ServerLog, server_logs

_LEAD_IN_NS = SECOND_NS  # lead-in before the first operation of a violation


class ClusterPlayer:
    """A Jupyter display object that plays back and controls a simulated cluster."""

    def __init__(self, cluster: SimulatedCluster, bucket: str = "", since: Nanos = 0) -> None:
        self._cluster = cluster
        group = group_name(bucket) if bucket else ""
        self._reader = EventReader(cluster.simulation, since, group)
        self._reader.read()

    def save(self, path: str | Path, title: str = "") -> None:
        """Save the run so far as a standalone HTML page."""
        self._reader.read()
        title = (
            title
            or f"A cluster of {len(self._cluster.servers)}, seed {self._cluster.simulation.seed}"
        )
        write_atomically(Path(path), render_page(self._reader.recording.part(), title).encode())

    def __repr__(self) -> str:
        """Format the latest state of the displayed Raft group as a table."""
        self._reader.read()
        return _format_final_state(self._reader.recording)

    def _ipython_display_(self) -> None:
        html = _draw_final_logs(self._cluster, self._reader.recording).html()
        if not has_widgets():
            show_html(html, repr(self))
            return
        from kvcore.player.widget import PlayerWidget

        def update_still(recording: Recording) -> None:
            picture = _draw_final_logs(widget.cluster, recording)
            still.update(picture.html(), _format_final_state(recording))

        text = repr(self)
        widget = PlayerWidget(self._cluster, self._reader)
        still = show_widget(widget.view, html, text)
        widget.on_change = update_still


class RunPlayer:
    """A Jupyter display object for a fault-injection run, which opens at the violation."""

    def __init__(self, outcome: FaultRunResult | ScenarioFailure) -> None:
        if isinstance(outcome, ScenarioFailure):
            self._recording = record_scenario(outcome.result)
            self._title = self._summary = outcome.title
        else:
            self._recording = _record_fault_run(outcome)
            self._title = f"Seed {outcome.seed}: {', '.join(outcome.injected)}"
            self._summary = outcome.summarize()

    def save(self, path: str | Path, title: str = "") -> None:
        """Save the run as a standalone HTML page."""
        title = title or self._title
        write_atomically(Path(path), render_page(self._recording.part(), title).encode())

    def __repr__(self) -> str:
        """Format the run's result, followed by a table of the final state."""
        return f"{self._summary}\n{_format_final_state(self._recording)}"

    def _ipython_display_(self) -> None:
        still = _draw_logs(self._recording).html()
        if has_widgets():
            from kvcore.player.widget import RecordedWidget

            show_widget(RecordedWidget(self._recording).view, still, repr(self))
        else:
            show_html(still, repr(self))


def player(
    cluster: BaseCluster | FaultRunResult | ScenarioFailure,
    bucket: str = "",
    *,
    since: Time | None = None,
) -> ClusterPlayer | ReplicaTable | RunPlayer:
    """Return an interactive animation of a cluster, to display as a cell's last line.

    Args:
        cluster: A cluster, a finished fault-injection run, or a failure from `find_failure`.
            A failed run opens at the violation. For real servers, the result is a table of the
            replicas, because the animation needs the simulator.
        bucket: The bucket to show first; by default, the busiest one.
        since: Start at this `cluster.time()`, in seconds (simulator only). By default the player
            opens at the present and includes recent history.

    Raises:
        TypeError: `cluster` is neither a cluster nor a fault-injection run.
        ValueError: The simulated cluster has no such bucket.

    Example:
        >>> player(cluster, "flags")
        >>> player(cluster).save("run.html")  # plays offline
    """
    if isinstance(cluster, FaultRunResult | ScenarioFailure):
        if bucket or since is not None:
            raise TypeError("`bucket` and `since` apply only to a cluster, not to a finished run.")
        return RunPlayer(cluster)
    if isinstance(cluster, RealCluster):
        return ReplicaTable(cluster, bucket)
    if not isinstance(cluster, SimulatedCluster):
        raise TypeError(f"player() expects a cluster or a fault run, not {cluster!r}")
    if bucket:
        require_simulated(cluster, bucket, "player")
    return ClusterPlayer(cluster, bucket, 0 if since is None else cluster.to_timestamp(since))


def _format_final_state(recording: Recording) -> str:
    state = state_after((event.change for event in recording.events), recording.state)
    return build_table(state, recording.shown_group).text()


def _draw_final_logs(cluster: SimulatedCluster, recording: Recording) -> Picture:
    group = recording.shown_group
    bucket = "" if group == META else group.removeprefix("KV_")
    return draw_group_logs(cluster, bucket, title="The logs at the end of the run")


def _record_fault_run(outcome: FaultRunResult) -> Recording:
    assert outcome.simulation is not None, "the run has not ended"
    simulation = outcome.simulation
    evidence = [violation for violation in outcome.violations if violation.operations]
    operations = evidence[-1].operations if evidence else ()  # linearizability comes last
    since = min((operation.began for operation in operations), default=0) - _LEAD_IN_NS
    start = simulation.now - simulation.elapsed
    since = max(since, start)

    reader = EventReader(simulation, since, f"KV_{outcome.config.work.bucket}")
    reader.read()
    recording = reader.recording
    if not outcome.violations:
        return recording

    if operations:
        moment = max(operation.ended or operation.began for operation in operations)
    elif outcome.error_seconds is not None:
        moment = start + round(outcome.error_seconds * SECOND_NS)
    else:
        moment = simulation.now
    recording.shown = min(reader.microseconds(moment), recording.end)
    violation = evidence[-1] if evidence else outcome.violations[0]
    event = PlayerEvent(recording.shown, "violation", f"Violation: {violation.text}")
    insort(recording.events, event, key=lambda each: each.at)
    return recording


def _draw_logs(recording: Recording) -> Picture:
    """Draw the logs at a finished run's violation, or at its end if it has none."""
    at = next((event.at for event in recording.events if event.kind == "violation"), recording.end)
    state = state_after(
        (each.change for each in recording.events if each.at <= at), recording.state
    )
    group = recording.shown_group
    replicas = state.get("groups", {}).get(group, {}).get("replicas", {})
    rows = [
        _build_row(name, machine["state"], replicas[name], recording.texts.get(group, {}))
        for name, machine in state.get("machines", {}).items()
        if "role" in replicas.get(name, {})
    ]
    cuts = [*state.get("partition", {}).items(), *state.get("cuts", {}).items()]
    blocked = {(sender, to) for sender, receivers in cuts for to in receivers}
    return server_logs(rows, blocked=blocked, title=f"The servers' logs at {at / 1e6:.3f} s")


def _build_row(
    name: str, status: str, replica: Mapping[str, Any], texts: Mapping[str, str]
) -> ServerLog:
    def list_entries(terms: Iterable[tuple[str, int]]) -> tuple[LogEntry, ...]:
        positions = sorted((int(index), term) for index, term in terms)
        return tuple(LogEntry(i, term, texts.get(f"{i}.{term}", "")) for i, term in positions)

    log = replica.get("log", {}).items()
    return ServerLog(
        name,
        list_entries(log),
        replica.get("commit", 0),
        replica["role"],
        replica.get("term", 0),
        truncated=list_entries(replica.get("truncated", {}).items() - log),
        down=status not in ("up", "paused"),
        removal_label="lost",
        status="" if status == "up" else status,
    )
