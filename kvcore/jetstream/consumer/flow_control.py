"""Flow control: limit the bytes in flight to a push consumer's client.

The window starts small and doubles with each reply, up to a maximum, which applies backpressure to
slow clients without throttling fast ones. At half a window, the server sends a flow-control
request. At a full window, it stops until the client replies. Each request has its own reply
subject, and only a reply to the latest request counts.
"""

from kvcore import limits

_ID_COUNT = 36**4
_DIGITS = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ"


class FlowWindow:
    """The flow-control window of one consumer, in bytes."""

    def __init__(self, stream: str, consumer: str) -> None:
        self.window = limits.FLOW_WINDOW_FIRST_BYTES
        self.in_flight_bytes = 0
        self.request = ""  # the reply subject of the outstanding request, or ""
        self._covered_bytes = 0  # released by the reply to the outstanding request
        self._prefix = f"$JS.FC.{stream}.{consumer}."
        self._count = 0

    @property
    def is_full(self) -> bool:
        """Whether sending must wait for the client's flow-control reply."""
        return self.in_flight_bytes > self.window

    def record_sent(self, size: int) -> str:
        """Count sent bytes. Return the reply subject of a flow-control request to send, or ""."""
        self.in_flight_bytes += size
        if self.request:
            if self.in_flight_bytes - self._covered_bytes >= self.window:
                self._covered_bytes += size
            return ""
        if self.in_flight_bytes <= self.window // 2:
            return ""
        self.request, self._covered_bytes = self._prefix + self._next_id(), self.in_flight_bytes
        return self.request

    def handle_reply(self, subject: str) -> None:
        """Release bytes and grow the window if `subject` matches the outstanding request."""
        if subject != self.request or not subject:
            return
        self.window = min(2 * self.window, limits.MAX_FLOW_WINDOW_BYTES)
        self.in_flight_bytes = max(0, self.in_flight_bytes - self._covered_bytes)
        self.request, self._covered_bytes = "", 0

    def _next_id(self) -> str:
        self._count = (self._count + 1) % _ID_COUNT
        rest, request_id = self._count, ""
        for _ in range(4):
            rest, digit = divmod(rest, 36)
            request_id = _DIGITS[digit] + request_id
        return request_id
