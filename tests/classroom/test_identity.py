"""Whose work each entry of a download is."""

import os
import unicodedata
from pathlib import Path

import pytest

from kvcore.classroom.identity.platform_names import parse_canvas_name, parse_moodle_name
from kvcore.lessons import find_lesson
from tests.support import fake_grader
from tests.support.fake_grader import (
    HALF,
    NAME,
    SOLVED,
    WORK,
    grade,
    pack,
    read_table,
    refuse,
    write,
)
from tests.support.platforms import moodle

pytestmark = pytest.mark.usefixtures("fake_runner")


@pytest.mark.parametrize(
    ("entry", "label", "file"),
    [
        ("doejane_1001_5001_work.zip", "doejane #1001", "work.zip"),
        ("garcíajosé_LATE_1001_5001_13_a.ipynb", "garcíajosé #1001", "13_a.ipynb"),
        ("doe_7_51_00_start_here.ipynb", "doe #7", "00_start_here.ipynb"),
        ("doe_1001_5001_2027001_work.zip", "doe #1001", "2027001_work.zip"),
        ("doe_1001_5001_Al_7_assignsubmission_file_a", "doe #1001", "Al_7_assignsubmission_file_a"),
        ("team_3_1001_5001_work.zip", "team_3 #1001", "work.zip"),
        ("team_300_LATE_1001_5001_work.zip", "team_300 #1001", "work.zip"),
        ("team_300_42_5001_work.zip", "team_300 #42", "work.zip"),  # by the roster
        ("red_team_1001_text.html", "red_team #1001", "text.html"),
        ("team_3_1001_link.html", "team_3 #1001", "link.html"),
        ("LATE_anon_aB3dE_5001_work.zip", "anon_aB3dE", "work.zip"),
        ("anon_12345_text.html", "anon_12345", "text.html"),
        ("Jane Doe_71_assignsubmission_file_", "Jane Doe #71", ""),
        ("山田 花子_71_assignsubmission_file_1_2_a.zip", "山田 花子 #71", "1_2_a.zip"),
        ("Participant_71_assignsubmission_onlinetext", "Participant #71", ""),
        ("Team A-Jane Doe_71_assignsubmission_file_", "Team A-Jane Doe #71", ""),
        ("Default group_assignsubmission_file_work.zip", "Default group", "work.zip"),
    ],
)
def test_parses_a_platforms_name(entry, label, file):
    name = parse_moodle_name(entry) or parse_canvas_name(entry, {"#42"})
    assert (name.student.label, name.files) == (label, [file])


def test_names_that_could_be_canvass_stop_the_run_until_they_are_settled(capsys):
    names = ["2027_1_5_ada", "2027_1_5_bob"]
    write({f"{name}/work.zip": WORK for name in names})
    message = refuse(capsys)
    assert all(text in message for text in [*names, "--from canvas", "--from names"])
    assert grade("class", "--from=names") == [(name, "2", "ok") for name in names]


@pytest.mark.parametrize("suffix", ["-1", "-0b0e8c0e-4c1f-4b7a-9d57-3f2f6f1f7a11"])
def test_resubmitted_module_keeps_its_name(monkeypatch, suffix):
    jobs, run = [], fake_grader.run_job
    monkeypatch.setattr(fake_grader, "run_job", lambda job: jobs.append(job) or run(job))
    write({f"doe_1_51_{NAME}": SOLVED, f"doe_1_52_mine{suffix}.py": "class Store: pass"})
    assert grade("class", "--from=canvas") == [("doe", "2", "ok")]
    assert jobs[0].submitted.imported == ["mine.py"]


@pytest.mark.parametrize("path", ["a.zip", "zipped", "unzipped", "nested", "twice.zip", "top.zip"])
@pytest.mark.parametrize(
    "files",
    [
        {f"{name}/work.zip": WORK for name in "abcd"},
        moodle("a_1", "b_2", "c_3") | {f"d_4_assignsubmission_file_{NAME}": SOLVED},
        {f"{name}_{ord(name)}_5_work.zip": WORK for name in "abcd"},
    ],
)
def test_finds_the_class_inside_folders_and_archives(path, files):
    options = ["--from=canvas"] * ("a_97_5_work.zip" in files)
    archive = pack(files | {"__MACOSX/._x": ""})
    top = pack({f"week 1/{name}": content for name, content in files.items()})
    write({"a.zip": archive, "zipped/w.zip": archive, "top.zip": top}, ".")
    write({"twice.zip": pack({"w.zip": archive})}, ".")
    write(files, "unzipped")
    write(files, "nested/download")
    assert grade(path, *options) == [(name, "2", "ok") for name in "abcd"]


@pytest.mark.parametrize("inner", ["work.zip", "ada.zip", "kvcore-course/work.zip"])
def test_only_student_is_not_a_class(inner):
    write({f"ada/{inner}": WORK})
    assert grade() == [("ada", "2", "ok")]


