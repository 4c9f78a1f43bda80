"""The sdist and the wheel, installed in a clean environment."""

import json
import os
import re
import subprocess
import sys
import tarfile
import venv
import zipfile
from pathlib import Path

import nbformat
import pytest

from kvcore.classroom.fingerprint import hash_checks
from kvcore.lessons import find_lesson
from tests.support.environments import VirtualEnvironment
from tests.support.notebook import differences
from tests.support.require import require
from tests.support.wait import HANG_S

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
CORRECT_ANSWER = """
import sys, kvcore, kvcourse
assert kvcourse.__file__.startswith(sys.prefix) and kvcore.__file__.startswith(sys.prefix)

check("04a", lambda n: (n - 1) // 2, {"cache": 1, "one of four": 3, "two of five": 5})
"""


def run(*command: object, cwd: Path) -> str:
    """Run a program without this checkout on its path, and return its output."""
    env = {name: value for name, value in os.environ.items() if not name.startswith(("PY", "KV"))}
    done = subprocess.run(
        [str(each) for each in command],
        cwd=cwd,
        env=env,
        capture_output=True,
        text=True,
        timeout=HANG_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    """Install the wheel. Return the bin directory and the sdist."""
    folder = tmp_path_factory.mktemp("package")
    venv.create(folder / "env", with_pip=True)
    programs = folder / "env" / "bin"
    run(programs / "pip", "install", "-q", "build", cwd=folder)
    run(programs / "python", "-m", "build", ROOT, "--outdir", folder, cwd=folder)
    (wheel,) = folder.glob("kvcore-*.whl")
    run(programs / "pip", "install", "-q", wheel, cwd=folder)
    (sdist,) = folder.glob("kvcore-*.tar.gz")
    return programs, sdist


def test_the_command_line_works_without_the_course(installed, tmp_path):
    programs, _ = installed
    assert run(programs / "kvcore", "--version", cwd=tmp_path) == "kvcore 0.8.0\n"
    assert "seed 1: " in run(programs / "kvcore", "sim", "--seed", "1", cwd=tmp_path)


def test_editable_install_with_an_accent_in_its_path_works_in_any_locale(installed, tmp_path):
    with tarfile.open(installed[1]) as sdist:
        top = sdist.getnames()[0].partition("/")[0]
    run("tar", "xf", installed[1], cwd=tmp_path)
    checkout = (tmp_path / top).rename(tmp_path / "José 李")
    environment = VirtualEnvironment(tmp_path / "env", "--no-deps", f"--editable={checkout}")
    code = "import kvcore, kvcourse; print(kvcore.__file__, kvcourse.__file__)"
    assert environment.run(f"LC_ALL=C python -c '{code}'", cwd=tmp_path).count(str(checkout)) == 2
    assert all(it.read_bytes().isascii() for it in (tmp_path / "env").rglob("*kvcore.pth"))


def test_the_sdist_has_only_the_package_and_the_course(installed):
    with tarfile.open(installed[1]) as archive:
        names = {Path(each).parts[1] for each in archive.getnames()}
    assert names == {
        *("CHANGELOG.md", "LICENSE", "PKG-INFO", "docs", "kvcore", "pyproject.toml", ".gitignore"),
        *("course", "scripts"),
    }


def test_wheel_is_pure_python_and_has_every_file_of_the_course(installed):
    (wheel,) = installed[1].parent.glob("kvcore-*-py3-none-any.whl")
    require("git")
    tracked = run("git", "ls-files", "kvcore", "course", cwd=ROOT).splitlines()
    in_package = (name.replace("course/kvcourse/", "kvcourse/") for name in tracked)
    wanted = {re.sub("^course/", "kvcourse/notebooks/", name) for name in in_package}
    with zipfile.ZipFile(wheel) as archive:
        assert wanted <= set(archive.namelist())


def test_wheel_has_the_checks_of_its_checkout(installed, tmp_path):
    code = "from kvcore.classroom.fingerprint import hash_checks; print(hash_checks())"
    assert run(installed[0] / "python", "-c", code, cwd=tmp_path) == f"{hash_checks()}\n"


def test_mypy_accepts_the_first_example_of_the_testing_guide(installed, tmp_path):
    guide = (ROOT / "docs/testing.md").read_text(encoding="utf-8")
    for name, source in re.findall(r"```python\n# (\S+)\n(.*?)```", guide, re.DOTALL)[:2]:
        (tmp_path / name).write_text(source, encoding="utf-8")
    python = installed[0] / "python"
    run(sys.executable, "-m", "mypy", "--python-executable", python, ".", cwd=tmp_path)


def test_wheel_leaves_an_applications_course_folder_alone(installed, tmp_path):
    (tmp_path / "course").mkdir()
    (tmp_path / "course" / "models.py").write_text("print('mine')")
    assert run(installed[0] / "python", "-c", "import course.models", cwd=tmp_path) == "mine\n"


def test_handout_from_the_wheel_has_the_pins_and_licenses(installed, tmp_path):
    run(installed[0] / "kvcore", "handout", ".", cwd=tmp_path)
    pins = (ROOT / "scripts/constraints.txt").read_bytes()
    assert (tmp_path / ".github/constraints.txt").read_bytes() == pins
    assert (tmp_path / "LICENSE-kvcore.txt").read_bytes().endswith((ROOT / "LICENSE").read_bytes())


def test_lab_without_the_course_extra_names_the_extra(installed, tmp_path):
    with pytest.raises(AssertionError, match=r'pip install ".\[course\]"'):
        run(installed[0] / "kvcore", "lab", "mine", cwd=tmp_path)


def test_lesson_and_check_run_from_the_wheel_outside_the_checkout(installed, tmp_path):
    (wheel,) = installed[1].parent.glob("kvcore-*.whl")
    VirtualEnvironment(tmp_path / "env", "-c", "scripts/constraints.txt", f"{wheel}[course]")
    programs = tmp_path / "env" / "bin"
    run(programs / "kvcore", "lab", "mine", "--copy-only", cwd=tmp_path)

    original = find_lesson("03")
    copy = tmp_path / "mine" / original.name
    notebook = nbformat.read(copy, as_version=4)
    notebook.cells.append(nbformat.v4.new_code_cell(CORRECT_ANSWER))
    nbformat.write(notebook, copy)
    run(programs / "jupyter-execute", "--inplace", copy, cwd=copy.parent)

    executed = nbformat.read(copy, as_version=4)
    executed.cells.pop()
    assert differences(nbformat.read(original, as_version=4), executed) == []
    progress = json.loads((copy.parent / ".progress.json").read_text())
    assert progress["exercises"]["04a"]["passed"]
