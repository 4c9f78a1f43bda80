"""Simulated connections between servers, with one link per pair.

A link behaves like a TCP connection. Both ends are notified when it opens, chunks arrive in order
with random latency, and an exiting process closes its links. Data sent across a partition is
silently lost. A TCP stream cannot continue after a gap, so a link that has lost data stays broken.
Once both directions heal, both ends see it close and a new link is opened.

    cut a→b     traffic from a to b is lost; traffic from b to a arrives while the link exists
    no power    the peer notices nothing until the host is back and responds with a reset
    paused      data is queued in the process; a new link waits for `resume`

Two servers connect when both are running and both directions are open. This takes `_DIAL_TRIPS`
one-way delays, or `limits.PEER_REDIAL_NS` if a server closed the previous link deliberately.

A server with configured routes (here, server names) dials only those and the servers that its peers
gossip. Others find it at their next redial. A server without routes dials every server.

Unlike real links, simulated links do not authenticate servers.
"""

from collections import deque
from collections.abc import Callable
from random import Random
from typing import Protocol, TypeAlias

from kvcore import limits
from kvcore.limits import Nanos
from kvcore.node.io import Event, PeerClosed, PeerConnected, PeerData, RouteResolved
from kvcore.sim.network.transport import NetworkClock

_DIAL_TRIPS = 3

Pair: TypeAlias = tuple[str, str]  # sender and receiver names


class LinkedProcess(Protocol):
    """The server process interface that peer links use."""

    @property
    def name(self) -> str:
        """The server's name."""

    @property
    def is_paused(self) -> bool:
        """Whether the process is paused."""

    def event(self, event: Event) -> None:
        """Pass an event to the process's node."""


class ChunkObserver(Protocol):
    """An observer that traces the fate of each chunk sent between servers."""

    def sent(self, sender: str, to: str, number: int, data: bytes) -> None:
        """Record that a server sent a chunk of bytes to a peer."""

    def arrived(self, sender: str, to: str, number: int, data: bytes) -> None:
        """Record that a chunk of bytes arrived at a peer."""

    def lost(self, sender: str, to: str, number: int, data: bytes) -> None:
        """Record that a chunk of bytes was lost on its way to a peer."""


class _Direction:
    """One direction of a simulated link between two servers."""

    __slots__ = ("chunks", "is_broken", "is_open", "last", "receiver", "sender")

    def __init__(self, sender: LinkedProcess, receiver: LinkedProcess) -> None:
        self.sender = sender
        self.receiver = receiver
        # Arrival time, chunk number, data (None for a close).
        self.chunks: deque[tuple[Nanos, int, bytes | None]] = deque()
        self.last: Nanos = 0
        self.is_broken = False
        self.is_open = True  # as far as the receiver knows


