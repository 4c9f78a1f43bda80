"""`kvcore handout` publishes an instructor's course, and nothing else."""

import json
import shutil
import sys
from fnmatch import fnmatch

import nbformat
import pytest
import yaml
from nbformat.v4 import new_code_cell, new_markdown_cell, new_notebook, new_output

from kvcore.classroom.handout import HandoutError, build_handout
from kvcore.cli.app import app
from kvcore.lab.checks.answers import right_answers
from kvcore.lesson_copies import HANDOUT_MARKER, LICENSES, WORKFLOW
from kvcore.lessons import find_lesson, lessons, locate

FIRST, ADDED = find_lesson("00").name, "19_sharding.ipynb"
SOLUTION = right_answers("00a")[0].source
KEY = f"The key:\n\n```python\n{SOLUTION}```\n"


def make_notebook(source, *tags):
    outputs = [new_output("stream", text="SECRET")]
    cell = new_code_cell(source, id="a", outputs=outputs, metadata={"tags": list(tags)})
    return nbformat.writes(new_notebook(cells=[cell], metadata={"widgets": {"state": "SECRET"}}))


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, "utf-8")


def read(folder):
    paths = [path for path in folder.rglob("*") if path.is_file()]
    return {path.relative_to(folder).as_posix(): path.read_text("utf-8") for path in paths}


@pytest.fixture
def course(tmp_path):
    private = ["grades.csv", "kvcourse/solution.py", "images/.env", "notes/exam.md"]
    files = dict.fromkeys([FIRST, ADDED, "homework.ipynb"], make_notebook("# Due on Friday"))
    files |= {"images/ring.svg": "<svg/>", "handout.txt": "# ours\nhome*.ipynb\n\nimages\n"}
    write(tmp_path / "course", files | dict.fromkeys(private, "SECRET"))
    return tmp_path / "course"


@pytest.fixture
def handout(course, tmp_path):
    build_handout(tmp_path / "handout", [course / FIRST], course)
    return tmp_path / "handout"


def test_has_no_outputs_and_grades_the_chosen_lessons(tmp_path):
    assert app(["handout", str(tmp_path), "--lesson=3", "--lesson=b1"]) == 0
    for lesson in lessons():
        cells = json.loads((tmp_path / locate(lesson)).read_bytes())["cells"]
        assert not any(cell.get("outputs") for cell in cells)
    workflow = yaml.safe_load((tmp_path / WORKFLOW).read_text())
    commands = "".join(step.get("run", "") for step in workflow["jobs"]["grade"]["steps"])
    assert "--lesson=03 --lesson=b1\n" in commands
    assert "pip install -c .github/constraints.txt" in commands


def test_has_lessons_and_listed_files_and_names_the_rest(course, handout):
    files = read(handout)
    visible = {name for name in files if not name.startswith(".")}
    assert visible == {FIRST, ADDED, "homework.ipynb", "images/ring.svg", LICENSES}
    assert 0 < files[LICENSES].index("CC BY 4.0") < files[LICENSES].index("TERMS AND CONDITIONS")
    assert "SECRET" not in str(files)
    messages = build_handout(handout, [], course)
    assert messages[0] == "Left out: grades.csv, handout.txt, kvcourse/, notes/"
    assert read(handout) == files


@pytest.mark.parametrize("is_from_0_2_0", [False, True])
def test_lab_never_reverts_it(handout, capsys, is_from_0_2_0):
    if is_from_0_2_0:
        (handout / HANDOUT_MARKER).unlink()
    before = read(handout)
    assert app(["lab", str(handout), "--copy-only"]) == 0
    assert app(["lab", str(handout), "--fresh", "00"]) == 1
    assert "its own version" in capsys.readouterr().err
    assert read(handout) == before


def test_fresh_restores_a_lesson_that_the_instructor_did_not_change(course, handout):
    shutil.copy(find_lesson("00"), course)
    build_handout(handout, [], course)
    before = read(handout)
    (handout / FIRST).unlink()
    assert app(["lab", str(handout), "--fresh", "00"]) == 0
    assert read(handout) == before


def test_update_changes_only_its_own_unedited_files(course, handout):
    own = dict.fromkeys([".git/HEAD", ".gitignore", "LICENSE", "images/ring.svg", WORKFLOW], "x")
    write(handout, own | {"homework.ipynb": make_notebook("# Edited here")})
    write(course, dict.fromkeys([FIRST, "20_new.ipynb"], make_notebook("# Due on Monday")))
    write(course, {"handout.txt": "homework.ipynb"})
    (course / ADDED).unlink()
    for changes in ([f"{ADDED}: removed", f"{FIRST}: updated", "20_new.ipynb: added"], []):
        messages = [text.partition(",")[0] for text in build_handout(handout, [], course)]
        kept = [f"{name}: kept" for name in (WORKFLOW, "homework.ipynb", "images/ring.svg")]
        assert messages[:-2] == sorted([*changes, *kept])
    files = read(handout)
    assert own.items() <= files.items()
    assert ADDED not in files
    assert "Monday" in files[FIRST]
    assert "Edited here" in files["homework.ipynb"]
    assert "SECRET" not in str(files)


