"""Open a server's storage engines.

Every server has `memory` and `file`, plus `rocksdb` if the rocksdict package is installed. Most
servers never use RocksDB, so it is opened on the first write, or at startup if it already exists.
Its streams are never silently skipped: if the package has been removed, the server refuses to
start.
"""

import os
from collections.abc import Iterator
from glob import glob
from importlib.util import find_spec
from pathlib import Path

from kvcore.limits import SECOND_NS, Nanos
from kvcore.node.consensus.identity import check_member
from kvcore.portable import quote
from kvcore.server.config.settings import Settings
from kvcore.server.log import LogWriter
from kvcore.server.sync_report import ReportedFiles, SyncReport
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Batch, DamagedStoreError, Reader, Storage, StorageError, View
from kvcore.storage.files import OsFileSystem, fsync_directory
from kvcore.storage.memory import MemoryStorage

ROCKS_DIRECTORY = "rocksdb"
_ROCKS_MARKER = "rocksdb.used"  # beside the directory, so that its loss can be detected
# nats-server's streams by account, below its `store_dir` or the directory that it logs.
_NATS_STREAMS = ("jetstream/*/streams/*/meta.inf", "*/streams/*/meta.inf")
_INSTALL = "pip install 'kvcore[rocksdb]'"


def durable_engines(settings: Settings) -> tuple[str, ...]:
    """Return the names of the engines available for file streams, with the default first."""
    if settings.engine == "rocksdb":
        return "rocksdb", "file"
    has_rocks = settings.jetstream and find_spec("rocksdict") is not None
    return ("file", "rocksdb") if has_rocks else ("file",)


def open_engines(settings: Settings, server_log: LogWriter) -> dict[str, Storage]:
    """Open and recover all of the server's stores, and return them by engine name.

    Raises:
        StorageError: A store cannot be opened, or needs a package that is not installed.
    """
    if not settings.jetstream:
        server_log.info("JetStream is off")
        return {"file": MemoryStorage(), "memory": MemoryStorage()}
    report = SyncReport(Path(settings.synced_file)) if settings.synced_file else None
    stores: dict[str, Storage] = {}

    def validate(records: Reader) -> None:
        # This runs before the file engine writes, so that any refusal leaves all files unchanged.
        if settings.cluster:
            check_member(records, settings.server_name)
        stores.update(_open_rocks(settings, report, server_log))

    server_log.info("Starting JetStream")
    files = OsFileSystem(settings.store_dir)
    try:
        store = AppendFile(ReportedFiles(files, report) if report else files, validate=validate)
    except DamagedStoreError as error:
        raise DamagedStoreError(f"{error}. Nothing was changed") from error
    for warning in filter(None, (store.marker_warning, store.dropped)):
        server_log.warn(warning)
    server_log.info(f'  Store Directory: "{os.path.realpath(settings.store_dir)}"')
    if stores:
        server_log.info(f"  Engines:         {', '.join(durable_engines(settings))}")
    _log_sync_policy(settings, server_log)
    _warn_of_nats_streams(settings.store_dir, server_log)
    return {"file": store, "memory": MemoryStorage(), **stores}


def _open_rocks(
    settings: Settings, report: SyncReport | None, server_log: LogWriter
) -> dict[str, Storage]:
    check_rocks_exists(Path(settings.store_dir))
    rocks = Path(settings.store_dir) / ROCKS_DIRECTORY
    if "rocksdb" not in durable_engines(settings):
        if rocks.exists():
            require_rocksdict(f"{rocks}, where this server has stored streams,")
        return {}
    require_rocksdict("--engine rocksdb")
    store = LazyRocksStore(rocks, report, at_once=rocks.exists())
    if store.marker_warning:
        server_log.warn(store.marker_warning)
    return {"rocksdb": store}


def describe_error(settings: Settings, error: BaseException) -> str:
    """Return the message for a fatal error. For a damaged store, add what is safe to do."""
    if not isinstance(error, DamagedStoreError):
        return str(error)
    member = settings.server_name if settings.cluster else ""
    salvage = format_salvage_command(Path(settings.store_dir), member)
    if settings.cluster is None:
        return f"{error}. To accept the loss and start with what is left, run: {salvage}"
    flag = " and without --cluster_size" if settings.cluster.size == 1 else ""
    return (
        f"{error}. Move the store directory aside and restart with an empty one{flag}: the server "
        "then copies its replicas from its peers, if they are a majority without it. Never start a "
        "member from a backup of its store. "
        f"If no peer has the data, save what is left with: {salvage}"
    )


