"""The release format. A release is one value under one key, so updates are atomic.

    {"stable": {"version": 1, "timeout": 5, "retries": 2, "cache_mb": 64},
     "next": {"version": 2, …}, "share": 50, "by": "ann 3f2a"}

`stable` is the known-good configuration, and `next` is the canary. Each service has a `place` from 0
to 99, and runs `next` if its place is below `share`.
"""

import json
from typing import Any, TypeAlias

Config: TypeAlias = dict[str, int]
Release: TypeAlias = dict[str, Any]

BUCKET, KEY = "fleet", "release"
CALLER_TIMEOUT_SECONDS = 10  # the callers' timeout, which must cover all retries

V0 = {"version": 1, "timeout": 5, "retries": 1, "cache_mb": 16}
BUILT_IN: Release = {"stable": V0, "next": None, "share": 0, "by": "the program"}


def validate_release(release: object) -> list[str]:
    """Return a release's validation errors, or an empty list if it is valid."""
    if not isinstance(release, dict) or release.keys() != BUILT_IN.keys():
        return [f"a release must have {', '.join(BUILT_IN)}"]
    errors = []
    if type(release["share"]) is not int or (release["next"] is None) != (release["share"] == 0):
        errors.append("next and a nonzero integer share must be set together")
    canary = V0 if release["next"] is None else release["next"]
    if not isinstance(release["by"], str):
        errors.append("by must be a string")
    for config in (release["stable"], canary):
        if not isinstance(config, dict) or config.keys() != V0.keys():
            errors.append(f"a configuration must have {', '.join(V0)}")
        elif not all(type(value) is int and value > 0 for value in config.values()):
            errors.append("each setting must be a positive integer")
        elif config["timeout"] * config["retries"] > CALLER_TIMEOUT_SECONDS:
            errors.append(f"timeout x retries is more than {CALLER_TIMEOUT_SECONDS} s")
    return errors


def parse_release(value: bytes | None) -> Release | None:
    """Parse a stored release, or return None if it is invalid."""
    try:
        release = json.loads(value or b"")
    except (ValueError, RecursionError):
        return None
    return None if validate_release(release) else release


def config_for(place: int, release: Release) -> Config:
    """Return the configuration for the service at `place` (0 to 99) in the rollout order."""
    chosen: Config = release["next"] if place < release["share"] else release["stable"]
    return chosen
