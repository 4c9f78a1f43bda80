"""Detect an answer that uses a key from the lesson instead of the one that it received."""

import re
from collections.abc import Iterable
from typing import cast

from kvcore.cluster import BaseCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.limits import Nanos
from kvcore.sim.network.exchange_recorder import Exchange

WRONG_KEY_HINT = "Your function received one key, but sent a request for another. Does every call use the parameter `key`?"

# A write names its key in the subject. A get or a history may name it in the payload.
_KEY = re.compile(r"\$KV\.\w+\.([-/=.\w]+)")


def get_time(cluster: BaseCluster) -> Nanos:
    """Return a simulated cluster's time, for `list_requests`."""
    return cast("SimulatedCluster", cluster).simulation.now


def list_requests(cluster: BaseCluster, since: Nanos = 0) -> list[Exchange]:
    """Return the requests that a simulated cluster's clients have sent at or after `since`."""
    requests = cast("SimulatedCluster", cluster).simulation.requests()
    return [request for request in requests if request.sent >= since]


def find_other_key(requests: Iterable[Exchange], key: str) -> str:
    """Return a requested key that isn't `key` or derived from it, or "" if there is none."""
    matches = (_KEY.search(f"{request.subject} {request.payload!r}") for request in requests)
    return next((match[1] for match in matches if match and key not in match[1]), "")
