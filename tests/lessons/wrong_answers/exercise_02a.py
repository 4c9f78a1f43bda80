"""Wrong answers to exercise 02a."""

from kvcourse.exercises.lesson02_streams.a_get_and_keys import PREFIX, TOMBSTONE_OPERATIONS
from tests.support.wrong_answers import wrong_answer


def _filter_by_key(stream, key):
    return [message for message in stream if message.subject == PREFIX + key]


def _is_tombstone(message):
    return (message.headers or {}).get("KV-Operation") in TOMBSTONE_OPERATIONS


@wrong_answer(hint="revision_per_key", part="kv_get")
def kv_get_per_key_counter(stream, key):
    key_messages = _filter_by_key(stream, key)
    if not key_messages or _is_tombstone(key_messages[-1]):
        return None
    return key_messages[-1].data, len(key_messages)


@wrong_answer(hint="uses_list_position", part="kv_get")
def kv_get_uses_position_as_revision(stream, key):
    for position in range(len(stream), 0, -1):
        message = stream[position - 1]
        if message.subject == PREFIX + key:
            return None if _is_tombstone(message) else (message.data, position)
    return None


@wrong_answer(hint="ignores_tombstone", part="kv_get")
def kv_get_tombstone_is_a_value(stream, key):
    key_messages = _filter_by_key(stream, key)
    return (key_messages[-1].data, key_messages[-1].seq) if key_messages else None


@wrong_answer(hint="reads_past_tombstone", part="kv_get")
def kv_get_value_before_the_delete(stream, key):
    key_messages = [
        message for message in _filter_by_key(stream, key) if not _is_tombstone(message)
    ]
    return (key_messages[-1].data, key_messages[-1].seq) if key_messages else None


@wrong_answer(hint="ignores_put_after_delete", part="kv_get")
def kv_get_ignores_put_after_delete(stream, key):
    key_messages = _filter_by_key(stream, key)
    if not key_messages or any(_is_tombstone(message) for message in key_messages):
        return None
    return key_messages[-1].data, key_messages[-1].seq


@wrong_answer(hint="misses_tombstone_kind", part="kv_get")
def kv_get_ignores_purge(stream, key):
    key_messages = _filter_by_key(stream, key)
    if not key_messages or (key_messages[-1].headers or {}).get("KV-Operation") == "DEL":
        return None
    return key_messages[-1].data, key_messages[-1].seq


@wrong_answer(hint="treats_empty_as_deleted", part="kv_get")
def kv_get_empty_is_deleted(stream, key):
    key_messages = _filter_by_key(stream, key)
    if not key_messages or not key_messages[-1].data:
        return None
    return key_messages[-1].data, key_messages[-1].seq


@wrong_answer(hint="any_header_is_tombstone", part="kv_get")
def kv_get_any_header_is_a_tombstone(stream, key):
    key_messages = _filter_by_key(stream, key)
    return (
        (key_messages[-1].data, key_messages[-1].seq)
        if key_messages and not key_messages[-1].headers
        else None
    )


@wrong_answer(hint="any_header_is_tombstone", part="kv_keys")
def kv_keys_any_header_is_a_tombstone(stream):
    last = {message.subject: message for message in stream}
    return [s.removeprefix(PREFIX) for s, message in last.items() if not message.headers]


@wrong_answer(hint="mutates_input", part="kv_get")
def kv_get_mutates_stream(stream, key):
    while stream:
        message = stream.pop()
        if message.subject == PREFIX + key:
            return None if _is_tombstone(message) else (message.data, message.seq)
    return None


@wrong_answer(hint="returns_bucket_revision", part="kv_get")
def kv_get_bucket_revision(stream, key):
    key_messages = _filter_by_key(stream, key)
    return (
        (key_messages[-1].data, stream[-1].seq)
        if key_messages and not _is_tombstone(key_messages[-1])
        else None
    )


@wrong_answer(hint="strips_characters", part="kv_keys")
def kv_keys_strips_characters(stream):
    return [subject.strip(PREFIX) for subject in _list_live_subjects(stream)]


@wrong_answer(hint="returns_oldest_value", part="kv_get")
def kv_get_oldest_message(stream, key):
    for message in stream:
        if message.subject == PREFIX + key:
            return None if _is_tombstone(message) else (message.data, message.seq)
    return None


@wrong_answer(hint="partial_subject_match", part="kv_get")
def kv_get_matches_key_prefix(stream, key):
    for message in reversed(stream):
        if message.subject.startswith(PREFIX + key):
            return None if _is_tombstone(message) else (message.data, message.seq)
    return None


@wrong_answer(hint="partial_subject_match", part="kv_get")
def kv_get_matches_key_suffix(stream, key):
    for message in reversed(stream):
        if message.subject.endswith("." + key):
            return None if _is_tombstone(message) else (message.data, message.seq)
    return None


@wrong_answer(hint="wrong_return_type", part="kv_get")
def kv_get_omits_revision(stream, key):
    key_messages = _filter_by_key(stream, key)
    return key_messages[-1].data if key_messages and not _is_tombstone(key_messages[-1]) else None


@wrong_answer(hint="error", part="kv_get")
def kv_get_raises_for_missing(stream, key):
    last = _filter_by_key(stream, key)[-1]
    return None if _is_tombstone(last) else (last.data, last.seq)


@wrong_answer(hint="loop", part="kv_get")
def kv_get_infinite_loop(stream, key):
    position = len(stream) - 1
    while stream[position].subject != PREFIX + key:
        pass
    return stream[position].data, stream[position].seq


def _list_live_subjects(stream):
    last = {message.subject: message for message in stream}
    return [subject for subject, message in last.items() if not _is_tombstone(message)]


@wrong_answer(hint="wrong_key_from_subject", part="kv_keys")
def kv_keys_returns_subjects(stream):
    return _list_live_subjects(stream)


@wrong_answer(hint="partial_subject_match", part="kv_keys")
def kv_keys_returns_last_subject_token(stream):
    return list({subject.split(".")[-1] for subject in _list_live_subjects(stream)})


@wrong_answer(hint="ignores_tombstone", part="kv_keys")
def kv_keys_includes_deleted(stream):
    return list({message.subject.removeprefix(PREFIX) for message in stream})


@wrong_answer(hint="duplicate_keys", part="kv_keys")
def kv_keys_duplicates(stream):
    live_subjects = _list_live_subjects(stream)
    return [m.subject.removeprefix(PREFIX) for m in stream if m.subject in live_subjects]


@wrong_answer(hint="treats_empty_as_deleted", part="kv_keys")
def kv_keys_empty_update_is_a_tombstone(stream):
    last = {message.subject: message for message in stream}
    return [s.removeprefix(PREFIX) for s, m in last.items() if m.data or not m.headers]
