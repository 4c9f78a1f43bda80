"""Render the guides in `docs/`, and every other file of the repository that a page links to."""

import re
import shutil
from collections import Counter
from pathlib import Path

from bs4 import BeautifulSoup
from markdown_it import MarkdownIt
from pygments import highlight
from pygments.formatters import HtmlFormatter
from pygments.lexers import TextLexer, find_lexer_class_for_filename

from kvcore import lessons as course
from scripts.website.links import DOCS, IMAGES, ROOT, Site

# The guides are written for GitHub. nbconvert's dialect would take `$KV.a` for a formula.
_MARKDOWN = MarkdownIt("commonmark").enable(["table", "strikethrough"])
_DESCRIPTION = re.compile(r"accDescr: (.+)")


def build(site: Site) -> None:
    """Write the pages. Each may link to more files, which then get a page too."""
    site.linked_files.update(DOCS.rglob("*.md"))
    written: set[Path] = set()
    while pending := site.linked_files - written:
        for file in sorted(pending):
            if file.suffix == ".md":
                _write_guide(site, file)
            elif file.suffix in IMAGES:
                shutil.copy(file, site.prepare_path(file))
            elif file.is_file() and file.suffix != ".ipynb":  # `pages` renders the notebooks
                _write_source(site, file)
        written |= pending


def _write_guide(site: Site, file: Path) -> None:
    soup = BeautifulSoup(_MARKDOWN.render(file.read_text("utf-8")), "html.parser")
    _add_heading_ids(soup)
    _format_code_blocks(soup)
    title = soup.h1.text if soup.h1 else file.name
    site.write_page(file, "page.html", title=title, body=site.resolve_links(str(soup), file))


def _add_heading_ids(soup: BeautifulSoup) -> None:
    """Give each heading the ID that it has on GitHub."""
    seen: Counter[str] = Counter()
    for heading in soup.select("h1, h2, h3, h4, h5, h6"):
        slug = re.sub(r"[^\w -]", "", heading.text.lower()).replace(" ", "-")
        heading["id"] = f"{slug}-{seen[slug]}" if seen[slug] else slug
        seen[slug] += 1


def _format_code_blocks(soup: BeautifulSoup) -> None:
    for block in soup.select("pre:has(> code)"):
        if block.select_one(".language-mermaid"):  # drawing it would need a script from a CDN
            block.wrap(folded := soup.new_tag("details"))
            block.insert_before(soup.new_tag("summary", string="The diagram's Mermaid source"))
            folded.insert_before(soup.new_tag("p", string=_DESCRIPTION.findall(block.text)[0]))
        name = "code.py" if block.select_one(".language-python") else "code.txt"
        block.replace_with(BeautifulSoup(_highlight(block.text, name), "html.parser"))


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
