"""The interface for running your own key-value store in place of kvcore's.

A bucket is a replicated state machine: every server applies the same commands in log order. With

    Cluster.sim(servers=3, store=Store)

each server creates one instance of your class per bucket and calls:

    put(key, value, expected)   for each write in the log; returns the new revision
    get(key)                    for each client read; returns (revision, value) or None

`value` is None for a delete. `expected` is None for an unconditional write. For a compare-and-set
it is the revision that the writer last read, or 0 if the key did not exist. If that is no longer
the key's latest revision, `put` changes nothing and raises `WrongRevision(last)`.

Revisions increase across all keys of the bucket. After a restart, the server creates a new instance
and replays every stored write through `put`. Your store must therefore be deterministic: the same
calls must produce the same revisions on every server.

kvcore keeps every value that `put` accepts, and serves older revisions, histories and watches from
that copy. Nothing is ever removed, so purges, limits and TTLs have no effect. An exception in your
code or an invalid revision stops the server with a `CustomCodeError`. Other servers that apply the
same command fail in the same way.

`KvcoreStore` in `kvcore_store.py` implements this interface with kvcore's own state machine.
"""

from collections.abc import Callable, Iterable
from typing import Protocol, TypeAlias

from kvcore.custom_code import CustomCodeError, custom_code, from_numpy
from kvcore.jetstream import errors
from kvcore.jetstream.commands import DeleteMessage, Publish, Purge, UpdateConfig
from kvcore.jetstream.stream import publish_headers
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.outcome import CommandRejected, Outcome
from kvcore.jetstream.stream.records import StoredMessage
from kvcore.jetstream.stream.stream import Stream
from kvcore.limits import Nanos
from kvcore.nats import headers as header_blocks
from kvcore.storage.overlay import Records


class WrongRevision(Exception):  # noqa: N818 - an expected outcome, not a programming error
    """A compare-and-set failed. `last` is the key's actual latest revision."""

    def __init__(self, last: int) -> None:
        super().__init__(last)
        self.last = last


class Store(Protocol):
    """The methods that a custom key-value store must implement."""

    def put(self, key: str, value: bytes | None, expected: int | None) -> int:
        """Store a value and return its revision. Raise `WrongRevision` if `expected` is stale."""

    def get(self, key: str) -> tuple[int, bytes | None] | None:
        """Return the key's latest revision and value, or None if it was never written."""


MakeStore: TypeAlias = Callable[[], Store]


class CustomStream(Stream):
    """A bucket's `Stream` that delegates puts and gets to a custom `Store`."""

    def __init__(
        self, make: MakeStore, gid: int, config: StreamConfig, created: Nanos, records: Records
    ) -> None:
        self._make_store = make
        self._prefix = f"$KV.{config.name.removeprefix('KV_')}."
        super().__init__(gid, config, created, records)

    def _load(self) -> None:
        with custom_code():
            self._custom_store = self._make_store()
        super()._load()

    def _restore_messages(self) -> None:
        super()._restore_messages()
        for seq in self.messages.sequences():
            message = self.messages.get(seq)
            assert message is not None
            revision = self._put(message.subject, message.header, message.payload, None)
            if revision != seq:
                text = f"put() returned {revision} after a restart, and {seq} before"
                raise CustomCodeError(text)

    def _put(self, subject: str, block: bytes | None, payload: bytes, expected: int | None) -> int:
        is_delete = block is not None and header_blocks.find(block, b"KV-Operation") is not None
        key = subject.removeprefix(self._prefix)
        with custom_code(WrongRevision):
            revision = from_numpy(
                self._custom_store.put(key, None if is_delete else payload, expected)
            )
        if type(revision) is not int:
            raise CustomCodeError(f"put({key!r}, …) returned {revision!r}, not a revision")
        return revision

    def precheck(self, command: Publish, proposals: Iterable[object]) -> None:
        """Reject nothing, because the custom store decides every compare-and-set."""

    def _publish(self, command: Publish) -> Outcome:
        block = command.header
        headers = publish_headers.read_headers(block) if block else publish_headers.NO_HEADERS
        value = headers.get(publish_headers.EXPECTED_SUBJECT_SEQ)
        expected = publish_headers.read_sequence(value) if value else None

        last = self.messages.last_seq
        try:
            seq = self._put(command.subject, block, command.payload, expected)
        except WrongRevision as error:
            return self._reject_publish(command, errors.wrong_last_sequence(error.last))

        if seq <= last:
            text = f"put() returned revision {seq}, but the bucket has had revision {last}"
            raise CustomCodeError(f"{text}; expected a higher one")
        if seq > last + 1:
            self.messages.skip_to(seq)
        self.messages.append(command.subject, block, command.payload, self._date)
        outcome = self._build_publish_outcome(command, self._encode_pub_ack(seq))
        outcome.stored, outcome.subject = seq, command.subject
        return outcome

    def last_message(self, subject: str) -> StoredMessage | None:
        """Return the key's latest message according to the custom store."""
        if not subject.startswith(self._prefix):
            return super().last_message(subject)
        key = subject.removeprefix(self._prefix)
        with custom_code():
            entry = from_numpy(self._custom_store.get(key))

        match entry:
            case None:
                return None
            case (int(revision), bytes() | None as value):
                message = self.messages.get(revision)
            case _:
                raise CustomCodeError(f"get({key!r}) returned {entry!r}, not (revision, value)")

        if message is None or message.subject != subject:
            text = f"get({key!r}) returned revision {revision}, which this key never had"
            raise CustomCodeError(text)
        return message._replace(payload=value or b"")

    def _purge(self, command: Purge) -> Outcome:
        return self._build_outcome(command, CommandRejected(errors.PURGE_DENIED))

    def _delete_message(self, command: DeleteMessage) -> Outcome:
        return self._build_outcome(command, CommandRejected(errors.DELETE_DENIED))

    def _update(self, command: UpdateConfig) -> Outcome:
        return self._build_outcome(command, CommandRejected(errors.BAD_REQUEST))

    def next_expiry(self) -> Nanos | None:
        """Return None, because messages in a custom store never expire."""
        return None
