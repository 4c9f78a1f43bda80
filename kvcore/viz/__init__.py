"""Accessible SVG diagrams of logs, servers and messages.

Every diagram has a title, alt text and an equivalent table. Colors come from `palette.py` and are
never the only cue. Rendering is deterministic, so notebook outputs can be compared.

    show(log_strip(entries))

Diagrams are drawn on a `Canvas` (`svg.py`). Measurements are plotted with matplotlib (`plots.py`).
"""

from kvcore.viz.counterexample import counterexample
from kvcore.viz.disklayers import disk_layers
from kvcore.viz.figure import Picture, show
from kvcore.viz.logstrip import StripEntry, log_strip
from kvcore.viz.overview import cluster_overview
from kvcore.viz.replay import logs_at, servers_at
from kvcore.viz.servercard import ServerState, state_cards
from kvcore.viz.serverlogs import LogEntry, Pointers, ServerLog, server_logs
from kvcore.viz.spacetime import (
    Band,
    LeaderTerm,
    Outage,
    Timeline,
    TimelineCall,
    TimelineMark,
    TimelineMessage,
    call_diagram,
    space_time_diagram,
)
from kvcore.viz.timeline import timeline_of
from kvcore.viz.watchviews import WatchView, watch_views

__all__ = [
    "Band",
    "LeaderTerm",
    "LogEntry",
    "Outage",
    "Picture",
    "Pointers",
    "ServerLog",
    "ServerState",
    "StripEntry",
    "Timeline",
    "TimelineCall",
    "TimelineMark",
    "TimelineMessage",
    "WatchView",
    "call_diagram",
    "cluster_overview",
    "counterexample",
    "disk_layers",
    "log_strip",
    "logs_at",
    "server_logs",
    "servers_at",
    "show",
    "space_time_diagram",
    "state_cards",
    "timeline_of",
    "watch_views",
]