class PeerLinks:
    """The peer links of a simulation, opened and closed as servers start and stop."""

    def __init__(self, clock: NetworkClock, seed: str, observer: ChunkObserver) -> None:
        self._clock = clock
        self._rng = Random(seed)
        self._observer = observer
        self._running: dict[str, LinkedProcess] = {}
        self._powered_off: dict[str, None] = {}  # host names
        self._directions: dict[Pair, _Direction] = {}
        self._dials: dict[Pair, Nanos] = {}  # scheduled connect time, by sorted pair
        self._chunk_count = 0
        self._routes: dict[str, tuple[str, ...]] = {}
        self._known_peers: dict[str, set[str]] = {}  # the addresses that each process has learned
        self.cut_directions: dict[Pair, None] = {}
        self.extra_latency: dict[str, Nanos] = {}  # added to chunks to or from a server

    # Server lifecycle.

    def start(self, process: LinkedProcess, routes: tuple[str, ...] = ()) -> None:
        """Connect a newly started process to the servers that it knows or that know it."""
        self._powered_off.pop(process.name, None)
        self._running[process.name] = process
        self._routes[process.name], self._known_peers[process.name] = routes, set(routes)
        if process.name in routes:
            process.event(RouteResolved(process.name, process.name))
        self._dial_all(process.name)

    def resumed(self, name: str) -> None:
        """Open the links that were waiting for a paused process to resume."""
        self._dial_all(name)

    def stop(self, name: str, *, silently: bool) -> None:
        """Close a stopped process's links, without notifying peers if `silently` (a power cut)."""
        self._running.pop(name, None)
        if silently:
            self._powered_off[name] = None
        incoming = [link for link in self._directions.values() if link.receiver.name == name]
        for direction in incoming:
            direction.is_open = False
            if not silently:
                self._enqueue(self._directions[name, direction.sender.name], 0, None)

    def unlink(self, sender: str, to: str) -> None:
        """Close a link deliberately. It is redialed after `limits.PEER_REDIAL_NS`."""
        if self._is_open_at(sender, to):
            self._enqueue(self._directions[sender, to], 0, None)
            self._close(self._directions[to, sender], "closed")

    def cut(self, directions: dict[Pair, None]) -> None:
        """Block exactly these (sender, receiver) directions, and heal all others."""
        self.cut_directions = directions
        for near, far in self._list_pairs():
            if (near, far) in directions or (far, near) in directions:
                continue
            forward, reverse = self._directions[near, far], self._directions[far, near]
            if forward.is_broken or reverse.is_broken:
                for direction in (forward, reverse):
                    self._clock.at(
                        self._clock.now + self._draw_latency(),
                        _make_reset_callback(self, direction),
                    )
        for name in list(self._running):
            self._dial_all(name)

    def is_linked(self, a: str, b: str) -> bool:
        """Return whether the link between two servers is open at both ends."""
        return self._is_open_at(a, b) and self._is_open_at(b, a)

    # Data transfer.

    def send(self, sender: str, to: str, data: bytes) -> None:
        """Send data to a peer, or drop it if there is no link."""
        if not self._is_open_at(sender, to):
            return
        self._chunk_count += 1
        self._observer.sent(sender, to, self._chunk_count, data)
        self._enqueue(self._directions[sender, to], self._chunk_count, data)

    def _enqueue(self, direction: _Direction, number: int, data: bytes | None) -> None:
        sender, to = direction.sender.name, direction.receiver.name
        if direction.is_broken or (sender, to) in self.cut_directions:
            self._drop_chunk(direction, number, data)
            return
        if not direction.is_open:  # a host that is up answers with a reset
            self._drop_chunk(direction, number, data)
            if to not in self._powered_off and (to, sender) not in self.cut_directions:
                reverse = self._directions[to, sender]
                self._clock.at(
                    self._clock.now + 2 * self._draw_latency(), _make_reset_callback(self, reverse)
                )
            return
        extra_latency = max(self.extra_latency.get(sender, 0), self.extra_latency.get(to, 0))
        direction.last = max(direction.last, self._clock.now + self._draw_latency() + extra_latency)
        direction.chunks.append((direction.last, number, data))
        if len(direction.chunks) == 1:
            self._clock.at(direction.last, _make_delivery_callback(self, direction))

    def deliver_due_chunks(self, direction: _Direction) -> None:
        """Deliver the chunks that are due, or drop them if a partition has occurred since."""
        now, chunks = self._clock.now, direction.chunks
        sender, to = direction.sender.name, direction.receiver.name
        while chunks and chunks[0][0] <= now:
            _, number, data = chunks.popleft()
            if direction.is_broken or (sender, to) in self.cut_directions:
                self._drop_chunk(direction, number, data)
            elif data is None:
                self._close(direction, "closed")
            elif direction.is_open:
                self._observer.arrived(sender, to, number, data)
                direction.receiver.event(PeerData(sender, data))
            else:
                self._observer.lost(sender, to, number, data)
        if chunks:
            self._clock.at(chunks[0][0], _make_delivery_callback(self, direction))

    def _is_open_at(self, name: str, to: str) -> bool:
        reverse = self._directions.get((to, name))
        return reverse is not None and reverse.is_open

    def _drop_chunk(self, direction: _Direction, number: int, data: bytes | None) -> None:
        direction.is_broken = True
        if data is not None:
            self._observer.lost(direction.sender.name, direction.receiver.name, number, data)

    # Connecting and disconnecting.

    def _dial_all(self, name: str) -> None:
        for other in self._running:
            if other != name and self._knows_address(name, other):
                self.dial(name, other, _DIAL_TRIPS * self._draw_latency())
            elif other != name and self._knows_address(other, name):
                self.dial(other, name, self._rng.randrange(limits.MAX_PEER_REDIAL_NS))

    def _knows_address(self, name: str, other: str) -> bool:
        return not self._routes[name] or other in self._known_peers[name]

    def _gossip(self, process: LinkedProcess, peer: str) -> None:
        if not self._routes[process.name]:
            return
        if peer in self._routes[process.name]:
            process.event(RouteResolved(peer, peer))
        self._known_peers[process.name].add(peer)
        for other in self._running:
            if other != peer and self.is_linked(process.name, other):
                self._known_peers[other].add(peer)
                self._known_peers[peer].add(other)
                self.dial(peer, other, _DIAL_TRIPS * self._draw_latency())

    def dial(self, a: str, b: str, after: Nanos) -> None:
        """Schedule a connection attempt in `after` nanoseconds, unless linked or dialing sooner."""
        pair, due = (min(a, b), max(a, b)), self._clock.now + after
        if self.is_linked(a, b) or self._dials.get(pair, due + 1) <= due:
            return
        self._dials[pair] = due
        self._clock.at(due, lambda: self._connect(pair, due))

    def _connect(self, pair: Pair, due: Nanos) -> None:
        if self._dials.get(pair) != due:
            return  # an earlier dial has replaced this one
        del self._dials[pair]
        near, far = (self._running.get(name) for name in pair)
        if near is None or far is None or near.is_paused or far.is_paused:
            return  # they redial after a restart or resume
        if (
            pair in self.cut_directions
            or pair[::-1] in self.cut_directions
            or self.is_linked(*pair)
            or not (self._knows_address(*pair) or self._knows_address(*pair[::-1]))
        ):
            return
        for direction in (pair, pair[::-1]):
            if direction in self._directions:
                self._close(self._directions[direction], "replaced")
        self._directions[pair] = _Direction(near, far)
        self._directions[pair[::-1]] = _Direction(far, near)
        near.event(PeerConnected(far.name))
        far.event(PeerConnected(near.name))
        self._gossip(near, far.name)
        self._gossip(far, near.name)

    def _close(self, direction: _Direction, reason: str) -> None:
        """Notify this direction's receiver that the link is closed."""
        if not direction.is_open:
            return
        direction.is_open = False
        direction.receiver.event(PeerClosed(direction.sender.name, reason))
        pair = direction.sender.name, direction.receiver.name
        if self._directions[pair] is direction:
            is_deliberate = reason == "closed"
            self.dial(
                *pair,
                limits.PEER_REDIAL_NS if is_deliberate else _DIAL_TRIPS * self._draw_latency(),
            )

    def deliver_reset(self, direction: _Direction) -> None:
        """Deliver a connection reset to this direction's receiver."""
        self._close(direction, "reset")

    def _list_pairs(self) -> list[Pair]:
        return [pair for pair in self._directions if pair[0] < pair[1]]

    def _draw_latency(self) -> Nanos:
        return self._rng.randrange(limits.MIN_LINK_DELAY_NS, limits.MAX_LINK_DELAY_NS)


def _make_delivery_callback(links: PeerLinks, direction: _Direction) -> Callable[[], None]:
    return lambda: links.deliver_due_chunks(direction)


def _make_reset_callback(links: PeerLinks, direction: _Direction) -> Callable[[], None]:
    return lambda: links.deliver_reset(direction)