def test_update_names_once_the_notebooks_that_git_may_not_merge(course, handout):
    for text in ("old", "new"):
        source = f"x = ...  # {text}"
        edited = make_notebook(source)
        write(course, {FIRST: edited, ADDED: edited.replace('"id": "a"', f'"id": "{text}"')})
        write(course, {"home_no_ids.ipynb": edited.replace('"id": "a",', "")})
        write(course, {"homework.ipynb": make_notebook(source, "exercise")})
        write(course, {"home_tags.ipynb": make_notebook(source, text)})
        messages = build_handout(handout, [], course)
    (advice,) = (message for message in messages if "pull again" in message)
    assert f"updates of {ADDED}, home_no_ids.ipynb, home_tags.ipynb, homework.ipynb. " in advice


@pytest.mark.parametrize(
    ("files", "message"),
    [
        *[
            ({"handout.txt": pattern}, "matches no file")
            for pattern in ("typo.png", "kvcourse", "../handout/*", "/etc/*", "images/.env", ".")
        ],
        ({"00_answers.ipynb": make_notebook("")}, "same number"),
        ({ADDED: "<<<<<<< HEAD\n" + make_notebook("")}, "not a valid notebook"),
        ({ADDED: make_notebook("answer = 42  # was ...", "exercise")}, "cell 1 is tagged"),
        *[
            ({ADDED: make_notebook(source, "exercise")}, "cell 1 has answers in `quiz`")
            for source in (
                "quiz = {'a': 'kept', 'b': ...}",
                "quiz: tuple = (1000, ...)",
                "quiz = dict(a=None, b=...)",
                "quiz = [('a', 1), ('b', ...)]",
                "quiz = {'a': ..., 'b': ...}\nquiz['a'] = 1\ncheck('19a', quiz)",
                "quiz = {'a': ..., 'b': ...}\nquiz.update(a=1)\ncheck('19a', quiz)",
                "def f(): ...\nquiz = {'a': 1}\ncheck('19a', f, quiz)",
            )
        ],
        ({ADDED: make_notebook("quiz = [1, ...]\ncheck('19a', quiz)")}, "answers in `quiz`"),
        ({"homework.ipynb": make_notebook(SOLUTION)}, "solution of 00a"),
        ({ADDED: nbformat.writes(new_notebook(cells=[new_markdown_cell(KEY)]))}, "solution of 00a"),
        ({"images/key.md": KEY}, "solution of 00a"),
        ({"images/key.py": SOLUTION}, "solution of 00a"),
        ({"images/key.py": "\N{BOM}" + SOLUTION}, "solution of 00a"),
        ({"../handout/.copied.json": '{"../course/grades.csv": ""}'}, "outside the handout"),
    ],
)
def test_refuses_before_it_writes_anything(course, handout, files, message):
    write(course, {FIRST: make_notebook("# changed"), **files})
    before = read(handout)
    with pytest.raises(HandoutError, match=message):
        build_handout(handout, [], course)
    assert read(handout) == before


def test_accepts_reworded_stubs(course, handout):
    stubs = """
SIZES = {"small": 1, "large": 2}
named = {"Is an acked put kept?": ...} | dict.fromkeys("ab", ...)  # "yes" or "no"
pairs: list[tuple[str, ...]] = [("a", ...), ("b", ...)]
slots = [...] * 3
check("19a", named, pairs, slots)
"""
    write(course, {ADDED: make_notebook(stubs, "exercise")})
    assert f"{ADDED}: updated" in build_handout(handout, [], course)


@pytest.mark.skipif(sys.platform == "win32", reason="links need a privilege")
def test_leaves_out_links_into_and_out_of_the_solutions(course, handout):
    (course / "images/link.py").symlink_to(course / "kvcourse/solution.py")
    (course / "kvcourse/link.py").symlink_to(course / "notes/exam.md")
    write(course, {"handout.txt": "homework.ipynb\n[ik]*"})
    assert "images/link.py" in build_handout(handout, [], course)[0]
    assert "SECRET" not in str(read(handout))


def test_names_the_files_that_a_trial_run_left_in_it(course, handout):
    names = ["00_start.old-1.ipynb", "my_store.py"]
    write(handout, dict.fromkeys([*names, ".venv/module.py"], "mine"))
    messages = build_handout(handout, [], course)[:-2]
    assert [text.partition(": is not from the course")[0] for text in messages] == names


def test_gitignore_covers_grades_but_not_similar_names(handout):
    patterns = read(handout)[".gitignore"].split()
    names = ["grades.csv", "grades-2.csv", "grades-2.xlsx", "grades-2.sqlite", "upgrades.csv"]
    assert [name for name in names if any(fnmatch(name, it) for it in patterns)] == names[:-1]


def test_converted_line_endings_are_not_an_edit(course, handout):
    workflow = handout / WORKFLOW
    workflow.write_bytes(workflow.read_bytes().replace(b"\n", b"\r\n"))
    assert build_handout(handout, [course / ADDED], course)[0] == f"{WORKFLOW}: updated"


def test_accepts_a_new_repository_but_not_a_learners_folder(course, tmp_path):
    write(tmp_path, dict.fromkeys(["new/.git/HEAD", "work/.git/HEAD", f"work/{FIRST}"], "mine"))
    build_handout(tmp_path / "new", [], course)
    assert (tmp_path / "new" / FIRST).exists()
    for folder in (tmp_path / "work", course / "handout"):
        with pytest.raises(HandoutError, match="Choose a"):
            build_handout(folder, [], course)
