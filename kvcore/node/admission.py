"""The meta leader's checks of a request to create or edit a stream, before it proposes it.

    it edits a bucket with a custom store, which has no settings    → reject it
    it would make a mirror or source miss messages                  → reject it
    all configurations together would exceed their limit            → reject it
    it takes a name or a subject that old replicas may still serve  → wait briefly, then reject it

Old replicas would acknowledge writes that seem to reach the new stream, and then lose them.

These rules can't be part of `Meta.apply`, whose outcomes must be the same in every release. So they
must also count the commands that are proposed but not yet applied.
"""

from collections.abc import Iterator
from typing import Protocol, TypeAlias

from kvcore import limits
from kvcore.jetstream import errors
from kvcore.jetstream.api.api import Api
from kvcore.jetstream.clocks import Clock
from kvcore.jetstream.commands import CreateStream, DeleteStream, MetaCommand, UpdateStream
from kvcore.jetstream.errors import ApiError, ConfigError
from kvcore.jetstream.placement import PlacementView
from kvcore.jetstream.stream.config import StreamConfig, from_json
from kvcore.jetstream.stream.config_rules import normalize_config
from kvcore.jetstream.stream.source_rules import check_origin_retention
from kvcore.jetstream.unconfirmed import Change
from kvcore.limits import Nanos
from kvcore.nats.subject import any_overlap
from kvcore.node.config import NodeConfig
from kvcore.node.consensus.meta_log import MetaLog
from kvcore.node.replies import ApiReplies
from kvcore.structs import FrozenStruct

_Configuration: TypeAlias = CreateStream | UpdateStream


class ChangeTracker(Protocol):
    """Tracks unconfirmed changes on the meta leader; implemented by `Confirmations`."""

    def list_holds(self) -> list[Change]:
        """Return the changes whose name or subjects may still be in use."""

    def explain(self, change: Change) -> ApiError:
        """Return the error for a request that needs what a change frees."""


class _Request(FrozenStruct):
    command: _Configuration
    config: StreamConfig
    expires_at: Nanos


