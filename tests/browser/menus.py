"""Compare the menu items that our messages, lessons and guides name with the real menus."""

import re

from tests.support.require import ROOT

_SOURCES = ("*.md", "docs/**/*.md", "course/**/*.ipynb", "course/**/*.md", "course/**/*.py")
_SOURCES += ("kvcore/**/*.py", "scripts/website/**/*.md", "scripts/website/templates/*.*")
_MENUS = ("File", "Edit", "View", "Run", "Kernel", "Settings")
_MENTION = re.compile(rf"\b({'|'.join(_MENUS)}) > (?=(.{{,50}}))")
_LINE_BREAK = re.compile(r'"\n\s*f?"|(\n)\s*')  # within a string literal, or in prose


def find_wrong_menu_items(lab):
    """Return each mention, such as "File > Save All", that an open notebook's menus lack."""
    texts = (path.read_text("utf-8") for pattern in _SOURCES for path in ROOT.glob(pattern))
    joined = _LINE_BREAK.sub(lambda match: " " if match[1] else "", "\n".join(texts))
    mentions = _MENTION.findall(joined.replace("{kind}", "Notebook"))
    assert mentions
    labels = {menu: _read_labels(lab.page, menu) for menu in dict(mentions)}
    return [f"{menu} > {text}" for menu, text in mentions if not text.startswith(labels[menu])]


def _read_labels(page, menu):
    title = page.get_by_role("menuitem", name=menu, exact=True)
    title.click()
    items = page.locator(".lm-Menu .lm-Menu-itemLabel")
    items.first.wait_for()
    labels = tuple(label.removesuffix("…") for label in items.all_inner_texts() if label)
    title.click()
    return labels
