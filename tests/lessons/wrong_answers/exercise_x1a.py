"""Wrong answers to exercise x1a."""

import asyncio
import hashlib
import itertools
import json
import random
import uuid
from contextlib import suppress

from nats.js.errors import KeyWrongLastSequenceError

from kvcourse.exercises.extra1_multi_key.a_multi_key_update import (
    load_with_random_version,
    save_with_random_version,
)
from tests.support.wrong_answers import WrongAnswer, wrong_answer


async def _put_parts(kv, version, html, css):
    await kv.put(f"html.{version}", html)
    await kv.put(f"css.{version}", css)


async def _switch_pointer(kv, version, revision):
    try:
        await kv.update("current", version.encode(), last=revision)
    except KeyWrongLastSequenceError:
        return False
    return True


@wrong_answer(hint="single_value", part="save_page")
async def save_both_in_the_pointer(kv, html, css, revision):
    return await _switch_pointer(kv, json.dumps([html.decode(), css.decode()]), revision)


@wrong_answer(hint="overwrites_in_place", part="save_page")
async def save_in_place(kv, html, css, revision):
    await _put_parts(kv, "live", html, css)
    return await _switch_pointer(kv, "live", revision)


@wrong_answer(hint="overwrites_in_place", part="save_page")
async def save_named_after_html_only(kv, html, css, revision):
    version = hashlib.sha256(html).hexdigest()
    await _put_parts(kv, version, html, css)
    return await _switch_pointer(kv, version, revision)


async def _save_revisions(kv, html, css, revision):
    revisions = await kv.put("html", html), await kv.put("css", css)
    return await _switch_pointer(kv, json.dumps(revisions), revision)


async def _load_revisions(kv):
    pointer = await kv.get("current")
    html, css = [
        await kv.get(*part) for part in zip(("html", "css"), json.loads(pointer.value), strict=True)
    ]
    return html.value, css.value, pointer.revision


pointer_holds_revisions = WrongAnswer((_save_revisions, _load_revisions), "overwrites_in_place")


@wrong_answer(hint="pointer_first", part="save_page")
async def save_pointer_first(kv, html, css, revision):
    version = uuid.uuid4().hex
    if not await _switch_pointer(kv, version, revision):
        return False
    await _put_parts(kv, version, html, css)
    return True


@wrong_answer(hint="pointer_first", part="save_page")
async def save_sends_pointer_with_parts(kv, html, css, revision):
    version = uuid.uuid4().hex
    is_saved, *_ = await asyncio.gather(
        _switch_pointer(kv, version, revision),
        kv.put(f"html.{version}", html),
        kv.put(f"css.{version}", css),
    )
    return is_saved


@wrong_answer(hint="unconditional_pointer", part="save_page")
async def save_puts_pointer(kv, html, css, revision):
    version = uuid.uuid4().hex
    await _put_parts(kv, version, html, css)
    await kv.put("current", version.encode())
    return True


@wrong_answer(hint="unconditional_pointer", part="save_page")
async def save_checks_then_puts_pointer(kv, html, css, revision):
    version = uuid.uuid4().hex
    await _put_parts(kv, version, html, css)
    if revision and (await kv.get("current")).revision != revision:
        return False
    await kv.put("current", version.encode())
    return True


@wrong_answer(hint="part_names_collide", part="save_page")
async def save_named_after_revision(kv, html, css, revision):
    await _put_parts(kv, revision + 1, html, css)
    return await _switch_pointer(kv, str(revision + 1), revision)


@wrong_answer(hint="blocked_by_crashed_save", part="save_page")
async def save_creates_parts_named_after_revision(kv, html, css, revision):
    try:
        await kv.create(f"html.{revision}", html)
        await kv.create(f"css.{revision}", css)
    except KeyWrongLastSequenceError:
        return False
    return await _switch_pointer(kv, str(revision), revision)


@wrong_answer(hint="deletes_old_parts", part="save_page")
async def save_then_delete_old_html(kv, html, css, revision):
    old_version = (await kv.get("current")).value.decode() if revision else ""
    version = uuid.uuid4().hex
    await _put_parts(kv, version, html, css)
    is_saved = await _switch_pointer(kv, version, revision)
    if is_saved and old_version:
        await kv.delete(f"html.{old_version}")
    return is_saved


