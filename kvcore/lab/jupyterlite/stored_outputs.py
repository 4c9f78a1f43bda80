"""Replay the cells that need processes, which a browser cannot start.

The site has no source notebooks, so its build saves these cells in `stored_outputs.json`.
"""

import json
from pathlib import Path
from typing import Any

from kvcore.lab.recorded_results import get_replay

STORED = Path(__file__).with_name("stored_outputs.json")


def use_stored_outputs(shell: Any) -> None:
    """Make `real-servers` cells show their stored outputs instead of running."""
    if STORED.exists():
        requirement = "processes, which a browser cannot start (`make lab` can)"
        get_replay(shell).start(json.loads(STORED.read_bytes()), requirement)
