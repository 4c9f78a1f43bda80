"""Wrong answers to exercise x1b."""

from nats.js.errors import KeyWrongLastSequenceError

from kvcourse.exercises.extra1_multi_key.b_timed_out_update import outcome_of_read
from tests.support.wrong_answers import edit_solution, wrong_answer


@wrong_answer(hint="treats_timeout_as_failure")
async def outcome_of_always_not_done(kv, key, my_value, revision):
    return "not done"


@wrong_answer(hint="needlessly_unknown")
async def outcome_of_always_unknown(kv, key, my_value, revision):
    return "unknown"


@wrong_answer(hint="checks_only_newest")
async def outcome_of_checks_only_latest_value(kv, key, my_value, revision):
    return "done" if (await kv.get(key)).value == my_value else "not done"


@wrong_answer(hint="overlooks_delayed_request")
async def outcome_of_overlooks_delayed_request(kv, key, my_value, revision):
    entries = await kv.history(key)
    return "done" if my_value in [entry.value for entry in entries] else "not done"


@wrong_answer(hint="overlooks_trimmed_history")
async def outcome_of_trusts_first_retained_entry(kv, key, my_value, revision):
    later_entries = [entry for entry in await kv.history(key) if entry.revision > revision]
    if not later_entries:
        return "unknown"
    return "done" if later_entries[0].value == my_value else "not done"


@wrong_answer(hint="overlooks_own_write")
async def outcome_of_resends_update(kv, key, my_value, revision):
    try:
        await kv.update(key, my_value, last=revision)
    except KeyWrongLastSequenceError:
        return "not done"
    return "done"


@wrong_answer(hint="writes_twice")
async def outcome_of_rewrites_at_latest_revision(kv, key, my_value, revision):
    entry = await kv.get(key)
    await kv.update(key, my_value, last=entry.revision)
    return "done"


@wrong_answer(hint="claims_rival_write")
async def outcome_of_treats_any_write_as_own(kv, key, my_value, revision):
    return "done" if (await kv.get(key)).revision > revision else "unknown"


@wrong_answer(hint="overwrites_rival")
async def outcome_of_overwrites_other_write(kv, key, my_value, revision):
    if (await kv.get(key)).value != my_value:
        await kv.put(key, my_value)
    return "done"


@wrong_answer(hint="wrong_return_value")
async def outcome_of_returns_bool(kv, key, my_value, revision):
    return (await kv.get(key)).value == my_value


@wrong_answer(hint="restores_stale_value")
async def outcome_of_rewrites_last_entry(kv, key, my_value, revision):
    entries = await kv.history(key)
    if my_value in [entry.value for entry in entries]:
        return "done"
    if entries[-1].revision > revision:
        return "not done" if entries[0].revision <= revision else "unknown"
    await kv.update(key, entries[-1].value, last=revision)
    return "not done"


@wrong_answer(hint="overlooks_trimmed_history")
async def outcome_of_trusts_several_later_entries(kv, key, my_value, revision):
    outcome = await outcome_of_read(kv, key, my_value, revision)
    later_count = sum(entry.revision > revision for entry in await kv.history(key))
    return "not done" if outcome == "unknown" and later_count > 1 else outcome


@wrong_answer(hint="needlessly_unknown")
async def outcome_of_needs_entry_at_revision(kv, key, my_value, revision):
    is_trimmed = (await kv.history(key))[0].revision > revision
    return "unknown" if is_trimmed else await outcome_of_read(kv, key, my_value, revision)


@wrong_answer(hint="needlessly_unknown")
async def outcome_of_distrusts_full_history(kv, key, my_value, revision):
    is_full = len(await kv.history(key)) == 5
    return "unknown" if is_full else await outcome_of_read(kv, key, my_value, revision)


@wrong_answer(hint="trusts_stale_history")
async def outcome_of_trusts_history_after_get(kv, key, my_value, revision):
    latest, entries = await kv.get(key), await kv.history(key)
    if my_value in [entry.value for entry in entries]:
        return "done"
    return "not done" if entries[0].revision <= revision < latest.revision else "unknown"


@wrong_answer(hint="claims_rival_write")
async def outcome_of_treats_rejected_fence_as_done(kv, key, my_value, revision):
    if (entry := (await kv.history(key))[-1]).revision == revision:
        try:
            await kv.update(key, entry.value, last=revision)
        except KeyWrongLastSequenceError:
            return "done"
    return await outcome_of_read(kv, key, my_value, revision)


@wrong_answer(hint="overwrites_rival")
async def outcome_of_fences_with_placeholder(kv, key, my_value, revision):
    if (await kv.get(key)).revision == revision:
        await kv.update(key, b"canceled", last=revision)
    return await outcome_of_read(kv, key, my_value, revision)


@wrong_answer(hint="overlooks_own_write")
async def outcome_of_denies_successful_retry(kv, key, my_value, revision):
    if (await kv.get(key)).revision == revision:
        await kv.update(key, my_value, last=revision)
        return "not done"
    return await outcome_of_read(kv, key, my_value, revision)


outcome_of_assumes_small_revisions = edit_solution(
    "x1b", "needlessly_unknown", "revision in revisions and", "revisions[0] < 5 and"
)
