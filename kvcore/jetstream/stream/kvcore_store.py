"""An adapter from kvcore's own state machine to the `Store` interface of `custom.py`.

    Cluster.sim(servers=3, store=KvcoreStore)

The adapter translates each put into the message that a client would publish. `Stream`, the default
state machine, assigns the revisions and checks compare-and-set conditions. Limits, TTLs and purges
are not part of the interface.
"""

from kvcore.jetstream.commands import Publish
from kvcore.jetstream.stream import publish_headers
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.custom import WrongRevision
from kvcore.jetstream.stream.stream import Stream
from kvcore.nats import headers
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.overlay import Records


class KvcoreStore:
    """A `Store` backed by an in-memory `Stream`."""

    def __init__(self) -> None:
        records = Records(MemoryStorage())
        self._stream = Stream(gid=0, config=StreamConfig("store"), created=0, records=records)

    def put(self, key: str, value: bytes | None, expected: int | None) -> int:
        """Store a value (None deletes the key) and return its revision.

        Raises:
            WrongRevision: `expected` is not the key's latest revision.
        """
        header_fields = []
        if value is None:
            header_fields.append((publish_headers.KV_OPERATION.decode(), "DEL"))
        if expected is not None:
            header_fields.append((publish_headers.EXPECTED_SUBJECT_SEQ.decode(), str(expected)))
        block = headers.encode(header_fields) if header_fields else None

        command = Publish(subject=key, reply="", header=block, payload=value or b"", time=0)
        revision = self._stream.apply(command, 0).stored
        if not revision:
            raise WrongRevision(self._stream.messages.last_for(key))
        return revision

    def get(self, key: str) -> tuple[int, bytes | None] | None:
        """Return the key's latest revision and value, or None if it was never written."""
        messages = self._stream.messages
        message = messages.get(messages.last_for(key))
        if message is None:
            return None
        is_delete = headers.find(message.header or b"", publish_headers.KV_OPERATION) is not None
        return message.seq, None if is_delete else message.payload
