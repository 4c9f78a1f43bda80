"""Keep and replicate a stream's time, and expire its messages by that time.

Expiry goes through the log. If each replica used its own clock, they could disagree on whether a
key exists, and so on the result of a compare-and-set. See also `jetstream/clocks.py`.
"""

from kvcore.jetstream.clocks import Clock, StreamClock
from kvcore.jetstream.commands import Expire, SetDate
from kvcore.jetstream.stream.stream import Stream
from kvcore.limits import Nanos
from kvcore.node.streams.writer import StreamGroup, StreamWriter


class TimeAndExpiry:
    """Proposes a stream's `SetDate` and `Expire` commands. Followers call only `follow_leader`."""

    def __init__(
        self,
        group: StreamGroup,
        stream: Stream,
        stream_clock: StreamClock,
        writer: StreamWriter,
        clock: Clock,
    ) -> None:
        self._group = group
        self._stream = stream
        self._stream_clock = stream_clock
        self._clock = clock
        self._writer = writer
        self._is_expiry_proposed = False
        self._synced_members = group.members  # the members when the time was last replicated

    def follow_leader(self) -> None:
        """Learn the stream's time from the leader's last applied command."""
        self._stream_clock.follow(self._stream.time)

    def start(self) -> None:
        """Forget what this server proposed when it last led."""
        self._is_expiry_proposed = False
        self._synced_members = self._group.members

    def align_with_wall_clock(self) -> None:
        """Make the timestamps of new messages agree with this server's wall clock."""
        if self._stream_clock.align_with_wall_clock(self._stream.time, self._stream.date_ahead):
            self._writer.propose(SetDate(self._clock.date, time=0))

    def replicate_time(self) -> None:
        """Replicate the stream's time if anything in it can expire.

        A newly joined replica needs the time in case it becomes leader soon.
        """
        if self._stream.has_expiring_state:
            self._writer.propose(SetDate(self._clock.date, time=0))

    def poll(self) -> None:
        """Propose an expiry that is due, and send the time to new members."""
        due = self.deadline()
        if due is not None and due <= self._clock.now:
            self._is_expiry_proposed = True
            self._writer.propose(Expire(time=0))

        if self._group.members != self._synced_members:
            self._synced_members = self._group.members
            self.replicate_time()

    def on_expired(self) -> None:
        """Allow another `Expire` command, now that the last one has been applied."""
        self._is_expiry_proposed = False

    def deadline(self) -> Nanos | None:
        """Return the server time at which to propose the next expiry, or None."""
        due = None if self._is_expiry_proposed else self._stream.next_expiry()
        return None if due is None else self._stream_clock.local(due)