def test_asks_whether_a_folder_is_a_student_or_a_class(capsys):
    write({"ada/draft/work.zip": WORK, "ada/final/work.zip": WORK})
    assert "Is ada one student or a class?" in refuse(capsys)
    assert grade("class", "--student=ada") == [("ada", "2", "ok")]
    Path("class/ada").rename("class/submissions")
    assert [name for name, *_ in grade()] == ["ada", "draft", "final"]


@pytest.mark.parametrize("encoding", ["utf-8", "cp437"])
def test_accents_survive_an_archive_that_names_no_encoding(encoding):
    name = unicodedata.normalize("NFD" if encoding == "utf-8" else "NFC", "José").encode(encoding)
    stand_in = "X" * len(name)
    write({"a.zip": pack({f"{stand_in}/{NAME}": SOLVED}).replace(stand_in.encode(), name)}, ".")
    assert grade("a.zip") == [("José", "2", "ok")]


def test_every_entry_gets_a_harmless_row():
    write({**dict.fromkeys(("=1+2.zip", "-..zip", "j.doe/a.zip"), WORK), "bob.tar.gz": ""})
    write({".DS_Store": ""})
    Path("class/empty").mkdir()
    assert grade() == [
        ("__", "2", "ok"),
        ("_1+2", "2", "ok"),
        ("bob", "0", "unreadable (bob.tar.gz); b1: missing"),
        ("empty", "0", "b1: missing"),
        ("j.doe", "2", "ok"),
    ]


@pytest.mark.parametrize(
    "names",
    [
        ["ada.zip", "Ada/a.zip", "a;b.zip", "a=b.zip", "x" * 60 + "1.zip", "x" * 60 + "2.zip"],
        [*moodle("Al_1", "Bo_1"), "mailed.zip"],
    ],
)
def test_lists_all_entries_whose_student_is_unclear(capsys, names):
    write({"a.zip": pack(dict.fromkeys(names, WORK))}, ".")
    message = refuse(capsys, "a.zip")
    assert all(name.partition("/")[0] in message for name in names)


def test_a_platforms_student_is_their_number():
    write({"li_1_5_a.zip": HALF, "li_2_6_a.zip": HALF})
    write({"wang_LATE_2_7_a.zip": WORK}, "late")
    grade("class", "--from=canvas", "--feedback=feedback")
    assert sorted(os.listdir("feedback")) == ["li #1", "li #2"]
    assert grade("late", "--from=canvas") == [("li", "1", "ok"), ("wang", "2", "ok")]
    assert read_table("platform_number") == [("#1",), ("#2",)]


def test_mailed_work_needs_a_stated_student(capsys):
    write({"li_1_5_a.zip": HALF, "li_2_6_a.zip": HALF, "wu_3_7_a.zip": HALF})
    write({"wu.zip": WORK}, "mail")
    grade("class", "--from=canvas")
    assert "--student 'wu #3'" in refuse(capsys, "mail")
    assert "'li #1'\n  'li #2'" in refuse(capsys, "mail/wu.zip", "--student=li")
    assert "named after another student" in refuse(capsys, "mail/wu.zip", "--student=#2")
    assert "No student is called #4" in refuse(capsys, "mail/wu.zip", "--student=#4")
    grade("mail/wu.zip", "--student=wu")
    Path("mail/wu.zip").rename("mail/li.zip")
    assert [total for _, total, _ in grade("mail/li.zip", "--student=#2")] == ["1", "2", "2"]


@pytest.mark.parametrize(("stated", "totals"), [("li", ["2"]), ("#1", ["2", "1"])])
def test_student_option_settles_whether_a_download_has_an_earlier_student(capsys, stated, totals):
    write({"li.zip": HALF}, "mail")
    write({"li_1_5_a.zip": WORK})
    grade("mail")
    assert "is this the earlier student li?" in refuse(capsys, "class", "--from=canvas")
    grade("class", f"--student={stated}")
    assert [total for _, total, _ in grade("class", "--from=canvas")] == totals


@pytest.mark.parametrize("files", [moodle("Al_1", "Bo_2"), {f"{n}.zip": WORK for n in "BCDEF"}])
def test_student_option_picks_from_a_class(capsys, files):
    name = next(iter(files)).partition("_")[0].removesuffix(".zip")
    write({"a.zip": pack(files | {next(iter(files)): HALF})}, ".")
    assert "several students' work" in refuse(capsys, "a.zip", "--student=zoe")
    assert grade("a.zip", f"--student={name}") == [(name, "1", "ok")]


