"""Report the learner's progress through the course or through one lesson."""

from typing import TYPE_CHECKING

from kvcore import lessons
from kvcore.cluster.notebook import running_ipython
from kvcore.frames import build_frame
from kvcore.lab import progress_file
from kvcore.lab.checks.exercise_modules import list_exercise_ids
from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Table

if TYPE_CHECKING:
    import pandas as pd

_SYMBOLS = {"passed": "✓", "tried": "…", "open": "○"}


class _ProgressRow(FrozenStruct):
    lesson: str
    exercise: str
    passed: bool
    attempts: int
    hints: int

    @property
    def status(self) -> str:
        return "passed" if self.passed else "tried" if self.attempts else "open"


def progress(lesson: str = "") -> None:
    """Show the status of every exercise in the course, or the details for one lesson.

    Raises:
        LookupError: The lesson has no exercises.

    Example:
        >>> progress()
        >>> progress("02")
    """
    rows = _list_rows(lesson)
    summary = [f"{sum(row.passed for row in rows)} of {len(rows)} exercises passed."]
    summary += [
        f"{name}: {progress_file.score(name)}."
        for name in progress_file.scores()
        if name.startswith(lesson)
    ]
    if lesson:
        _show_report(summary, _tabulate_exercises(rows))
    else:
        _show_report([*summary, *_suggest_next(rows)], _tabulate_lessons(rows))


def progress_frame(lesson: str = "") -> "pd.DataFrame":
    """Return one row per exercise of the course, or of one lesson.

    Returns:
        Columns `lesson`, `exercise` (str), `passed` (bool), `attempts` and `hints` (int, 0 to 3).

    Raises:
        LookupError: The lesson has no exercises.

    Example:
        >>> progress_frame().groupby("lesson").passed.mean()
    """
    return build_frame(_ProgressRow, _list_rows(lesson))


def _list_rows(lesson: str) -> list[_ProgressRow]:
    saved, rows = progress_file.all_exercises(), []
    for name in list_exercise_ids():
        if lesson in ("", name[:2]):
            state = saved.get(name, progress_file.ExerciseProgress())
            rows.append(
                _ProgressRow(name[:2], name, bool(state.passed), state.attempts, state.hint)
            )
    if not rows:
        raise LookupError(f'there is no lesson {lesson!r}; use a number such as "02" or "b1"')
    return rows


def _tabulate_exercises(rows: list[_ProgressRow]) -> Table:
    cells = tuple(
        (row.exercise, f"{_SYMBOLS[row.status]} {row.status}", str(row.attempts), str(row.hints))
        for row in rows
    )
    return Table(("Exercise", "Status", "Attempts", "Hints"), cells)


def _tabulate_lessons(rows: list[_ProgressRow]) -> Table:
    cells = []
    for lesson in dict.fromkeys(row.lesson for row in rows):
        exercises = [row for row in rows if row.lesson == lesson]
        by_status = (
            ", ".join(row.exercise for row in exercises if row.status == status)
            for status in _SYMBOLS
        )
        cells.append((_link_lesson(lesson), *by_status))
    headings = (f"{symbol} {status.title()}" for status, symbol in _SYMBOLS.items())
    return Table(("Lesson", *headings), tuple(cells))


def _suggest_next(rows: list[_ProgressRow]) -> list[str]:
    """Suggest an exercise from the furthest attempt onward, since learners skip lessons."""
    furthest = max((index for index, row in enumerate(rows) if row.attempts), default=0)
    remaining = [row for row in rows[furthest:] + rows[:furthest] if not row.passed]
    return [
        f"Next: exercise {row.exercise} in {_link_lesson(row.lesson)}." for row in remaining[:1]
    ]


def _link_lesson(lesson: str) -> str:
    """Return a Markdown link to the learner's copy of a lesson, or its number if there is none."""
    for path in lessons.lessons(progress_file.NOTEBOOK_FOLDER):
        if lessons.number(path) == lesson and path.suffixes == [".ipynb"]:  # not a backup
            return f"[{path.stem}]({path.name})"
    return f"lesson {lesson}"


def _show_report(summary: list[str], table: Table) -> None:
    text = "\n".join([*summary, table.text()])
    if running_ipython() is None:
        print(text)
        return
    from IPython.display import display

    rows = [table.columns, (":--",) * len(table.columns), *table.rows]
    markdown = "\n".join([*summary, "", *(f"| {' | '.join(row)} |" for row in rows)])
    display({"text/markdown": markdown, "text/plain": text}, raw=True)
