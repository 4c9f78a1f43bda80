"""Validation of mirrors, sources and transforms, with nats-server's check order and messages.

Streams that source from each other would copy forever, so `forms_cycle` detects any cycle,
regardless of filters.

`check_source_count` and `check_origin_retention` run when the request arrives rather than at apply
time, so they cannot change the outcome of commands that are already in the log.

Origins in other domains, user-supplied consumers, and mapping functions other than `wildcard` are
not supported.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import cast

from kvcore import limits
from kvcore.jetstream import errors
from kvcore.jetstream.errors import ApiError, ConfigError, invalid_config
from kvcore.jetstream.stream.config import JsonObject, StreamConfig
from kvcore.jetstream.stream.sources import origins_of
from kvcore.jetstream.stream.subject_transform import Transform
from kvcore.nats import subject as subjects

CYCLE = invalid_config("detected cycle")
_FORBIDDEN_NAME_CHARS = " \t\r\n\f.*>\\/"

# Mirrors and sources have the same four filter rules, with different error codes.
_FILTER_ERRORS = {
    "mirror": (10150, 10151, 10154, 10152, "mirror subject filters can not overlap"),
    "source": (10144, 10145, 10146, 10147, "source filters can not overlap"),
}


def check_source_count(config: StreamConfig) -> None:
    """Raise `ConfigError` if there are too many sources and source filters."""
    documents = [config.mirror, *config.sources] if config.mirror else config.sources
    filters = [cast("list[object]", source.get("subject_transforms") or []) for source in documents]
    if sum(max(len(transforms), 1) for transforms in filters) > limits.MAX_PATTERNS:
        limit = limits.MAX_PATTERNS
        text = f"too many sources and source filters, maximum allowed is {limit}"
        raise ConfigError(invalid_config(text))


def check_origin_retention(
    config: StreamConfig, before: StreamConfig | None, others: Iterable[StreamConfig]
) -> ApiError | None:
    """Return an error if a creation or an edit makes a stream copy one without limits retention.

    A copy is not a consumer, so such an origin would remove messages before they are copied.
    `before` is the stream's current configuration; the pairs that it is already part of can stay.
    """
    added = _list_origin_names(config) - (_list_origin_names(before) if before else set())
    starts_removing = config.retention not in ("limits", before and before.retention)
    for other in others if added or starts_removing else ():
        if other.name in added and other.retention != "limits":
            return _describe_lossy_copy(config, other)
        if starts_removing and config.name in _list_origin_names(other):
            return _describe_lossy_copy(other, config)
    return None


def _list_origin_names(config: StreamConfig) -> set[str]:
    return {origin.name for origin in origins_of(config)}


def _describe_lossy_copy(copy: StreamConfig, origin: StreamConfig) -> ApiError:
    return invalid_config(
        f"stream {copy.name} can not mirror or source {origin.name} with {origin.retention} "
        "retention, because it would miss messages: an origin needs limits retention"
    )


def check_origins(config: StreamConfig) -> None:
    """Raise `ConfigError` if the mirror, a source or the subject transform is invalid."""
    if config.mirror is not None:
        _check_mirror(config)
    for source in config.sources:
        if not _is_valid_name(source.get("name")):
            raise ConfigError(errors.SOURCE_NAME_INVALID)
        _check_filters("source", "the source:", source)
    sources = origins_of(config) if config.sources else ()
    if len({origin.key for origin in sources}) < len(sources):
        raise ConfigError(ApiError(400, 10140, "duplicate source configuration detected"))
    _check_transform(config.subject_transform)


def _check_mirror(config: StreamConfig) -> None:
    assert config.mirror is not None
    if config.first_seq:
        raise ConfigError(errors.MIRROR_WITH_FIRST_SEQ)
    if config.subjects:
        raise ConfigError(errors.MIRROR_WITH_SUBJECTS)
    if config.sources:
        raise ConfigError(errors.MIRROR_WITH_SOURCES)
    if config.subject_delete_marker_ttl:
        raise ConfigError(invalid_config("subject delete markers forbidden on mirrors"))
    if not _is_valid_name(config.mirror.get("name")):
        raise ConfigError(errors.MIRROR_NAME_INVALID)
    _check_filters("mirror", "the mirror", config.mirror)


def _is_valid_name(name: object) -> bool:
    return (
        isinstance(name, str) and bool(name) and not any(c in _FORBIDDEN_NAME_CHARS for c in name)
    )


def _check_filters(kind: str, label: str, document: JsonObject) -> None:
    conflict_code, source_code, target_code, overlap_code, overlap = _FILTER_ERRORS[kind]
    pattern = str(document.get("filter_subject") or "")
    pairs = cast("list[dict[str, str]]", document.get("subject_transforms") or [])
    if pattern and pairs:
        text = f"{kind} with multiple subject transforms cannot also have a single subject filter"
        raise ConfigError(ApiError(400, conflict_code, text))
    if pattern and not subjects.is_valid_subject(pattern):
        text = f"subject filter '{pattern}' for {label} invalid subject"
        raise ConfigError(ApiError(500, 10049, text))

    for pair in pairs:
        _check_pair(f"{kind} transform", pair, source_code, target_code)
    filters = [pair.get("src") or ">" for pair in pairs]
    if subjects.list_overlapping(filters):
        raise ConfigError(ApiError(400, overlap_code, overlap))


def _check_transform(document: JsonObject | None) -> None:
    if document:
        _check_pair("stream transform", cast("dict[str, str]", document), 10155, 10156)


def _check_pair(label: str, pair: Mapping[str, str], source_code: int, target_code: int) -> None:
    source, target = pair.get("src") or "", pair.get("dest") or ""
    if source and not subjects.is_valid_subject(source):
        raise ConfigError(ApiError(400, source_code, f"{label} source: invalid subject {source}"))
    if target and Transform.parse(source or ">", target) is None:
        reason = "invalid transform"
        if "{{" in target and "wildcard" not in target.lower():
            reason = "this function is not supported by this server yet"
        text = f"{label}: invalid mapping destination: {reason}"
        raise ConfigError(ApiError(400, target_code, text))


def find_unsupported_field(config: StreamConfig) -> str:
    """Return the name of an unsupported mirror or source field that is set, or ""."""
    documents = [config.mirror or {}, *config.sources]
    for name in ("external", "consumer"):
        if any(document.get(name) for document in documents):
            return name
    return ""


def forms_cycle(config: StreamConfig, get_config: Callable[[str], StreamConfig | None]) -> bool:
    """Return whether the stream would directly or indirectly source from itself."""
    visited = {config.name: config}
    stack = [config]
    while stack:
        for origin in origins_of(stack.pop()):
            if origin.name == config.name:
                return True
            upstream = get_config(origin.name)
            if upstream is not None and upstream.name not in visited:
                visited[upstream.name] = upstream
                stack.append(upstream)
    return False
