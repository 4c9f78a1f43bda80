"""Wrong answers to exercise 08b."""

from itertools import pairwise

from nats.js.errors import KeyNotFoundError, NoKeysError

from tests.support.wrong_answers import wrong_answer


async def _read_history(kv, key):
    try:
        return await kv.history(key)
    except NoKeysError:
        return []


async def _is_expired(js, entry):
    message = await js.get_msg("KV_limits", entry.revision)
    return "Nats-Marker-Reason" in message.headers


async def _find_restorable(js, kv, key):
    """Return the entry to restore, or the reason why there is none."""
    entries = await _read_history(kv, key)
    if not entries:
        return "no trace"
    if entries[-1].operation is None:
        return "alive"
    for entry in reversed(entries):
        if entry.operation is None:
            return entry
        if entry.operation == "PURGE":
            return "expired" if await _is_expired(js, entry) else "purged"
    return "trimmed"


async def _restore(kv, key, target):
    return target if isinstance(target, str) else await kv.put(key, target.value)


@wrong_answer(hint="assumes_delete_erases")
async def undelete_assumes_delete_erases_history(js, kv, key):
    target = await _find_restorable(js, kv, key)
    return target if isinstance(target, str) else "no trace"


@wrong_answer(hint="overlooks_live_value")
async def undelete_rewrites_live_value(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if target == "alive":
        return await kv.put(key, (await kv.get(key)).value or b"")
    return await _restore(kv, key, target)


@wrong_answer(hint="restores_old_value")
async def undelete_restores_oldest_value(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if isinstance(target, str):
        return target
    return await kv.put(key, (await kv.history(key))[0].value)


@wrong_answer(hint="restores_tombstone")
async def undelete_restores_tombstone(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if isinstance(target, str):
        return target
    return await kv.put(key, (await kv.history(key))[-2].value)


@wrong_answer(hint="treats_empty_as_deleted")
async def undelete_empty_is_a_tombstone(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if isinstance(target, str):
        return target
    values = [entry.value for entry in await kv.history(key) if entry.value]
    return await kv.put(key, values[-1]) if values else "trimmed"


@wrong_answer(hint="treats_empty_as_deleted")
async def undelete_treats_empty_value_as_deleted(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if target == "alive" and not (await kv.get(key)).value:
        return "trimmed"
    return await _restore(kv, key, target)


@wrong_answer(hint="assumes_adjacent_revision")
async def undelete_assumes_adjacent_revision(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if isinstance(target, str):
        return target
    tombstone = (await kv.history(key))[-1].revision
    return await kv.put(key, (await kv.get(key, revision=tombstone - 1)).value)


@wrong_answer(hint="treats_expiry_as_purge")
async def undelete_reports_expired_as_purged(js, kv, key):
    target = await _find_restorable(js, kv, key)
    return "purged" if target == "expired" else await _restore(kv, key, target)


@wrong_answer(hint="treats_expiry_as_purge")
async def undelete_trusts_get(js, kv, key):
    try:
        await kv.get(key)
    except KeyNotFoundError:
        return await _restore(kv, key, await _find_restorable(js, kv, key))
    return "alive"


@wrong_answer(hint="assumes_delete_erases")
async def undelete_gives_up_on_any_purge(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if "PURGE" in [entry.operation for entry in await _read_history(kv, key)] and target != "alive":
        return target if isinstance(target, str) else "purged"
    return await _restore(kv, key, target)


@wrong_answer(hint="overlooks_purge")
async def undelete_reports_purged_as_trimmed(js, kv, key):
    target = await _find_restorable(js, kv, key)
    return "trimmed" if target == "purged" else await _restore(kv, key, target)


@wrong_answer(hint="overlooks_trimmed_history")
async def undelete_treats_trimmed_as_missing(js, kv, key):
    target = await _find_restorable(js, kv, key)
    return "no trace" if target == "trimmed" else await _restore(kv, key, target)


@wrong_answer(hint="mishandles_missing_key")
async def undelete_raises_for_missing_key(js, kv, key):
    await kv.history(key)
    return await _restore(kv, key, await _find_restorable(js, kv, key))


@wrong_answer(hint="value_not_written")
async def undelete_never_writes(js, kv, key):
    target = await _find_restorable(js, kv, key)
    return target if isinstance(target, str) else target.revision


@wrong_answer(hint="returns_wrong_revision")
async def undelete_returns_old_revision(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if isinstance(target, str):
        return target
    await kv.put(key, target.value)
    return target.revision


@wrong_answer(hint="needless_write")
async def undelete_purges_trimmed_key(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if target == "trimmed":
        await kv.purge(key)
    return await _restore(kv, key, target)


@wrong_answer(hint="wrong_return_type")
async def undelete_invalid_reason(js, kv, key):
    target = await _find_restorable(js, kv, key)
    return "gone" if target == "purged" else await _restore(kv, key, target)


@wrong_answer(hint="restores_old_value")
async def undelete_undoes_first_delete(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if not isinstance(target, str):
        target = next(a for a, b in pairwise(await kv.history(key)) if b.operation == "DEL")
    return await _restore(kv, key, target)


@wrong_answer(hint="assumes_delete_erases")
async def undelete_gives_up_on_any_marker(js, kv, key):
    for entry in await _read_history(kv, key):
        if entry.operation and await _is_expired(js, entry):
            return "expired"
    return await _restore(kv, key, await _find_restorable(js, kv, key))


@wrong_answer(hint="overlooks_purge")
async def undelete_treats_ttl_as_expiry(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if target == "purged":
        message = await js.get_msg("KV_limits", (await kv.history(key))[0].revision)
        return "expired" if "Nats-TTL" in message.headers else target
    return await _restore(kv, key, target)


@wrong_answer(hint="overlooks_trimmed_history")
async def undelete_overlooks_compaction(js, kv, key):
    target = await _find_restorable(js, kv, key)
    if target == "trimmed" and len(await kv.history(key)) < (await kv.status()).history:
        return "no trace"
    return await _restore(kv, key, target)
