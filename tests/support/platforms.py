"""Canvas's and Moodle's files, for tests of the grader."""

import csv
from pathlib import Path

from tests.support.fake_grader import HALF, WORK

ROSTER = "--roster=roster.csv"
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


def moodle(*prefixes, work=WORK):
    return {f"{prefix}_assignsubmission_file/work.zip": work for prefix in prefixes}


def read_upload():
    return Path("grades.upload.csv").read_text("utf-8").splitlines()


def read_marks():
    """Return the marks to upload by the platform's number, or None if there is no sheet."""
    if not Path("grades.upload.csv").exists():
        return None
    header, *rows = csv.reader(read_upload())
    numbers = (
        row[1] if header[0] == "Student" else "".join(filter(str.isdigit, row[0])) for row in rows
    )
    return {
        int(it): float(row[-1].replace(",", ".")) for it, row in zip(numbers, rows, strict=True)
    }
