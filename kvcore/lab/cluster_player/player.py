"""Show a cluster as an interactive animation, in a notebook or as an HTML page.

Where widgets are unavailable, as in a saved notebook, a static diagram shows the last state.
"""

from pathlib import Path

from kvcore.cluster import BaseCluster
from kvcore.cluster.base import Time
from kvcore.cluster.remote import RealCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.cluster_player.replica_table import ReplicaTable
from kvcore.lab.cluster_player.run_player import RunPlayer
from kvcore.lab.diagrams.cluster_diagrams import group_name, server_cards
from kvcore.limits import Nanos
from kvcore.playback.events import EventReader
from kvcore.playback.page import render_page
from kvcore.playback.state import build_table, state_after
from kvcore.sim.hosts.views import META
from kvcore.testing.failure import ScenarioFailure
from kvcore.verify.fault_run import FaultRunResult
from kvcore.viz.figure import has_widgets, show_html, show_widget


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
        Path(path).write_text(render_page(self._reader.recording.part(), title), "utf-8")

    def __repr__(self) -> str:
        """Format the latest state of the displayed Raft group as a table."""
        self._reader.read()
        recording = self._reader.recording
        state = state_after((event.change for event in recording.events), recording.state)
        return build_table(state, recording.shown_group).text()

    def _ipython_display_(self) -> None:
        group = self._reader.recording.shown_group
        bucket = "" if group == META else group.removeprefix("KV_")
        still = server_cards(self._cluster, bucket).html()
        if has_widgets():
            from kvcore.lab.cluster_player.widget import PlayerWidget

            show_widget(PlayerWidget(self._cluster, self._reader), still, repr(self))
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

    Example:
        >>> player(cluster, "flags")
        >>> player(cluster).save("run.html")  # plays offline
    """
    if isinstance(cluster, FaultRunResult | ScenarioFailure):
        return RunPlayer(cluster)
    if isinstance(cluster, RealCluster):
        return ReplicaTable(cluster, bucket)
    if not isinstance(cluster, SimulatedCluster):
        raise TypeError(f"player() expects a cluster or a fault run, not {cluster!r}")
    return ClusterPlayer(cluster, bucket, 0 if since is None else cluster.to_timestamp(since))
