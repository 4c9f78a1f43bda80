"""Prepare tables for a phone, where `site.css` stacks the cells of each row."""

from bs4 import BeautifulSoup


def label_cells(html: str) -> str:
    """Give each cell its column's heading as `data-label`, and mark the rows of headings."""
    soup = BeautifulSoup(html, "html.parser")
    labels: list[str] = []
    for row in soup.select("tr"):
        cells = row.select("th, td")
        # Markdown has one header row per table, so the benchmarks write later ones in bold.
        if row.th or all(cell.text == (cell.strong.text if cell.strong else "") for cell in cells):
            labels = [cell.text for cell in cells]
            row["class"] = "labels"
            continue
        for cell, label in zip(cells, labels, strict=True):
            if label:
                cell["data-label"] = label
    return str(soup)
