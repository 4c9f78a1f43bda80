"""Helpers for the experiments of build 5."""

import linecache
from pathlib import Path
from tempfile import mkdtemp

from kvcore.lab import progress_file
from kvcore.lessons import write_atomically
from kvcore.limits import Nanos
from kvcore.raft.custom import RequestVote, VoteReply
from kvcourse.small_raft import SmallRaft

_IMPORTS = "from kvcore.raft.custom import *\n\n\n"


class NaiveRaft(SmallRaft):
    """A deliberately buggy Raft without the election restriction (Raft §5.4.1)."""

    def on_request_vote(self, request: RequestVote, now: Nanos) -> None:
        """Vote once per term, without comparing logs."""
        is_granted = request.term == self.term and self.voted_for in ("", request.sender)
        if is_granted:
            self.voted_for = request.sender
            self.restart_timer(now)
        self.send(request.sender, VoteReply(self.me, self.term, is_granted))


def save_class(consensus: type, name: str = "my_raft.py") -> str:
    """Save the cell that defines the class to a file next to the notebooks.

    Returns:
        `FILE:CLASS`, the value for `kvcore serve --consensus`.
    """
    methods = [member for member in vars(consensus).values() if hasattr(member, "__code__")]
    cell = "".join(linecache.getlines(methods[0].__code__.co_filename))
    progress_path = progress_file.path()
    file = (progress_path.parent if progress_path else Path(mkdtemp())) / name
    write_atomically(file, (_IMPORTS + cell).encode(), back_up=True)  # it may have been edited
    return f"{file}:{consensus.__name__}"
