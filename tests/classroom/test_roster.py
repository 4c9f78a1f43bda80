"""Rosters as people and platforms save them."""

import csv
import os
import re
from datetime import UTC, date, datetime
from pathlib import Path
from zipfile import ZipFile

import pytest
from openpyxl import Workbook, load_workbook

from kvcore.classroom.sheets.spreadsheets import parse_number
from kvcore.cli.app import app
from tests.support.fake_grader import HALF, WORK, grade, pack, read_table, refuse, write
from tests.support.platforms import (
    CANVAS,
    CANVAS_WORK,
    GERMAN,
    MOODLE,
    ROSTER,
    moodle,
    read_marks,
    read_upload,
)

pytestmark = pytest.mark.usefixtures("fake_runner")

OWN = "student,name,oral\n007,Müller,1.5\n008,=A1,\n"


def save_with_semicolons(text):
    return text.replace(", ", "|").replace(",", ";").replace("|", ", ").replace(".", ",")


FORMS = [
    str,
    save_with_semicolons,
    lambda text: "\ufeff" + text.replace("\n", "\r\n"),
    lambda text: "Winter term,,\n,,\n" + text + ",,\n",
]


@pytest.mark.parametrize("save", FORMS)
def test_own_list_adds_columns_and_absent_students(save):
    write({"roster.csv": save(OWN), "class/007.zip": HALF}, ".")
    assert grade("class", ROSTER) == grade() == [("007", "1", "ok"), ("008", "0", "absent")]
    assert read_table("name", "oral") == [
        ("Müller", "1,5" if save is save_with_semicolons else "1.5"),
        ("'=A1", ""),
    ]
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
    assert "It leaves out liwei #1003: excused." in capsys.readouterr().err


def test_slips_neither_split_nor_invent_a_student(capsys):
    write({"roster.csv": OWN + "ada,,2\n", "class/ada.zip": HALF, "class/007.zip": WORK}, ".")
    write({"mail/Ada.zip": WORK, "resaved.csv": OWN.replace("007", "7")}, ".")
    grade("class", ROSTER)
    assert "No student is called aad" in refuse(capsys, "mail", "--student=aad")
    assert "rename it to ada" in refuse(capsys, "mail")
    assert "Restore its leading zeros" in refuse(capsys, "--roster=resaved.csv")
    assert grade("mail", "--student=Ada")[1:] == [("008", "0", "absent"), ("ada", "2", "ok")]


ARABIC_ID = "\u0627\u0644\u0645\u064f\u0639\u0631\u0651\u064e\u0641"  # not in composed form
DATE = "4. Mai 2027 09:00"


@pytest.mark.parametrize(
    ("sheet", "name", "headings", "identifier"),
    [
        *[
            (MOODLE, name, "Identifier,Last modified (grade),Grade", "Participant 71")
            for name in ("Jo ONeil Li", "Participant", "Teilnehmerin")
        ],
        (
            MOODLE.replace("2.50", "2.500"),
            "Jo ONeil Li",
            "Identifier,Last modified (grade),Grade",
            "Participant 71",
        ),
        (
            MOODLE.replace("Good", "x," * 70_000 + "x").replace("x,", "x;"),
            "Jo ONeil Li",
            "Identifier,Last modified (grade),Grade",
            "Participant 71",
        ),
        *[
            (GERMAN, name, "ID,Zuletzt geändert (Bewertung),Bewertung", "Teilnehmer/in71")
            for name in ("Jo ONeil Li", "Teilnehmerin")
        ],
        (
            f"{ARABIC_ID},b,c,d ,e,f,g,h\ne\u030171,Jo,x,,2.5,Ja,{DATE},-",
            "Jo",
            f"{ARABIC_ID},h,d ",
            "e\u030171",
        ),
        (
            f"a,b,c,d,e,f,g\nΣυμμετέχων71,x,,2.5,Ναι,{DATE},-",
            "Συμμετέχοντας",
            "a,g,c",
            "Συμμετέχων71",
        ),
        (
            f"a,b,login,id,mail,c,d,e,f,g,h\nT71,Jo,441,441,j@x,x,,2.5,Ja,{DATE},-",
            "Jo",
            "a,h,d",
            "T71",
        ),
    ],
    ids=range(10),
)
def test_fills_in_moodles_sheet(capsys, sheet, name, headings, identifier):
    write({"roster.csv": sheet}, ".")
    write(moodle(f"{name}_71", work=HALF))
    saved = datetime(2026, 1, 5, 20, tzinfo=UTC).timestamp()
    os.utime("roster.csv", (saved, saved))
    assert (name, "1", "ok") in grade("class", ROSTER)
    mark = '"1,25"' if sheet == GERMAN else "1.25"
    assert read_upload() == [headings, f"{identifier},2026-01-05 20:00:00 UTC,{mark}"]
    assert "changed on Moodle before 2026-01-05 20:00:00 UTC" in capsys.readouterr().err


