"""The full mesh: one link to every other server, reconnected whenever it breaks.

A server dials its configured routes and the addresses that its peers gossip, so one seed is enough
to discover the cluster. Each address has a task that dials, waits while the link is up, and redials
with exponential backoff. Jitter keeps servers from reconnecting in lockstep. If both ends dial at
once, `handshake.py` determines which link is kept.

    route ──dial──▶ link ──handshake──▶ established ──▶ driver.on_peer_connected(name)
                     ▲                   │ node traffic in both directions
                     └──── backoff ◀─────┘ lost ──▶ driver.on_peer_closed(name, reason)

Server names must be unique, because two servers that vote as one could elect two leaders. A server
that uses a connected peer's name, or this server's, is rejected, and both ends log it. A restarted
peer is accepted, because its old link has closed.

A server with another cluster ID may have a member's name. Its link is kept under a separate key, so
it can't take that member's place, and the node rejects it. Its address is gossiped only to servers
of its own cluster, which may have no other seed.

Without a secret, peers cannot be authenticated, so only loopback connections are allowed, in either
direction. `cut` injects a partition by dropping all traffic to and from the named peers.
"""

import asyncio
import os
import ssl
from collections.abc import Callable
from random import Random
from typing import Protocol

from kvcore import limits
from kvcore.limits import SECOND_NS
from kvcore.server.config.cluster_settings import (
    ClusterError,
    ClusterSettings,
    RouteAddress,
    is_loopback_ip,
    read_route,
    resolve_advertise,
)
from kvcore.server.handshake import Handshake, HandshakeError, Introduction, RejectionCode
from kvcore.server.link import PeerLink
from kvcore.server.listener import Listener
from kvcore.server.log import LogWriter
from kvcore.server.tls import make_context, make_dialing_context

_ERRORS_REPORTED_EVERY = 60  # attempts, after the first
_REJECTION_LOG_S = 1.0  # minimum interval between identical log lines
_ROUTINE_CODES = ("self", "duplicate", "silence", "closed")  # failure codes that are not logged


class LinkListener(Protocol):
    """The callbacks through which the mesh reports link events to the driver."""

    def on_peer_connected(self, peer: str) -> None:
        """Handle a newly established link to a peer."""

    def on_route_resolved(self, address: str, server: str) -> None:
        """Record that a configured route leads to `server`, which may be the local one."""

    def on_peer_data(self, peer: str, data: bytes) -> None:
        """Handle data received from a peer."""

    def on_peer_behind(self, peer: str, *, is_behind: bool) -> None:
        """Handle a peer falling behind in reading, or catching up."""

    def on_peer_closed(self, peer: str, reason: str) -> None:
        """Handle the loss of the link to a peer."""


