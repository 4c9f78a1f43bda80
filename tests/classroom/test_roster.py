"""Rosters as people save them, and the sheets for Canvas and Moodle."""

from pathlib import Path

import pytest
from openpyxl import load_workbook

from kvcore.cli.app import app
from tests.support.fake_grader import HALF, SOLVED, WORK, grade, read_table, refuse, write

pytestmark = pytest.mark.usefixtures("fake_runner")

ROSTER = "--roster=roster.csv"
OWN = "student,name,oral\n007,Müller,1.5\n008,=A1,\n"
CANVAS = """Student,ID,SIS Login ID,Section,Build 1 (777),Quiz (778),Final Score
,,,,Manual Posting,,
    Points Possible,,,,2.50,10.00,(read only)
"O'Neil, José",1001,a,A,0.50,7.00,70.00
"Li, Wei",1002,b,A,,8.00,80.00
"Li, Wei",1003,c,B,EX,,
"Roe, Al",1004,d,B,2.00,,
"""
CANVAS_WORK = {
    "oneiljosé_1001_5_a.zip": HALF,
    "liwei_1002_6_a.zip": WORK,
    "liwei_1003_7_a.zip": WORK,
}
MOODLE = """Identifier,Full name,Status,Grade,Maximum grade,Grade can be changed,\
Last modified (submission),Last modified (grade),Feedback comments
Participant 71,Jo O'Neil_Li,Submitted,2.50,2.50,Yes,"1 May 2027, 9:00 AM","2 May 2027, 9:00 AM",Good
Participant 72,Al Roe,No submission,2.50,2.50,Yes,-,-,
"""
GERMAN = """ID;Vollständiger Name;Status;Bewertung;Bestwertung;Bewertung kann geändert werden;\
Zuletzt geändert (Abgabe);Zuletzt geändert (Bewertung);Feedbackkommentar
Teilnehmer/in71;Jo O'Neil_Li;Abgegeben;2,50;2,50;Ja;1. Mai 2027, 09:00;2. Mai 2027, 09:00;Gut
Teilnehmer/in72;Al Roe;Keine Abgabe;2,50;2,50;Ja;-;-;
"""


def save_with_semicolons(text):
    return text.replace(", ", "|").replace(",", ";").replace("|", ", ").replace(".", ",")


FORMS = [
    str,
    save_with_semicolons,
    lambda text: "\ufeff" + text.replace("\n", "\r\n"),
    lambda text: "Winter term,,\n,,\n" + text + ",,\n",
]


def read_upload():
    return Path("grades.upload.csv").read_text("utf-8").splitlines()


@pytest.mark.parametrize("save", FORMS)
def test_own_list_adds_columns_and_absent_students(save):
    write({"roster.csv": save(OWN), "class/007.zip": HALF}, ".")
    assert grade("class", ROSTER) == grade() == [("007", "1", "ok"), ("008", "0", "absent")]
    assert read_table("name", "oral") == [("Müller", "1.5"), ("'=A1", "")]
    sheet = load_workbook("grades.xlsx").active
    assert list(sheet.values)[1:] == [
        ("007", 1, 0, 1, 2, "ok", "Müller", 1.5),
        ("008", 0, 0, 0, 2, "absent", "=A1", None),
    ]
    assert sheet["G3"].data_type == "s"
    assert Path("roster.csv").read_bytes() == save(OWN).encode()


@pytest.mark.parametrize("save", FORMS)
def test_fills_in_canvass_sheet(save, capsys):
    write({"roster.csv": save(CANVAS)}, ".")
    write(CANVAS_WORK)
    assert grade("class", ROSTER, "--assignment=build 1")[-1] == ("roeal", "0", "absent")
    assert read_upload() == [
        "Student,ID,Section,Build 1 (777)",
        '"O\'Neil, José",1001,A,1.25',
        '"Li, Wei",1002,A,2.5',
    ]
    assert "excused: liwei #1003" in capsys.readouterr().err


def test_sheet_totals_this_runs_lessons_and_never_goes_stale(capsys):
    write({"roster.csv": CANVAS}, ".")
    write(CANVAS_WORK)
    grade("class", ROSTER, "--assignment=777", "--lesson=00")
    assert read_upload()[2].endswith(",1.67")
    assert "First review the status of: oneiljosé #1001, liwei #1002." in capsys.readouterr().err
    assert app(["grade", "--lesson=b1", ROSTER, "--assignment=778"]) == 0
    assert read_upload()[2].endswith(",10")
    grade("class", "--from=canvas")
    assert not Path("grades.upload.csv").exists()


def test_sheet_needs_its_lessons_if_there_are_several(capsys):
    write({"roster.csv": CANVAS, "week2/liwei_1002_9_00_start_here.ipynb": SOLVED}, ".")
    write(CANVAS_WORK)
    grade("class", "--from=canvas")
    assert app(["grade", "week2", "--lesson=00", "--from=canvas"]) == 0
    assert app(["grade", ROSTER, "--assignment=777"]) == 1
    assert "as --lesson: 00, b1" in capsys.readouterr().err
    assert not Path("grades.upload.csv").exists()


