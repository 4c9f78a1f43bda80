"""A learner moves between the start page, the lessons and the glossary in JupyterLab."""

import re

import pytest

from kvcore.lessons import CONCLUSION, GLOSSARY, START_PAGE
from tests.browser.menus import find_wrong_menu_items
from tests.support.wait import PAGE_S

pytestmark = [pytest.mark.browser, pytest.mark.xdist_group("browser")]


def follow_link(lab, name, path):
    lab.page.get_by_role("link", name=name).first.press("Enter")
    lab.page.wait_for_function(
        "path => window.jupyterapp.shell.currentWidget.context?.path === path", arg=path
    )


def test_links_lead_from_start_page_to_lessons_glossary_and_recipes(lab, screenshots):
    from playwright.sync_api import expect

    lab.open(START_PAGE)
    animation = lab.page.get_by_alt_text("Animation of three servers")
    expect(animation).to_have_js_property("naturalWidth", 936, timeout=1000 * PAGE_S)
    lab.page.screenshot(path=screenshots / "start-page.png")
    assert find_wrong_menu_items(lab) == []
    lab.run("from kvcore.lab import progress_file\nprogress_file.add_attempt('05a', passed=True)")
    lab.run_again("from kvcore.lab import progress\n")
    row = lab.page.get_by_role("row", name="Part I:")
    expect(row.get_by_role("cell").nth(1)).to_contain_text("1 of", timeout=1000 * PAGE_S)
    row.scroll_into_view_if_needed()
    lab.page.screenshot(path=screenshots / "start-page-progress.png")

    opened = ["05_log_replication_and_commit.ipynb", "06_partitions.ipynb"]
    follow_link(lab, "05_log_replication_and_commit", opened[0])
    follow_link(lab, "Next: ", opened[1])
    follow_link(lab, re.compile("^partition$"), GLOSSARY)
    entry = lab.page.get_by_role("heading", name=re.compile("^partition"))
    expect(entry).to_be_in_viewport(timeout=1000 * PAGE_S)
    lab.page.screenshot(path=screenshots / "glossary.png")

    lab.open(START_PAGE)
    follow_link(lab, "conclusion", CONCLUSION)
    follow_link(lab, "recipes.py", "examples/recipes.py")
    lab.js("lesson.dispose();")

    for name in [CONCLUSION, GLOSSARY, *opened, START_PAGE]:
        lab.open(name)
        lab.close()
