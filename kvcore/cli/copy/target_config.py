"""The target bucket's configuration during and after a copy.

Most fields are copied unchanged, but some would interfere with the copy. Republishing would resend
every message, limit markers would consume sequence numbers, and a short maximum age would remove
messages before they are verified. A limit could reject a filler, the header that the copy adds, or
a value stored before the limit was lowered. The metadata may have no space for the in-progress
marker. These fields are set in the update that removes it, and so are the subjects, to which the
copy may have added.

Placement and sources refer to the source cluster, so they are skipped with a notice. So is interest
retention, which would discard the messages, and any setting beyond the limits on a request.

Mirrors, counters and unfinished copies cannot be copied.
"""

import json

from kvcore.cli.session import CommandError, JsonResponse
from kvcore.jetstream.errors import ConfigError
from kvcore.jetstream.request_limits import read_request
from kvcore.jetstream.stream.config_rules import ENGINE

IN_PROGRESS_KEY = "kvcore.copy"  # in the target's metadata while the copy is unfinished
# 0.7.0 set these at the start, so its unfinished copy may have stopped because of them.
_OBSTRUCTIONS = {"max_msg_size": -1, "discard_new_per_subject": False, "no_ack": False}
_DEFERRED_FIELDS = (
    *_OBSTRUCTIONS,
    "max_age",
    "max_msgs",
    "max_bytes",
    "subject_delete_marker_ttl",
    "republish",
    "subject_transform",
    "deny_purge",
    "sealed",
)
_SKIPPED_FIELDS = {
    "placement": "it refers to servers in the source cluster",
    "sources": "existing messages are copied, but new ones will not be fetched",
}


def check(config: JsonResponse) -> None:
    """Raise `CommandError` if the bucket cannot be copied."""
    if config.get("mirror"):
        name = str(config["mirror"].get("name", "")).removeprefix("KV_")
        raise CommandError(f"the bucket is a mirror of {name}: copy {name} itself")
    if config.get("allow_msg_counter"):
        raise CommandError("the bucket is a counter, which cannot be copied")
    if IN_PROGRESS_KEY in (config.get("metadata") or {}):
        raise CommandError("the source is an unfinished copy itself: finish that one first")


def build_initial_config(info: JsonResponse, source_id: str, replicas: int | None) -> JsonResponse:
    """Build the target's configuration for the duration of the copy, tagged with `source_id`."""
    skipped = _find_skipped_fields(info)
    omitted = {*skipped, *_DEFERRED_FIELDS}
    config = {name: value for name, value in info["config"].items() if name not in omitted}
    config["metadata"] = {IN_PROGRESS_KEY: source_id}
    if engine := _get_user_metadata(info).get(ENGINE):  # an update can't change it
        config["metadata"][ENGINE] = engine
    config["subjects"] = _choose_subjects(info)
    config["num_replicas"] = replicas or config["num_replicas"]
    if info["state"]["first_seq"] > 1:
        config["first_seq"] = info["state"]["first_seq"]
    return config


def build_resumed_config(config: JsonResponse) -> JsonResponse | None:
    """Return the configuration that an unfinished copy needs, or None if it has that already."""
    changes = {name: off for name, off in _OBSTRUCTIONS.items() if config.get(name, off) != off}
    return config | changes if changes else None


def build_final_config(source: JsonResponse, target: JsonResponse) -> JsonResponse:
    """Build the target's final configuration, with the deferred fields and without the marker."""
    copied = source["config"].keys() - _find_skipped_fields(source).keys()
    deferred = {name: source["config"][name] for name in _DEFERRED_FIELDS if name in copied}
    deferred["subjects"] = _choose_subjects(source)
    if deferred.get("max_bytes", -1) > 0:  # a limit below the current size would remove messages
        deferred["max_bytes"] = max(deferred["max_bytes"], target["state"]["bytes"])
    return {**target["config"], **deferred, "metadata": _get_user_metadata(source)}


def describe_skipped_fields(info: JsonResponse) -> list[str]:
    """Return a notice, with the reason, for each configured field that is not copied."""
    skipped = _find_skipped_fields(info)
    return [f"{name} is not copied: {reason}" for name, reason in skipped.items()]


def _find_skipped_fields(info: JsonResponse) -> dict[str, str]:
    config, state = info["config"], info["state"]
    skipped = {name: reason for name, reason in _SKIPPED_FIELDS.items() if config.get(name)}
    if config.get("retention") == "interest" and 0 < state["first_seq"] <= state["last_seq"]:
        skipped["retention"] = "without its consumers, the bucket would discard every message"
    for name in ("subjects", "subject_transform", "republish"):
        try:
            read_request(json.dumps({name: config.get(name)}).encode())
        except ConfigError as refusal:
            skipped[name] = str(refusal)
    return skipped


def _choose_subjects(info: JsonResponse) -> list[str]:
    config = info["config"]
    if "subjects" in _find_skipped_fields(info):
        return [f"$KV.{config['name'].removeprefix('KV_')}.>"]
    return list(config.get("subjects") or [config["name"]])  # a server's default, without sources


def _get_user_metadata(info: JsonResponse) -> dict[str, str]:
    metadata: dict[str, str] = info["config"].get("metadata") or {}
    return {key: value for key, value in metadata.items() if not key.startswith("_nats.")}
