"""Buckets in which a check can tell an answer's numbers and calls apart."""

import asyncio
from contextlib import AbstractContextManager
from functools import partial, wraps
from typing import Any
from unittest.mock import patch
from weakref import WeakKeyDictionary

from nats.js.client import JetStreamContext
from nats.js.errors import NotFoundError
from nats.js.kv import KeyValue
from nats.js.manager import JetStreamManager

from kvcore.sim.tracing.kv_protocol import UPDATE_OF_ABSENT_KEY

FIRST_REVISION = 701  # above any value or number of attempts, and short enough for a diagram
_NO_MESSAGE_FOUND = 10037
# The streams that start at `FIRST_REVISION`. Each simulation has its own event loop.
_streams: WeakKeyDictionary[asyncio.AbstractEventLoop, set[str]] = WeakKeyDictionary()


async def create_bucket(js: JetStreamContext, **options: Any) -> KeyValue:
    """Call `js.create_key_value` for a bucket whose revisions start at `FIRST_REVISION`.

    In a bucket that starts at 1, a loop counter or a small value can pass for a revision.

    Where an answer may search the history under a time limit, as in 06b and 16a, a pause after each
    missing revision would use up the time. Start at 1 there, and vary the revision between cases.
    """
    with patch.object(js, "add_stream", partial(js.add_stream, first_seq=FIRST_REVISION)):
        kv = await js.create_key_value(**options)
    _streams.setdefault(asyncio.get_running_loop(), set()).add(f"KV_{options['bucket']}")
    return kv


def skip_unused_revisions() -> AbstractContextManager[object]:
    """Answer a read below `FIRST_REVISION` at once, as the server would.

    A right answer may read every revision from 1, and must not pay for the check's choice.
    """
    get_msg = JetStreamManager.get_msg

    @wraps(get_msg)
    async def get_used_message(
        js: JetStreamManager, stream_name: str, seq: Any = None, *rest: Any, **options: Any
    ) -> Any:
        is_by_revision = isinstance(seq, int) and not rest and options.keys() <= {"direct"}
        is_unused = is_by_revision and 0 < seq < FIRST_REVISION
        if is_unused and stream_name in _streams.get(asyncio.get_running_loop(), ()):
            raise NotFoundError(
                code=404, err_code=_NO_MESSAGE_FOUND, description="no message found"
            )
        return await get_msg(js, stream_name, seq, *rest, **options)

    return patch.object(JetStreamManager, "get_msg", get_used_message)


def mark_updates() -> AbstractContextManager[object]:
    """Let traces tell `kv.update` without a revision from `kv.create`, which sends the same."""
    update = KeyValue.update

    @wraps(update)
    async def update_with_mark(
        kv: KeyValue, key: str, value: bytes, last: object = None, *rest: Any, **options: Any
    ) -> Any:
        return await update(kv, key, value, last or UPDATE_OF_ABSENT_KEY, *rest, **options)

    return patch.object(KeyValue, "update", update_with_mark)
