"""Validation of stream configurations, with nats-server's check order and error messages.

`normalize_config` fills in defaults, which makes stream creation idempotent, and rejects settings
that would only fail later, such as rollups on a stream that denies purges. `apply_update` checks
which settings may change. Readers rely on the deny flags, so these can be set but never cleared.

Error messages are part of the protocol: tools print them and tests match them.

The metadata key `kvcore.engine` overrides the server's default storage engine for a file stream:
`file` (the append-only file) or `rocksdb`. It cannot be changed later. The installed engines differ
between servers, so `require_engine` runs on the server that receives the request.

See `source_rules.py` for mirrors, sources and subject transforms.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from kvcore import limits
from kvcore.jetstream import errors
from kvcore.jetstream.errors import ApiError, ConfigError, invalid_config
from kvcore.jetstream.go_format import quote_json
from kvcore.jetstream.stream.config import StreamConfig
from kvcore.jetstream.stream.source_rules import check_origins, find_unsupported_field
from kvcore.jetstream.stream.subject_transform import Transform
from kvcore.limits import SECOND_NS
from kvcore.nats import subject as subjects

DESCRIPTION_BYTES = 4 * limits.KIB
METADATA_BYTES = 128 * limits.KIB
NAME_RULE = "stream name is required and can not contain '.', '*', '>', '\\', '/'"
_API_SUBJECTS = ("$JS.>", "$JSC.>", "$NRG.>")


def normalize_config(config: StreamConfig) -> StreamConfig:
    """Validate a stream configuration and return it with defaults filled in.

    Raises:
        ConfigError: The configuration is invalid. Only the first violation is reported.
    """
    _check_text_fields(config)
    config = _with_defaults(config)
    _check_ages(config)
    if config.first_seq > limits.MAX_SEQUENCE:
        raise _config_error(f"first sequence can not be larger than {limits.MAX_SEQUENCE}")
    config = _normalize_markers(config)

    check_origins(config)
    if not config.subjects and config.mirror is None and not config.sources:
        config = replace(config, subjects=(config.name,))
    _check_subjects(config)
    config = _normalize_republish(config)

    if not any((config.placement or {}).values()):
        config = replace(config, placement=None)
    elif config.placement and config.placement.get("preferred"):
        raise _config_error("preferred server not permitted in placement")
    return config


def check_create(config: StreamConfig) -> ApiError | None:
    """Return an error for settings not allowed in a new stream. Call before `normalize_config`."""
    if "/" in config.name or "\\" in config.name:
        return errors.STREAM_NAME_SEPARATORS
    if config.sealed:
        return invalid_config("stream configuration for create can not be sealed")
    if config.mirror_direct and config.mirror is None:
        return invalid_config("stream has no mirror but does have mirror direct")
    return None


def check_supported(config: StreamConfig, *, in_cluster: bool = False) -> ApiError | None:
    """Return an error if the stream needs a feature that this server does not support."""
    if config.num_replicas > 1 and not in_cluster:
        return errors.REPLICAS_UNSUPPORTED

    features = {
        "allow_msg_counter": config.allow_msg_counter,
        "allow_atomic": config.allow_atomic,
        "allow_msg_schedules": config.allow_msg_schedules,
        "allow_batched": config.allow_batched,
        "persist_mode": config.persist_mode == "async",
    }
    origin = find_unsupported_field(config)
    for name, is_requested in {origin: bool(origin), **features}.items():
        if is_requested:
            return invalid_config(f"{name} is not supported by this server yet")
    return check_engine(config)


def apply_update(
    old: StreamConfig, new: StreamConfig, *, in_cluster: bool = False
) -> StreamConfig | ApiError:
    """Return the configuration after an update, or an error. Both inputs must be normalized."""
    if new.num_replicas > 1 and not in_cluster:
        return errors.REPLICAS_UNSUPPORTED
    error = _check_update(old, new)
    if error is not None:
        return error
    if new.sealed:
        return replace(
            new, max_age=0, discard="new", deny_delete=True, deny_purge=True,
            allow_rollup_hdrs=False,
        )  # fmt: skip
    return new


def _check_update(old: StreamConfig, new: StreamConfig) -> ApiError | None:
    update = "stream configuration update can not"
    if new.storage != old.storage:
        return invalid_config(f"{update} change storage type")
    if get_requested_engine(new) != get_requested_engine(old):
        return invalid_config(f"{update} change {ENGINE}")
    if new.retention != old.retention and "workqueue" in (new.retention, old.retention):
        return invalid_config(f"{update} change retention policy to/from workqueue")
    if old.sealed and not new.sealed:
        return invalid_config(f"{update} unseal a sealed stream")
    if old.deny_delete and not new.deny_delete:
        return invalid_config(f"{update} cancel deny message deletes")
    if old.deny_purge and not new.deny_purge:
        return invalid_config(f"{update} cancel deny purge")
    if new.mirror is not None and new.mirror != old.mirror:
        return errors.MIRROR_NOT_UPDATABLE
    if old.allow_msg_ttl and not new.allow_msg_ttl:
        return invalid_config("message TTL status can not be disabled")
    if new.allow_msg_counter != old.allow_msg_counter:
        return invalid_config(f"{update} change message counter setting")
    if old.allow_msg_schedules and not new.allow_msg_schedules:
        return invalid_config("message schedules can not be disabled")
    if new.persist_mode != old.persist_mode:
        return invalid_config(f"{update} change persist mode")
    return None


def _config_error(text: str) -> ConfigError:
    return ConfigError(invalid_config(text))


def _utf8_length(text: str) -> int:
    return len(text.encode("utf-8", "surrogatepass"))


def _check_text_fields(config: StreamConfig) -> None:
    if not config.name or any(character in " \t\r\n\f.*>\\/" for character in config.name):
        raise _config_error(NAME_RULE)
    if _utf8_length(config.name) > limits.MAX_STREAM_NAME_BYTES:
        maximum = limits.MAX_STREAM_NAME_BYTES
        raise _config_error(f"stream name is too long, maximum allowed is {maximum}")
    if _utf8_length(config.description) > DESCRIPTION_BYTES:
        raise _config_error(
            f"stream description is too long, maximum allowed is {DESCRIPTION_BYTES}"
        )
    size = sum(_utf8_length(key) + _utf8_length(value) for key, value in config.metadata.items())
    if size > METADATA_BYTES:
        raise _config_error(f"stream metadata exceeds maximum size of {METADATA_BYTES} bytes")


def normalize_replicas(config: StreamConfig) -> StreamConfig:
    """Default the replica count to 1, or raise `ConfigError` if it is out of range."""
    replicas = config.num_replicas or 1
    if replicas > limits.MAX_REPLICAS:
        raise _config_error(f"maximum replicas is {limits.MAX_REPLICAS}")
    if replicas < 0:
        raise ConfigError(errors.REPLICAS_NEGATIVE)
    return replace(config, num_replicas=replicas)


def _with_defaults(config: StreamConfig) -> StreamConfig:
    return replace(
        normalize_replicas(config),
        max_msgs=_normalize_limit(config.max_msgs),
        max_msgs_per_subject=_normalize_limit(config.max_msgs_per_subject),
        max_bytes=_normalize_limit(config.max_bytes),
        max_msg_size=_normalize_limit(config.max_msg_size),
        max_consumers=_normalize_limit(config.max_consumers),
        duplicate_window=_resolve_duplicate_window(config),
    )


def _normalize_limit(value: int) -> int:
    return value if value > 0 else -1


def _resolve_duplicate_window(config: StreamConfig) -> int:
    if config.duplicate_window or config.mirror is not None or config.sources:
        return config.duplicate_window
    maximum = limits.DUPLICATE_WINDOW_NS
    return min(config.max_age, maximum) if config.max_age > 0 else maximum


def _check_ages(config: StreamConfig) -> None:
    if config.max_age < 0:
        raise _config_error("max age can not be negative")
    if 0 < config.max_age < limits.MIN_STREAM_TTL_NS:
        raise _config_error("max age needs to be >= 100ms")
    if config.duplicate_window < 0:
        raise _config_error("duplicates window can not be negative")
    if 0 < config.max_age < config.duplicate_window:
        raise _config_error("duplicates window can not be larger then max age")
    if 0 < config.duplicate_window < limits.MIN_DUPLICATE_WINDOW_NS:
        raise _config_error("duplicates window needs to be >= 100ms")
    if config.deny_purge and config.allow_rollup_hdrs:
        raise _config_error("roll-ups require the purge permission")
    if config.discard_new_per_subject:
        if config.discard != "new":
            raise _config_error("discard new per subject requires discard new policy to be set")
        if config.max_msgs_per_subject <= 0:
            raise _config_error("discard new per subject requires max msgs per subject > 0")


def _normalize_markers(config: StreamConfig) -> StreamConfig:
    ttl = config.subject_delete_marker_ttl
    if ttl < 0:
        raise _config_error("subject delete marker TTL must not be negative")
    if not ttl:
        return config
    if ttl < limits.MIN_MARKER_TTL_NS:
        raise _config_error(f"subject delete marker TTL must be at least {_MIN_MARKER_TTL_TEXT}")

    # A limit marker has a TTL and is a rollup, so markers turn on both features.
    config = replace(config, allow_msg_ttl=True)
    if config.allow_rollup_hdrs:
        return config
    return replace(config, allow_rollup_hdrs=True, deny_purge=False)


_MIN_MARKER_TTL_TEXT = f"{limits.MIN_MARKER_TTL_NS // SECOND_NS} second"


def _check_subjects(config: StreamConfig) -> None:
    if len(config.subjects) > limits.MAX_PATTERNS:
        raise _config_error(f"too many subjects, maximum allowed is {limits.MAX_PATTERNS}")
    overlapping = subjects.list_overlapping(config.subjects)
    for index, subject in enumerate(config.subjects):
        if not subjects.is_valid_subject(subject):
            raise _config_error("invalid subject")
        if subject == ">" and not config.no_ack:
            raise _config_error("capturing all subjects requires no-ack to be true")
        if subject == ">" and config.num_replicas != 1:
            raise _config_error("capturing all subjects requires replicas of 1")
        if not config.no_ack:
            _check_reserved(subject)
        later = config.subjects[index + 1 :]
        if subject in overlapping and (pair := subjects.first_overlap((subject,), later)):
            first, second = (quote_json(pattern, html=False) for pattern in pair)
            raise _config_error(f"subject {first} overlaps with {second}")


def _normalize_republish(config: StreamConfig) -> StreamConfig:
    """Validate `republish`. An empty `src` means all subjects; an empty `dest` disables it."""
    if config.republish is None:
        return config
    source = str(config.republish.get("src") or ">")
    target = str(config.republish.get("dest") or "")
    if subjects.any_overlap((target,), config.subjects):
        raise _config_error("stream configuration for republish destination forms a cycle")
    if target and Transform.from_config(config.republish) is None:
        text = f"republish with transform from '{source}' to '{target}' not valid"
        raise _config_error(f"stream configuration for {text}")

    flag = {"headers_only": True} if config.republish.get("headers_only") else {}
    return replace(config, republish={"src": source, "dest": target, **flag})


def _check_reserved(subject: str) -> None:
    for reserved in _API_SUBJECTS:
        if subjects.overlaps(subject, reserved) and not subjects.is_subset(subject, "$JS.EVENT.>"):
            raise _config_error(
                "subjects that overlap with jetstream api require no-ack to be true"
            )
    if subjects.overlaps(subject, "$SYS.>") and not subjects.is_subset(subject, "$SYS.ACCOUNT.>"):
        raise _config_error("subjects that overlap with system api require no-ack to be true")


ENGINE = "kvcore.engine"
_DURABLE_ENGINES = ("file", "rocksdb")


def get_requested_engine(config: StreamConfig) -> str:
    """Return the storage engine that the stream requests, or "" for the server's default."""
    return config.metadata.get(ENGINE, "")


def check_engine(config: StreamConfig) -> ApiError | None:
    """Return an error if the requested engine is unknown or the stream uses memory storage."""
    engine = get_requested_engine(config)
    if not engine or (engine in _DURABLE_ENGINES and config.storage == "file"):
        return None
    return invalid_config(f"{ENGINE} must be file or rocksdb, and requires file storage")


def require_engine(engines: Collection[str], document: Mapping[str, object]) -> None:
    """Raise `ConfigError` if the requested storage engine is not installed on this server."""
    metadata = document.get("metadata")
    engine = metadata.get(ENGINE, "") if isinstance(metadata, dict) else ""
    if engine in _DURABLE_ENGINES and engine not in engines:
        raise ConfigError(
            invalid_config(f"{ENGINE} is {engine}, which is not installed: install kvcore[rocksdb]")
        )
