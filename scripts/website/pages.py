"""Render the static pages: the home page, and the notebooks with their outputs.

Each player on a lesson page replays a run recorded at build time.
"""

import os
import re
from pathlib import Path
from typing import Any

import nbformat
from nbconvert import HTMLExporter
from nbconvert.filters import markdown2html

from kvcore import lessons as course
from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.players import player
from kvcore.lab.recorded_results import is_recorded
from kvcore.sim.simulation import Simulation
from kvcore.viz.palette import stylesheet
from scripts.outputs import execute
from scripts.website.links import TEMPLATES, Site
from scripts.website.split import split
from scripts.website.tables import label_cells

_ROW = re.compile(r"(?P<name>\w+)\.ipynb\) \| (?P<topics>.+) \| \d+ \|")
_SAVE = "[*Out.values()][-1].save({path!r}, {title!r})"
_SAVE_LAST = "from kvcore.lab import player; player(cluster).save({path!r}, {title!r})"


def build(site: Site, prefetch: list[str], played: list[str] | None = None) -> None:
    """Write these pages, recording players for the `played` lessons (default: all).

    The home page prefetches the files in `prefetch`.
    """
    players_folder = site.folder / "lessons/players"
    players_folder.mkdir(parents=True, exist_ok=True)
    styles = [(TEMPLATES / name).read_text("utf-8") for name in ("site.css", "diagrams.css")]
    (site.folder / "site.css").write_text(stylesheet() + "".join(styles), "utf-8")
    _write_home_page(site, course.lessons(), prefetch)
    for name in (course.GLOSSARY, course.CONCLUSION):
        _write_text_page(site, course.COURSE / name)
    for lesson in course.notebooks():
        is_played = played is None or course.number(lesson) in played
        _write_lesson(site, lesson, record_players(lesson, players_folder) if is_played else {})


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


def _write_lesson(site: Site, lesson: Path, players: dict[str, str]) -> None:
    exporter = HTMLExporter(template_name="basic", exclude_input_prompt=True)
    exporter.exclude_output_prompt = True
    notebook = nbformat.read(lesson, as_version=4)
    cells = []
    for cell in notebook.cells:
        if cell.id in players:
            cell.outputs = []
        single_cell = nbformat.v4.new_notebook(cells=[cell], metadata=notebook.metadata)
        body = exporter.from_notebook_node(single_cell)[0]
        if cell.cell_type == "markdown":
            body = site.resolve_links(body, lesson)
        cells.append({"body": body, "player": players.get(cell.id)})
    site.write_page(
        lesson,
        "lesson.html",
        title=title(lesson),
        lesson=lesson,
        cells=cells,
        last_player=players.get(""),
    )


def _write_home_page(site: Site, lessons: list[Path], prefetch: list[str]) -> None:
    """Write the home page, with the animation and the start page's table of lessons."""
    start_page = _read_text(course.COURSE / course.START_PAGE)
    topics = {row["name"]: markdown2html(row["topics"]) for row in _ROW.finditer(start_page)}
    with Simulation(3, seed=7) as simulation:
        simulation.run(split(simulation))
        player(SimulatedCluster(simulation)).save(site.folder / "split.html", "A network splits")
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
    repository = os.environ.get("GITHUB_REPOSITORY")  # of the workflow that builds the site
    values = {"lessons": rows, "prefetch": prefetch, "repository": repository}
    site.write_page(course.COURSE / course.START_PAGE, "index.html", **values)


def _write_text_page(site: Site, notebook: Path) -> None:
    body = site.resolve_links(label_cells(markdown2html(_read_text(notebook))), notebook)
    site.write_page(notebook, "page.html", title=title(notebook), body=body)


def _read_text(notebook: Path) -> str:
    return "\n\n".join(cell.source for cell in nbformat.read(notebook, as_version=4).cells)
