"""A replica's Raft state, rebuilt from the trace for `Cluster.raft_states`, diagrams and player."""

from collections.abc import Mapping

from msgspec import Struct

from kvcore.limits import Nanos
from kvcore.trace import Field, Trace, read_int

STATUS_AFTER = {
    "start": "up",
    "resume": "up",
    "pause": "paused",
    "crash": "crashed",
    "refused": "crashed",
    "shut-down": "crashed",
    "power-cut": "without power",
}
# The kinds of record that change a replica's status, role, term, last index or commit index.
STATE_CHANGES = frozenset(
    (*STATUS_AFTER, "role", "log", "append", "truncate", "commit", "snapshot-installed")
)


class TracedReplica(Struct):
    """One server's replica of one group. While the server is down, its last known state."""

    status: str = "up"
    role: str = "follower"
    term: int = 0
    voted_for: str = ""
    log: dict[int, int] = {}  # terms by index, including compacted entries
    truncated: list[tuple[int, int]] = []  # index and term of each removed entry
    has_lost_entries: bool = False  # the latest removal was a power cut's, not a truncation
    last: int = 0
    commit: int = 0
    synced: int = 0
    is_in_memory: bool = False
    is_starting: bool = False  # from a "start" record to the "log" record that follows it
    voters: tuple[str, ...] = ()  # known only from the details
    timer: tuple[Nanos, Nanos] | None = None  # when the election timer was set, and its deadline

    @property
    def is_down(self) -> bool:
        """Whether the server's process is gone."""
        return self.status not in ("up", "paused")

    def apply(self, record: Trace) -> None:
        """Update the replica's state from a trace record about it or its server."""
        fields = record.fields
        self.status = STATUS_AFTER.get(record.kind, self.status)
        match record.kind:
            case "start":
                self.role, self.timer, self.is_starting = "follower", None, True
            case "role":
                self._enter_term(read_int(fields, "term"))
                self.role = str(fields["role"])
            case "vote":
                self._enter_term(read_int(fields, "term"))
                self.voted_for = str(fields["to"])
            case "append":
                self.last = read_int(fields, "last")
                indexes = range(read_int(fields, "first"), self.last + 1)
                self.log |= dict.fromkeys(indexes, read_int(fields, "term"))
            case "truncate":
                self.has_lost_entries = False
                self._end_log_at(read_int(fields, "from") - 1)
            case "voters":
                self.voters = tuple(str(fields["names"]).split())
            case "log":
                self._open_log(fields)
            case "snapshot-installed":
                self._end_log_at(read_int(fields, "index"))
            case "reset":
                self._replace_log(fields)
            case "commit":
                self.commit = read_int(fields, "index")
            case "deadline":
                self.timer = record.time, read_int(fields, "at")
            case "sync" if not self.is_in_memory:
                self.synced = self.last

    def _open_log(self, fields: Mapping[str, Field]) -> None:
        self.is_in_memory = "in_memory" in fields
        if self.is_starting and not self.is_in_memory:
            self.synced = self.last  # under any sync policy, a server syncs the log that it finds
        self.has_lost_entries |= read_int(fields, "last") < self.last
        self._end_log_at(read_int(fields, "last"))
        self.commit, self.is_starting = read_int(fields, "commit"), False

    def _replace_log(self, fields: Mapping[str, Field]) -> None:
        first, terms = read_int(fields, "first"), str(fields["terms"]).split()
        compacted = {index: term for index, term in self.log.items() if index < first}
        self.log = compacted | dict(enumerate(map(int, terms), first))
        self.last, self.commit = first + len(terms) - 1, read_int(fields, "commit")
        is_synced = not fields.get("is_new") and not self.is_in_memory  # recovered, or a snapshot
        self.synced = self.last if is_synced else min(self.synced, self.last)

    def _enter_term(self, term: int) -> None:
        if term != self.term:
            self.term, self.voted_for = term, ""

    def _end_log_at(self, last: int) -> None:
        removed = [index for index in range(last + 1, self.last + 1) if index in self.log]
        self.truncated += [(index, self.log.pop(index)) for index in removed]
        self.last = last
        self.commit = min(self.commit, last)
        self.synced = min(self.synced, last)
