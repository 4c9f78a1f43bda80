"""Render the guides in `docs/`, and every other file of the repository that a page links to."""

import re
import shutil
from collections import Counter
from html import escape
from pathlib import Path

from bs4 import BeautifulSoup
from markdown_it import MarkdownIt
from pygments import highlight
from pygments.formatters import HtmlFormatter
from pygments.lexers import TextLexer, find_lexer_class_for_filename

from kvcore import lessons as course
from scripts.website.links import DOCS, IMAGES, ROOT, Site
from scripts.website.tables import label_cells

# The guides are written for GitHub. nbconvert's dialect would take `$KV.a` for a formula.
_MARKDOWN = MarkdownIt("commonmark").enable(["table", "strikethrough"])
_MIN_LISTED_SECTIONS = 3


def build(site: Site) -> None:
    """Write the pages. Each may link to more files, which then get a page too."""
    _write_list_of_guides(site)
    site.linked_files.update(DOCS.rglob("*.md"))
    written: set[Path] = set()
    while pending := site.linked_files - written:
        for file in sorted(pending):
            if file.suffix == ".md":
                _write_guide(site, file)
            elif file.suffix in IMAGES:
                shutil.copy(file, site.prepare_path(file))
            elif file.suffix != ".ipynb":  # `pages` renders the notebooks
                _write_source(site, file)
        written |= pending


def _write_list_of_guides(site: Site) -> None:
    """Give the README's table of guides a page of its own, `docs/index.html`."""
    readme = (ROOT / "README.md").read_text("utf-8")
    soup = _render(readme.partition("\n## Documentation\n")[2].replace("](", "](../"))
    page = DOCS / "index.md"
    body = site.resolve_links(f"<h1>Guides</h1>{soup.table}", page)
    site.write_page(page, "page.html", title="Guides", body=body)


def _write_guide(site: Site, file: Path) -> None:
    soup = _render(file.read_text("utf-8"))
    _add_list_of_sections(soup)
    title = soup.h1.text if soup.h1 else file.name
    site.write_page(file, "page.html", title=title, body=site.resolve_links(str(soup), file))


def _render(markdown: str) -> BeautifulSoup:
    soup = BeautifulSoup(label_cells(_MARKDOWN.render(markdown)), "html.parser")
    _add_heading_ids(soup)
    for block in soup.select("pre:has(> code)"):
        name = "code.py" if block.select_one(".language-python") else "code.txt"
        block.replace_with(BeautifulSoup(_highlight(block.text, name), "html.parser"))
    return soup


def _add_heading_ids(soup: BeautifulSoup) -> None:
    """Give each heading the ID that it has on GitHub."""
    seen: Counter[str] = Counter()
    for heading in soup.select("h1, h2, h3, h4, h5, h6"):
        slug = re.sub(r"[^\w -]", "", heading.text.lower()).replace(" ", "-")
        heading["id"] = f"{slug}-{seen[slug]}" if seen[slug] else slug
        seen[slug] += 1


def _add_list_of_sections(soup: BeautifulSoup) -> None:
    headings = soup.select("h2, h3")
    if not soup.h1 or len(headings) < _MIN_LISTED_SECTIONS:
        return

    items = "".join(
        f'<li class="{each.name}"><a href="#{each["id"]}">{escape(each.text)}</a></li>'
        for each in headings
    )
    nav = f'<nav class="sections" aria-label="Sections"><ul>{items}</ul></nav>'
    soup.h1.insert_after(BeautifulSoup(nav, "html.parser"))


def _write_source(site: Site, file: Path) -> None:
    """Show a file as a page, because a browser may only offer to download the file."""
    is_example = file in course.list_examples()
    site.write_page(
        file,
        "source.html",
        title=file.name if is_example else file.relative_to(ROOT).as_posix(),
        download=is_example and f"live/files/work/{course.EXAMPLES}/{file.name}",
        body=_highlight(file.read_text("utf-8"), file.name),
    )


def _highlight(code: str, file_name: str) -> str:
    lexer = find_lexer_class_for_filename(file_name) or TextLexer
    return str(highlight(code, lexer(), HtmlFormatter()))
