"""Record how each client has connected, so that a rewound simulation can recreate the client."""

from collections.abc import Mapping
from functools import wraps
from typing import Any

from nats.aio.client import Client

from kvcore.limits import Nanos
from kvcore.sim.network.client_network import Network
from kvcore.sim.network.client_traffic import get_inbox

_JETSTREAM_TIMEOUT_SECONDS = 5  # nats-py's default


class ClientRecord:
    """The settings and connections of one client. Create the record before the client connects.

    Attributes:
        options: The arguments of `connect`, without callbacks.
        timeout: The timeout, in seconds, of its latest request about a bucket.
        connections: The time of each connection, and the URLs that the client could then use,
            beginning with its own server. A final item without URLs means that the client closed.
        inherited_inboxes: After a rewind, the `inboxes` of the client that this one copies.
    """

    def __init__(self, client: Client, options: Mapping[str, Any], network: Network) -> None:
        self.client = client
        self.options = {name: value for name, value in options.items() if not callable(value)}
        self.timeout: float = _JETSTREAM_TIMEOUT_SECONDS
        self.connections: list[tuple[Nanos, list[str]]] = []
        self.inherited_inboxes: tuple[str, ...] = ()
        self._inbox = ""  # nats-py forgets it when the client closes
        self._network = network
        self._watch(client)

    @property
    def name(self) -> str:
        """The client's label in diagrams, or "" if it has neither a name nor a request yet."""
        inbox = get_inbox(self.client) or self._inbox
        return self._network.traffic.name_of_inbox(inbox) or self.options.get("name", "")

    @property
    def inboxes(self) -> tuple[str, ...]:
        """The prefixes of the reply subjects of the client's requests, also before a rewind."""
        inbox = get_inbox(self.client) or self._inbox
        return (*self.inherited_inboxes, inbox) if inbox else self.inherited_inboxes

    @property
    def is_open(self) -> bool:
        """Whether the client is connected, or is trying to reconnect."""
        return bool(self.connections and self.connections[-1][1])

    def _watch(self, client: Client) -> None:
        # nats-py has one callback per event, and those belong to the application.
        handshake, close = client._process_connect_init, client._close  # noqa: SLF001
        request = client.request

        async def watch_handshake() -> None:
            __tracebackhide__ = True
            began = self._network.clock.now
            current = client._current_server.uri.geturl()  # noqa: SLF001 - no public way
            others = [url.geturl() for url in client.servers if url.geturl() != current]
            await handshake()
            self.connections.append((began, [current, *others]))

        async def watch_close(status: int, *args: Any, **options: Any) -> None:
            if status == Client.CLOSED and self.is_open:
                self._inbox = get_inbox(client)
                self.connections.append((self._network.clock.now, []))
            await close(status, *args, **options)

        @wraps(request)
        async def watch_request(subject: str, *args: Any, **options: Any) -> Any:
            __tracebackhide__ = True
            if "KV" in str(subject):
                self.timeout = options.get("timeout", self.timeout)
            return await request(subject, *args, **options)

        client._process_connect_init, client._close = watch_handshake, watch_close  # noqa: SLF001
        client.request = watch_request
