"""Stream configuration: the fields that clients may send, and their JSON form.

Clients spell the same configuration differently: nats-py omits fields, nats.go sends -1, and the
CLI sends back what the server added. All of them expect stream creation to be idempotent, so a
configuration has one normal form that can be compared for equality. See `config_rules.py`.

`from_json` validates a client's request as strictly as nats-server does: unknown fields and values
of the wrong type are rejected. A null field keeps its default, except that null is not a valid
value for an enumeration.

Metadata keys that start with `_nats.` are reserved for the server. `_nats.req.level` is stored (1
if the stream uses a feature of API level 1). `_nats.ver` and `_nats.level` appear only in responses
and are dropped when a client sends them back.
"""

import json
from collections.abc import Mapping
from typing import Literal, TypeAlias

from msgspec import to_builtins
from msgspec.structs import replace

from kvcore.jetstream.documents import read_object
from kvcore.jetstream.validation import (
    Int32,
    Int64,
    StrictStruct,
    invalid_field,
    parse_time,
    validate,
)
from kvcore.structs import FrozenStruct, Uint64

JsonObject: TypeAlias = dict[str, object]

API_LEVEL = 1
_REQUIRED_LEVEL = "_nats.req.level"
_RESPONSE_ONLY_KEYS = ("_nats.ver", "_nats.level")
_META_INDEX_KEY = "decided"


class ConsumerLimits(StrictStruct):
    """Defaults and upper limits for a stream's consumers. 0 means not set."""

    inactive_threshold: Int64 = 0
    max_ack_pending: Int64 = 0


class StreamConfig(StrictStruct):
    """A stream's configuration. Sizes are bytes, durations nanoseconds; -1 means unlimited."""

    name: str
    description: str = ""
    subjects: tuple[str, ...] = ()
    retention: Literal["limits", "interest", "workqueue"] = "limits"
    max_consumers: Int64 = -1
    max_msgs: Int64 = -1
    max_bytes: Int64 = -1
    max_age: Int64 = 0
    max_msgs_per_subject: Int64 = -1
    max_msg_size: Int32 = -1
    discard: Literal["old", "new"] = "old"
    storage: Literal["file", "memory"] = "file"
    num_replicas: Int64 = 1
    no_ack: bool = False
    duplicate_window: Int64 = 0
    placement: JsonObject | None = None
    mirror: JsonObject | None = None
    sources: tuple[JsonObject, ...] = ()
    compression: Literal["none", "s2"] = "none"
    first_seq: Uint64 = 0
    subject_transform: JsonObject | None = None
    republish: JsonObject | None = None
    allow_direct: bool = False
    mirror_direct: bool = False
    discard_new_per_subject: bool = False
    sealed: bool = False
    deny_delete: bool = False
    deny_purge: bool = False
    allow_rollup_hdrs: bool = False
    consumer_limits: ConsumerLimits = ConsumerLimits()
    allow_msg_ttl: bool = False
    subject_delete_marker_ttl: Int64 = 0
    allow_msg_counter: bool = False
    allow_atomic: bool = False
    allow_msg_schedules: bool = False
    persist_mode: Literal["", "default", "async"] = ""
    allow_batched: bool = False
    metadata: Mapping[str, str] = {}

    def to_json(self) -> JsonObject:
        """Return the JSON object, with the same keys in the same order as nats-server."""
        document: JsonObject = {}
        for name in self.__struct_fields__:
            value = getattr(self, name)
            if name in _OMITTED_WHEN_EMPTY and not value:
                continue
            if isinstance(value, ConsumerLimits):
                value = {
                    key: getattr(value, key)
                    for key in value.__struct_fields__
                    if getattr(value, key)
                }
            document[name] = list(value) if isinstance(value, tuple) else value
        return document

    def to_response_json(self, version: str) -> JsonObject:
        """Return the JSON object for API responses, which adds the server's metadata."""
        document = self.to_json()
        server_metadata = {"_nats.level": str(API_LEVEL), "_nats.ver": version}
        document["metadata"] = dict(sorted({**self.metadata, **server_metadata}.items()))
        return document

    def encode(self, meta_index: int = 0) -> bytes:
        """Serialize the configuration for a command or a storage record.

        `meta_index` is the index of the meta log entry that set it, and serves as its version.
        """
        stored = self.to_json() | ({_META_INDEX_KEY: meta_index} if meta_index else {})
        return json.dumps(stored, separators=(",", ":")).encode()


