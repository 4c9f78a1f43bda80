"""The limits on the JSON of every JetStream request: its items and its subjects.

They are checked when a request arrives, never when a command is applied or a record is loaded.
Logs and stores may hold requests from before a limit, and every replica must reach the same state.
"""

from kvcore import limits
from kvcore.jetstream.documents import read_object
from kvcore.jetstream.errors import BAD_REQUEST, ApiError, ConfigError
from kvcore.nats.json_text import has_too_many_items
from kvcore.nats.subject import is_too_deep

# The fields of any request that hold a subject or a list of them.
_SUBJECT_FIELDS = frozenset({
    "subjects", "src", "dest", "subject", "subjects_filter", "filter", "filter_subject",
    "filter_subjects", "deliver_subject", "last_by_subj", "next_by_subj", "multi_last",
})  # fmt: skip


def read_request(payload: bytes) -> dict[str, object]:
    """Parse a client's JSON object.

    Raises:
        ConfigError: It is malformed (10025) or exceeds a limit (10003).
    """
    if has_too_many_items(payload):
        raise _build_error("request has too many items", limits.MAX_JSON_ITEMS)
    document = read_object(payload)
    _check_field("", document)
    return document


def _check_field(name: str, value: object) -> None:
    if isinstance(value, dict) and name != "metadata":
        for field in value.items():
            _check_field(*field)
    elif isinstance(value, list):
        for item in value:
            _check_field(name, item)
    elif isinstance(value, str) and name in _SUBJECT_FIELDS:
        _check_subject(name, value)


def _check_subject(name: str, subject: str) -> None:
    is_target = name == "dest"  # its references act as wildcards
    max_bytes = limits.MAX_TRANSFORM_BYTES if is_target else limits.MAX_SUBJECT_BYTES
    if len(subject.encode()) > max_bytes:
        raise _build_error(f"subject in {name} has too many bytes", max_bytes)
    if is_too_deep(subject) or (is_target and subject.count(".") >= limits.MAX_PATTERN_TOKENS):
        raise _build_error(f"subject in {name} has too many tokens", limits.MAX_PATTERN_TOKENS)


def _build_error(text: str, maximum: int) -> ConfigError:
    description = f"{text}, maximum allowed is {maximum}"
    return ConfigError(ApiError(BAD_REQUEST.code, BAD_REQUEST.err_code, description))
