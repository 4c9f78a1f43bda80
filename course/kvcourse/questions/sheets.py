"""Write printable question sheets and their keys, as self-contained HTML."""

import os
import re
from collections.abc import Sequence
from contextlib import ExitStack
from html import escape
from pathlib import Path
from typing import NamedTuple

from rich.console import Console
from rich.progress import track

import kvcore
from kvcore.lesson_copies import is_handout
from kvcore.lessons import COURSE, KEY_PREFIX
from kvcourse.questions.generator import generate_exam_question
from kvcourse.questions.question import KeyedQuestion

_STYLE = """
:root{color-scheme:light dark}
body{font:10.5pt/1.35 sans-serif;max-width:175mm;margin:0 auto;padding:0 2mm}
h1{font-size:15pt}h2{font-size:12pt;margin:10pt 0 0}p{margin:4pt 0}
section{break-inside:avoid}article+article{break-before:page}h1{overflow-wrap:anywhere}
code{display:inline-block}main .kv td{padding:1px 8px}
.blank{height:8mm;border-bottom:1px solid;margin-bottom:10pt}
@media print{:root{color-scheme:only light}details{display:none}}
"""


class _Paper(NamedTuple):
    """One version's sheet or key."""

    heading: str
    html: str


def write_sheets(
    folder: Path, seed: str, lessons: Sequence[str], *, title: str, versions: int, per_lesson: int
) -> None:
    """Write each version of a sheet to `folder`, and its key to `folder/keys`, for the owner only.

    One more file holds all sheets, and one all keys. A question depends only on the seed, its
    version, its lesson and its position in that lesson.

    Raises:
        ValueError: The seed or title is malformed, or the folder is in use or could reach students.
        NoQuestionError: kvcore doesn't behave as a question expects.
        OSError: The folder is not writable.
    """
    if not re.fullmatch(r"\w[\w-]{0,99}", seed, re.ASCII):
        raise ValueError("A seed has 1 to 100 letters, digits, hyphens or underscores.")
    if not 0 < len(title := " ".join(title.split())) <= 100:
        raise ValueError("A title has 1 to 100 characters.")
    _check_folder(folder)
    options = [f"--lesson {lesson}" for lesson in lessons]
    options += [f"--per-lesson {per_lesson}", f"--versions {versions}", f"--seed {seed}"]
    files = {".gitignore": "*\n"}  # the folder may be in a repository that students can read
    sheets, keys = [], []
    console = Console(stderr=True)
    for version in track(
        range(1, versions + 1), console=console, transient=True, disable=not console.is_terminal
    ):
        questions = [
            generate_exam_question(lesson, seed, version, position)
            for lesson in lessons
            for position in range(per_lesson)
        ]
        sheets.append(_format_sheet(f"{title}, version {version}", questions))
        keys.append(_format_key(f"Key: {title}, version {version}", questions, options))
        files[f"keys/{KEY_PREFIX}{version}.html"] = _format_file(keys[-1].heading, keys[-1:])
        files[f"sheet-{version}.html"] = _format_file(sheets[-1].heading, sheets[-1:])
    files[f"keys/{KEY_PREFIX}all.html"] = _format_file(f"Keys: {title}", keys)
    files["all-sheets.html"] = _format_file(title, sheets)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with ExitStack() as undo:  # after a failed write, the folder is empty again
        (folder / "keys").mkdir(mode=0o700)  # Windows applies a folder's mode, but not a file's
        undo.callback((folder / "keys").rmdir)
        for name, text in files.items():
            (folder / name).touch(0o600, exist_ok=False)
            undo.callback((folder / name).unlink)
            (folder / name).write_bytes(text.encode())
        undo.pop_all()


def _check_folder(folder: Path) -> None:
    if os.path.lexists(folder) and (not folder.is_dir() or any(folder.iterdir())):
        raise ValueError(f"{folder} exists, and is not an empty folder. Choose a new name.")
    # Images and wheels contain the whole of these folders.
    packaged = [COURSE, Path(kvcore.__file__).resolve().parent]
    for parent in folder.resolve().parents:
        if is_handout(parent) or (parent.exists() and any(map(parent.samefile, packaged))):
            raise ValueError(f"Students can get the files in {parent}. Choose a folder outside it.")


def _format_sheet(heading: str, questions: Sequence[KeyedQuestion]) -> _Paper:
    bodies = [it.format_html(has_points=True, has_blanks=True) for it in questions]
    return _format_paper(heading, '<p class="blank">Name:</p>', questions, bodies)


def _format_key(heading: str, questions: Sequence[KeyedQuestion], options: Sequence[str]) -> _Paper:
    bodies = [it.format_html(has_points=True) + it.format_key_html() for it in questions]
    command = " ".join(f"<code>{words}</code>" for words in ("kvcore questions DIR", *options))
    intro = f"<p>To write these questions again with kvcore {kvcore.__version__}: {command}</p>"
    answers = "".join(f"<li>{escape(it.format_answers(has_points=True))}</li>" for it in questions)
    return _format_paper(heading, f"{intro}<ol>{answers}</ol>", questions, bodies)


def _format_paper(
    heading: str, intro: str, questions: Sequence[KeyedQuestion], bodies: Sequence[str]
) -> _Paper:
    total = sum(part.points for question in questions for part in question.parts)
    sections = "".join(
        f"<section><h2>{number}. {escape(question.title)}</h2>{body}</section>\n"
        for number, (question, body) in enumerate(zip(questions, bodies, strict=True), 1)
    )
    html = f"<h1>{escape(heading)}</h1><p>Total: {total} points</p>{intro}\n{sections}"
    return _Paper(heading, html)


def _format_file(title: str, papers: Sequence[_Paper]) -> str:
    """Return a page on which each paper has its heading in its own footer."""
    # Browsers can't restart the page counter, so it would be wrong from the second paper on.
    count = '" · page " counter(page) " of " counter(pages)' * (len(papers) == 1)
    footers = "".join(
        f"@page paper{number}{{@bottom-center{{content:{_quote_css(paper.heading)} {count};"
        "font:9pt sans-serif}}"
        for number, paper in enumerate(papers)
    )
    articles = "".join(
        f'<article style="page:paper{number}">{paper.html}</article>'
        for number, paper in enumerate(papers)
    )
    return (
        '<!doctype html>\n<html lang="en"><head><meta charset="utf-8">'
        f'<meta name="viewport" content="width=device-width"><title>{escape(title)}</title>'
        f"<style>{_STYLE}@page{{margin:15mm}}{footers}</style></head>\n"
        f"<body><main>{articles}</main></body></html>\n"
    )


def _quote_css(text: str) -> str:
    return '"' + re.sub(r"[^\w ,:]", lambda it: f"\\{ord(it[0]):x} ", text) + '"'
