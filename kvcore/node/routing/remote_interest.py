"""Exchange subscription interest with peers, and forward messages to them.

Each server announces its subscriptions to its peers. Remote interest is kept in a separate subject
tree, which enforces one-hop routing: a client's message is matched against both trees, and a peer's
only against the local one. Messages therefore never loop.

    local   a.* → client 5             remote   a.b → link B
            a.b, queue q → client 6             a.b, queue q → link B, link C

A peer receives each message once, however many subscribers it has. The frame says whether to
deliver to plain subscribers, and to which queue groups. A queue group with a local member is served
locally. Otherwise a peer is chosen at random, regardless of how many members it has.

Internal interest (a stream, the API) is tracked separately from client interest, because some
messages are only for clients and some lookups concern only servers.
"""

from collections.abc import Container, Sequence
from itertools import chain, islice
from random import Random
from typing import Protocol

from kvcore import limits
from kvcore.nats.interest import Interest
from kvcore.nats.replies import Routed
from kvcore.nats.subject import is_literal
from kvcore.node.routing import protocol
from kvcore.node.routing.protocol import FrameError, InterestChange, RoutedMessage
from kvcore.node.routing.route import InterestKey, Route

_TRANSIENT_QUEUE = "_resubscribed"


class InterestListener(Protocol):
    """Receives changes of the clients' interest."""

    def __call__(self, subject: str, /, *, is_added: bool) -> None:
        """Handle a subscribe or an unsubscribe."""


class PeerSubscription:
    """A peer's interest in a subject, which represents all its subscribers to that subject."""

    __slots__ = ("is_server", "link", "queue", "subject")

    def __init__(self, link: Route, subject: str, queue: str, *, is_server: bool) -> None:
        self.link = link
        self.subject = subject
        self.queue = queue
        self.is_server = is_server

    def __repr__(self) -> str:
        return f"PeerSubscription({self.link.peer!r}, {self.subject!r}, {self.queue!r})"


