"""The stores, backups, work and grades that earlier releases wrote still open whole.

`release-0.6.9.zip` holds the real files, so never regenerate it with a later release. Its
`write_data.py` ran under 0.6.9, and saved what that release read back in `expected.json`:

    file/, rocksdb/     a store of each engine, stopped once, written to again, and then killed
    config.kvcopy       a backup of one of the buckets
    work.zip            a learner's archive, with that folder's .progress.json and .copied.json
    grades.csv          a download from Canvas, a mailed archive and an instructor's own column

Each TTL and ack wait has either passed or lasts a century, so today's date doesn't matter.

`backups-0.7.0.zip` has seven backups that this release wrote but could not restore, and one that it
could, with the script that wrote them.

`grades-0.7.0.zip` has that release's results for a Canvas class and a Moodle assignment, with the
script that wrote them. `grades-0.8.0.zip` has a class with set scores and most statuses.
"""

import base64
import csv
import json
import re
import shutil
import zipfile
from pathlib import Path

import pytest
from msgspec.structs import asdict
from nats.aio.client import Client

from kvcore.classroom.running import runners
from kvcore.classroom.submissions import Submission, list_files
from kvcore.cli.app import app
from kvcore.lab import progress, progress_file, unpack_work
from kvcore.lesson_copies import MANIFEST, copy_lessons
from kvcore.lessons import find_lesson
from tests.support import fake_grader, servers
from tests.support.fake_grader import read_table
from tests.support.platforms import read_marks
from tests.support.raw_client import RawClient
from tests.support.require import require
from tests.support.wait import eventually

ARCHIVE = Path(__file__).with_name("release-0.6.9.zip")
CONNECT = '{"headers": true, "verbose": false}'
EDITED = ("01_put_and_get.ipynb", "my_store.py")


@pytest.fixture
def expected(tmp_path, monkeypatch):
    """Extract the archive into the working directory, and return what 0.6.9 reported."""
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(ARCHIVE)
    return json.loads(Path("expected.json").read_bytes())


def drop_volatile(fields):
    """Drop the reply's time, a mirror's idle time and the server's name."""
    return {key: fields[key] for key in fields.keys() - {"ts", "active", "leader"}}


def drop_restore_time(fields):
    """Also drop what depends on the time of a restore, such as the rest of a key's TTL."""
    if "hdrs" in fields:
        fields["hdrs"] = re.sub(rb"TTL: \d+s?", b"TTL: ", base64.b64decode(fields["hdrs"]))
    times = {"created", "first_ts", "last_ts", "time"}
    return drop_volatile({key: fields[key] for key in fields.keys() - times})


def compare_replies(client, recording, normalize):
    """Read every stream, consumer and message, and then try writes that depend on them."""
    for subject, body, header, reply in recording["exchanges"]:
        payload = client.request(subject, body.encode(), header.encode()).payload
        new, old = (json.loads(it, object_hook=normalize) for it in (payload, json.dumps(reply)))
        assert new == old, (subject, body)


def wait_for_value(client, stream, seq):
    reply = eventually(lambda: client.api(f"STREAM.MSG.GET.{stream}", {"seq": seq}).get("message"))
    return base64.b64decode(reply["data"])


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["file", "rocksdb"])
def test_store_has_every_message_and_continues(expected, tmp_path, engine):
    if engine == "rocksdb":
        require("rocksdb")
    with (
        servers.running("kvcore", "--engine", engine, store=tmp_path / engine) as server,
        RawClient(server.port, CONNECT) as client,
    ):
        compare_replies(client, expected[engine], drop_volatile)

        client.send(b"SUB pulled 1\r\n")
        for stream, ack_subject in expected[engine]["deliveries"].items():
            client.send(f"PUB $JS.API.CONSUMER.MSG.NEXT.{stream}.worker pulled 1\r\n1\r\n".encode())
            assert client.frame().reply == ack_subject  # it holds the consumer's position

        for subject, copy in (("$KV.leases.holder", "KV_replica"), ("events.1", "audit")):
            seq = json.loads(client.request(subject, b"new").payload)["seq"]
            assert wait_for_value(client, copy, seq) == b"new"


@pytest.mark.slow
def test_backup_restores_every_revision(expected):
    # That release's restore added a setting, and wrote the one TTL with a unit.
    (info,) = (reply for *_, reply in expected["backup"]["exchanges"] if "config" in reply)
    del info["config"]["first_seq"]
    info["state"]["bytes"] -= 1
    with (
        servers.running("kvcore") as server,
        RawClient(server.port, CONNECT) as client,
    ):
        assert app(["copy", "--from", "config.kvcopy", "--to", server.url, "config"]) == 0
        compare_replies(client, expected["backup"], drop_restore_time)