def test_slips_neither_split_nor_invent_a_student(capsys):
    write({"roster.csv": OWN + "ada,,2\n", "class/ada.zip": HALF, "class/007.zip": WORK}, ".")
    write({"mail/Ada.zip": WORK, "resaved.csv": OWN.replace("007", "7")}, ".")
    grade("class", ROSTER)
    assert "No student is called aad" in refuse(capsys, "mail", "--student=aad")
    assert "rename it to ada" in refuse(capsys, "mail")
    assert "Restore its leading zeros" in refuse(capsys, "--roster=resaved.csv")
    assert grade("mail", "--student=Ada")[1:] == [("008", "0", "absent"), ("ada", "2", "ok")]


def test_student_who_dropped_the_course_is_named_and_left_out_of_the_sheet(capsys):
    write({"roster.csv": CANVAS.replace("1001", "1009")}, ".")
    write({"doe_1001_5_a.zip": WORK, "liwei_1002_6_a.zip": WORK})
    grade("class", "--from=canvas")
    grade("class", ROSTER, "--assignment=777")
    assert "Not in Canvas's sheet: doe #1001." in capsys.readouterr().err
    assert read_upload()[1:] == ['"Li, Wei",1002,A,2.5']


@pytest.mark.parametrize(
    ("sheet", "name", "upload"),
    [
        *[
            (MOODLE, name, ["Identifier", 'Participant 71,"2 May 2027, 9:00 AM",1.25'])
            for name in ("Jo ONeil Li", "Participant")
        ],
        *[
            (GERMAN, name, ["ID", 'Teilnehmer/in71,"2. Mai 2027, 09:00","1,25"'])
            for name in ("Jo ONeil Li", "Teilnehmerin")
        ],
    ],
)
def test_fills_in_moodles_sheet(sheet, name, upload):
    write({"roster.csv": sheet, f"class/{name}_71_assignsubmission_file/a.zip": HALF}, ".")
    absent = "Al Roe" if " " in name else name
    assert set(grade("class", ROSTER)) == {(name, "1", "ok"), (absent, "0", "absent")}
    columns = {
        "Identifier": "Identifier,Last modified (grade),Grade",
        "ID": "ID,Zuletzt geändert (Bewertung),Bewertung",
    }
    assert read_upload() == [columns[upload[0]], upload[1]]


@pytest.mark.parametrize(
    ("sheet", "entry", "options"),
    [
        (MOODLE, "Team A_71_assignsubmission_file_a.zip", []),
        (CANVAS, "team_3_1001_5_a.zip", ["--assignment=777"]),
    ],
)
def test_groups_get_no_sheet(capsys, sheet, entry, options):
    write({"roster.csv": sheet, f"class/{entry}": WORK}, ".")
    assert "Grade groups without --roster" in refuse(capsys, "class", ROSTER, *options)
    assert len(grade("class", *["--from=canvas"] * len(options))) == 1
    assert app(["grade", ROSTER, *options]) == 1
    assert not Path("grades.upload.csv").exists()


def test_own_list_names_a_platforms_students(capsys):
    write(CANVAS_WORK)
    write({"roster.csv": "ID,oral\noneiljosé,A\nliwei,B\n"}, ".")
    assert "need a column platform_number" in refuse(capsys, "class", "--from=canvas", ROSTER)
    write({"roster.csv": "ID,platform_number,oral\noneiljosé,,A\nli,1002,B\nli,#1003,C\n"}, ".")
    grade("class", "--from=canvas", ROSTER)
    assert read_table("platform_number", "oral") == [("#1002", "B"), ("#1003", "C"), ("#1001", "A")]


@pytest.mark.parametrize(
    ("roster", "cause"),
    [
        (OWN.encode("cp1252"), "Windows-1252"),
        (OWN.encode("utf-16"), "UTF-16"),
        (OWN.replace("007", "7"), "leading zeros"),
        (OWN.replace("008", "2.02701E+17"), "A spreadsheet has changed IDs"),
        (OWN.replace("student", "Matrikelnummer"), 'heading "student"'),
        (OWN.replace("008", "007"), "more than once"),
        (OWN.replace("008", ""), 'have no "student"'),
        (OWN.replace("007", "009"), "007.zip: not in the roster"),
        (OWN.replace("1.5", "1,5"), "without a heading"),
        (OWN.replace("Müller", '"Müller'), "line 3"),
        (CANVAS, "--assignment:\n  Build 1 (777)\n  Quiz (778)"),
        (CANVAS.replace(" (778)", "").replace("2.50", "1.000"), "must be a number"),
        (MOODLE.replace("Maximum grade", "Scale"), "a maximum grade in points"),
    ],
    ids=lambda value: value[:20] if isinstance(value, str) else "bytes",
)
def test_names_the_cause_if_a_roster_is_unusable(capsys, roster, cause):
    write({"roster.csv": roster, "class/007.zip": WORK}, ".")
    assert cause in refuse(capsys, "class", ROSTER)