class RemoteInterest:
    """Tracks the peers' subscriptions and announces the local ones.

    Local interest is reference-counted, so peers learn only of the first subscribe and the last
    unsubscribe. Changes are sent immediately, so a peer knows a reply subject before it sees the
    request. Only the initial list for a new link is sent in batches, after other traffic.

    `on_interest` is called with the subject whenever the interest of remote clients changes.
    """

    def __init__(self, rng: Random, on_interest: InterestListener) -> None:
        self.interest: Interest[PeerSubscription] = Interest()
        self._rng = rng
        self._on_interest = on_interest
        self._local_counts: dict[InterestKey, int] = {}  # subscribers per subject and queue
        # Includes closed links until their interest has been removed.
        self._peer_subscriptions: dict[Route, dict[InterestKey, PeerSubscription]] = {}

    # -- local interest ---------------------------------------------------------------------

    def update_local_interest(
        self, subject: str, queue: str, *, is_server: bool, is_added: bool
    ) -> None:
        """Count a local subscribe or unsubscribe, and notify peers if the interest changed."""
        if protocol.has_whitespace(subject, queue):
            return
        key = is_server, queue, subject
        count = self._local_counts.get(key, 0) + (1 if is_added else -1)
        if count:
            self._local_counts[key] = count
        else:
            del self._local_counts[key]
        is_first = is_added and count == 1
        is_last = not is_added and count == 0
        if is_first or is_last:
            self._announce(key, is_added=is_added)
        elif is_added and not (is_server or queue) and is_literal(subject):
            self._announce_another_subscriber(subject)

    def _announce_another_subscriber(self, subject: str) -> None:
        """Tell peers of a subscriber that may have reconnected before its old connection closed.

        A watch must then check for lost deliveries (`consumer/ordered.py`). Peers reject a repeated
        announcement, and withdrawing the interest first could lose messages, so announce a queue
        group for a moment.
        """
        for is_added in (True, False):
            self.update_local_interest(
                subject, _TRANSIENT_QUEUE, is_server=False, is_added=is_added
            )

    @property
    def is_full(self) -> bool:
        """Whether local clients have reached the limit on subjects that peers accept."""
        limit = limits.MAX_PEER_INTEREST - limits.RESERVED_INTEREST_COUNT
        return len(self._local_counts) >= limit

    def _announce(self, key: InterestKey, *, is_added: bool) -> None:
        frame = _encode_interest_change(key, is_added=is_added)
        for link in self._peer_subscriptions:
            if link.hello is None or link.is_closed:
                continue

            # A new peer may not have been sent this interest yet. It would close the link if it
            # received the interest twice, or a withdrawal of interest that it doesn't know.
            is_unannounced = key in link.unannounced
            link.unannounced.pop(key, None)
            if is_added or not is_unannounced:
                link.write(frame)

    # -- links -----------------------------------------------------------------------------

    def add_link(self, link: Route) -> None:
        """Start tracking the interest of a new peer link."""
        self._peer_subscriptions[link] = {}

    def queue_local_interest(self, link: Route) -> None:
        """Queue all local interest to be announced to a new peer."""
        link.unannounced = dict.fromkeys(self._local_counts)

    def apply_change(self, link: Route, change: InterestChange) -> None:
        """Apply a peer's subscribe or unsubscribe.

        Raises:
            FrameError: The change is a duplicate, or the peer exceeds its subscription limit.
        """
        key = change.is_server, change.queue, change.subject
        subscriptions = self._peer_subscriptions[link]
        if change.is_added == (key in subscriptions):
            raise FrameError(f"interest change for {change.subject[:80]!r} was sent twice")
        if change.is_added:
            if len(subscriptions) >= limits.MAX_PEER_INTEREST:
                raise FrameError(
                    f"peer announced interest in more than {len(subscriptions)} subjects"
                )
            sub = PeerSubscription(link, change.subject, change.queue, is_server=change.is_server)
            subscriptions[key] = sub
            self.interest.insert(sub)
        else:
            self.interest.remove(subscriptions.pop(key))
        if not change.is_server:
            self._on_interest(change.subject, is_added=change.is_added)

    def count(self, link: Route) -> int:
        """Return a peer's number of subscriptions, counting each queue group separately."""
        return len(self._peer_subscriptions[link])

    @property
    def is_busy(self) -> bool:
        """Whether interest remains to be sent to new links or removed for closed links."""
        return any(link.is_closed or link.unannounced for link in self._peer_subscriptions)

    def run_due_work(self) -> None:
        """Send one batch of interest to each new link, and remove one for each closed link."""
        for link in list(self._peer_subscriptions):
            if link.is_closed:
                self.purge_link(link)
            elif link.unannounced:
                keys = list(islice(link.unannounced, limits.MAX_INTEREST_PER_ITERATION))
                link.write(b"".join(_encode_interest_change(key, is_added=True) for key in keys))
                for key in keys:
                    del link.unannounced[key]

    def purge_link(self, link: Route) -> None:
        """Remove one batch of a closed link's subscriptions from the subject tree."""
        subscriptions = self._peer_subscriptions[link]
        for key in list(islice(subscriptions, limits.MAX_INTEREST_PER_ITERATION)):
            is_server, _, subject = key
            self.interest.remove(subscriptions.pop(key))
            if not is_server:
                self._on_interest(subject, is_added=False)
        if not subscriptions:
            del self._peer_subscriptions[link]

    # -- messages --------------------------------------------------------------------------

    def send(
        self,
        to: str,
        message: Routed,
        *,
        served: Container[str] = (),
        clients_only: bool = False,
    ) -> int:
        """Forward a message to each peer interested in `to`; return how many links accepted it.

        `served` names the queue groups that have already received the message.
        """
        match = self.interest.match(to)
        queues_by_link: dict[Route, list[str]] = {}
        plain: dict[Route, None] = {}
        for sub in match.plain:
            if not (sub.link.is_closed or (clients_only and sub.is_server)):
                plain[sub.link] = None

        for members in match.queues:
            if members[0].queue in served:
                continue
            links = [
                sub.link
                for sub in members
                if not (sub.link.is_closed or (clients_only and sub.is_server))
            ]
            if links:
                index = self._rng.randrange(len(links)) if len(links) > 1 else 0
                queues_by_link.setdefault(links[index], []).append(members[0].queue)

        return self._write_frames(message, plain, queues_by_link, clients_only=clients_only)

    def _write_frames(
        self,
        message: Routed,
        plain: dict[Route, None],
        queues_by_link: dict[Route, list[str]],
        *,
        clients_only: bool,
    ) -> int:
        """Write one frame per link, encoding the frame for plain subscribers only once."""
        count, shared = 0, None
        to, subject, reply, header, payload = message
        size = len(payload) + (len(header) if header is not None else 0)
        for link in plain:
            if link in queues_by_link:
                continue
            shared = shared or protocol.encode_routed(
                RoutedMessage(to, subject, reply, header, payload, clients_only=clients_only)
            )
            if shared is None:
                return 0
            count += link.write_message(shared, size)
        for link, queues in queues_by_link.items():
            frame = protocol.encode_routed(
                RoutedMessage(
                    to, subject, reply, header, payload, link in plain, tuple(queues), clients_only
                )
            )
            count += frame is not None and link.write_message(frame, size)
        return count

    def has_full_link(self) -> bool:
        """Return whether any peer link is full. Called for all client input, so it must be fast."""
        for link in self._peer_subscriptions:  # noqa: SIM110 - `any` takes three times as long
            if link.is_full:
                return True
        return False

    def find_full_link(self, to: str, served: Container[str]) -> Route | None:
        """Return a full link that `send` might choose for this subject, or None."""
        match = self.interest.match(to)
        groups = (members for members in match.queues if members[0].queue not in served)
        links = (sub.link for sub in chain(match.plain, *groups))
        return next((link for link in links if link.is_full), None)

    def find_sole_link(self, to: str) -> Route | None:
        """Return the link to the only peer with clients subscribed to `to`, or None."""
        match = self.interest.match(to)
        if match.queues:
            return None
        links = {sub.link: None for sub in match.plain if self._is_client(sub)}
        return next(iter(links)) if len(links) == 1 else None

    def send_batch(self, link: Route, batch: Sequence[Routed]) -> None:
        """Forward a batch of messages with the same routing subject to one peer's clients."""
        for to, subject, reply, header, payload in batch:
            frame = protocol.encode_routed(
                RoutedMessage(to, subject, reply, header, payload, clients_only=True)
            )
            if frame is not None:
                link.write_message(frame, len(payload) + (len(header) if header is not None else 0))

    def find_clients(self, subject: str) -> list[PeerSubscription]:
        """Return the remote client subscriptions that match a subject, including queue groups."""
        match = self.interest.match(subject)
        matches = [sub for sub in match.plain if self._is_client(sub)]
        for members in match.queues:
            matches += [sub for sub in members if self._is_client(sub)]
        return matches

    def count_queue_peers(self, subject: str, queue: str) -> int:
        """Return how many connected peers subscribe to a subject in this queue group."""
        members = chain(*self.interest.match(subject).queues)
        return sum(sub.queue == queue and not sub.link.is_closed for sub in members)

    def has_interest(self, subject: str) -> bool:
        """Return whether any peer has a subscriber for this subject."""
        match = self.interest.match(subject)
        if any(not sub.link.is_closed for sub in match.plain):
            return True
        return any(not sub.link.is_closed for members in match.queues for sub in members)

    def is_served(self, subject: str) -> bool:
        """Return whether a stream or the API subscribes to this subject on any peer."""
        match = self.interest.match(subject)
        if any(sub.is_server and not sub.link.is_closed for sub in match.plain):
            return True
        return any(
            sub.is_server and not sub.link.is_closed for members in match.queues for sub in members
        )

    def find_servers(self, subject: str) -> list[str]:
        """Return the peers with an internal subscription to exactly this subject, oldest first."""
        matches = self.interest.match(subject).plain
        internal = (sub for sub in matches if sub.is_server and not sub.link.is_closed)
        return [sub.link.peer for sub in internal if sub.subject == subject]

    @staticmethod
    def _is_client(sub: PeerSubscription) -> bool:
        return not (sub.is_server or sub.link.is_closed)


def _encode_interest_change(key: InterestKey, *, is_added: bool) -> bytes:
    is_server, queue, subject = key
    return protocol.encode_frame(InterestChange(is_added, is_server, queue, subject))
