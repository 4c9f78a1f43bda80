"""Wrong answers to exercise 01a."""

import asyncio
from contextlib import suppress

from nats.js.errors import KeyNotFoundError, NoKeysError

from kvcourse.exercises.lesson01_put_get.a_read_text import get_text_get_and_decode
from tests.support.wrong_answers import wrong_answer


@wrong_answer(hint="treats_empty_as_missing")
async def get_text_decodes_none(kv, key):
    try:
        return (await kv.get(key)).value.decode("utf-8", errors="replace")
    except KeyNotFoundError:
        return None


@wrong_answer(hint="treats_empty_as_missing")
async def get_text_empty_is_none(kv, key):
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return None
    return entry.value.decode("utf-8", errors="replace") if entry.value else None


@wrong_answer(hint="")
async def get_text_returns_nothing(kv, key):
    await kv.status()


@wrong_answer(hint="value_not_decoded")
async def get_text_returns_bytes(kv, key):
    try:
        return (await kv.get(key)).value or b""
    except KeyNotFoundError:
        return None


@wrong_answer(hint="strips_newline")
async def get_text_strips_whitespace(kv, key):
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return None
    return (entry.value or b"").decode("utf-8", errors="replace").strip()


@wrong_answer(hint="mishandles_missing_key")
async def get_text_raises_when_missing(kv, key):
    entry = await kv.get(key)
    return (entry.value or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="mishandles_missing_key")
async def get_text_missing_is_empty(kv, key):
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return ""
    return (entry.value or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="error")
async def get_text_wrong_attribute(kv, key):
    try:
        return (await kv.get(key)).data.decode("utf-8", errors="replace")
    except KeyNotFoundError:
        return None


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


@wrong_answer(hint="wrong_encoding")
async def get_text_latin_1(kv, key):
    try:
        return ((await kv.get(key)).value or b"").decode("latin-1")
    except KeyNotFoundError:
        return None


@wrong_answer(hint="mishandles_invalid_utf8")
async def get_text_lone_surrogates(kv, key):
    try:
        return ((await kv.get(key)).value or b"").decode("utf-8", errors="surrogateescape")
    except KeyNotFoundError:
        return None


@wrong_answer(hint="swallows_errors")
async def get_text_treats_timeout_as_missing_key(kv, key):
    try:
        entry = await asyncio.wait_for(kv.get(key), 1)
    except (KeyNotFoundError, TimeoutError):
        return None
    return (entry.value or b"").decode("utf-8", errors="replace")


@wrong_answer(hint="mishandles_invalid_utf8")
async def get_text_strict_decode(kv, key):
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return None
    return (entry.value or b"").decode()


@wrong_answer(hint="mishandles_invalid_utf8")
async def get_text_drops_bytes(kv, key):
    try:
        entry = await kv.get(key)
    except KeyNotFoundError:
        return None
    return (entry.value or b"").decode("utf-8", errors="ignore")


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
        return await get_text_strict_decode(kv, key)
    except UnicodeDecodeError as error:
        return error.object[: error.start].decode() + "?"


@wrong_answer(hint="mishandles_invalid_utf8")
async def get_text_falls_back_to_latin_1(kv, key):
    try:
        return await get_text_strict_decode(kv, key)
    except UnicodeDecodeError as error:
        return error.object.decode("latin-1")


@wrong_answer(hint="swallows_errors")
async def get_text_continues_after_timeout(kv, key):
    with suppress(TimeoutError):
        text = await get_text_get_and_decode(kv, key)
    return text