_OMITTED_WHEN_EMPTY = frozenset({
    "description", "subjects", "no_ack", "duplicate_window", "placement", "mirror", "sources",
    "first_seq", "subject_transform", "republish", "discard_new_per_subject",
    "subject_delete_marker_ttl", "allow_msg_counter", "allow_atomic", "allow_msg_schedules",
    "persist_mode", "allow_batched", "metadata",
})  # fmt: skip


class PlacementSchema(StrictStruct):
    """The servers that may hold or lead a stream."""

    cluster: str | None = None
    tags: list[str | None] | None = None
    preferred: str | None = None


class _TransformSchema(StrictStruct):
    src: str | None = None
    dest: str | None = None


class _RepublishSchema(StrictStruct):
    src: str | None = None
    dest: str | None = None
    headers_only: bool | None = None


class _ExternalSchema(StrictStruct):
    api: str | None = None
    deliver: str | None = None


class _SourceConsumerSchema(StrictStruct):
    name: str | None = None
    deliver_subject: str | None = None


class _SourceSchema(StrictStruct):
    name: str | None = None
    opt_start_seq: Uint64 | None = None
    opt_start_time: str | None = None
    filter_subject: str | None = None
    subject_transforms: list[_TransformSchema | None] | None = None
    external: _ExternalSchema | None = None
    consumer: _SourceConsumerSchema | None = None

    def __post_init__(self) -> None:
        if self.opt_start_time is not None:
            parse_time("opt_start_time", self.opt_start_time)


class _ConsumerLimitsSchema(StrictStruct):
    inactive_threshold: int | None = None
    max_ack_pending: int | None = None


class _StreamRequest(FrozenStruct, omit_defaults=True):
    """The request fields that need normalizing. `StreamConfig` validates the others."""

    subjects: list[str | None] | None = None
    placement: PlacementSchema | None = None
    mirror: _SourceSchema | None = None
    sources: list[_SourceSchema | None] | None = None
    subject_transform: _TransformSchema | None = None
    republish: _RepublishSchema | None = None
    consumer_limits: _ConsumerLimitsSchema | None = None
    metadata: dict[str, str | None] | None = None
    pedantic: bool = False


_ENUMERATIONS = ("retention", "discard", "storage", "compression", "persist_mode")
_KEPT_WHEN_EMPTY = ("src", "dest", "name", "api", "deliver")


def from_json(payload: bytes) -> StreamConfig:
    """Parse a client's configuration. `config_rules` checks what the values mean.

    Raises:
        ConfigError: The JSON is malformed or has an unknown or mistyped field (10025).
    """
    document = read_object(payload)
    for name in _ENUMERATIONS:
        if name in document and document[name] is None:
            raise invalid_field(name, "a string")

    for name, value in to_builtins(validate(document, _StreamRequest)).items():
        document[name] = _normalize_field(name, value)
    document.pop("pedantic", None)
    if document.get("name") is None:
        document["name"] = ""
    if document.get("persist_mode") == "default":
        del document["persist_mode"]
    return from_document(document)


def _normalize_field(name: str, value: object) -> object:
    """Drop empty fields and replace nulls as Go does, so that equivalent requests compare equal."""
    match value:
        case None:
            return {} if name in ("sources", "subject_transforms") else ""
        case list():
            return [_normalize_field(name, item) for item in value]
        case dict() if name == "metadata":
            return {key: text or "" for key, text in value.items()}
        case dict():
            return {
                key: _normalize_field(key, item)
                for key, item in value.items()
                if item or key in _KEPT_WHEN_EMPTY
            }
        case _:
            return value


def from_document(document: Mapping[str, object]) -> StreamConfig:
    """Build a configuration from normalized JSON fields, or raise `ConfigError` (10025)."""
    config = validate(document, StreamConfig)
    metadata = {
        key: text for key, text in config.metadata.items() if key not in _RESPONSE_ONLY_KEYS
    }
    needs_ttl = config.allow_msg_ttl or config.subject_delete_marker_ttl > 0
    metadata[_REQUIRED_LEVEL] = "1" if needs_ttl else "0"
    return replace(config, metadata=metadata)


def decode_config(stored: bytes) -> StreamConfig:
    """Decode a configuration written by `StreamConfig.encode`."""
    return decode_config_with_index(stored)[0]


def decode_config_with_index(stored: bytes) -> tuple[StreamConfig, int]:
    """Decode a configuration and its meta log index (0 if none was stored)."""
    document = json.loads(stored)
    meta_index = document.pop(_META_INDEX_KEY, 0)
    return from_document(document), meta_index
