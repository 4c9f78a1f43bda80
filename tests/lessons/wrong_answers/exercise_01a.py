"""Wrong answers to exercise 01a."""

import asyncio
from contextlib import suppress
from functools import partial

from nats.js.errors import KeyNotFoundError, NoKeysError

from kvcourse.exercises.lesson01_put_get.a_read_text import get_text_get_and_decode
from tests.support.wrong_answers import edit_solution, wrong_answer

edit = partial(edit_solution, "01a")
DECODE = '.decode("utf-8", errors="backslashreplace")'

get_text_decodes_none = edit("treats_empty_as_missing", 'entry.value or b""', "entry.value")
get_text_empty_is_none = edit("treats_empty_as_missing", DECODE, f"{DECODE} or None")
get_text_missing_is_empty = edit("mishandles_missing_key", "return None", 'return ""')
get_text_wrong_attribute = edit("error", "entry.value", "entry.data")
get_text_returns_bytes = edit("value_not_decoded", DECODE, "")
get_text_strips_whitespace = edit("strips_newline", DECODE, f"{DECODE}.strip()")
get_text_latin_1 = edit("wrong_encoding", "utf-8", "latin-1")
get_text_lone_surrogates = edit("mishandles_invalid_utf8", "backslashreplace", "surrogateescape")
get_text_strict_decode = edit("mishandles_invalid_utf8", "backslashreplace", "strict")
get_text_drops_bytes = edit("mishandles_invalid_utf8", "backslashreplace", "ignore")
get_text_returns_entry = edit("returns_entry", f'(entry.value or b""){DECODE}', "entry")
get_text_never_decodes = edit("uncalled", DECODE, ".decode")
get_text_prints = edit("prints", f'return (entry.value or b""){DECODE}', "print(entry.value)")


@wrong_answer(hint="returns_none")
async def get_text_returns_nothing(kv, key):
    await kv.status()


@wrong_answer(hint="await")
def get_text_is_not_async(kv, key):
    return kv.get(key)


@wrong_answer(hint="mishandles_missing_key")
async def get_text_raises_when_missing(kv, key):
    entry = await kv.get(key)
    return (entry.value or b"").decode("utf-8", errors="replace")


_cache = {}


@wrong_answer(hint="ignores_delete")
async def get_text_caches_deleted_value(kv, key):
    try:
        entry = await kv.get(key)
        _cache[kv, key] = (entry.value or b"").decode("utf-8", errors="replace")
    except KeyNotFoundError:
        pass
    return _cache.get((kv, key))


@wrong_answer(hint="ignores_delete")
async def get_text_from_history(kv, key):
    try:
        entries = await kv.history(key)
    except NoKeysError:
        return None
    values = [entry.value for entry in entries if entry.operation is None]
    return (values[-1] or b"").decode("utf-8", errors="replace") if values else None


@wrong_answer(hint="lists_all_keys")
async def get_text_lists_all_keys(kv, key):
    if key not in await kv.keys():
        return None
    return ((await kv.get(key)).value or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="swallows_errors")
async def get_text_treats_timeout_as_missing_key(kv, key):
    try:
        entry = await asyncio.wait_for(kv.get(key), 1)
    except (KeyNotFoundError, TimeoutError):
        return None
    return (entry.value or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="swallows_errors")
async def get_text_swallows_nats_errors(kv, key):
    import nats.errors

    try:
        entry = await kv.get(key)
    except nats.errors.Error:
        return None
    return (entry.value or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="leaks_watcher")
async def get_text_never_stops_watcher(kv, key):
    entry = await (await kv.watch(key)).updates()
    return None if entry is None or entry.operation else entry.value.decode(errors="replace")


@wrong_answer(hint="swallows_errors")
async def get_text_retries_forever(kv, key):
    while True:
        with suppress(TimeoutError):
            return await get_text_get_and_decode(kv, key)


@wrong_answer(hint="mishandles_invalid_utf8")
async def get_text_stops_at_invalid_byte(kv, key):
    try:
        return await get_text_strict_decode.value(kv, key)
    except UnicodeDecodeError as error:
        return error.object[: error.start].decode() + "?"


@wrong_answer(hint="mishandles_invalid_utf8")
async def get_text_falls_back_to_latin_1(kv, key):
    try:
        return await get_text_strict_decode.value(kv, key)
    except UnicodeDecodeError as error:
        return error.object.decode("latin-1")


@wrong_answer(hint="swallows_errors")
async def get_text_continues_after_timeout(kv, key):
    with suppress(TimeoutError):
        text = await get_text_get_and_decode(kv, key)
    return text


get_text_reads_lesson_key = edit_solution("01a", "wrong_key", "get(key)", 'get("greeting")')
get_text_lowercases = edit_solution("01a", "", 'replace")', 'replace").lower()')
get_text_returns_key = edit_solution("01a", "", '(entry.value or b"")', "key.encode()")
get_text_returns_empty_bytes = edit_solution(
    "01a", "value_not_decoded", 'replace")', 'replace") or b""'
)