class Mesh:
    """A server's links to its peers, maintained from `open` until `close`."""

    def __init__(
        self,
        settings: ClusterSettings,
        server: str,
        driver: LinkListener,
        rng: Random,
        log: LogWriter,
        *,
        get_cluster_id: Callable[[], str] = str,
    ) -> None:
        self._get_cluster_id = get_cluster_id
        self._settings = settings
        self._server = server
        self._driver = driver
        self._rng = rng
        self._log = log
        self._instance = os.urandom(8).hex()
        self._address = ""
        self._link_count = 0
        self._links: dict[str, PeerLink] = {}
        self._unauthenticated: dict[int, PeerLink] = {}  # by link number
        self._dials: dict[str, asyncio.Task[None]] = {}  # by address
        self._names: dict[str, str] = {}  # server names by address, including this server's
        self._partitioned: tuple[str, ...] = ()
        self._healed = asyncio.Event()
        self._healed.set()
        self._rejection_times: dict[tuple[str, str], float] = {}
        self._listener: Listener | None = None
        self._closing: list[PeerLink] = []
        tls = settings.tls
        self._tls = make_context(tls) if tls is not None else None
        self._dialing_tls = make_dialing_context(tls) if tls is not None else None

    @property
    def peers(self) -> tuple[str, ...]:
        """The sorted names of the connected peers."""
        return tuple(sorted(self._links))

    async def open(self, listener: Listener) -> None:
        """Start accepting peer connections and dialing the configured routes."""
        settings, port = self._settings, listener.port
        host = "*" if settings.host in ("0.0.0.0", "::", "") else settings.host  # noqa: S104
        self._address = RouteAddress(host, port).address
        if settings.advertise:
            self._address = resolve_advertise(settings.advertise, port)
        self._listener = listener
        await listener.accept(
            lambda: self._create_link(None),
            ssl=self._tls,
            ssl_handshake_timeout=None if self._tls is None else settings.timeout / SECOND_NS,
        )
        self._log.info(f"Cluster name is {settings.name}")
        if not settings.has_secret:
            self._log.warn("the cluster has no secret: only servers on this machine may join it")
            self._log.warn("remote peers need --cluster_secret_file, cluster authorization or TLS")
        address = RouteAddress(settings.host, port).address
        self._log.info(f"Listening for route connections on {address}")
        for route in settings.routes:
            if route.address == self._address:  # may be unreachable from here, behind NAT
                self._record_name(route.address, self._server)
            else:
                self._dial(route)

    def close(self) -> None:
        """Close all links and stop dialing, without notifying the driver."""
        if self._listener is not None:
            self._listener.close()
        for task in self._dials.values():
            task.cancel()
        self._dials.clear()
        self._closing = [*self._links.values(), *self._unauthenticated.values()]
        self._links, self._unauthenticated = {}, {}
        for link in self._closing:
            link.close("Server Shutdown")

    def abort(self) -> None:
        """Abort the closing links that still have unsent output."""
        for link in self._closing:
            link.drop("Server Shutdown")

    # Driver commands.

    def send(self, peer: str, data: bytes) -> None:
        """Send data to a peer, or drop it if there is no link."""
        link = self._links.get(peer)
        if link is not None:
            link.send(data)

    def unlink(self, peer: str) -> None:
        """Close a link that the node has dropped after a protocol violation."""
        link = self._links.pop(peer, None)
        if link is not None:
            link.close("Protocol Violation")

    def set_paused(self, peer: str, *, paused: bool) -> None:
        """Pause or resume reading from a peer."""
        link = self._links.get(peer)
        if link is not None:
            link.set_paused(paused=paused)

    # Partitions.

    def cut(self, peers: tuple[str, ...]) -> None:
        """Drop all traffic to and from these peers, replacing any earlier partition."""
        self.heal(tuple(peer for peer in self._partitioned if peer not in peers))
        self._partitioned = peers
        if peers:
            self._healed.clear()
        for peer in peers:
            if peer in self._links:
                self._links[peer].is_partitioned = True

    def heal(self, peers: tuple[str, ...] | None = None) -> None:
        """Heal the partition from `peers` (by default, all), and reconnect the affected links."""
        healed = self._partitioned if peers is None else peers
        self._partitioned = tuple(peer for peer in self._partitioned if peer not in healed)
        self._healed.set()  # wake the dial tasks, which recheck the partition
        if self._partitioned:
            self._healed = asyncio.Event()
        links = [*self._links.values(), *self._unauthenticated.values()]
        for link in links:
            if link.claimed_peer is not None and link.claimed_peer.server in healed:
                link.heal()

    # Link events.

    def create_handshake(self, link: PeerLink) -> Handshake:
        """Return the handshake for a new link.

        Raises:
            HandshakeError: The peer is remote and the cluster has no secret, or there are too many
                unauthenticated connections.
        """
        if not self._settings.has_secret and not is_loopback_ip(link.remote[0]):
            raise HandshakeError(
                "proof", "the peer is on another machine, but the cluster has no secret"
            )
        # Register the link only now: a failed TLS handshake triggers no callback, so its entry
        # would never be removed.
        self._unauthenticated[link.number] = link
        if link.route is None and len(self._unauthenticated) > limits.MAX_UNAUTHENTICATED_PEERS:
            raise HandshakeError("crowd", "too many unauthenticated route connections")
        introduction = Introduction(
            self._settings.name,
            self._server,
            self._instance,
            os.urandom(16).hex(),
            self._address,
            self._get_cluster_id(),
        )
        return Handshake(
            introduction,
            self._settings.derive_key(link.route),
            is_dialer=link.route is not None,
            check_identity=lambda peer: self._check_identity(link, peer),
            check_duplicate=lambda peer: self._check_duplicate(link, peer),
        )

    def on_link_established(self, link: PeerLink) -> None:
        """Register an authenticated link, replacing any older link to the same peer."""
        peer = link.peer
        self._unauthenticated.pop(link.number, None)
        key = link.key = self._make_key(peer)
        self._record_name(_get_peer_address(link), key)
        if peer.server in self._partitioned:
            link.drop("blocked by an injected partition")
            return
        previous = self._links.pop(key, None)
        if previous is not None:
            self._driver.on_peer_closed(key, "Duplicate Route")
            previous.close("Duplicate Route")
        self._links[key] = link
        self._log.info(f"{link.remote_address} - rid:{link.number} - Route connection created")
        self._driver.on_peer_connected(key)
        self._gossip(link)

    def _gossip(self, link: PeerLink) -> None:
        others = {
            name: _get_peer_address(other)
            for name, other in self._links.items()
            if other is not link and _read_foreign_id(other) == _read_foreign_id(link)
        }
        link.send_addresses(list(others.values()))
        for name in others:
            self._links[name].send_addresses([_get_peer_address(link)])
        if not _read_foreign_id(link):
            self.on_addresses([_get_peer_address(link)])

    def on_link_data(self, link: PeerLink, data: bytes) -> None:
        """Forward data to the node, unless the link has been dropped or replaced."""
        if self._links.get(link.key) is link:
            self._driver.on_peer_data(link.key, data)

    def on_link_backpressure(self, link: PeerLink) -> None:
        """Notify the driver that a peer has fallen behind in reading, or has caught up."""
        if link.is_established and self._links.get(link.key) is link:
            self._driver.on_peer_behind(link.key, is_behind=link.is_behind)

    def on_addresses(self, addresses: list[str]) -> None:
        """Dial any gossiped addresses that are new."""
        for address in addresses:
            try:
                route = read_route(address, "a peer's address")
            except ClusterError:
                continue
            max_dials = len(self._settings.routes) + limits.MAX_PEER_ADDRESSES
            if len(self._dials) < max_dials and self._names.get(route.address) != self._server:
                self._dial(route, max_failures=limits.MAX_PEER_GOSSIP_TRIES)

    def on_link_lost(self, link: PeerLink, reason: str) -> None:
        """Remove and log a link that closed or failed its handshake."""
        self._unauthenticated.pop(link.number, None)
        code = link.handshake_result.result()
        prefix = f"{link.remote_address} - rid:{link.number}"
        if link.is_established:
            peer = link.key
            self._log.info(f"{prefix} - Router connection closed: {reason} - Remote: {peer}")
            if self._links.get(peer) is link:
                del self._links[peer]
                self._driver.on_peer_closed(peer, reason)
        elif code not in _ROUTINE_CODES:
            self._log_rejection(link, code, reason)

    # One link per pair, and one server per name.

    def _make_key(self, peer: Introduction) -> str:
        local_id = self._get_cluster_id()
        is_foreign = local_id and peer.cluster_id not in ("", local_id)
        return f"{peer.server} (cluster {peer.cluster_id})" if is_foreign else peer.server

    def _record_name(self, address: str, name: str) -> None:
        is_new, self._names[address] = self._names.get(address) != name, name
        if is_new and any(route.address == address for route in self._settings.routes):
            self._driver.on_route_resolved(address, name)

    def _check_identity(self, link: PeerLink, peer: Introduction) -> RejectionCode:
        """Return a rejection code for a peer's unauthenticated introduction, or "" to continue."""
        if link.route is not None:
            self._record_name(link.route.address, self._make_key(peer))
        if peer.server == self._server:
            return "self" if peer.instance == self._instance else "name"
        if self._tls is not None and peer.server not in link.get_certificate_names():
            return "certificate"
        if peer.server in self._partitioned:
            return "silence"
        existing = self._links.get(self._make_key(peer))
        if existing is None or not self._peer_decides(peer):
            return ""
        # The peer decides between its own links, but it can't know of another server with its name.
        if existing.peer.instance != peer.instance:
            return "name"
        return "" if link.route is None else "duplicate"

    def _peer_decides(self, peer: Introduction) -> bool:
        """Return whether the peer has the smaller name, and so chooses which link to keep."""
        return self._server > peer.server

    def _check_duplicate(self, link: PeerLink, peer: Introduction) -> RejectionCode:
        """Return a rejection code if an authenticated peer already has a valid link, else ""."""
        existing = self._links.get(self._make_key(peer))
        if existing is None:
            return ""
        if existing.peer.instance != peer.instance:
            return "name"
        # A peer dials only when it has no link. If our link predates its attempt, the peer has lost
        # that link; otherwise both ends dialed at once. Our own attempt is no evidence of a loss.
        is_simultaneous = link.route is not None or existing.established_at >= link.started_at
        return "duplicate" if is_simultaneous else ""

    def _create_link(self, route: RouteAddress | None) -> PeerLink:
        self._link_count += 1
        return PeerLink(self, self._link_count, route, self._settings.timeout)

    def _log_rejection(self, link: PeerLink, code: str, reason: str) -> None:
        """Log a rejected route connection, rate-limited by host and rejection code."""
        now = asyncio.get_running_loop().time()
        key = (link.remote[0], code)
        if now - self._rejection_times.get(key, -_REJECTION_LOG_S) < _REJECTION_LOG_S:
            return
        if len(self._rejection_times) > limits.MAX_UNAUTHENTICATED_PEERS:
            self._rejection_times.clear()
        self._rejection_times[key] = now
        name = f" {link.claimed_peer.server!r}" if link.claimed_peer is not None else ""
        self._log.error(
            f"{link.remote_address} - rid:{link.number} - Route refused{name}: {reason}"
        )

    # Dialing.

    def _dial(self, route: RouteAddress, max_failures: int = 0) -> None:
        if route.address not in self._dials:
            task = asyncio.get_running_loop().create_task(self._maintain_link(route, max_failures))
            self._dials[route.address] = task
            task.add_done_callback(self._make_dial_callback(route.address))

    def _make_dial_callback(self, address: str) -> Callable[[asyncio.Task[None]], None]:
        def on_done(task: asyncio.Task[None]) -> None:
            self._dials.pop(address, None)
            if not task.cancelled():
                task.result()  # re-raise, so that a bug stops the server

        return on_done

    async def _maintain_link(self, route: RouteAddress, max_failures: int) -> None:
        """Keep a route connected, giving up after `max_failures` in a row (0 for no limit)."""
        failures = attempt = 0
        while not max_failures or failures < max_failures:
            link = self._links.get(self._names.get(route.address, ""))
            if link is not None:
                await asyncio.shield(link.closed)
                uptime = asyncio.get_running_loop().time() - link.established_at
                failures = 0 if uptime > limits.MAX_PEER_REDIAL_NS / SECOND_NS else failures + 1
                await asyncio.sleep(self._compute_backoff(failures))
                continue
            while self._names.get(route.address) in self._partitioned:
                await self._healed.wait()
            code = await self._connect_once(route, attempt + 1)
            attempt = attempt + 1 if code == "unreachable" else 0
            if code == "self":
                self._record_name(route.address, self._server)
                return
            if code:
                failures += 1
                await asyncio.sleep(self._compute_backoff(failures))
        self._names.pop(route.address, None)

    def _compute_backoff(self, failures: int) -> float:
        """Return the redial delay in seconds, using exponential backoff with jitter."""
        longest = min(limits.MIN_PEER_REDIAL_NS << min(failures, 20), limits.MAX_PEER_REDIAL_NS)
        return self._rng.uniform(0.5, 1.0) * longest / SECOND_NS

    async def _connect_once(self, route: RouteAddress, attempt: int) -> str:
        """Dial a route once, and return "" on success or a failure code."""
        links: list[PeerLink] = []

        def make_link() -> PeerLink:
            links.append(self._create_link(route))
            return links[0]

        try:
            async with asyncio.timeout(self._settings.timeout / SECOND_NS):
                await asyncio.get_running_loop().create_connection(
                    make_link, route.host, route.port, ssl=self._dialing_tls
                )
        except OSError as error:  # includes TimeoutError and ssl.SSLError
            for link in links:
                link.abandon()
            self._log_dial_error(route, attempt, error)
            return "unreachable"
        return await asyncio.shield(links[0].handshake_result)

    def _log_dial_error(self, route: RouteAddress, attempt: int, error: OSError) -> None:
        if attempt % _ERRORS_REPORTED_EVERY == 1:
            reason = error.strerror or str(error) or "timed out"
            if isinstance(error, ssl.SSLError):
                reason = (error.reason or str(error)).replace("_", " ").lower()
            detail = f"dial tcp {route.address}: {reason}"
            self._log.error(f"Error trying to connect to route (attempt {attempt}): {detail}")


def _read_foreign_id(link: PeerLink) -> str:
    return "" if link.key == link.peer.server else link.peer.cluster_id


def _get_peer_address(link: PeerLink) -> str:
    """Return the address at which other servers can reach this link's peer."""
    host, _, port = link.peer.address.rpartition(":")
    return RouteAddress(link.remote[0], int(port)).address if host == "*" else link.peer.address
