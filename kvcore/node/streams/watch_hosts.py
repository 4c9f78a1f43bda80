"""Imitate nats-server, where a watch runs on one random replica, its host (`spreads_watches`).

The leader still runs every consumer, but holds back whatever the host could not have sent: the
reply to the create request until the host has that log entry, and deliveries and heartbeats while
the host is lost or behind. The client gets no error. It recovers when the host returns, or when it
notices the missing heartbeats and creates another consumer.

A replica that was lost a moment ago can still be chosen as a host, so that request times out.
`keys` and `history` are short watches, and fail in the same way.

The host's name is stored in the consumer's metadata, so every later leader knows it.
"""

from collections.abc import Callable
from typing import TypeAlias
from zlib import crc32

from msgspec.structs import replace

from kvcore import limits
from kvcore.jetstream.clocks import Clock
from kvcore.jetstream.commands import CreateConsumer
from kvcore.jetstream.documents import read_object, write
from kvcore.jetstream.stream import consumer_config, consumer_state
from kvcore.jetstream.stream.stream import Stream
from kvcore.limits import Nanos
from kvcore.node.config import NodeConfig
from kvcore.node.routing.routes import Routes
from kvcore.node.streams.writer import StreamGroup
from kvcore.raft.progress import Progress

HOST = "kvcore.host"

_SubjectTest: TypeAlias = Callable[[str], bool]


class WatchHosts:
    """Chooses a host for each watch of one stream, and tracks which watches must wait for theirs.

    It does nothing without `spreads_watches`.

    Attributes:
        deadline: When to call `refresh` again, because an idle host's return wakes no group.
    """

    def __init__(
        self, group: StreamGroup, stream: Stream, config: NodeConfig, clock: Clock, routes: Routes
    ) -> None:
        self.is_enabled = config.spreads_watches and config.cluster is not None
        self.deadline: Nanos | None = None
        self._group = group
        self._stream = stream
        self._name = config.server_name
        self._heartbeat = config.cluster.timers.heartbeat if config.cluster else 0
        self._clock = clock
        self._routes = routes
        self._starting: dict[str, tuple[str, int]] = {}  # consumer → its host and log index
        self._awaited: dict[str, int] = {}  # host that is behind → the index that it must reach

    def place(self, command: CreateConsumer) -> CreateConsumer:
        """Add a host to the next command in the log, if that command creates or updates a watch."""
        if not self.is_enabled or command.tracks_progress:
            return command
        config = consumer_config.decode(command.config_json)
        if consumer_state.is_tracked(config, self._stream.config) or config.num_replicas > 1:
            return command
        existing = self._stream.consumers.get(command.name)
        host = existing.config.metadata.get(HOST) if existing else self._choose_host(command.name)
        if host is None:
            return command
        self._starting[command.name] = (host, self._group.last_index + 1)
        document = read_object(command.config_json) | {"metadata": {**config.metadata, HOST: host}}
        return replace(command, config_json=write(document))

    def _choose_host(self, consumer: str) -> str:
        followers = self._group.raft.followers
        hosts = sorted([self._name, *(each.name for each in followers if self._seems_alive(each))])
        # Concurrent requests for one name must get the same host, or their configurations conflict.
        return hosts[crc32(f"{consumer} {self._stream.created}".encode()) % len(hosts)]

    def _seems_alive(self, follower: Progress) -> bool:
        last_contact = self._group.raft.last_contact(follower.name) or 0
        silence = self._clock.now - last_contact
        # An election resets `last_contact`, but only a reply sets `match`.
        return follower.match > 0 and silence <= limits.NATS_LIVE_HEARTBEATS_COUNT * self._heartbeat

    def has_started(self, consumer: str) -> bool:
        """Return whether a consumer's host, if it has one, has received the create command."""
        host, index = self._starting.get(consumer, ("", 0))
        if any(each.name == host and each.match < index for each in self._group.raft.followers):
            return False
        self._starting.pop(consumer, None)
        return True

    def refresh(self, has_client: _SubjectTest, must_wait: _SubjectTest | None) -> _SubjectTest:
        """Return `must_wait`, extended to the deliver subjects of watches that wait for a host."""
        followers, applied = self._group.raft.followers, self._group.applied
        lost = {
            each.name
            for each in followers
            if self._routes.hello(each.name) is None or not self._seems_alive(each)
        }
        # The target stays fixed until it is reached, or steady writes would starve a slow host.
        self._awaited = {
            each.name: index
            for each in followers
            if each.match < (index := self._awaited.get(each.name, applied))
        }
        # A watch without a client isn't blocked, so that it can expire.
        held = set(filter(has_client, self._list_subjects(lost | self._awaited.keys())))
        self.deadline = self._clock.now + self._heartbeat if held else None
        return lambda subject: subject in held or (must_wait is not None and must_wait(subject))

    def step_down(self) -> None:
        """Forget the followers' progress."""
        self._starting, self._awaited, self.deadline = {}, {}, None

    def _list_subjects(self, hosts: set[str]) -> set[str]:
        configs = (record.config for record in self._stream.consumers.values()) if hosts else ()
        return {config.deliver_subject for config in configs if config.metadata.get(HOST) in hosts}
