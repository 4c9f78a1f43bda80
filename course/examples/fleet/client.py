"""Configuration client that always has a valid release, even when the cluster is down.

The client starts from a local cache file and polls the bucket once per second. A watch would deliver
updates sooner, but a silent watch cannot distinguish "no changes" from "no server". The client
rejects invalid releases, and ignores older revisions because a read may be stale. Revisions restart
when the bucket is recreated.
"""

import asyncio
import json
import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import nats
from nats.errors import Error
from nats.js.errors import KeyNotFoundError
from nats.js.kv import KeyValue
from release import BUCKET, BUILT_IN, KEY, Release, parse_release, validate_release

POLL_SECONDS = 1.0

logger = logging.getLogger(__name__)


@contextmanager
def log_failure(request: str, *fatal: type[Error]) -> Iterator[None]:
    """Log an error and continue, unless it is `fatal`. A missing permission looks like an outage."""
    try:
        yield
    except fatal:
        raise
    except KeyNotFoundError:
        pass  # there is no release yet
    except (Error, OSError) as error:  # `TimeoutError` is an `OSError`, and has no text
        logger.warning("%s failed: %s", request, str(error) or "timeout")


class ConfigClient:
    """The current release and its revision, cached in a file.

    If the file is missing or corrupt, the client starts with the built-in release.
    """

    def __init__(self, file: Path) -> None:
        self._file = file
        self.release: Release = BUILT_IN
        self.revision = 0
        self.refused = 0  # the newest revision that was invalid
        self._confirmed_at = 0.0
        self._bucket_created = ""  # the bucket's creation time
        with suppress(OSError, ValueError, LookupError, TypeError):
            cached = json.loads(file.read_bytes())
            if not validate_release(cached["release"]):
                self.revision, self._bucket_created = cached["revision"], cached.get("bucket", "")
                self.release, self._confirmed_at = cached["release"], cached["confirmed_at"]

    def age(self) -> float | None:
        """Return the seconds since a server last confirmed the release, or None if none has."""
        return time.time() - self._confirmed_at if self._confirmed_at else None

    async def follow(self, connection: nats.NATS) -> None:
        """Poll the bucket for new releases until canceled."""
        js = connection.jetstream(timeout=POLL_SECONDS)
        cancellations = asyncio.current_task().cancelling()
        while True:
            with log_failure("reading the release"):
                kv = await js.key_value(BUCKET)
                bucket = (await kv.status()).stream_info
                entry = await kv.get(KEY)
                if entry.revision <= bucket.state.last_seq:  # else possibly a deleted bucket's
                    self._apply_entry(entry, str(bucket.created))
            if asyncio.current_task().cancelling() > cancellations:
                raise asyncio.CancelledError  # on Python 3.11, a request can swallow the original
            await asyncio.sleep(POLL_SECONDS)

    def _apply_entry(self, entry: KeyValue.Entry, bucket: str) -> None:
        if bucket == self._bucket_created and entry.revision < self.revision:
            return
        release = parse_release(entry.value)
        if release is None:
            self.refused = entry.revision
            return
        self.release = release
        self.revision = entry.revision
        self._confirmed_at = time.time()
        self._bucket_created = bucket
        with log_failure("saving the cache file"):  # a full disk must not stop the service
            self._save()

    def _save(self) -> None:
        """Replace the cache file atomically."""
        cached = {
            "release": self.release,
            "revision": self.revision,
            "bucket": self._bucket_created,
            "confirmed_at": self._confirmed_at,
        }
        temporary = self._file.with_suffix(".new")
        temporary.write_text(json.dumps(cached), "utf-8")
        temporary.replace(self._file)
