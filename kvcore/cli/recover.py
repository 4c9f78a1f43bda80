"""`kvcore recover`: rebuild a cluster from one surviving server, or salvage a damaged store.

The command opens a stopped server's store directory, reports its contents and the possible data
loss, asks for confirmation and rewrites the membership. See `node/membership/recovery.py`.

With `--into`, it works on a copy of whatever is readable (`node/membership/salvage.py`). The copy
gets its name only at the end, so a server can't start from one that has the old cluster's ID.
"""

import os
import shutil
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory

from kvcore.cli.arguments import read_confirmation
from kvcore.jetstream.go_format import rfc3339
from kvcore.nats.display import escape_controls
from kvcore.node.consensus.identity import read_identity
from kvcore.node.membership.recovery import RecoveredStream, StoredCluster, SurvivingData
from kvcore.node.membership.salvage import repair_groups
from kvcore.portable import quote
from kvcore.server.stores import (
    ROCKS_DIRECTORY,
    check_rocks_exists,
    format_salvage_command,
    require_rocksdict,
)
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import DamagedStoreError, Storage, StorageError
from kvcore.storage.files import OsFileSystem, fsync_directory
from kvcore.storage.marker import MARKER
from kvcore.storage.memory import MemoryStorage
from kvcore.storage.recovery import Recovery, salvage_logs

_MISSING_NOTICE = """
A stream with no replica here may survive on one of the disks named. Recover that disk separately
with --into, and move the stream with `kvcore copy` (docs/clusters.md).
"""
_WARNING = """
{lost} will be removed from the cluster.
Recent writes that did not reach this server will be lost, even if they were acknowledged.
Continue only if the cluster has permanently lost its quorum, which this command can't check.
If those servers still have a quorum, you get two clusters that both acknowledge writes.
If one of them returns with its old disk, the new cluster rejects it. Keep every such disk: it may
hold missing data.
"""
_RESUME_NOTICE = """
{server} is already the only member. This run completes any interrupted recovery.
"""
_COPY_NOTICE = """
The new store gets only the data listed above. Acknowledged writes may be missing from it,
and deleted values may return. The old store stays unchanged.
"""
_DONE = """
Done. Stop all clients first, and have them discard the revisions that they remember: new writes
can reuse the revisions of lost ones, which breaks watchers, compare-and-set and fencing tokens.
"""
_START = """\
Start {server} {how}. Then start new servers, with empty store directories
and routes to {server}: the buckets will be replicated to them.
"""
_START_COPY = """\
If the old cluster still has a quorum, don't replace {server}'s store with this one. Serve it
separately with `kvcore serve -sd {into} -p PORT`, and move its buckets with `kvcore copy`.
Otherwise:
"""


def recover(directory: Path, server: str, *, into: Path | None = None, skip_prompt: bool) -> int:
    """Recover a store directory, in place or `into` a new one, and return the exit code."""
    try:
        _check_directory(directory)
        if into is None:
            advice = _recover_store(directory, server, None, skip_prompt=skip_prompt)
        else:
            advice = _recover_copy(directory, server, into, skip_prompt=skip_prompt)
    except (StorageError, OSError) as error:
        text = str(error)
        if isinstance(error, DamagedStoreError) and into is None:
            text += f". To use what is left, run: {format_salvage_command(directory, server)}"
        sys.stderr.write(f"kvcore recover: {escape_controls(text)}\n")
        return 1
    sys.stdout.write(_DONE + advice if advice else "nothing was changed\n")
    return 0 if advice else 1


def _check_directory(directory: Path) -> None:
    if not any(directory.glob("log.[0-9]*")) and not (directory / MARKER).exists():
        raise StorageError(f"{directory} is not the store directory of a server")
    owner = directory.stat().st_uid
    if hasattr(os, "geteuid") and owner != os.geteuid():
        raise StorageError(
            f"{directory} belongs to another user, whose server couldn't open files that you write "
            f"there: run this as that user, with sudo -u '#{owner}'"
        )
    if (directory / ROCKS_DIRECTORY).exists():
        require_rocksdict(str(directory / ROCKS_DIRECTORY))


def _recover_copy(directory: Path, server: str, into: Path, *, skip_prompt: bool) -> str:
    if into.exists():
        raise StorageError(f"{into} already exists: choose a new directory")
    with TemporaryDirectory(prefix=f"{into.name}.", dir=into.parent) as scratch:
        copy = Path(scratch) / "store"
        _copy_readable(directory, copy)
        if advice := _recover_store(copy, server, into, skip_prompt=skip_prompt):
            copy.rename(into)
            fsync_directory(into.parent)
    return advice


