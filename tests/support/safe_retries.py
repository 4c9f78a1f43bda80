"""The compare-and-set retries that the course recommends, behind one signature."""

import json
import runpy
from functools import partial

from kvcourse.exercises.lesson06_partitions import b_idempotent_retry
from kvcourse.exercises.lesson16_fleet import a_publisher
from tests.support.fleet_example import HOME, RELEASE

NAMES = ("06b-first", "06b-second", "16a-first", "16a-second", "fleet")
VALUE = json.dumps(RELEASE).encode()


def load_retries(monkeypatch):
    """Return functions `write(kv, revision=...)` that store `VALUE` under "release", by name."""
    monkeypatch.syspath_prepend(HOME)
    retries = (
        partial(b_idempotent_retry.store_once_read_after_rejection, key="release", value=VALUE),
        partial(b_idempotent_retry.store_once_read_before_attempt, key="release", value=VALUE),
        partial(a_publisher.publish_reads_after_rejection, release=RELEASE),
        partial(a_publisher.publish_reads_before_attempt, release=RELEASE),
        partial(runpy.run_path(str(HOME / "rollout.py"))["publish"], release=RELEASE),
    )
    return dict(zip(NAMES, retries, strict=True))
