"""The start page, the links between lessons, and the glossary."""

import re

from kvcore.lessons import COURSE, GLOSSARY, START_PAGE, lessons
from tests.lessons.test_structure import NOTEBOOKS, cells, each_notebook, read

TERMS = re.findall(r"^## (.+)", (COURSE / GLOSSARY).read_text(), re.MULTILINE)


def read_prose(path):
    if path.suffix != ".ipynb":
        return path.read_text()
    return "\n".join(cell.source for cell in cells(path, "markdown"))


def list_links(text):
    return re.findall(r"\]\((?!https?:)([^)]+)\)", text)


def test_start_page_lists_every_lesson_with_its_duration():
    course_map = read_prose(COURSE / START_PAGE).partition("## Course map")[2]
    listed = re.findall(r"\]\((\w+\.ipynb)\) \|.*\| (\d+) \|", course_map)
    stated = [(path.name, re.search(r"Time: (\d+)", read_prose(path))[1]) for path in lessons()]
    assert listed == stated


@each_notebook
def test_notebook_links_to_its_neighbors_at_both_ends(path):
    names = [each.name for each in NOTEBOOKS]
    index = names.index(path.name)
    expected = [*names[:index][-1:], START_PAGE, GLOSSARY, *names[index + 1 :][:1]]
    first, *_, last = read(path).cells
    assert list_links(first.source)[: len(expected)] == expected
    assert list_links(last.source) == expected


def test_links_lead_to_existing_files_and_headings():
    for path in [*NOTEBOOKS, COURSE / START_PAGE, COURSE / GLOSSARY]:
        for link in list_links(read_prose(path)):
            name, _, fragment = link.partition("#")
            target = COURSE / name if name else path
            assert target.exists(), (path.name, link)
            if fragment:
                headings = re.findall(r"^#+ (.+)", read_prose(target), re.MULTILINE)
                assert fragment in [each.replace(" ", "-") for each in headings], (path.name, link)


def test_glossary_is_alphabetical_and_each_term_is_linked():
    assert sorted(set(TERMS), key=str.lower) == TERMS
    links = {link for path in lessons() for link in list_links(read_prose(path))}
    assert [term for term in TERMS if f"{GLOSSARY}#{term.replace(' ', '-')}" not in links] == []