@pytest.mark.parametrize(
    ("path", "files", "cause"),
    [
        ("late", ["cy/work.zip", "di/work.zip"], "several students' work"),
        ("late", ["week/cy.zip", "week/di.zip", "notes.txt"], "several students' work"),
        ("late", [NAME, "cy/work.zip"], "several students' work"),
        ("late", [f"{NAME}-cy.ipynb", f"{NAME}-di.ipynb"], "several students' work"),
        ("late", ["bob/work.zip"], "bob is named after another student"),
        ("late", ["week/Bob.zip", "notes.txt"], "Bob.zip is named after another student"),
        ("late", ["cy.tar.gz", "di.zip"], "several students' work"),
        ("late", ["ada.ipynb.json", "cy.zip"], "several students' work"),
        ("late", ["2027_build.zip"], "named after another student"),
        ("late/bob (1)/work.zip", ["bob (1)/work.zip"], "named after another student"),
        ("late", ["bob (1).zip"], "named after another student"),
        ("late", ["progress.json", "bob.zip", "cy.zip"], "bob.zip is named after another student"),
        (f"late/bob/work/{NAME}", [f"bob/work/{NAME}"], "bob is named after another student"),
        ("late", ["bob.tar.gz"], "bob.tar.gz is named after another student"),
        ("late", ["cy_1003_5_work.zip"], "named after another student"),
        ("late", list(moodle("Cy_73")), "named after another student"),
        ("late/bob", ["bob/work.zip"], "bob is named after another student"),
        ("late/bob/work.zip", ["bob/work.zip"], "bob is named after another student"),
        ("late/cy_1003_5_work.zip", ["cy_1003_5_work.zip"], "named after another student"),
    ],
)
def test_student_option_never_takes_a_classmates_work(capsys, path, files, cause):
    write({"ada.zip": HALF, "bob.zip": HALF, "2027.zip": HALF})
    write({name: SOLVED if name.endswith("ipynb") else WORK for name in files}, "late")
    grade()
    assert cause in refuse(capsys, path, "--student=ada")


@pytest.mark.parametrize(
    ("path", "files"),
    [
        ("late", ["work.zip", "notes.txt"]),
        ("late", ["mail/work.zip"]),
        ("late", ["ada_final.zip"]),
        ("late", [NAME, "ada.pdf", "ada.py", f"{NAME}.bak"]),
        ("late", [".handout", NAME, "Screenshot_20270108_101500_x.png"]),
        ("late/bob-later/work.zip", ["bob-later/work.zip"]),
        ("late", ["ada/work.zip", "bob/work.zip"]),
        ("late", [NAME, "index.ipynb", "extras/a.ipynb"]),
        ("late", [".handout", NAME, "draft.ipynb", "mine/a.ipynb"]),
        ("late/ada", ["ada/bob/work.zip", "ada/cy_1003_5_work.zip"]),
    ],
)
def test_student_option_takes_the_only_submission_or_the_students_own(path, files):
    write({"ada.zip": HALF, "bob.zip": HALF})
    write({name: SOLVED if name.endswith("ipynb") else WORK for name in files}, "late")
    grade()
    assert [row[:2] for row in grade(path, "--student=ada")] == [("ada", "2"), ("bob", "1")]


def test_entry_belongs_to_the_longest_name_that_it_starts_with(capsys):
    write(moodle("Ann_13", "Ann Li_14", work=HALF))
    lessons = {NAME: SOLVED, find_lesson("13").name: SOLVED}
    write({"Ann Li (1).zip": pack(lessons)}, "mail")
    grade()
    assert "named after another student" in refuse(capsys, "mail", "--student=Ann")
    assert [row[:2] for row in grade("mail", "--student=#14")] == [("Ann", "1"), ("Ann Li", "2")]


def test_students_unreadable_entry_is_theirs():
    write({"ada.tar.gz": "", "cy.zip": WORK})
    assert grade("class", "--student=ada") == [("ada", "0", "unreadable (ada.tar.gz); b1: missing")]


def test_repository_may_be_named_like_canvass_files():
    write({".handout": "", NAME: SOLVED}, "cs_2027_1_ada")
    assert grade("cs_2027_1_ada", "--student=ada") == [("ada", "2", "ok")]


@pytest.mark.parametrize(
    "second",
    [moodle("Al_3", "Bo_4"), moodle("Team A_1"), moodle("Al_1", "Bo_2", "Al_3", "Bo_4")],
)
def test_stops_at_another_moodle_assignment(capsys, second):
    write(moodle("Al_1", "Bo_2"))
    write(second, "second")
    grade()
    assert "each needs its own --output" in refuse(capsys, "second")


def test_moodles_late_work_may_have_new_students_and_names():
    write(moodle("Participant_1", "Participant_2", work=HALF))
    write(moodle("Jane Doe_1", "Jos\u00e9_2", "Jose\u0301_3"), "late")
    grade()
    assert grade("late") == [("Jane Doe", "2", "ok"), ("José", "2", "ok"), ("José", "2", "ok")]


def test_platforms_do_not_share_an_output(capsys):
    write(moodle("Al_1"))
    write({"bo_1_5_a.zip": WORK}, "canvas")
    grade()
    assert "mix Canvas and Moodle" in refuse(capsys, "canvas", "--from=canvas")


def test_own_results_in_a_students_folder_are_not_work():
    write({NAME: SOLVED}, ".")
    assert grade(".", "--student=ada") == grade(".", "--student=ada") == [("ada", "2", "ok")]
