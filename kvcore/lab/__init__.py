"""The notebook API: clusters, exercises, predictions and diagrams.

Example:
    >>> from kvcore.lab import Cluster, check, hint, predict, show
"""

import sys

from kvcore.cluster import Cluster, NotSupportedError, run
from kvcore.cluster.cell_progress import CELL_PROGRESS
from kvcore.cluster.notebook import SHELL, running_ipython
from kvcore.lab.checks.exercise import check, hint, reveal, show_trace, use
from kvcore.lab.diagrams.client_calls import record, wire_diagram
from kvcore.lab.diagrams.cluster_diagrams import bucket_log, group_servers, server_cards
from kvcore.lab.diagrams.group_diagrams import (
    group_logs,
    group_pointers,
    group_steps,
    group_timeline,
    overview,
)
from kvcore.lab.jupyterlite.kernel import patch_kernel
from kvcore.lab.jupyterlite.long_cells import LongCells
from kvcore.lab.jupyterlite.stored_outputs import use_stored_outputs
from kvcore.lab.players import player
from kvcore.lab.predictions import outcome, predict
from kvcore.lab.preflight_check import preflight
from kvcore.lab.progress_report import progress, progress_frame
from kvcore.lab.source import show_source
from kvcore.lab.sweeps import sweep
from kvcore.lab.work_archive import pack_work, unpack_work
from kvcore.player.call_text import describe
from kvcore.viz.disklayers import disk_layers
from kvcore.viz.figure import show, show_widget
from kvcore.viz.logstrip import log_strip
from kvcore.viz.plots import show_plot
from kvcore.viz.ring import server_ring
from kvcore.viz.serverlogs import Pointers, server_logs, truncations
from kvcore.viz.slider import log_slider
from kvcore.viz.spacetime import Band, space_time_diagram
from kvcore.viz.watchviews import WatchView, watch_views

__all__ = [
    "Band",
    "Cluster",
    "NotSupportedError",
    "Pointers",
    "WatchView",
    "bucket_log",
    "check",
    "describe",
    "disk_layers",
    "group_logs",
    "group_pointers",
    "group_servers",
    "group_steps",
    "group_timeline",
    "hint",
    "log_slider",
    "log_strip",
    "outcome",
    "overview",
    "pack_work",
    "player",
    "predict",
    "preflight",
    "progress",
    "progress_frame",
    "record",
    "reveal",
    "run",
    "server_cards",
    "server_logs",
    "server_ring",
    "show",
    "show_plot",
    "show_source",
    "show_trace",
    "show_widget",
    "space_time_diagram",
    "sweep",
    "truncations",
    "unpack_work",
    "use",
    "watch_views",
    "wire_diagram",
]

SHELL.install()  # at import time, so that even the first cluster can be opened inside a loop

if (_shell := running_ipython()) is not None:
    CELL_PROGRESS.install(_shell)

# In a browser, cells cannot be interrupted and processes cannot be started.
if sys.platform == "emscripten" and _shell is not None:
    LongCells(_shell)
    patch_kernel(_shell)
    use_stored_outputs(_shell)