@pytest.mark.slow
def test_backups_at_a_limit_restore_whole(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(ARCHIVE.with_name("backups-0.7.0.zip"))
    paths = list(tmp_path.glob("*.kvcopy"))
    assert len(paths) == 8
    with servers.running("kvcore") as server:
        for path in paths:
            assert app(["copy", "--from", path.name, "--to", server.url, path.stem]) == 0
            assert app(["copy", "--from", server.url, "--to", "new", path.stem, "--force"]) == 0
            assert read_backup(Path("new")) == read_backup(path)


def read_backup(path):
    """Return the settings, the last revision and the messages, without what a restore changes."""
    start, *entries, end, _ = map(json.loads, path.read_bytes().splitlines())
    for entry in entries:
        block = base64.b64decode(entry.pop("block", ""))
        entry["headers"] |= Client._parse_header_lines(block)  # as that release read them
        entry["headers"].pop("Nats-Expected-Last-Sequence", None)
        entry["has_ttl"] = bool(entry["headers"].pop("Nats-TTL", None))
        del entry["time"]
    labels = start["config"].get("metadata", {})
    metadata = {name: text for name, text in labels.items() if not name.startswith("_nats.")}
    return start["config"] | {"metadata": metadata}, entries, end


@pytest.fixture
def work(expected, tmp_path, monkeypatch):
    """Return the learner's course folder, which is still empty."""
    (folder := tmp_path / "work").mkdir()
    monkeypatch.setattr(progress_file, "NOTEBOOK_FOLDER", folder)
    monkeypatch.delenv("KVCOURSE_PROGRESS")
    return folder


def compare_progress(old):
    assert progress_file.all_exercises() == {
        key: progress_file.ExerciseProgress(**fields) for key, fields in old["exercises"].items()
    }
    assert {key: progress_file.prediction(key) for key in old["predictions"]} == old["predictions"]
    assert asdict(progress_file.score("b5")) == old["score"]
    assert progress_file.latest_attempt() == old["latest"]


def read_files(folder):
    paths = (path for path in folder.rglob("*") if path.suffix in (".ipynb", ".py"))
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in paths}


def read_edits():
    with zipfile.ZipFile("work.zip") as archive:
        return {name: archive.read(name) for name in EDITED}


def test_updated_folder_keeps_edits_and_progress(expected, work, capsys):
    shutil.unpack_archive("work.zip", work)
    for name in (MANIFEST, ".progress.json"):
        shutil.copy(name, work)
    copy_lessons(work)

    assert read_files(work).items() >= read_edits().items()
    compare_progress(expected["progress"])
    progress("01")
    assert "1 of 1 exercises passed" in capsys.readouterr().out


def test_archive_restores_edits_and_progress_but_no_outdated_lesson(expected, work):
    copy_lessons(work)
    current = read_files(work)
    shutil.copy("work.zip", work)
    unpack_work()

    assert read_files(work) == current | read_edits()
    compare_progress(expected["progress"])


@pytest.mark.usefixtures("expected")
def test_grader_prefers_an_answered_copy_to_the_releases_untouched_lesson():
    lesson = find_lesson("03")
    with zipfile.ZipFile("work.zip", "a") as archive:
        answered = archive.read(lesson.name).replace(b'"    ..."', b'"    return 42"')
        archive.writestr(f"{lesson.stem}-Copy1.ipynb", answered)
    selected = Submission(list_files(Path("work.zip"))).select(lesson)
    assert any("return 42" in cell.source for cell in selected.cells)
    assert selected.unused == []


def read_grades():
    with open("grades.csv", encoding="utf-8-sig", newline="") as file:
        return sorted(csv.DictReader(file), key=lambda row: row["platform_number"])


@pytest.mark.usefixtures("expected")
def test_grades_keep_every_cell():
    rows, content = read_grades(), Path("grades.csv").read_bytes()
    assert app(["grade"]) == 0
    assert Path("grades.old-1.csv").read_bytes() == content

    assert app(["grade", "--roster", "grades.old-1.csv"]) == 0
    assert read_grades() == rows


@pytest.fixture
def _term(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(ARCHIVE.with_name("grades-0.7.0.zip"))


@pytest.mark.usefixtures("_term")
@pytest.mark.parametrize(
    ("folder", "roster"), [("canvas", "gradebook.csv"), ("moodle", "worksheet.csv")]
)
def test_results_give_the_same_table_and_marks(monkeypatch, folder, roster):
    monkeypatch.chdir(folder)
    table, marks = Path("grades.csv").read_bytes(), read_marks()
    Path("grades.csv").unlink()
    assert app(["grade"]) == 0
    assert Path("grades.csv").read_bytes() == table
    assert app(["grade", f"--roster={roster}", "--lesson=00"]) == 0
    assert (Path("grades.csv").read_bytes(), read_marks()) == (table, marks)


@pytest.mark.usefixtures("_term")
def test_results_keep_their_history_and_take_an_appeal(monkeypatch, capsys):
    monkeypatch.chdir("canvas")
    monkeypatch.setattr(runners, "open_runner", fake_grader.open_runner)
    sheet = "--roster=gradebook.csv"
    appeal = ["--student=#1002", "--set-score=00a=1", "--reason=Granted", "--feedback=feedback"]
    assert app(["grade", sheet, *appeal]) == 0
    assert read_marks() is None
    assert "the assignment's lessons are unknown" in capsys.readouterr().err
    feedback = Path("feedback/roebob #1002/00_start_here.ipynb").read_text("utf-8")
    assert all(it in feedback for it in ("Points: 1 of 1", "00a: 1 of 1", "Granted", "after_crash"))

    # Max's lesson 03 was imported as pending, and Wei's file is corrupt.
    assert app(["grade", sheet, "--lesson=00", "--lesson=03"]) == 0
    assert read_marks() == {1001: 10, 1002: 7.5}
    assert app(["grade", "first", sheet, "--lesson=00"]) == 0
    assert (
        "00: kept the earlier result, because later work has superseded this"
        in capsys.readouterr().err
    )
    assert read_table("00a", "status")[0] == ("1", "ok")


@pytest.mark.parametrize("is_imported", [False, True])
def test_every_status_gives_the_same_table_and_marks(tmp_path, monkeypatch, is_imported):
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(ARCHIVE.with_name("grades-0.8.0.zip"))
    table, marks = Path("grades.csv").read_bytes(), read_marks()
    rows = read_table("student", "total", "status")
    Path("grades.upload.csv").unlink()
    Path("grades.sqlite" if is_imported else "grades.csv").unlink()
    assert app(["grade", "--roster=gradebook.csv", "--lesson=b1"]) == 0
    assert (read_table("student", "total", "status"), read_marks()) == (rows, marks)
    assert is_imported or Path("grades.csv").read_bytes() == table
