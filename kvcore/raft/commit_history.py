"""A leader's recent commit indexes, which tell how far a follower lags in time.

A count of entries can't tell: a healthy follower of a busy group always lacks many, and a stuck
follower of an idle group may lack only one.
"""

from kvcore import limits
from kvcore.limits import Nanos


class CommitHistory:
    """Samples of the commit index, at most one per `limits.COMMIT_SAMPLE_NS`."""

    __slots__ = ("_samples",)

    def __init__(self) -> None:
        self._samples: list[tuple[Nanos, int]] = []  # (time, the commit index until then)

    def record_advance(self, now: Nanos, old_commit: int) -> None:
        """Record that the commit index is advancing from `old_commit`."""
        samples = self._samples
        if samples and now - samples[-1][0] < limits.COMMIT_SAMPLE_NS:
            return
        samples.append((now, old_commit))
        while samples[0][0] < now - limits.MAX_FOLLOWER_LAG_NS:
            del samples[0]

    def find_commit_at(self, time: Nanos, commit: int) -> int:
        """Return the commit index at `time`, given the current one.

        Between samples, and before the oldest one, the result errs on the high side.
        """
        return next((index for until, index in self._samples if until > time), commit)