def _copy_readable(directory: Path, copy: Path) -> None:
    with (
        closing(OsFileSystem(directory)) as files,
        closing(AppendFile(OsFileSystem(copy))) as store,
    ):
        files.lock()
        try:
            Recovery(files, MemoryStorage(), {}).run()  # also rejects other format versions
        except DamagedStoreError as error:
            sys.stdout.write(f"{error}.\n")
        for batch in salvage_logs(files):
            store.write(batch)
        if (directory / ROCKS_DIRECTORY / "db").exists():
            from kvcore.storage.rocks import salvage_rocks

            shutil.copytree(
                directory / ROCKS_DIRECTORY, copy / ROCKS_DIRECTORY, copy_function=_copy_durably
            )
            salvage_rocks(copy / ROCKS_DIRECTORY)


def _copy_durably(source: str, target: str) -> None:
    with Path(shutil.copy(source, target)).open("r+b") as file:
        os.fsync(file.fileno())


def _recover_store(directory: Path, server: str, into: Path | None, *, skip_prompt: bool) -> str:
    """Recover a store, and return how to start it, or "" if the operator declines."""
    with ExitStack() as stack:
        stores = _open_stores(directory, stack)
        server = server or read_identity(stores["file"]).member
        for name in repair_groups(stores, server) if into else ():
            notice = f"The settings of {escape_controls(name)} were damaged"
            sys.stdout.write(f"{notice}: check them after the start.\n")

        cluster = StoredCluster(stores)
        is_member = bool(cluster.members or cluster.owner)
        if not is_member and into is None:
            raise StorageError(
                "this is a standalone server and needs no recovery: start it normally"
            )
        if is_member:
            _check_member(cluster, server, is_copy=into is not None)

        _print_contents(cluster.members, cluster.streams(server))
        lost = [name for name in cluster.members if name != server]
        if into:
            warning = _COPY_NOTICE
        elif lost:
            warning = _WARNING
        else:
            warning = _RESUME_NOTICE
        sys.stdout.write(warning.format(lost=", ".join(lost), server=server))
        question = f"Create {into}?" if into else f"Make {server} a single-server cluster?"
        if not skip_prompt and not _confirm(question):
            return ""

        batches = cluster.build_recovery_batches(server, os.urandom(8).hex()) if is_member else {}
        for engine, batch in batches.items():
            stores[engine].write(batch)
            stores[engine].sync()

    if into is None:
        return _START.format(server=server, how="as before")
    how = f"with -sd {quote(str(into))}"
    if not is_member:
        return f"Start the server {how}.\n"
    return (_START_COPY + _START).format(server=server, into=quote(str(into)), how=how)


def _open_stores(directory: Path, stack: ExitStack) -> dict[str, Storage]:
    check_rocks_exists(directory)
    stores: dict[str, Storage] = {
        "file": stack.enter_context(closing(AppendFile(OsFileSystem(directory))))
    }
    if (directory / ROCKS_DIRECTORY).exists():
        from kvcore.storage.rocks import Rocks

        stores["rocksdb"] = stack.enter_context(closing(Rocks(directory / ROCKS_DIRECTORY)))
    return stores


def _check_member(cluster: StoredCluster, server: str, *, is_copy: bool) -> None:
    if not server:
        raise StorageError("this store has lost its server's name: give it with --name")
    if cluster.owner not in ("", server):
        raise StorageError(f"this store belongs to {cluster.owner}, but --name is {server}")
    if server not in cluster.members and not is_copy:
        names = ", ".join(cluster.members)
        raise StorageError(f"{server} was not a voting member; recover the store of one of {names}")


def _print_contents(members: tuple[str, ...], streams: list[RecoveredStream]) -> None:
    owner = f"a cluster of {', '.join(members)}" if members else "a single server"
    sys.stdout.write(f"This store belongs to {owner}. It contains:\n")
    names = [escape_controls(stream.name) for stream in streams]
    width = max(map(len, names), default=0)
    for name, stream in zip(names, streams, strict=True):
        sys.stdout.write(f"  {name:{width}}  {_describe_stream(stream)}\n")
    if not streams:
        sys.stdout.write("  no streams\n")
    if any(stream.kept is SurvivingData.NOTHING and stream.others for stream in streams):
        sys.stdout.write(_MISSING_NOTICE)


def _describe_stream(stream: RecoveredStream) -> str:
    match stream.kept:
        case SurvivingData.MEMORY:
            return "memory storage: no data on disk"
        case SurvivingData.NOTHING:
            # A stream is assigned to a removed server's successor before its data has moved.
            holders = f"{', '.join(stream.others)} and of any removed server"
            return "no replica here" + (f": keep the disks of {holders}" if stream.others else "")
        case _:
            count = f"{stream.messages:,} message{'s' if stream.messages != 1 else ''}"
            last = f", last written at {rfc3339(stream.last_time)}" if stream.last_time else ""
            partial_note = "; this replica was still catching up and may be incomplete"
            return count + last + (partial_note if stream.kept is SurvivingData.PART else "")


def _confirm(question: str) -> bool:
    sys.stdout.write(f"{question} [y/N] ")
    sys.stdout.flush()
    return read_confirmation()
