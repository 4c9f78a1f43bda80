"""Write printable question sheets and their keys, as self-contained HTML."""

import os
import re
from collections.abc import Sequence
from contextlib import ExitStack
from html import escape
from pathlib import Path

import kvcore
from kvcore.lesson_copies import is_handout
from kvcore.lessons import COURSE, KEY_PREFIX
from kvcourse.questions.generator import generate_question
from kvcourse.questions.question import KeyedQuestion

_STYLE = """
:root{color-scheme:light dark}
body{font:10.5pt/1.35 sans-serif;max-width:175mm;margin:0 auto;padding:0 2mm}
h1{font-size:15pt}h2{font-size:12pt;margin:10pt 0 0}p{margin:4pt 0}
section{break-inside:avoid}code{display:inline-block}
.blank{height:8mm;border-bottom:1px solid;margin-bottom:10pt}
@media print{:root{color-scheme:only light}details{display:none}}
"""


def write_sheets(
    folder: Path, seed: str, lessons: Sequence[str], *, versions: int, per_lesson: int
) -> None:
    """Write each version of a sheet to `folder`, and its key to `folder/keys`, for the owner only.

    A question depends only on the seed, its version, its lesson and its position in that lesson.

    Raises:
        ValueError: The seed is malformed, or the folder is in use or could reach students.
        OSError: The folder is not writable.
    """
    if not re.fullmatch(r"\w[\w-]{0,99}", seed, re.ASCII):
        raise ValueError("A seed has 1 to 100 letters, digits, hyphens or underscores.")
    _check_folder(folder)
    options = [f"--lesson {lesson}" for lesson in lessons]
    options += [f"--per-lesson {per_lesson}", f"--versions {versions}", f"--seed {seed}"]
    files = {".gitignore": "*\n"}  # the folder may be in a repository that students can read
    for version in range(1, versions + 1):
        questions = [
            generate_question(lesson, f"{seed}/{version}/{position}")
            for lesson in lessons
            for position in range(per_lesson)
        ]
        files[f"keys/{KEY_PREFIX}{version}.html"] = _format_key(version, questions, options)
        files[f"sheet-{version}.html"] = _format_sheet(version, questions)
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


def _format_sheet(version: int, questions: Sequence[KeyedQuestion]) -> str:
    bodies = [(question.title, question.format_html(has_blanks=True)) for question in questions]
    return _format_page(f"Questions, version {version}", '<p class="blank">Name:</p>', bodies)


def _format_key(version: int, questions: Sequence[KeyedQuestion], options: Sequence[str]) -> str:
    bodies = [(it.title, it.format_html() + it.format_key_html()) for it in questions]
    command = " ".join(f"<code>{words}</code>" for words in ("kvcore questions DIR", *options))
    intro = f"<p>To write these files again with kvcore {kvcore.__version__}: {command}</p>"
    answers = "".join(f"<li>{escape(question.format_answers())}</li>" for question in questions)
    intro += f"<ol>{answers}</ol>"
    return _format_page(f"Key, version {version}", intro, bodies)


def _format_page(title: str, intro: str, bodies: Sequence[tuple[str, str]]) -> str:
    sections = "".join(
        f"<section><h2>{number}. {heading}</h2>{body}</section>\n"
        for number, (heading, body) in enumerate(bodies, 1)
    )
    footer = f'content:"{title} · page " counter(page) " of " counter(pages);font:9pt sans-serif'
    return (
        '<!doctype html>\n<html lang="en"><head><meta charset="utf-8">'
        f'<meta name="viewport" content="width=device-width"><title>{title}</title>'
        f"<style>{_STYLE}@page{{margin:15mm;@bottom-center{{{footer}}}}}</style></head>\n"
        f"<body><main><h1>{title}</h1>{intro}\n{sections}</main></body></html>\n"
    )
