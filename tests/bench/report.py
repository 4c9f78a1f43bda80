"""Present benchmark results as a Markdown table and a figure."""

import json
import re
from itertools import zip_longest
from pathlib import Path

from matplotlib import style
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from tests.bench import workloads

TITLES = {
    "operations": "Operations",
    "watchers": "Unrelated watchers (R1)",
    "keys": "Keys (kvcore R1)",
    "buckets": "Buckets (kvcore R3)",
    "pauses": "Pauses (kvcore R3)",
    "lessons": "Lessons",
    "simulator": "Simulator",
}

Columns = dict[str, dict[str, float | str]]  # by column heading, then by metric
Results = dict[str, Columns]  # by section


def format_value(value: float | str) -> str:
    if isinstance(value, str):
        return value
    return f"{value:,.0f}" if value >= 9.95 else f"{value:#.2g}"


def format_table(results: Results) -> str:
    """Return one aligned Markdown table, with a heading row for each section."""
    rows = []
    for section, columns in results.items():
        rows.append([f"**{heading}**" for heading in (TITLES[section], *columns)])
        for metric in next(iter(columns.values())):
            values = [column.get(metric, "") for column in columns.values()]
            rows.append([metric, *map(format_value, values)])
    widths = [max(map(len, cells)) for cells in zip_longest(*rows, fillvalue="")]
    rows.insert(1, ["-" * width for width in widths])
    lines = (
        " | ".join(cell.ljust(width) for cell, width in zip_longest(row, widths, fillvalue=""))
        for row in rows
    )
    return "\n".join(f"| {line} |" for line in lines)


def plot_comparison(panels: list[Axes], columns: Columns) -> None:
    metrics = (workloads.PUT_THROUGHPUT, workloads.GET_THROUGHPUT, workloads.WATCH_LATENCY)
    colors = ["C0" if heading.startswith("kvcore") else "C4" for heading in columns]
    for axes, metric in zip(panels, metrics, strict=True):
        bars = axes.barh(
            list(columns), [column[metric] for column in columns.values()], color=colors
        )
        axes.bar_label(bars, fmt=format_value, padding=3)
        axes.set(title=metric, xticks=[], xmargin=0.3)
        axes.invert_yaxis()
        axes.grid(visible=False)


def plot_scaling(panels: list[Axes], columns: Columns, xlabel: str) -> None:
    sizes = [int(heading.replace(",", "")) for heading in columns]
    lines_by_title = {
        "Latency (ms)": [workloads.PUT_LATENCY, workloads.GET_LATENCY],
        workloads.MEMORY: [workloads.MEMORY],
        workloads.RESTART_TIME: [workloads.RESTART_TIME],
    }
    for axes, (title, metrics) in zip(panels, lines_by_title.items(), strict=True):
        for metric in metrics:
            axes.plot(sizes, [column[metric] for column in columns.values()], marker="o")
        # On linear axes, linear growth is a straight line.
        axes.set(title=title, xlabel=xlabel, ylim=(0, 1.5 * axes.dataLim.ymax))
        axes.locator_params(axis="x", nbins=3, integer=True)
        axes.xaxis.set_major_formatter("{x:,.0f}")
    panels[0].legend(["put", "get"], ncols=2, loc="upper left", borderaxespad=0, frameon=False)


def save_figure(results: Results, path: Path) -> None:
    """Plot one row of panels per server section. The other sections appear only in the table."""
    sections = [section for section in results if section in ("operations", "keys", "buckets")]
    if not sections:
        return
    with style.context("kvcore.viz.course"):
        figure = Figure(figsize=(10, 1.7 * len(sections)))
        rows = figure.subplots(len(sections), 3, squeeze=False)
        for section, panels in zip(sections, rows, strict=True):
            if section == "operations":
                plot_comparison(panels, results[section])
            else:
                plot_scaling(panels, results[section], TITLES[section])
        path.parent.mkdir(parents=True, exist_ok=True)
        figure.savefig(path, dpi=130)
    print(f"Saved {path}")


def update_page(results: Results, docs: Path) -> None:
    """Replace these sections in the page's table and figure, and keep the other sections."""
    data_file, page = docs / "benchmarks.json", docs / "benchmarks.md"
    merged = json.loads(data_file.read_text()) | results
    data_file.write_text(json.dumps(merged, indent=1) + "\n")
    text = re.sub(r"(?m)(^\|.*\n)+", format_table(merged) + "\n", page.read_text("utf-8"), count=1)
    page.write_text(text, "utf-8")
    save_figure(merged, docs / "images" / "benchmarks.png")
