"""The on-disk format changes only together with its version number.

After a change, delete `golden/` and recreate it with `make_store(GOLDEN)`. Keep only the logs.
"""

import shutil
from pathlib import Path
from random import Random

import pytest

from kvcore.sim.hosts.disk import SimulatedDisk
from kvcore.storage import records
from kvcore.storage.appendfile import AppendFile
from kvcore.storage.base import Batch, StorageError
from kvcore.storage.files import OsFileSystem
from kvcore.storage.marker import MARKER, write_marker
from kvcore.storage.records import encode_batch, encode_file_header, encode_oldest, encode_record
from tests.support.stores import contents

GOLDEN = Path(__file__).parent / "golden"


def generate_batches():
    """Yield batches that use every feature of the format."""
    rng = Random(1)
    yield Batch([(b"F", b"identity"), (b"empty", b""), (b"gone", b"1"), (b"\x00\xff", b"\x00")])
    for number in range(60):
        yield Batch([(b"M%02d" % (number % 12), rng.randbytes(40))])
    yield Batch([(b"gone", None), (b"M05", b"kept")], [(b"M03", b"M07")])
    yield Batch([(b"after", "naïve ⇒ ünïcode".encode())])


def make_store(directory):
    """Write a store with several logs, the first of which were compacted away."""
    store = AppendFile(OsFileSystem(directory), 1500)
    for batch in generate_batches():
        store.write(batch)
        store.sync()
    store.close()


def expected():
    rng = Random(1)
    model = {b"F": b"identity", b"empty": b"", b"\x00\xff": b"\x00"}
    for number in range(60):
        model[b"M%02d" % (number % 12)] = rng.randbytes(40)
    for number in (3, 4, 5, 6):
        del model[b"M%02d" % number]
    model[b"M05"] = b"kept"
    model[b"after"] = "naïve ⇒ ünïcode".encode()
    return model


def test_golden_store_opens_with_its_exact_content(tmp_path):
    shutil.copytree(GOLDEN, tmp_path / "store")
    store = AppendFile(OsFileSystem(tmp_path / "store"))
    assert contents(store) == expected()
    assert store.dropped == ""
    store.write(Batch([(b"more", b"1")]))
    store.close()
    store = AppendFile(OsFileSystem(tmp_path / "store"))
    assert contents(store) == expected() | {b"more": b"1"}
    store.close()


def test_encoding_matches_format_version():
    """A change of format must not happen unnoticed: it needs a new version number."""
    body = encode_batch(Batch([(b"k", b"v"), (b"gone", None)], [(b"a", b"c")]))
    assert encode_file_header(3, 9).hex() == (
        "6b76636f7265000500000000000000030000000000000009aa2f137b"
    )
    write_marker(disk := SimulatedDisk(Random(1)), 9)
    assert disk.read(MARKER).hex() == "00000000000000091cfe67cd"
    assert encode_oldest(7).hex() == "00000000000000000000000000000007"
    assert encode_record(body, 10, 28, 28).hex() == (
        "6b76520a00000028000000000000000a000000000000001c18c5ee2bbcd3448b"
        "00000001000000020000000100000001000000010000000400000001ffffffff61636b676f6e6576"
    )


@pytest.mark.parametrize("version", [records.VERSION - 1, records.VERSION + 1])
def test_other_format_version_is_rejected_and_left_untouched(tmp_path, monkeypatch, version):
    with monkeypatch.context() as patch:
        patch.setattr(records, "VERSION", version)
        make_store(tmp_path)
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    with pytest.raises(StorageError, match=f"has format version {version}, and this kvcore"):
        AppendFile(OsFileSystem(tmp_path))
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before