@pytest.mark.parametrize(("name", "absent"), [("Jo ONeil Li", "Al Roe"), ("Participant",) * 2])
def test_absent_student_is_anonymous_if_the_others_are(name, absent):
    write({"roster.csv": MOODLE}, ".")
    write(moodle(f"{name}_71"))
    assert set(grade("class", ROSTER)) == {(name, "2", "ok"), (absent, "0", "absent")}


def test_stops_if_an_id_number_could_be_the_maximum(capsys):
    row = f"T71,Jo,441,441,Abgegeben,{DATE},,10,Ja,{DATE},-"
    write({"roster.csv": f"a,b,login,id,status,due,mark,maximum,f,g,h\n{row}"}, ".")
    write(moodle("Jo_71"))
    message = refuse(capsys, "class", ROSTER)
    assert all(it in message for it in ("several ways", "login | id | h", "mark | maximum | h"))


@pytest.mark.parametrize(
    "sheet",
    [
        MOODLE.replace("Submitted", "Draft (not submitted) -  - "),
        GERMAN.replace("Abgegeben", "Entwurf (nicht abgegeben) -  - "),
    ],
    ids=["English", "German"],
)
def test_draft_gets_a_status(capsys, sheet):
    write({"roster.csv": sheet}, ".")
    write(moodle("Jo ONeil Li_71"))
    assert grade("class", ROSTER)[1] == ("Jo ONeil Li", "2", "draft")
    assert "First review the status of: Jo ONeil Li #71." in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "cells", "values"),
    [
        ("student,a\ns1,1.10\ns2,1.1\n", ["1.10", "1.1"], ["1.10", "1.1"]),
        ('student,a\ns1,"3,5"\ns2,4\n', ["3,5", "4"], ["3,5", 4]),
        ("student;a\ns1;1,333\ns2;2,0\n", ["1,333", "2,0"], [1.333, 2]),
        ("student,a\ns1,2.50\ns2,1.333\nTotal points,3\n", ["2.50", "1.333"], [2.5, 1.333]),
        ("student,a\nS1,50%\ns2,12.5%\n", ["50%", "12.5%"], [0.5, 0.125]),
        ("student,a\ns1,-7.50\ns2,0.25\n", ["-7.50", "0.25"], [-7.5, 0.25]),
        ("student,a\ns1,007\ns2,#N/A\n", ["007", "#N/A"], ["007", "#N/A"]),
        (f"student,a\ns1,{'1' * 16}\ns2,\x01\n", ["1" * 16, "\x01"], ["1" * 16, "?"]),
        ("student;Name, first\ns1;Doe, Ada\ns2;Li, W\n", *[["Doe, Ada", "Li, W"]] * 2),
        ("Name, first\tStudent ID\tteam\nA, B\ts1\tx\nC, D\ts2\n", ["x", ""], ["x", None]),
        ("student,a\ns1,1.0\ns2,2\nAverage,1.50\n,3\n", ["1.0", "2"], [1, 2]),
        ("name,student,a\nA,s1,1\nB,s2,2\nTotal:,,3\n", ["1", "2"], [1, 2]),
    ],
)
def test_own_cells_stay_as_they_were_typed(text, cells, values):
    write({"roster.csv": text, "class/s1.zip": WORK}, ".")
    assert [row[0] for row in grade("class", ROSTER)] == ["s1", "s2"]
    assert [row[-1] for row in csv.reader(Path("grades.csv").read_text("utf-8").splitlines())][
        1:
    ] == cells
    assert [row[-1] for row in load_workbook("grades.xlsx").active.values][1:] == values


def save_workbook(**sheets):
    workbook = Workbook()
    for title, rows in sheets.items():
        sheet = workbook.create_sheet(title)
        for row in rows:
            sheet.append(row)
    workbook.save("roster.xlsx")
    return workbook


