"""The start page, the links between lessons, and the glossary."""

import re

import kvcore.lab
from kvcore.lessons import (
    CONCLUSION,
    COURSE,
    GLOSSARY,
    PARTS,
    START_PAGE,
    find_lesson,
    lessons,
    locate,
)
from tests.support.lesson_files import NOTEBOOKS, cells, each_notebook, minutes, read


def read_prose(path):
    if path.suffix != ".ipynb":
        return path.read_text()
    return "\n".join(cell.source for cell in cells(path, "markdown"))


def list_links(text):
    return re.findall(r"\]\((?!https?:|attachment:)([^)]+)\)", text)


def test_start_page_lists_every_part_and_lesson_with_its_duration():
    course_map = read_prose(COURSE / START_PAGE).partition("## Course map")[2]
    listed = re.findall(r"\]\(([\w/]+\.ipynb)\) \|.*\| (\d+) \|", course_map)
    stated = [(locate(path), str(minutes(path))) for path in lessons()]
    assert listed == stated, "In course/index.ipynb, list each lesson and its minutes, in order."
    assert re.findall(r"### (Part .+|Extras)", course_map) == list(PARTS.values())


def test_duration_of_part_one_is_the_sum_of_its_lessons():
    half_hours = round(sum(minutes(path) for path in lessons() if path.name < "08") / 30)
    duration = f"about {half_hours / 2:g} hours"
    for path in (COURSE / START_PAGE, COURSE.parent / "README.md"):
        assert duration in read_prose(path), f"In {path}, say that Part I takes {duration}."


@each_notebook
def test_notebook_links_to_its_neighbors_at_both_ends(path):
    names = [each.name for each in NOTEBOOKS if each.parent == COURSE]
    if path.name in names:
        index = names.index(path.name)
        expected = [*names[:index][-1:], START_PAGE, GLOSSARY, *names[index + 1 :][:1]]
    else:
        expected = [f"../{START_PAGE}", f"../{GLOSSARY}"]
    first, *_, last = read(path).cells
    advice = f"In course/{locate(path)}, link the first and last cells to {', '.join(expected)}."
    assert list_links(first.source)[: len(expected)] == expected, advice
    assert list_links(last.source) == expected, advice


def is_broken(link, path):
    name, _, fragment = link.partition("#")
    target = path.parent / name if name else path
    if fragment and target.exists():
        headings = re.findall(r"^#+ (.+)", read_prose(target), re.MULTILINE)
        return fragment not in [each.replace(" ", "-") for each in headings]
    return not target.exists()


def test_links_lead_to_existing_files_and_headings():
    problems = {
        f"In course/{locate(path)}, fix or delete the links to {link}."
        for path in [*NOTEBOOKS, COURSE / START_PAGE, COURSE / GLOSSARY, COURSE / CONCLUSION]
        for link in list_links(read_prose(path))
        if is_broken(link, path)
    }
    assert not problems, "\n".join(sorted(problems))


def test_glossary_is_alphabetical_and_each_term_is_linked():
    terms = re.findall(r"^## (.+)", read_prose(COURSE / GLOSSARY), re.MULTILINE)
    assert sorted(set(terms), key=str.lower) == terms, "Sort the terms in course/glossary.ipynb."
    prose = "".join(map(read_prose, lessons()))
    unused = [term for term in terms if f"{GLOSSARY}#{term.replace(' ', '-')})" not in prose]
    assert not unused, f"Delete {unused} from course/glossary.ipynb, or link them from a lesson."


def test_playground_reference_lists_the_whole_notebook_api():
    reference = read_prose(find_lesson("playground")).partition("## API reference")[2]
    missing = [name for name in kvcore.lab.__all__ if not re.search(rf"[` ]{name}[(.]", reference)]
    assert missing == []
