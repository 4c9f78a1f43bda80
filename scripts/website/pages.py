"""Render the static pages: the home page, the notebooks with their outputs, and the examples.

Each player on a lesson page replays a run recorded at build time.
"""

import os
import re
from pathlib import Path
from typing import Any

import jinja2
import nbformat
from nbconvert import HTMLExporter
from nbconvert.filters import Highlight2HTML, markdown2html

from kvcore import lessons as course
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.players import player
from kvcore.lab.recorded_results import is_recorded
from kvcore.sim.simulation import Simulation
from kvcore.viz.palette import stylesheet
from scripts.outputs import execute
from scripts.website.split import split

_TEMPLATES = jinja2.Environment(
    loader=jinja2.FileSystemLoader(Path(__file__).with_name("templates")), autoescape=True
)
# Each lesson has its own workspace. With a shared one, JupyterLite would reopen every previously
# visited lesson and start a kernel for each.
_RUN = "live/lab/index.html?path=work/{0}&workspace={1}"
_TEMPLATES.globals["run"] = lambda lesson: _RUN.format(course.locate(lesson), lesson.stem)
_ROW = re.compile(r"(?P<name>\w+)\.ipynb\) \| (?P<topics>.+) \| \d+ \|")
# The pages are all in one folder.
_LINK = re.compile(r'href="(?:\.\./)?(?:extras/|examples/)?(\w+)\.(?:ipynb|py)\b')
_SAVE = "[*Out.values()][-1].save({path!r}, {title!r})"
_SAVE_LAST = "from kvcore.lab import player; player(cluster).save({path!r}, {title!r})"


def build(folder: Path, prefetch: list[str], played: list[str] | None = None) -> None:
    """Write all pages to `folder`, recording players for the `played` lessons (default: all).

    The home page prefetches the files in `prefetch`.
    """
    lessons = course.notebooks()
    (folder / "lessons/players").mkdir(parents=True, exist_ok=True)
    (folder / "site.css").write_text(
        stylesheet() + (Path(__file__).with_name("templates") / "site.css").read_text("utf-8"),
        "utf-8",
    )
    _write_home_page(folder, course.lessons(), prefetch)
    for name in (course.GLOSSARY, course.CONCLUSION):
        _write_text_page(folder, course.COURSE / name)
    for example in course.list_examples():
        _write_example(folder, example)
    for lesson in lessons:
        is_played = played is None or course.number(lesson) in played
        players = record_players(lesson, folder / "lessons/players") if is_played else {}
        _write_lesson(folder, lesson, players)


def title(lesson: Path) -> str:
    """Return a lesson's heading."""
    return str(nbformat.read(lesson, as_version=4).cells[0].source.splitlines()[0].lstrip("# "))


def record_players(lesson: Path, folder: Path) -> dict[str, str]:
    """Run a lesson, save its players, and return their file names by cell ID.

    A lesson without a player cell gets a player for its last `cluster`, if any, under the ID "".
    """
    notebook = nbformat.read(lesson, as_version=4)
    players, cells = {}, []
    for cell in notebook.cells:
        if is_recorded(cell):
            continue
        cells.append(cell)
        if cell.cell_type == "code" and re.search(r"^player\(", cell.source, re.MULTILINE):
            players[cell.id] = f"{course.number(lesson)}-{len(players) + 1}.html"
            cells.append(_build_save_cell(_SAVE, folder / players[cell.id]))
    if not players and any(re.search(r"^cluster\b", cell.source, re.MULTILINE) for cell in cells):
        players[""] = f"{course.number(lesson)}.html"
        cells.append(_build_save_cell(_SAVE_LAST, folder / players[""]))
    notebook.cells = cells
    execute(notebook, lesson.parent)
    return players


def _build_save_cell(code: str, path: Path) -> Any:
    return nbformat.v4.new_code_cell(code.format(path=str(path), title="What happened here"))


def _write_lesson(folder: Path, lesson: Path, players: dict[str, str]) -> None:
    exporter = HTMLExporter(template_name="basic", exclude_input_prompt=True)
    exporter.exclude_output_prompt = exporter.exclude_anchor_links = True
    notebook = nbformat.read(lesson, as_version=4)
    cells = []
    for cell in notebook.cells:
        if cell.id in players:
            cell.outputs = []
        single_cell = nbformat.v4.new_notebook(cells=[cell], metadata=notebook.metadata)
        body = _link_to_pages(exporter.from_notebook_node(single_cell)[0])
        cells.append({"body": body, "player": players.get(cell.id)})
    _write(
        folder / "lessons" / f"{lesson.stem}.html",
        "lesson.html",
        title=title(lesson),
        lesson=lesson,
        cells=cells,
        last_player=players.get(""),
    )


def _write_home_page(folder: Path, lessons: list[Path], prefetch: list[str]) -> None:
    """Write the home page, with the animation and the start page's table of lessons."""
    start_page = _read_text(course.COURSE / course.START_PAGE)
    topics = {row["name"]: markdown2html(row["topics"]) for row in _ROW.finditer(start_page)}
    with Simulation(3, seed=7) as simulation:
        simulation.run(split(simulation))
        player(SimulatedCluster(simulation)).save(folder / "split.html", "A network splits")
    rows = [
        {
            "path": lesson,
            "part": course.find_part(course.number(lesson)),
            "number": course.number(lesson),
            "title": title(lesson),
            "topics": topics.get(lesson.stem, ""),
        }
        for lesson in lessons
    ]
    source = os.environ.get("GITHUB_REPOSITORY")  # of the workflow that builds the site
    values = {"lessons": rows, "prefetch": prefetch, "source": source}
    _write(folder / "index.html", "index.html", **values)


def _write_text_page(folder: Path, notebook: Path) -> None:
    body = _link_to_pages(markdown2html(_read_text(notebook)))
    _write(folder / f"lessons/{notebook.stem}.html", "page.html", title=title(notebook), body=body)


def _write_example(folder: Path, example: Path) -> None:
    """Show a Python file as a page, because a browser may only offer to download the file."""
    code = Highlight2HTML(pygments_lexer="python")(example.read_text("utf-8"))
    _write(folder / f"lessons/{example.stem}.html", "example.html", title=example.name, body=code)


def _read_text(notebook: Path) -> str:
    return "\n\n".join(cell.source for cell in nbformat.read(notebook, as_version=4).cells)


def _link_to_pages(html: str) -> str:
    return _LINK.sub(r'href="\1.html', html).replace('href="index.html', 'href="../index.html')


def _write(path: Path, template: str, **values: object) -> None:
    path.write_text(_TEMPLATES.get_template(template).render(values), "utf-8")
