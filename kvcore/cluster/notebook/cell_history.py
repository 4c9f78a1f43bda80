"""Explain the error of a cell that a learner goes back to after its cluster has been closed.

Sections reuse names such as `cluster` and `nc`, so the cell then runs against another section's
cluster, and can fail in any way.
"""

from typing import Any
from weakref import ReferenceType, ref

from kvcore.cluster.scope import ClusterScope
from kvcore.sim.errors import NoTracebackError

_NOTE = (
    "This cell last worked on a cluster that is now closed.\n"
    "If you have come back to the cell, run its section again from the top."
)


class CellHistory:
    """The cluster on which each cell last worked. An edited cell counts as a new one."""

    def __init__(self, scope: ClusterScope) -> None:
        self._scope = scope
        self._clusters_by_source: dict[str, ReferenceType[object]] = {}
        self._source = ""
        self._cluster: ReferenceType[object] | None = None  # when the running cell began

    def begin_cell(self, info: Any) -> None:
        """Handle IPython's `pre_run_cell` event."""
        self._source, self._cluster = info.raw_cell, self._find_cluster()

    def end_cell(self, result: Any) -> None:
        """Handle IPython's `post_run_cell` event."""
        has_opened_cluster = self._find_cluster() not in (self._cluster, None)
        if self._cluster and not has_opened_cluster and result and result.success:
            self._clusters_by_source[self._source] = self._cluster

    def explain_error(self, error: BaseException) -> str:
        """Return what to run first, or "" if the running cell's error has another explanation."""
        if not isinstance(error, Exception) or isinstance(error, NoTracebackError):
            return ""
        is_same = self._clusters_by_source.get(self._source, self._cluster) == self._cluster
        return "" if is_same else _NOTE

    def _find_cluster(self) -> ReferenceType[object] | None:
        cluster = self._scope.simulation or self._scope.real
        return None if cluster is None else ref(cluster)
