"""The target bucket's configuration during and after a copy.

Most fields are copied unchanged, but some would interfere with the copy. Republishing would resend
every message, limit markers would consume sequence numbers, and a short maximum age would remove
messages before they are verified. A limit could reject a filler, the header that the copy adds, or
a value stored before the limit was lowered. The metadata may have no space for the in-progress
marker. The update that removes it sets these fields, and undoes the copy's own changes, such as
`first_seq` and added subjects. An application's request to create its bucket fails if any differs.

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
_DEFERRED_FIELDS = (
    "max_msg_size",
    "discard_new_per_subject",
    "no_ack",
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
    omitted = {*_DEFERRED_FIELDS, "first_seq"}
    config = {name: value for name, value in _select_fields(info).items() if name not in omitted}
    config["metadata"] = {IN_PROGRESS_KEY: source_id}
    if engine := _get_user_metadata(info).get(ENGINE):  # an update can't change it
        config["metadata"][ENGINE] = engine
    config["num_replicas"] = replicas or config["num_replicas"]
    # An empty bucket starts with a filler. Otherwise only this field would record its last
    # revision, and a new replica in a nats-server cluster would count from 1.
    if (start := min(info["state"]["first_seq"], info["state"]["last_seq"])) > 1:
        config["first_seq"] = start
    return config


def build_final_config(source: JsonResponse, target: JsonResponse) -> JsonResponse:
    """Build the target's final configuration, with the deferred fields and without the marker."""
    config = _select_fields(source) | {"num_replicas": target["config"]["num_replicas"]}
    if get_max_bytes(source):  # a limit below the current size would remove messages
        config["max_bytes"] = max(config["max_bytes"], target["state"]["bytes"])
    return config


def get_max_bytes(info: JsonResponse) -> int:
    """Return the bucket's size limit, or 0 if it has none."""
    return max(int(info["config"].get("max_bytes", 0)), 0)


def describe_skipped_fields(info: JsonResponse) -> list[str]:
    """Return a notice, with the reason, for each configured field that is not copied."""
    skipped = _find_skipped_fields(info)
    return [f"{name} is not copied: {reason}" for name, reason in skipped.items()]


def _select_fields(info: JsonResponse) -> JsonResponse:
    skipped = _find_skipped_fields(info)
    config = {name: value for name, value in info["config"].items() if name not in skipped}
    return config | {"subjects": _choose_subjects(info), "metadata": _get_user_metadata(info)}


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