def format_salvage_command(store_dir: Path, member: str) -> str:
    """Return the command that copies what is left of a damaged store to a new directory."""
    source = str(store_dir.absolute())
    name = f" --name {quote(member)}" if member else ""  # the store may have lost it
    return f"kvcore recover {quote(source)}{name} --into {quote(source + '.recovered')}"


def check_rocks_exists(store_dir: Path) -> None:
    """Raise `DamagedStoreError` if the store once had a RocksDB database that is now missing.

    Its replicas would otherwise vote with empty logs, which can discard committed writes.
    """
    rocks = store_dir / ROCKS_DIRECTORY
    if os.path.exists(store_dir / _ROCKS_MARKER) and not os.path.exists(rocks / "db"):  # noqa: PTH110 - never raises
        raise DamagedStoreError(f"this store keeps streams in {rocks}, which is missing or empty")


def _mark_rocks_used(store_dir: Path) -> None:
    try:
        (store_dir / _ROCKS_MARKER).touch(mode=0o600)
        fsync_directory(store_dir)
    except OSError as error:
        raise StorageError(f"can't create {store_dir / _ROCKS_MARKER}: {error.strerror}") from error


def require_rocksdict(required_by: str) -> None:
    """Raise `StorageError` if the rocksdict package is not installed."""
    if find_spec("rocksdict") is None:
        raise StorageError(f"{required_by} needs the package rocksdict: {_INSTALL}")


def _log_sync_policy(settings: Settings, server_log: LogWriter) -> None:
    descriptions = {
        "always": "always, acks wait for fsync",
        "interval": f"every {settings.sync_interval / SECOND_NS:g} s, acks don't wait for fsync",
        "never": "never, acks don't wait for fsync",
    }
    server_log.info(f"  Sync:            {descriptions[settings.sync]}")
    if settings.sync != "always":
        server_log.warn("a power cut may lose acknowledged writes")


def _warn_of_nats_streams(store_dir: str, server_log: LogWriter) -> None:
    # The two servers use different file names, and the directory may hold the data of both.
    if any(glob(pattern, root_dir=store_dir) for pattern in _NATS_STREAMS):  # noqa: PTH207 - never raises
        server_log.warn(
            "the store directory holds nats-server's streams, which kvcore neither reads nor "
            "changes. To move a bucket here, start nats-server as before but on another port, "
            "and use `kvcore copy`"
        )


class LazyRocksStore:
    """A RocksDB store that is created on the first write."""

    def __init__(self, directory: Path, report: SyncReport | None, *, at_once: bool) -> None:
        self._directory = directory
        self._report = report
        self._store: Storage = MemoryStorage()  # an empty placeholder until the first write
        self._is_open = False
        self.marker_warning = ""
        if at_once:
            self._open()

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None if it is missing."""
        return self._store.get(key)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Return the key-value pairs in `[start, end)`, in ascending key order."""
        return self._store.scan(start, end)

    def view(self) -> View:
        """Return a point-in-time view of the store."""
        return self._store.view()

    def write(self, batch: Batch) -> None:
        """Apply a batch without syncing it, opening the database if necessary."""
        if batch and not self._is_open:
            self._open()
        self._store.write(batch)

    def sync(self) -> None:
        """Return once everything written before the call is durable."""
        self._store.sync()

    def available_bytes(self) -> int:
        """Return the free space available for client data, in bytes."""
        return self._store.available_bytes()

    def run_maintenance(self) -> Nanos | None:
        """Run background maintenance; return nanoseconds until the next run, or None if done."""
        return self._store.run_maintenance()

    def close(self) -> None:
        """Sync the store, and release its files and locks."""
        self._store.close()

    def _open(self) -> None:
        from kvcore.storage.rocks import Report, Rocks, ignore_sync_report

        report: Report = ignore_sync_report
        if self._report is not None:
            sync_report, prefix = self._report, f"{ROCKS_DIRECTORY}/"
            report = lambda lengths: sync_report.replace(prefix, lengths)  # noqa: E731
        self._store = store = Rocks(self._directory, report=report)
        self._is_open, self.marker_warning = True, store.marker_warning
        _mark_rocks_used(self._directory.parent)
