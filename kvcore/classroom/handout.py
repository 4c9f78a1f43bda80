"""Build the folder that students receive."""

from collections.abc import Sequence
from pathlib import Path

from kvcore.lessons import copy_lessons, number

_WORKFLOW_TEMPLATE = Path(__file__).with_name("workflow.yml")
_IGNORED_FILES = (".ipynb_checkpoints/", ".progress.json", "__pycache__/", "grades*.csv")


def build_handout(folder: Path, graded_lessons: Sequence[Path]) -> None:
    """Write all lessons without outputs, and a GitHub workflow that grades `graded_lessons`.

    Raises:
        FileExistsError: The folder is not empty, so it could contain answers or outputs.
        OSError: The folder is not writable.
    """
    if folder.exists() and any(folder.iterdir()):
        raise FileExistsError(f"{folder} is not empty. Remove it or choose another folder.")
    copy_lessons(folder)
    options = " ".join(f"--lesson={number(lesson)}" for lesson in graded_lessons)
    workflow = folder / ".github/workflows/classroom.yml"
    workflow.parent.mkdir(parents=True)
    template = _WORKFLOW_TEMPLATE.read_text("utf-8")
    workflow.write_text(template.replace("LESSON_OPTIONS", options), "utf-8")
    (folder / ".gitignore").write_text("\n".join(_IGNORED_FILES) + "\n", "utf-8")
