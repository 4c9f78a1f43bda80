"""Map the repository's files to the site's pages, and rewrite the links between them."""

import re
from pathlib import Path
from urllib.parse import unquote, urlsplit

import jinja2
from bs4 import BeautifulSoup

from kvcore import lessons as course

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
TEMPLATES = Path(__file__).with_name("templates")
IMAGES = (".gif", ".jpg", ".png", ".svg")

# Each lesson has its own workspace. With a shared one, JupyterLite would reopen every previously
# visited lesson and start a kernel for each.
_RUN = "live/lab/index.html?path=work/{0}&workspace={1}"
_GUIDE_NAME = re.compile(r"<code>(docs/[\w/-]+)\.md</code>(?!</a>)")


class Site:
    """A site under construction. `linked_files` collects the targets of its pages' links."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.linked_files: set[Path] = set()
        loader = jinja2.FileSystemLoader(TEMPLATES)
        self._templates = jinja2.Environment(loader=loader, autoescape=True)
        self._templates.globals["run"] = lambda path: _RUN.format(course.locate(path), path.stem)

    def prepare_path(self, file: Path) -> Path:
        """Return the path of a file's page, and create its folder."""
        path = self.folder / locate_page(file)
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def write_page(self, file: Path, template: str, **values: object) -> None:
        """Render a template as the page of a file."""
        html = self._templates.get_template(template).render(values, root=_locate_root(file))
        self.prepare_path(file).write_text(html, "utf-8")

    def resolve_links(self, html: str, file: Path) -> str:
        """Point the relative links and images in a file's rendered text at the site's pages."""
        root = _locate_root(file)
        soup = BeautifulSoup(html, "html.parser")
        for tag in soup.select("a[href], img[src]"):
            attribute = "href" if tag.name == "a" else "src"
            url = urlsplit(str(tag[attribute]))
            if url.scheme or url.netloc or not url.path:
                continue
            target = (file.parent / unquote(url.path)).resolve()
            if not (target.is_file() and target.is_relative_to(ROOT)):
                raise SystemExit(f"{file} links to {url.path}, which is not a file in the project.")
            if target.is_relative_to(course.COURSE / "kvcourse"):  # its page would show solutions
                tag.unwrap()
                continue
            self.linked_files.add(target)
            tag[attribute] = url._replace(path=root + locate_page(target)).geturl()
        return link_guides(str(soup), root)


def locate_page(file: Path) -> str:
    """Return the address of a file's page, relative to the site's root."""
    if file == course.COURSE / course.START_PAGE:
        return "index.html"
    if file.suffix == ".ipynb" or file in course.list_examples():
        return f"lessons/{file.stem}.html"
    # Static hosts skip hidden folders, such as .github.
    path = file.relative_to(ROOT).as_posix().lstrip(".")
    path = path if file.is_relative_to(DOCS) else f"source/{path}"
    return path if file.suffix in IMAGES else f"{path.removesuffix('.md')}.html"


def link_guides(html: str, root: str) -> str:
    """Turn the names of guides, such as `docs/testing.md`, into links."""

    def link(name: re.Match[str]) -> str:
        is_guide = (ROOT / f"{name[1]}.md").exists()
        return f'<a href="{root}{name[1]}.html">{name[0]}</a>' if is_guide else name[0]

    return _GUIDE_NAME.sub(link, html)


def _locate_root(file: Path) -> str:
    return "../" * locate_page(file).count("/")
