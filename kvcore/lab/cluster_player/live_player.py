"""The player for real servers, which follows their current state.

Where widgets are unavailable, as in a saved notebook, it shows a static diagram of the last state.
It cannot be saved as a page, because the history of real servers is not recorded.
"""

from pathlib import Path
from weakref import WeakKeyDictionary

from kvcore.cluster import NotSupportedError
from kvcore.cluster.remote import RealCluster
from kvcore.lab.cluster_player.live_reader import LiveReader
from kvcore.playback.state import PlayerState, build_table
from kvcore.viz.figure import Picture, has_widgets, show_html, show_widget
from kvcore.viz.servercard import ServerState, state_cards

_readers: WeakKeyDictionary[RealCluster, LiveReader] = WeakKeyDictionary()


class LivePlayer:
    """A Jupyter display object that follows a cluster of real servers."""

    def __init__(self, cluster: RealCluster, bucket: str = "") -> None:
        if cluster.is_closed:
            raise ValueError("this cluster is closed: open it again")
        if cluster not in _readers:
            _readers[cluster] = LiveReader(cluster)
        self._reader = _readers[cluster]
        self._chosen = f"KV_{bucket}" if bucket else ""

    def save(self, _path: str | Path) -> None:
        """Raise NotSupportedError, because there is no recording to save."""
        raise NotSupportedError(
            "The history of real servers isn't recorded, so there is nothing to save. "
            "Use a simulated cluster: player(Cluster.sim(servers=3)).save(…)."
        )

    def __repr__(self) -> str:
        """Format the latest state as a table."""
        return build_table(self._reader.state, self._group).text()

    @property
    def _group(self) -> str:
        return self._chosen or self._reader.group

    def _ipython_display_(self) -> None:
        still = draw_cards(self._reader.state, self._group).html()
        if has_widgets():
            from kvcore.lab.cluster_player.live_widget import LiveWidget

            show_widget(LiveWidget(self._reader, self._group), still, repr(self))
        else:
            show_html(still, repr(self))


def draw_cards(state: PlayerState, group: str) -> Picture:
    """Draw a status card for each server's replica of a Raft group."""
    replicas = state.get("groups", {}).get(group, {}).get("replicas", {})
    cards = []
    for name, machine in state["machines"].items():
        replica = replicas.get(name, {"role": "no replica"})
        status = "" if machine["state"] == "up" else machine["state"]
        card = ServerState(
            name,
            replica["role"],
            replica.get("term", 0),
            log_end=replica.get("last", 0),
            commit=replica.get("commit", 0),
            engine="?",
            unsynced=None,
            down=status not in ("", "paused"),
            status=status,
            lag=replica.get("lag", None if "term" in replica else 0),
        )
        cards.append(card)
    sides = {
        tuple(peer for peer in state["machines"] if peer == name or peer not in others): None
        for name, others in state.get("partition", {}).items()
    }
    return state_cards(cards, partition=tuple(sides))