class Admission:
    """Proposes the meta commands of API requests. A standalone server has no `view`."""

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        replies: ApiReplies,
        meta: MetaLog,
        api: Api,
        view: PlacementView | None,
        confirmations: ChangeTracker | None,
    ) -> None:
        self._config = config
        self._clock = clock
        self._replies = replies
        self._meta = meta
        self._api = api
        self._view = view
        self._confirmations = confirmations
        self._parsed: dict[bytes, StreamConfig] = {}  # the valid proposals, by their JSON
        self._waiting: list[tuple[_Request, int]] = []  # with the log index that each awaits
        self._waiting_bytes = 0
        self._has_backlog = False

    def submit(self, command: MetaCommand) -> None:
        """Propose a command now or later, or reject it."""
        if isinstance(command, _Configuration) and (config := _parse_config(command)):
            self._admit(_Request(command, config, self._clock.now + limits.NAME_REUSE_WAIT_NS))
        else:
            self._meta.propose(command, self._view)

    def poll(self) -> None:
        """Propose or reject the waiting requests that need not wait any longer."""
        applied = self._meta.group.applied
        unconfirmed = {change.index for change in self._list_holds()}
        due_count = 0
        for request, index in self._take_waiting():
            is_held = index > applied or index in unconfirmed
            is_due = not is_held or request.expires_at <= self._clock.now
            due_count += is_due
            if is_due and due_count <= limits.MAX_REQUESTS_PER_ITERATION:  # heartbeats must go out
                self._admit(request)
            else:
                self._add_waiting(request, index)
        self._has_backlog = due_count > limits.MAX_REQUESTS_PER_ITERATION

    def deadline(self) -> Nanos | None:
        """Return when `poll` is next due, or None."""
        if not self._waiting:
            return None
        return 0 if self._has_backlog else self._waiting[0][0].expires_at

    def step_down(self) -> None:
        """Reject the waiting requests."""
        for request, _ in self._take_waiting():
            self._reject(request, errors.SYSTEM_UNAVAILABLE)

    def _add_waiting(self, request: _Request, index: int) -> None:
        self._waiting.append((request, index))
        self._waiting_bytes += limits.READ_OVERHEAD_BYTES + len(request.command.config_json)

    def _take_waiting(self) -> list[tuple[_Request, int]]:
        waiting, self._waiting, self._waiting_bytes = self._waiting, [], 0
        return waiting

    def _admit(self, request: _Request) -> None:
        group = self._meta.group
        proposed = (each for each in group.proposals if isinstance(each, _Configuration))
        texts = (each.config_json for each in proposed)
        self._parsed = {text: self._parsed[text] for text in texts if text in self._parsed}
        assignment = self._meta.machine.streams.get(request.config.name)
        before = assignment.config if assignment is not None else None

        change = self._find_conflict(request, before) if self._confirmations else None
        is_full = self._waiting_bytes >= limits.MAX_WAITING_READS_BYTES
        is_edit = before is not None and isinstance(request.command, UpdateStream)
        if is_edit and self._config.select_custom_store(request.config.name):
            self._reject(request, errors.BAD_REQUEST)
        elif change is None:
            error = check_origin_retention(request.config, before, self._list_configs())
            if error := error or self._check_total_size(request.config):
                self._reject(request, error)
            else:
                self._parsed[request.command.config_json] = request.config
                self._meta.propose(request.command, self._view)
        elif self._clock.now < request.expires_at and not is_full:
            self._add_waiting(request, change.index or group.last_index)
            group.wake()
        elif change.index and self._confirmations is not None:
            self._reject(request, self._confirmations.explain(change))
        else:
            self._reject(request, errors.SYSTEM_UNAVAILABLE)

    def _check_total_size(self, config: StreamConfig) -> ApiError | None:
        sizes = self._meta.machine.config_sizes
        growth = len(config.encode()) - sizes.get(config.name, 0)
        total = sum(sizes.values()) + sum(map(len, self._parsed)) + growth
        is_too_large = growth > 0 and total > limits.MAX_CONFIGS_BYTES
        return errors.configs_too_large(limits.MAX_CONFIGS_BYTES) if is_too_large else None

    def _find_conflict(self, request: _Request, before: StreamConfig | None) -> Change | None:
        """Return a change that frees the name or a new subject, but is not yet confirmed."""
        name, changes = request.config.name, self._list_holds()
        changes += self._list_proposed_changes(name)
        if isinstance(request.command, CreateStream):
            # An existing stream keeps its name, unless its deletion is already proposed.
            for change in changes:
                if change.name == name and (before is None or not change.index):
                    return change
        added = sorted(set(request.config.subjects).difference(before.subjects if before else ()))
        others = (change for change in changes if added and change.name != name)
        return next((change for change in others if any_overlap(added, change.subjects)), None)

    def _list_holds(self) -> list[Change]:
        return self._confirmations.list_holds() if self._confirmations else []

    def _list_proposed_changes(self, name: str) -> list[Change]:
        """Return what proposed deletions, and edits of other streams, may free. The index is 0."""
        names = set()
        for command in self._meta.group.proposals:
            if isinstance(command, DeleteStream):
                names.add(command.name)
            elif isinstance(command, UpdateStream) and command.config_json in self._parsed:
                names |= {self._parsed[command.config_json].name} - {name}
        configs = (config for config in self._list_configs() if config.name in names)
        return [Change(0, each.name, subjects=each.subjects) for each in configs] if names else []

    def _list_configs(self) -> Iterator[StreamConfig]:
        """Yield the applied configurations and the proposed ones."""
        yield from (assignment.config for assignment in self._meta.machine.streams.values())
        yield from self._parsed.values()

    def _reject(self, request: _Request, error: ApiError) -> None:
        command = request.command
        response_type = "stream_create" if isinstance(command, CreateStream) else "stream_update"
        if command.reply:
            self._replies.send(command.reply, self._api.reject(response_type, error))


def _parse_config(command: _Configuration) -> StreamConfig | None:
    try:
        return normalize_config(from_json(command.config_json))
    except ConfigError:
        return None  # `apply` rejects it with the proper error
