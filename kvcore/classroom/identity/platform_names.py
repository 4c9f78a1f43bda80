"""Read the names that Canvas and Moodle give the files in a download of submissions."""

import re
from collections.abc import Container

from kvcore.classroom.identity.students import ANONYMOUS_CANVAS, CANVAS, MOODLE, Student
from kvcore.structs import FrozenStruct

_ID = r"[1-9]\d{0,19}"
_CANVAS_UPLOAD = rf"_(?:(?P<version>{_ID})_(?P<file>.+)|(?P<text>(?:text|link)\.html))"
_CANVAS_USER = rf"_(?:(?:LATE|late)_)?(?P<number>{_ID}){_CANVAS_UPLOAD}"
_CANVAS_NAME = re.compile(rf"(?P<name>\S{{1,200}}?){_CANVAS_USER}")
_NUMBERED_GROUP_NAME = re.compile(rf"(?P<name>\S{{1,200}}?_(?P<suffix>\d{{1,20}})){_CANVAS_USER}")
_ANONYMOUS_NAME = re.compile(rf"(?:LATE_)?(?P<name>anon_[A-Za-z0-9]{{5}}){_CANVAS_UPLOAD}")
_MOODLE_NAME = re.compile(rf"(.{{1,200}}?)(?:_({_ID}))?_assignsubmission_[a-z]+_?(.*)")
_RESUBMITTED_MODULE = re.compile(r"(\w+)-(?:\d+|[0-9a-f-]{36})\.py")
# What Moodle's download calls every student in anonymous marking, in its common languages.
ANONYMOUS_NAMES = (
    *("Participant", "Participante", "Partecipante", "Partaidea", "Teilnehmer/in", "Deelnemer"),
    *("Deltagare", "Dalyvis", "Katılımcı", "Участник", "Учасник", "Συμμετέχοντας"),
    *("المشارك", "شریک", "参加者", "参与人", "참가자"),
)


class PlatformName(FrozenStruct):
    """The parts of a name in a download.

    Attributes:
        files: The names that the student may have given the file. A folder has the name "".
        version: Canvas's file ID, which is higher for a later upload, or 0.
    """

    student: Student
    files: list[str]
    version: int = 0


def parse_moodle_name(name: str) -> PlatformName | None:
    """Parse a name such as `Jane Doe_71_assignsubmission_file`. A default group has no number."""
    match = _MOODLE_NAME.fullmatch(name)
    if not match or _CANVAS_NAME.fullmatch(match[1]):  # a student chose the rest of Canvas's name
        return None
    return PlatformName(Student(match[1], f"#{match[2]}" if match[2] else "", MOODLE), [match[3]])


def parse_canvas_name(name: str, numbers: Container[str] = ()) -> PlatformName | None:
    """Parse a name such as `doejane_LATE_1001_5001_work.zip`, given the roster's `numbers`."""
    if match := _ANONYMOUS_NAME.fullmatch(name):
        student = Student(match["name"], "", ANONYMOUS_CANVAS)
    elif match := _match_canvas_user(name, numbers):
        student = Student(match["name"], f"#{match['number']}", CANVAS)
    else:
        return None
    files = [match["file"] or match["text"]]
    if module := _RESUBMITTED_MODULE.fullmatch(files[0]):  # Canvas renames a second `mine.py`
        files.append(f"{module[1]}.py")
    return PlatformName(student, files, int(match["version"] or 0))


def _match_canvas_user(name: str, numbers: Container[str]) -> re.Match[str] | None:
    """Tell the group in `team_3_1001_5001_a.zip` from the upload in `doe_1001_5001_3_a.zip`."""
    user, group = _CANVAS_NAME.fullmatch(name), _NUMBERED_GROUP_NAME.fullmatch(name)
    if not (user and group and group["name"] == f"{user['name']}_{user['number']}"):
        return user
    listed = [match for match in (user, group) if f"#{match['number']}" in numbers]
    if len(listed) == 1:
        return listed[0]
    # Groups are numbered from 1, but a site's user IDs soon have three digits.
    return group if len(group["suffix"]) < 3 <= len(group["number"]) else user
