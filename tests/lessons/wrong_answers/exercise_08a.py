"""Wrong answers to exercise 08a."""

from datetime import timedelta
from functools import partial

from nats.js.errors import KeyNotFoundError, NoKeysError

from kvcourse.exercises.lesson08_history.a_value_at_time import UNKNOWABLE, as_of_walk_back
from tests.support.wrong_answers import edit_solution, wrong_answer

edit = partial(edit_solution, "08a")
HISTORY_IS_FULL = "len(entries) == depth"
STARTS_WITH_PURGE = 'entries[0].operation == "PURGE"'
VALUE_OR_NONE = "None if entry.operation else entry.value"

as_of_ignores_trimming = edit("overlooks_trimmed_history", "return UNKNOWABLE", "return None")
as_of_assumes_history_limit_5 = edit("hard_coded_history", HISTORY_IS_FULL, "len(entries) >= 5")
as_of_assumes_history_limit_64 = edit("hard_coded_history", HISTORY_IS_FULL, "len(entries) >= 64")
as_of_assumes_history_limit_3 = edit(
    "assumes_trimmed_history", HISTORY_IS_FULL, "len(entries) >= 3"
)
as_of_always_assumes_trimming = edit("assumes_trimmed_history", HISTORY_IS_FULL, "True")
as_of_assumes_value_before_delete = edit(
    "assumes_value_before_delete", STARTS_WITH_PURGE, "entries[0].operation"
)
as_of_purge_is_a_delete = edit("treats_purge_as_delete", STARTS_WITH_PURGE, "False")

as_of_returns_tombstone_payload = edit("ignores_tombstone", VALUE_OR_NONE, "entry.value")
as_of_empty_is_deleted = edit("treats_empty_as_deleted", VALUE_OR_NONE, "entry.value or None")
as_of_returns_text = edit("wrong_return_type", "entry.value", "entry.value.decode()")
as_of_falls_back_to_oldest_entry = edit(
    "returns_later_entry", "entry.created <= t", "entry.created <= t or entry is entries[0]"
)
as_of_raises_for_missing_key = edit(
    "mishandles_missing_key", "await read_history(kv, key)", "await kv.history(key)"
)


async def _read_history(kv, key):
    try:
        return await kv.history(key)
    except NoKeysError:
        return []


def _get_value(entry):
    return None if entry.operation else entry.value


async def _infer_initial_value(kv, entries):
    depth = (await kv.status()).history
    lost = entries and (entries[0].operation == "PURGE" or len(entries) >= depth)
    return UNKNOWABLE if lost else None


@wrong_answer(hint="assumes_delete_erases")
async def as_of_assumes_delete_erases_history(kv, key, t):
    entries = await _read_history(kv, key)
    deletes = [entry.created for entry in entries if entry.operation == "DEL"]
    if deletes and t < deletes[-1]:
        return None
    earlier = [entry for entry in entries if entry.created <= t]
    return _get_value(earlier[-1]) if earlier else await _infer_initial_value(kv, entries)


@wrong_answer(hint="returns_current_value")
async def as_of_current_value(kv, key, t):
    try:
        return (await kv.get(key)).value
    except KeyNotFoundError:
        return None


@wrong_answer(hint="needlessly_unknowable")
async def as_of_gives_up_on_full_history(kv, key, t):
    entries = await _read_history(kv, key)
    earlier = [entry for entry in entries if entry.created <= t]
    if await _infer_initial_value(kv, entries) or not earlier:
        return await _infer_initial_value(kv, entries)
    return _get_value(earlier[-1])


@wrong_answer(hint="excludes_entry_at_t")
async def as_of_strictly_before(kv, key, t):
    return await as_of_walk_back(kv, key, t - timedelta(microseconds=1))


@wrong_answer(hint="overlooks_trimmed_history")
async def as_of_assumes_nothing_before_delete(kv, key, t):
    entries = await _read_history(kv, key)
    if entries and entries[0].operation == "DEL" and t < entries[0].created:
        return None
    return await as_of_walk_back(kv, key, t)


@wrong_answer(hint="excludes_entry_at_t")
async def as_of_excludes_oldest_entry(kv, key, t):
    entries = await _read_history(kv, key)
    if entries and t <= entries[0].created:
        return await _infer_initial_value(kv, entries)
    return await as_of_walk_back(kv, key, t)


as_of_reads_lesson_key = edit_solution(
    "08a", "wrong_key", "read_history(kv, key)\n", 'read_history(kv, "price")\n'
)
as_of_inverts_tombstone_test = edit_solution(
    "08a", "", "if entry.operation else", "if not entry.operation else"
)
as_of_limit_off_by_one = edit_solution("08a", "assumes_trimmed_history", "== depth", ">= depth - 1")