def test_workbook_keeps_its_types():
    rows = [
        ["Winter"],
        [],
        ["student", "team", "oral", "day"],
        [7, "1.10", 1 / 3, date(2027, 1, 5)],
    ]
    workbook = save_workbook(notes=[["See the list."]], list=[*rows, [20271234567, "2", 1.1]])
    workbook["list"]["A4"].number_format, workbook["list"]["C5"].number_format = "000", "0.00"
    workbook["list"]["D5"], workbook["list"]["D5"].number_format = 0.07, "0.0%"
    workbook.save("roster.xlsx")
    write({"007.zip": WORK})
    grade("class", "--roster=roster.xlsx")
    assert read_table("student", "team", "oral", "day") == [
        ("007", "1.10", "0.333333333333333", "2027-01-05"),
        ("20271234567", "2", "1.10", "7.0%"),
    ]
    assert [row[-3:-1] for row in load_workbook("grades.xlsx").active.values][1:] == [
        ("1.10", pytest.approx(1 / 3)),
        ("2", 1.1),
    ]


@pytest.mark.parametrize(
    ("number_format", "value", "expected"),
    [
        ("0%", 0.85, "85%"),
        ("0%", 0.855, "85.5%"),
        ("0.00%", 0.5, "50.00%"),
        (r"0.0\ %", 0.5, "50.0%"),
        ("0.0%;[Red]-0.0%", 0.5, "50%"),
        (r"0\%", 85, "85"),  # a quoted sign is only a label
        ('0"%"', 85, "85"),
    ],
)
def test_workbook_keeps_the_value_of_a_percentage(number_format, value, expected):
    workbook = save_workbook(list=[["student", "attendance"], ["ada", value]])
    workbook["list"]["B2"].number_format = number_format
    workbook.save("roster.xlsx")
    write({"ada.zip": WORK})
    grade("class", "--roster=roster.xlsx")
    assert read_table("student", "attendance") == [("ada", expected)]
    assert value in list(load_workbook("grades.xlsx").active.values)[1]


@pytest.mark.parametrize(
    ("value", "merged", "cause"),
    [
        ("=3+4", "E8:F9", "C4 has a formula without a value"),
        (7, "B3:B4", "B3:B4 is merged"),
        (7, "A2:B2", "A2:B2 is merged"),
        (7, "E8:F9", None),
    ],
)
def test_workbook_loses_no_cell(capsys, value, merged, cause):
    rows = [["Winter"], ["student", "team", "oral"], ["ada", "red", 5], ["bo", "Total", value]]
    workbook = save_workbook(notes=[["=1+1"]], list=[*rows, ["Total ", None, "=SUM(C3:C4)"]])
    for cells in ("A1:C1", "A5:B5", merged):
        workbook["list"].merge_cells(cells)
    workbook.save("roster.xlsx")
    write({"ada.zip": WORK})
    if cause:
        assert f":\n  {cause}" in refuse(capsys, "class", "--roster=roster.xlsx")
    else:
        grade("class", "--roster=roster.xlsx")
        assert read_table("team", "oral") == [("red", "5"), ("Total", "7")]


@pytest.mark.parametrize(("kind", "value"), [("n", "7"), ("str", "A"), ("str", "")])
def test_formula_gives_its_saved_value(kind, value):
    save_workbook(list=[["student", "oral"], ["ada", "=C1"]])
    with ZipFile("roster.xlsx") as archive:
        files = {name: archive.read(name) for name in archive.namelist()}
    name, cell = "xl/worksheets/sheet2.xml", f'<c r="B2" t="{kind}"><f>C1</f><v>{value}</v></c>'
    files[name] = re.sub('<c r="B2".*?</c>', cell, files[name].decode())
    write({"roster.xlsx": pack(files), "class/ada.zip": WORK}, ".")
    grade("class", "--roster=roster.xlsx")
    assert read_table("oral") == [(value,)]


def test_finds_a_merged_cell_among_numbers_beside_an_empty_column(capsys):
    workbook = save_workbook(list=[["note", "student", "team"], [None, 11, 1], [None, 12]])
    workbook["list"].merge_cells("C2:C3")
    workbook.save("roster.xlsx")
    write({"11.zip": WORK})
    assert "C2:C3 is merged" in refuse(capsys, "class", "--roster=roster.xlsx")


def test_platforms_sheet_may_be_a_workbook():
    rows = [[parse_number(it) or it for it in row] for row in csv.reader(CANVAS.splitlines())]
    save_workbook(export=rows)
    write(CANVAS_WORK)
    grade("class", "--roster=roster.xlsx", "--assignment=777")
    assert read_marks() == {1001: 1.25, 1002: 2.5}


def test_names_the_cause_if_a_workbook_is_unusable(capsys):
    write({"class/a.zip": WORK, "text.xlsx": OWN, "archive.xlsx": WORK, "old.xls": ""}, ".")
    write({"large.xlsx": pack({"a.xml": " " * 20_000_001})}, ".")
    save_workbook(fall=[["student"], ["a"]], spring=[["student"], ["a"]])
    assert "Hide all but one:\n  fall\n  spring" in refuse(capsys, "class", "--roster=roster.xlsx")
    assert "is damaged" in refuse(capsys, "class", "--roster=text.xlsx")
    assert "is damaged" in refuse(capsys, "class", "--roster=archive.xlsx")
    assert "larger than 20 MB" in refuse(capsys, "class", "--roster=large.xlsx")
    assert "as .xlsx" in refuse(capsys, "class", "--roster=old.xls")


