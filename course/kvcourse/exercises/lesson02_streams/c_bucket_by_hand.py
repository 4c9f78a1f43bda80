"""Exercise 02c: configure a bucket's stream by hand.

The check creates a stream from the learner's settings and probes dotted keys, retention, history,
purge, message deletion, direct gets, a full bucket and a late put. It reports the first symptom
instead of the wrong field, with the preceding protocol frames as the trace.
"""

import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, TypeAlias

from nats.aio.client import Client
from nats.errors import NoRespondersError
from nats.js.client import JetStreamContext
from nats.js.errors import (
    APIError,
    BadBucketError,
    KeyNotFoundError,
    NoStreamResponseError,
)
from nats.js.kv import KeyValue

from kvcore.cluster import BaseCluster
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.checks.answers import solution, wrong_answer
from kvcore.lab.checks.exercise import exercise
from kvcore.lab.checks.feedback import Verdict, not_yet, passed, short_repr
from kvcore.lab.checks.simulated_check import in_simulation

_FIELDS: Mapping[str, type] = {
    "name": str,
    "subjects": list,
    "retention": str,
    "max_msgs_per_subject": int,
    "discard": str,
    "deny_delete": bool,
    "allow_rollup_hdrs": bool,
    "allow_direct": bool,
}

_LATE_PUT_OUTCOMES = ("stored", "rejected", "dropped")
_CHOICES = {"retention": ("limits", "interest", "workqueue"), "discard": ("old", "new")}
_FRAME = re.compile(r" (receive|send) conn=\d+ bytes=\d+ text='(.*)'$")
_TRACE_FRAME_COUNT = 8
_FRAME_CHARACTERS = 150
_SMALL_LIMITS = {"max_bytes": 150, "max_msgs_per_subject": 1}
ProbeFailure: TypeAlias = tuple[str, str, str] | None  # observed, required, hint
Probe: TypeAlias = Callable[[Client, JetStreamContext, KeyValue], Awaitable[ProbeFailure]]


@exercise(
    "02c",
    kind="config",
    names=("settings", "late_put"),
    seeds=1,
    hints=(
        "Take the fields one by one: what would a user of the bucket notice if it were wrong?",
        "A value must be retained until its key is overwritten, and no key may disappear without a tombstone. None of these settings checks which revision a writer has read.",
        "Match every subject under $KV.shop. Use limits retention with five messages per subject, and reject writes when full. Deny message deletes, and allow rollups and direct gets. A put is unconditional.",
    ),
    wrong={
        "wrong_subject_prefix": "A put to the key `size` is published to $KV.shop.size. Does your stream match that subject?",
        "wildcard_too_narrow": "Keys may contain dots. One wildcard matches a single token, and the other matches all remaining tokens. Which did you use?",
        "wildcard_too_wide": "Other buckets also use subjects under $KV. Which prefix belongs to this bucket alone?",
        "uses_interest_retention": "The message was dropped because it had no readers when it arrived. Should keeping a value depend on readers?",
        "uses_workqueue_retention": "A work queue delivers each message to one reader. How many readers can a key have?",
        "wrong_history_limit": "The bucket must keep five messages per key. How many does yours keep?",
        "discards_old": "The full bucket dropped its oldest message to free space. Which key lost its value, and did a client delete it?",
        "allows_message_delete": "A message was deleted by sequence number without a tombstone. How would a client that watches the bucket find out?",
        "rollup_disabled": "kv.purge sends one tombstone that replaces the key's earlier messages. Which field lets a header do that?",
        "direct_get_disabled": "A direct get can be served by any replica. Buckets created by the official CLI enable it.",
        "expects_revision_check": "`new` only checks whether a message fits the limits. Does a put tell the server which revision the writer has read?",
    },
    compare="`nats kv add shop --history 5` creates a stream with these settings.",
)
def check(learner: Any, seeds: Iterable[int]) -> Verdict:
    """Create a stream from the learner's settings and test it as a bucket."""
    settings, late_put = learner
    verdict = _validate_answer(settings, late_put)
    if verdict is not None:
        return verdict
    for seed in seeds:
        failure = in_simulation(_check_stream, settings, late_put, seed=seed)
        if failure is not None:
            (observed, required, hint), frames = failure
            return not_yet(observed, required, seed=seed, hint=hint, trace=frames)
    return passed("all eight settings and the late put, tested on a running stream")