@wrong_answer(hint="deletes_shared_part", part="save_page")
async def save_deletes_rejected_hash(kv, html, css, revision):
    version = hashlib.sha256(html + css).hexdigest()
    await _put_parts(kv, version, html, css)
    is_saved = await _switch_pointer(kv, version, revision)
    if not is_saved:
        await kv.delete(f"html.{version}")
    return is_saved


_DIGITS = random.Random(1)
_versions = itertools.count(1)


def _next_version():
    return str(next(_versions))


@wrong_answer(hint="local_counter", part="save_page")
async def save_named_after_counter(kv, html, css, revision):
    version = _next_version()
    await _put_parts(kv, version, html, css)
    return await _switch_pointer(kv, version, revision)


@wrong_answer(hint="mishandles_rejection", part="save_page")
async def save_always_true(kv, html, css, revision):
    version = uuid.uuid4().hex
    await _put_parts(kv, version, html, css)
    await _switch_pointer(kv, version, revision)
    return True


@wrong_answer(hint="never_finishes", part="save_page")
async def save_retries_forever(kv, html, css, revision):
    version = uuid.uuid4().hex
    await _put_parts(kv, version, html, css)
    while not await _switch_pointer(kv, version, revision):
        pass
    return True


@wrong_answer(hint="rejects_valid_save", part="save_page")
async def save_omits_revision(kv, html, css, revision):
    version = uuid.uuid4().hex
    await _put_parts(kv, version, html, css)
    return await _switch_pointer(kv, version, None)


@wrong_answer(hint="rereads_pointer", part="load_page")
async def load_reads_pointer_per_part(kv):
    parts = []
    for name in ("html", "css"):
        pointer = await kv.get("current")
        parts.append((await kv.get(f"{name}.{pointer.value.decode()}")).value)
    return *parts, pointer.revision


@wrong_answer(hint="rereads_pointer", part="load_page")
async def load_rereads_revision(kv):
    version = (await kv.get("current")).value.decode()
    html, css = await kv.get(f"html.{version}"), await kv.get(f"css.{version}")
    return html.value, css.value, (await kv.get("current")).revision


@wrong_answer(hint="wrong_load_result", part="load_page")
async def load_returns_part_revision(kv):
    version = (await kv.get("current")).value.decode()
    html, css = await kv.get(f"html.{version}"), await kv.get(f"css.{version}")
    return html.value, css.value, css.revision


@wrong_answer(hint="part_names_collide", part="save_page")
async def save_named_after_four_digits(kv, html, css, revision):
    version = str(_DIGITS.randrange(10_000))
    await _put_parts(kv, version, html, css)
    return await _switch_pointer(kv, version, revision)


@wrong_answer(hint="guesses_after_timeout", part="save_page")
async def save_returns_false_after_timeout(kv, html, css, revision):
    try:
        return await save_with_random_version(kv, html, css, revision)
    except TimeoutError:
        return False


@wrong_answer(hint="guesses_after_timeout", part="save_page")
async def save_returns_none_after_timeout(kv, html, css, revision):
    with suppress(TimeoutError):
        return await save_with_random_version(kv, html, css, revision)


@wrong_answer(hint="unconditional_pointer", part="save_page")
async def save_puts_first_pointer(kv, html, css, revision):
    save = save_with_random_version if revision else save_puts_pointer
    return await save(kv, html, css, revision)


@wrong_answer(hint="mishandles_rejection", part="save_page")
async def save_returns_none_if_stale(kv, html, css, revision):
    if revision and (await kv.get("current")).revision != revision:
        return None
    return await save_with_random_version(kv, html, css, revision)


async def save_after_a_pause(kv, html, css, revision):
    """A correct save, during whose pause a load with a timeout can't be held back."""
    await asyncio.sleep(2)  # virtual time
    return await save_with_random_version(kv, html, css, revision)


async def _load_with_later_revision(kv):
    async with asyncio.timeout(1):
        html, css, _ = await load_with_random_version(kv)
        return html, css, (await kv.get("current")).revision


timeout_hides_second_read = WrongAnswer(
    (save_after_a_pause, _load_with_later_revision), "rereads_pointer"
)