def test_no_column_is_dropped_silently(capsys):
    write({"roster.csv": "student,status,b1b\nada,audit,1\n", "class/ada.zip": HALF}, ".")
    grade("class", ROSTER)
    assert read_table("status", "b1b", "status (roster)", "b1b (roster)") == [
        ("ok", "0", "audit", "1")
    ]
    assert "count for nothing: status, b1b." in capsys.readouterr().err

    write({"roster.csv": "student,b1b,total,possible,status,oral\nada,1,2,2,appeal,A\n"}, ".")
    assert grade(ROSTER) == [("ada", "1", "ok")]
    messages = capsys.readouterr().err
    assert "ignored: b1b, total, possible, status. To change a score, use --set-score." in messages
    assert "replaces one with the columns status (roster), b1b (roster)" in messages


def test_own_list_matches_canvass_sis_ids(capsys):
    write({"roster.csv": CANVAS, "oral.csv": "student,oral\nA,1\nc,2\nd,3\n"}, ".")
    write(CANVAS_WORK)
    grade("class", "--from=canvas")
    message = refuse(capsys, "--roster=oral.csv")
    assert ("matches none" in message, "--forget" in message) == (True, False)
    grade(ROSTER, "--assignment=777")
    grade("--roster=oral.csv")
    write({"roster.csv": CANVAS.replace('"O\'Neil, José",1001,a,A,0.50,7.00,70.00\n', "")}, ".")
    grade(ROSTER, "--assignment=777")
    expected = [("#1002", ""), ("#1003", "2"), ("#1001", "1"), ("#1004", "3")]
    assert read_table("platform_number", "oral") == expected


def test_own_list_matches_canvass_numbers_after_its_sis_ids():
    write({"roster.csv": CANVAS.replace("1004,d", "1004,1001")}, ".")
    write({"oral.csv": "student,oral\n1001,1\n#1002,2\n1003,3\n1004,4\n#1009,5\n"}, ".")
    write(CANVAS_WORK)
    grade("class", ROSTER, "--assignment=777")
    grade("--roster=oral.csv")
    rows = {"#1001": "", "#1002": "2", "#1003": "3", "#1004": "1", "": "4", "#1009": "5"}
    assert dict(read_table("platform_number", "oral")) == rows
    write({"kim_1009_8_a.zip": WORK})
    assert ("kim", "2", "not in Canvas's sheet") in grade("class", "--from=canvas")
    assert sorted(read_table("platform_number", "oral")) == sorted(rows.items())


def test_moodles_number_needs_its_sign():
    write({"oral.csv": "student,oral\n#71,1\n72,2\n"}, ".")
    write(moodle("Jo_71", "Al_72"))
    grade()
    grade("--roster=oral.csv")
    assert read_table("student", "oral") == [("72", "2"), ("Al", ""), ("Jo", "1")]


def test_earlier_list_does_not_double_the_class(capsys):
    write({"roster.csv": "student,oral\nx,1\n", "first/x.zip": WORK}, ".")
    write(CANVAS_WORK)
    grade("first", ROSTER)
    grade("--forget=x")
    assert len(grade("class", "--from=canvas")) == 3
    assert "Your earlier list matches no student" in capsys.readouterr().err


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
    assert app(["grade", ROSTER, "--lesson=b1", *options]) == 1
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
        (CANVAS.replace(" (778)", "").replace("2.50", "1.000"), "may be thousands"),
        (CANVAS.replace(" (778)", "").replace("2.50", "0.00"), "Give the assignment points"),
        (
            GERMAN.replace("Gut", "Am 3.5.2027 um 10:00").replace("-;-;", "-;-;-"),
            "read in several ways",
        ),
        (
            CANVAS.replace(" (778)", "").replace("2.50", "") + "Average,,,,1.5,,\n",
            "must be a number",
        ),
        (MOODLE.replace("Maximum grade", "Scale"), "a maximum grade in points"),
    ],
    ids=lambda value: value[:20] if isinstance(value, str) else "bytes",
)
def test_names_the_cause_if_a_roster_is_unusable(capsys, roster, cause):
    write({"roster.csv": roster, "class/007.zip": WORK}, ".")
    assert cause in refuse(capsys, "class", ROSTER)