def _validate_answer(settings: Any, late_put: Any) -> Verdict | None:
    if not isinstance(settings, Mapping) or sorted(settings) != sorted(_FIELDS):
        return not_yet("settings has missing or extra fields", ", ".join(_FIELDS))
    for field, kind in _FIELDS.items():
        value = settings[field]
        if type(value) is not kind:
            return not_yet(f"{field}: {short_repr(value)}", f"a value of type {kind.__name__}")
        if value not in _CHOICES.get(field, (value,)):
            return not_yet(f"{field}: {short_repr(value)}", "one of " + ", ".join(_CHOICES[field]))
    if settings["name"] != "KV_shop":
        return not_yet(f"name: {short_repr(settings['name'])}", "'KV_shop', as given in the cell")
    if late_put not in _LATE_PUT_OUTCOMES:
        return not_yet(
            f"late_put: {short_repr(late_put)}", "one of " + ", ".join(_LATE_PUT_OUTCOMES)
        )
    return None


async def _check_stream(
    cluster: BaseCluster, settings: Any, late_put: str, _seed: int
) -> tuple[tuple[str, str, str], list[str]] | None:
    """Return the first failed probe and the frames that preceded it, or None if all pass."""
    client = await cluster.connect()
    js = client.jetstream()
    await js.create_key_value(bucket="stock")
    failure = await _run_probes(client, js, settings, late_put)
    return None if failure is None else (failure, _format_recent_frames(cluster))


async def _run_probes(
    client: Client, js: JetStreamContext, settings: Any, late_put: str
) -> ProbeFailure:
    try:
        await js.add_stream(**settings)
        kv = await js.key_value("shop")
    except BadBucketError:
        per_subject = f"max_msgs_per_subject: {settings['max_msgs_per_subject']}"
        return (
            f"{per_subject}: nats-py does not accept the stream as a bucket",
            "1 to 64, here 5",
            "wrong_history_limit",
        )
    except APIError as error:
        overlap = error.err_code == 10065 or settings["subjects"] == [">"]
        required = "a stream that the server accepts alongside bucket `stock`"
        return (
            f"the server replied: {error.description}",
            required,
            "wildcard_too_wide" if overlap else "wrong_subject_prefix",
        )
    for probe in _PROBES:
        failure = await probe(client, js, kv)
        if failure is not None:
            return failure
    foreign = [subject for subject in settings["subjects"] if not subject.startswith("$KV.shop.")]
    if foreign:
        return (
            f"the stream also matches {foreign[0]}",
            "only this bucket's subjects",
            "wildcard_too_wide",
        )
    failure = await _probe_discard(js, settings)
    if failure is not None:
        return failure
    actual = await _try_late_put(js, settings)
    if late_put != actual:
        return (
            f"late_put: {late_put}; on kvcore it was {actual}",
            "the outcome observed on the server",
            "expects_revision_check",
        )
    return None


def _format_recent_frames(cluster: BaseCluster) -> list[str]:
    """Format the latest protocol frames, one per line, with shortened reply subjects."""
    assert isinstance(cluster, SimulatedCluster)
    matches = [_FRAME.search(line) for line in cluster.trace_text().splitlines()]
    frames = [(match[1], match[2]) for match in matches if match is not None][-_TRACE_FRAME_COUNT:]
    lines = ["the last frames at the server, oldest first:"]
    for direction, text in frames:
        short = re.sub(r"(_INBOX\.\w{4})[\w.]*", r"\1…", text)
        truncated = short if len(short) <= _FRAME_CHARACTERS else short[:_FRAME_CHARACTERS] + " …"
        lines.append(f"  {direction:<8} {truncated}")
    return lines


async def _probe_subjects(_client: Client, _js: JetStreamContext, kv: KeyValue) -> ProbeFailure:
    for key in ("size", "size.eu", "size.eu.north.bergen"):
        try:
            await kv.put(key, b"10")
        except NoStreamResponseError:
            hint = "wildcard_too_narrow" if "." in key else "wrong_subject_prefix"
            return f"a put to key {key!r} found no stream", "the stream matches every key", hint
    return None


async def _probe_retention(_client: Client, js: JetStreamContext, kv: KeyValue) -> ProbeFailure:
    required = "a value stays until its key is written again"
    try:
        await kv.get("size")
    except KeyNotFoundError:
        return "get('size') right after its put: key not found", required, "uses_interest_retention"
    try:
        await kv.keys()
    except APIError as error:
        return (
            f"kv.keys() failed: {error.description}",
            "any number of readers",
            "uses_workqueue_retention",
        )
    for number in range(7):
        await kv.put("color", b"%d" % number)
    state = (await js.stream_info("KV_shop", subjects_filter="$KV.shop.color")).state
    kept = (state.subjects or {}).get("$KV.shop.color", 0)
    if kept != 5:
        return f"of 7 puts to one key the stream keeps {kept}", "it keeps 5", "wrong_history_limit"
    return None


async def _probe_deletion(_client: Client, js: JetStreamContext, kv: KeyValue) -> ProbeFailure:
    try:
        await kv.purge("color")
    except APIError as error:
        return f"kv.purge('color') failed: {error.description}", "purge works", "rollup_disabled"
    try:
        await js.delete_msg("KV_shop", 1)
    except APIError:
        return None
    return (
        "a client deleted message 1 by sequence number",
        "every delete leaves a tombstone",
        "allows_message_delete",
    )


