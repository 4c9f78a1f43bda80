"""Small size thresholds for swarm runs, an idea that FoundationDB calls "buggify".

A run writes a few kilobytes. With the default thresholds it would never trim a log, send a snapshot
or compact a file. No guarantee depends on these values.
"""

from collections.abc import Mapping
from importlib import import_module
from random import Random

from kvcore.limits import KIB, SECOND_NS
from kvcore.verify.injected_bugs import Patch

_SMALL_SHARE = 0.9  # of the thresholds in one run; a snapshot needs several to be small at once

# By name within `kvcore`. The code must look each one up when it uses it, not at import time.
SMALL_VALUES: Mapping[str, tuple[int, ...]] = {
    # Replication and snapshots.
    "limits.MAX_APPEND_BYTES": (1, 300),
    "limits.MAX_APPENDS_IN_FLIGHT": (2, 4),
    "limits.MAX_APPLIED_PER_ITERATION_BYTES": (1, 5000),
    "limits.MAX_HEARTBEATS_PER_FRAME": (1, 2),
    "limits.MAX_INSTALL_CHUNK_BYTES": (150, 500, 2000),
    "limits.INSTALL_STALL_NS": (0, SECOND_NS),
    "limits.MAX_LOG_KEPT_ENTRIES": (2, 4, 16),
    "limits.MIN_LOG_KEPT_BYTES": (200, 2000),
    "node.consensus.groups._MAX_EARLY_MESSAGES": (1,),
    "node.consensus.log_store._MIN_TRIM_BYTES": (100, 1000),
    "node.consensus.log_store._MIN_TRIM_ENTRIES": (1, 2, 8),
    # Storage.
    "limits.MIN_COMPACTION_BYTES": (KIB, 4 * KIB),
    "limits.DISK_MARGIN_BYTES": (100, 2 * KIB),
    "limits.DISK_RESERVE_BYTES": (100, 2 * KIB),
    "limits.LOG_FILE_BYTES": (600, 4 * KIB),
    "node.disk_space.FULL_CLEAR_BYTES": (1, 2 * KIB),
    "node.disk_space.LOW_SPACE_BYTES": (1,),
    "storage.appendfile.COMPACTION_RATIO": (0, 1),
    "storage.appendfile.COPY_BYTES": (1, 300),
    "storage.appendfile.SLICE_BYTES": (100, 2 * KIB),
    "storage.appendfile.STEP_BYTES": (1, 200),
    "storage.memory.SLICE_KEYS": (1, 3),
    "storage.ordered.CHUNK_KEYS": (4, 8),
    "storage.ordered._REBUILD_THRESHOLD": (2,),
    # Routing, streams and consumers.
    "limits.MAX_DELIVERIES_PER_ITERATION_BYTES": (1, 100),
    "limits.MAX_EXPIRED_PER_COMMAND": (1, 2),
    "limits.FLOW_WINDOW_FIRST_BYTES": (300, 2000),
    "limits.MAX_FLOW_WINDOW_BYTES": (2000, 8000),
    "limits.MAX_CACHED_SUBJECTS": (2,),
    "limits.MAX_INTEREST_PER_ITERATION": (1, 3),
    "limits.MAX_REPLIES_PER_ITERATION_BYTES": (1, 2000),
    "limits.MAX_REQUESTS_PER_ITERATION": (1, 2),
    "limits.MAX_SEARCHED_PER_STEP": (1, 2, 5),
    "limits.MAX_SEARCHED_PER_ITERATION": (1, 4),
    "jetstream.consumer.backlog.CHUNK_LENGTH": (1, 3),
    "jetstream.consumer.backlog._MAX_OFFSET": (2, 40),
    "jetstream.consumer.backlog._OFFSET_BITS": (1, 2),
    "jetstream.consumer.backlog._SCAN_RATIO": (0, 1),
    "jetstream.consumer.backlog._SHRINK_INTERVAL": (2,),
    "jetstream.consumer.registry._SLACK_COUNT": (0,),
    "jetstream.consumer.shared_search._FEW_SUBJECTS_COUNT": (0, 3),
    "jetstream.stream.expiry._SLACK_COUNT": (0,),
    "jetstream.stream.messages._SEEK_COST": (1,),
    "jetstream.stream.messages._SUBJECT_SCAN_RATIO": (0, 1),
    "jetstream.stream.skip_scan.MIN_GROUP_SUBJECTS": (1, 2),
}


def draw_thresholds(seed: int) -> dict[str, int]:
    """Draw small values for most thresholds. Adding a threshold changes no other draw."""
    rngs = {name: Random(f"{name} {seed}") for name in SMALL_VALUES}
    return {
        name: rng.choice(SMALL_VALUES[name])
        for name, rng in rngs.items()
        if rng.random() < _SMALL_SHARE
    }


def set_thresholds(thresholds: Mapping[str, int], patch: Patch) -> None:
    """Replace thresholds through the `patch` of `inject_bug`, which restores the defaults."""
    for name, value in thresholds.items():
        module, _, attribute = name.rpartition(".")
        patch(import_module(f"kvcore.{module}"), attribute, value)
