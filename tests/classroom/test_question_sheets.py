"""`kvcore questions` writes sheets to print, and keeps their keys from students."""

import errno
import re
import shutil
import sys
from pathlib import Path

import pytest

from kvcore.cli.app import app
from kvcore.lesson_copies import HANDOUT_MARKER
from kvcore.lessons import COURSE, KEY_PREFIX, QUESTION_MODULES, match_files
from tests.support.require import ROOT


def write(folder, *options):
    return app(["questions", str(folder), "--lesson", "07", "--versions", "2", *options])


def read(folder):
    paths = sorted(folder.rglob("*.html"))
    return {path.relative_to(folder).as_posix(): path.read_text("utf-8") for path in paths}


def list_pictures(page):
    return re.findall('<img alt="([^"]+)" src="data:', page)


def list_papers(page):
    return re.findall("<article.*?>(.*?)</article>", page, re.DOTALL)


def test_only_keys_have_answers_and_the_seed_which_repeats_them(tmp_path, capsys):
    assert write(tmp_path / "exam", "--per-lesson", "2") == 0
    pages = read(tmp_path / "exam")
    keys = [pages[f"keys/{KEY_PREFIX}{version}.html"] for version in (1, 2)]
    sheets = [pages[f"sheet-{version}.html"] for version in (1, 2)]
    command = re.sub("</?code>", "", re.search("<code>.*</code>", keys[0])[0]).split()
    assert re.fullmatch("[0-9a-f]{32}", command[-1])
    assert command[-1] not in "".join(
        [*sheets, pages["all-sheets.html"], *pages, *capsys.readouterr()]
    )
    assert [page.count("Likely mistake") for page in keys + sheets] == [4, 4, 0, 0]
    assert list(map(list_pictures, keys)) == list(map(list_pictures, sheets))
    assert list_papers(pages["all-sheets.html"]) == list_papers("".join(sheets))
    assert list_papers(pages[f"keys/{KEY_PREFIX}all.html"]) == list_papers("".join(keys))
    assert list_pictures(sheets[0]) != list_pictures(sheets[1])
    assert not re.search(r"https?:|<script|<link|url\(", "".join(pages.values()))

    assert app([str(tmp_path / "again") if word == "DIR" else word for word in command[1:]]) == 0
    assert read(tmp_path / "again") == pages
    assert write(tmp_path / "other", "--per-lesson", "2", "--versions", "1") == 0
    assert read(tmp_path / "other")["sheet-1.html"] != sheets[0]


def test_every_file_has_the_title_as_text_and_the_points(tmp_path):
    assert write(tmp_path, "--lesson", "02", "--title", 'Prüfung\n"A" </style>\\') == 0
    for name, page in read(tmp_path).items():
        assert page.count("</style><") == page.count("</style>")
        for paper in list_papers(page):
            assert re.match(r"<h1>(Key: )?Prüfung &quot;A&quot; &lt;/style&gt;\\, version", paper)
            assert "Total: 8 points" in paper
            assert re.findall(r"\[(\d)\spoints?]", paper) == list("2213") * (1 + ("key" in name))
        assert r"Prüfung \22 A\22  \3c \2f style\3e \5c , version" in page  # in the footer


def test_help_names_the_lessons(capsys):
    assert app(["questions", "--help"]) == 0
    assert re.findall(r"\b\d\d\b(?=[,.])", capsys.readouterr().out) == list(QUESTION_MODULES)


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no modes")
def test_only_the_owner_can_read_the_files_in_a_shared_folder(tmp_path):
    tmp_path.chmod(0o755)
    assert write(tmp_path) == 0
    assert {path.stat().st_mode & 0o077 for path in tmp_path.rglob("*")} == {0}
    assert (tmp_path / ".gitignore").read_text("utf-8") == "*\n"


def test_nothing_is_overwritten(tmp_path, capsys):
    assert write(tmp_path) == 0
    before = read(tmp_path)
    assert write(tmp_path) == 1
    assert "is not an empty folder" in capsys.readouterr().err
    assert read(tmp_path) == before


@pytest.mark.parametrize("parent", [COURSE, COURSE / "extras", ROOT / "kvcore", None])
def test_refuses_a_folder_in_an_image_or_a_handout(parent, tmp_path, capsys):
    (tmp_path / HANDOUT_MARKER).touch()
    folder = (parent or tmp_path) / "exams" / "june"
    assert write(folder) == 1
    assert "Students can get the files in" in capsys.readouterr().err
    assert not folder.parent.exists()


def test_keys_that_are_moved_into_the_course_stay_out_of_handouts_and_images(tmp_path):
    assert write(tmp_path / "exam") == 0
    shutil.move(tmp_path / "exam", tmp_path / "course" / "quiz")
    listed = [path.name for path in match_files(tmp_path / "course", "quiz")]
    assert listed == ["all-sheets.html", "sheet-1.html", "sheet-2.html"]
    assert (ROOT / ".dockerignore").read_text("utf-8").endswith(f"\n**/{KEY_PREFIX}*\n")
    assert f"\n{KEY_PREFIX}*\n" in (ROOT / ".gitignore").read_text("utf-8")


def test_handout_is_not_updated_while_it_holds_a_key(tmp_path, capsys):
    assert write(tmp_path / "handout" / "exam") == 0
    (tmp_path / "handout" / HANDOUT_MARKER).touch()
    assert app(["handout", str(tmp_path / "handout")]) == 1
    assert "is the key of a question sheet" in capsys.readouterr().err


def test_failed_write_leaves_the_folder_ready_for_another_try(tmp_path, monkeypatch, capsys):
    def fail_on_second_sheet(path, content):
        if path.name == "sheet-2.html":
            raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Path, "write_bytes", fail_on_second_sheet)
    assert write(tmp_path) == 1
    assert f"Can't write to {tmp_path}: No space left" in capsys.readouterr().err
    assert not any(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("--lesson=99", f"Choose one of {', '.join(QUESTION_MODULES)}."),
        ("--title= ", "A title has 1 to 100"),
        (f"--title={'x' * 101}", "A title has 1 to 100"),
        ("--seed=", "A seed has 1 to 100"),
        ("--seed=<b>", "A seed has 1 to 100"),
        ("--versions=101", "Invalid value for"),
        ("--per-lesson=0", "Invalid value for"),
    ],
)
def test_bad_option_writes_nothing(option, message, tmp_path, capsys):
    assert write(tmp_path / "exam", option) != 0
    assert message in capsys.readouterr().err
    assert not any(tmp_path.iterdir())