async def _probe_direct_get(client: Client, _js: JetStreamContext, _kv: KeyValue) -> ProbeFailure:
    try:
        await client.request("$JS.API.DIRECT.GET.KV_shop.$KV.shop.size.eu", b"")
    except NoRespondersError:
        return (
            "a direct get of key 'size.eu' had no responders",
            "a reply with the value",
            "direct_get_disabled",
        )
    return None


async def _probe_discard(js: JetStreamContext, settings: Mapping[str, Any]) -> ProbeFailure:
    """Recreate the stream with a small size limit and check that it rejects puts when full."""
    await js.delete_stream("KV_shop")
    await js.add_stream(**(dict(settings) | _SMALL_LIMITS))
    kv = await js.key_value("shop")
    for key in "abcdefg":
        try:
            await kv.put(key, b"1")
        except APIError:
            return None
    return (
        "the bucket was full, accepted another put, and lost key 'a'",
        "it rejects the put",
        "discards_old",
    )


async def _try_late_put(js: JetStreamContext, settings: Mapping[str, Any]) -> str:
    """Return the outcome of a put from a writer that last read an outdated revision."""
    await js.delete_stream("KV_shop")
    await js.add_stream(**settings)
    kv = await js.key_value("shop")
    await kv.put("size", b"10")
    first, second = await kv.get("size"), await kv.get("size")
    assert first.revision == second.revision
    await kv.put("size", b"11")
    try:
        revision = await kv.put("size", b"12")
    except APIError:
        return "rejected"
    return "stored" if (await kv.get("size")).revision == revision else "dropped"


_PROBES: tuple[Probe, ...] = (_probe_subjects, _probe_retention, _probe_deletion, _probe_direct_get)


# Solutions, which `reveal` prints.

settings_as_the_cli = solution(
    {
        "name": "KV_shop",
        "subjects": ["$KV.shop.>"],
        "retention": "limits",
        "max_msgs_per_subject": 5,
        "discard": "new",
        "deny_delete": True,
        "allow_rollup_hdrs": True,
        "allow_direct": True,
    },
    part="settings",
    approach="as_the_cli",
)

late_put_as_the_cli = solution("stored", part="late_put", approach="as_the_cli")


# Wrong answers, which test the check.


def _override_settings(**changes):
    return settings_as_the_cli | changes


settings_named_as_the_stream = wrong_answer(
    _override_settings(subjects=["KV_shop.>"]), hint="wrong_subject_prefix", part="settings"
)
settings_keys_of_one_token = wrong_answer(
    _override_settings(subjects=["$KV.shop.*"]), hint="wildcard_too_narrow", part="settings"
)
settings_keys_of_one_or_two_tokens = wrong_answer(
    _override_settings(subjects=["$KV.shop.*", "$KV.shop.*.*"]),
    hint="wildcard_too_narrow",
    part="settings",
)
settings_no_subject_at_all = wrong_answer(
    _override_settings(subjects=["$KV.shop."]), hint="wrong_subject_prefix", part="settings"
)
settings_all_buckets = wrong_answer(
    _override_settings(subjects=["$KV.>"]), hint="wildcard_too_wide", part="settings"
)
settings_everything = wrong_answer(
    _override_settings(subjects=[">"]), hint="wildcard_too_wide", part="settings"
)
settings_includes_other_bucket = wrong_answer(
    _override_settings(subjects=["$KV.shop.>", "$KV.shop2.>"]),
    hint="wildcard_too_wide",
    part="settings",
)
settings_interest = wrong_answer(
    _override_settings(retention="interest"), hint="uses_interest_retention", part="settings"
)
settings_workqueue = wrong_answer(
    _override_settings(retention="workqueue"), hint="uses_workqueue_retention", part="settings"
)
settings_one_message = wrong_answer(
    _override_settings(max_msgs_per_subject=1), hint="wrong_history_limit", part="settings"
)
settings_no_history_limit = wrong_answer(
    _override_settings(max_msgs_per_subject=-1), hint="wrong_history_limit", part="settings"
)
settings_discard_old = wrong_answer(
    _override_settings(discard="old"), hint="discards_old", part="settings"
)
settings_allows_message_delete = wrong_answer(
    _override_settings(deny_delete=False), hint="allows_message_delete", part="settings"
)
settings_no_rollup = wrong_answer(
    _override_settings(allow_rollup_hdrs=False), hint="rollup_disabled", part="settings"
)
settings_leader_reads_only = wrong_answer(
    _override_settings(allow_direct=False), hint="direct_get_disabled", part="settings"
)
late_put_new_drops_stale = wrong_answer("dropped", hint="expects_revision_check", part="late_put")
late_put_new_rejects_stale = wrong_answer(
    "rejected", hint="expects_revision_check", part="late_put"
)
