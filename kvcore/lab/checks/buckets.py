"""Buckets in which a check can tell an answer's numbers and calls apart."""

from contextlib import AbstractContextManager
from functools import partial, wraps
from typing import Any
from unittest.mock import patch

from nats.js.client import JetStreamContext
from nats.js.kv import KeyValue

from kvcore.sim.tracing.kv_protocol import UPDATE_OF_ABSENT_KEY

FIRST_REVISION = 701  # above any value or number of attempts, and short enough for a diagram


async def create_bucket(js: JetStreamContext, **options: Any) -> KeyValue:
    """Call `js.create_key_value` for a bucket whose revisions start at `FIRST_REVISION`.

    In a bucket that starts at 1, a loop counter or a small value can pass for a revision.
    """
    with patch.object(js, "add_stream", partial(js.add_stream, first_seq=FIRST_REVISION)):
        return await js.create_key_value(**options)


def mark_updates() -> AbstractContextManager[object]:
    """Let traces tell `kv.update` without a revision from `kv.create`, which sends the same."""
    update = KeyValue.update

    @wraps(update)
    async def update_with_mark(
        kv: KeyValue, key: str, value: bytes, last: object = None, *rest: Any, **options: Any
    ) -> Any:
        return await update(kv, key, value, last or UPDATE_OF_ABSENT_KEY, *rest, **options)

    return patch.object(KeyValue, "update", update_with_mark)
