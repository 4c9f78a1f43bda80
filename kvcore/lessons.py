"""The catalog of the course: its lessons, and the other files that learners receive."""

import json
import re
from pathlib import Path

_ROOT = Path(__file__).resolve().parents[1]  # site-packages or a checkout
_INSTALLED_COURSE = _ROOT / "kvcourse" / "notebooks"
COURSE = _INSTALLED_COURSE if _INSTALLED_COURSE.is_dir() else _ROOT / "course"
EXTRAS = "extras"  # a subfolder
EXAMPLES = "examples"  # a subfolder
FLEET = f"{EXAMPLES}/fleet"
GLOSSARY = "glossary.ipynb"
CONCLUSION = "conclusion.ipynb"
ANIMATION = "player.gif"  # on the start page
START_PAGE = "index.ipynb"
HANDOUT_LIST = "handout.txt"  # in the course: an instructor's additional files for learners
PARTS = {  # by the number of their first lesson
    "00": "Part I: Streams, revisions, replication and partitions",
    "08": "Part II: Data over time",
    "13": "Part III: Production",
    "b1": "Part IV: Build your own",
    "x1": "Extras",
}
QUESTION_MODULES = {  # in kvcourse.questions, by lesson; `kvcore --help` must not import them
    "02": "streams",
    "03": "revisions",
    "04": "elections",
    "05": "commits",
    "06": "partitions",
    "07": "linearizability",
}
KEY_PREFIX = "kvcore-key-"  # of the keys that `kvcore questions` writes; ignore files repeat it
_PRIVATE_PATH = re.compile(rf"^kvcourse/|(^|/)(\.|__pycache__/|{KEY_PREFIX})")


class UnknownLessonError(LookupError):
    """No lesson has the requested number."""


def lessons(course: Path = COURSE) -> list[Path]:
    """Return the numbered lessons, followed by the builds and the extras."""
    patterns = ("[0-9][0-9]_*.ipynb", "build_*.ipynb", f"{EXTRAS}/extra_*.ipynb")
    return [path for pattern in patterns for path in sorted(course.glob(pattern))]


def notebooks(course: Path = COURSE) -> list[Path]:
    """Return the lessons and the playground."""
    return [*lessons(course), *course.glob("playground.ipynb")]


def list_examples(course: Path = COURSE) -> list[Path]:
    """Return the single-file examples that the lessons link to."""
    names = ("recipes.py", "fenced_lock.py")
    return [path for name in names for path in course.glob(f"{EXAMPLES}/{name}")]


def number(lesson: Path) -> str:
    """Return the number that commands and exercises use, such as "02", "b1" or "x1"."""
    short_name = re.sub("^build_?", "b", re.sub("^extra_?", "x", lesson.stem))
    return short_name.partition("_")[0]


def find_part(lesson_number: str) -> str:
    """Return the title of the part that a lesson belongs to."""
    return PARTS[max(first for first in PARTS if first <= lesson_number)]


def locate(notebook: Path) -> str:
    """Return a notebook's path within the course, with forward slashes."""
    return f"{EXTRAS}/{notebook.name}" if notebook.parent.name == EXTRAS else notebook.name


def find_lesson(lesson_number: str, course: Path = COURSE) -> Path:
    """Return the notebook with this number. The leading zero is optional.

    Raises:
        UnknownLessonError: No lesson has this number.
    """
    by_number = {number(path): path for path in notebooks(course)}
    if lesson_number and (lesson := by_number.get(lesson_number.zfill(2))):
        return lesson
    choices = ", ".join(by_number)
    raise UnknownLessonError(f"There is no lesson {lesson_number!r}. Choose one of {choices}.")


def list_prediction_ids(lesson: Path) -> list[str]:
    """Return the IDs of the predictions that a lesson asks for."""
    code = "\n".join("".join(cell["source"]) for cell in json.loads(lesson.read_bytes())["cells"])
    return re.findall(r"""\bpredict\(\s*["']([^"']+)""", code)


def list_learner_files(course: Path) -> list[Path]:
    """Return the files that `copy_lessons` copies."""
    page_names = (START_PAGE, ANIMATION, GLOSSARY, CONCLUSION)
    pages = [path for name in page_names for path in course.glob(name)]
    fleet = [path for path in match_files(course, FLEET) if path.parent == course / FLEET]
    files = [*notebooks(course), *pages, *list_examples(course), *fleet, *list_added_files(course)]
    return list(dict.fromkeys(files))


def list_added_files(course: Path) -> list[Path]:
    """Return the files that the course's `handout.txt` lists."""
    return [path for line in read_handout_list(course) for path in match_files(course, line)]


def read_handout_list(course: Path) -> list[str]:
    """Return the patterns in the course's `handout.txt`, if it has one."""
    file = course / HANDOUT_LIST
    lines = file.read_text("utf-8-sig", "replace").splitlines() if file.exists() else []
    return [line for line in map(str.strip, lines) if line and not line.startswith("#")]


def match_files(course: Path, pattern: str) -> list[Path]:
    """Return the files that a pattern matches, and those below the folders that it matches.

    An invalid pattern matches nothing. None matches a hidden file, a solution, a question sheet's
    key, or a path with "..".
    """
    try:
        matches = sorted(course.glob(pattern)) if Path(pattern).parts else []
    except (ValueError, NotImplementedError):
        return []
    return [
        path
        for match in matches
        for path in (sorted(match.rglob("*")) if match.is_dir() else [match])
        if path.is_file() and not _is_private(path, course)
    ]


def _is_private(path: Path, course: Path) -> bool:
    is_solution = path.resolve().is_relative_to((course / "kvcourse").resolve())  # also via a link
    return is_solution or bool(_PRIVATE_PATH.search(path.relative_to(course).as_posix()))
