"""How `make` sets up .venv, tested with a fake Python that logs its arguments."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.wait import HANG_S

ROOT = Path(__file__).parents[2]
FAKE_PYTHON = """#!/bin/sh
echo "LC_ALL=$LC_ALL $*" >> "$LOG"
case "$*" in
  "-m pip --version") test -e "$(dirname "$0")/pip" ;;
  "-m pip install "*) test -z "$OFFLINE" ;;
  "-m venv "*)
    mkdir -p "$3/bin" && cp "$0" "$3/bin/python" && cp "$0" "$3/bin/kvcore" &&
      test -z "$NO_PIP" && touch "$3/bin/pip" ;;
esac
"""
TOOLS = ("sh", "make", "mkdir", "cp", "touch", "dirname", "rm", "find", "cat", "cksum", "ls")


@pytest.fixture
def checkout(tmp_path):
    """A folder with the Makefile and its inputs, beside a PATH that has no uv."""
    folder, tools = tmp_path / "my checkout", tmp_path / "tools"
    (folder / "scripts").mkdir(parents=True)
    for name in ("Makefile", "pyproject.toml", "scripts/install.sh", "scripts/constraints.txt"):
        shutil.copyfile(ROOT / name, folder / name)
    tools.mkdir()
    for tool in TOOLS:
        (tools / tool).symlink_to(shutil.which(tool) or pytest.skip(f"no {tool}"))
    (tools / "python3").write_text(FAKE_PYTHON)
    (tools / "python3").chmod(0o755)
    return folder


def make(checkout: Path, *arguments: str, **environment: str) -> str:
    """Run make, and return the log of its calls to Python."""
    log = checkout.parent / "log"
    log.write_text("")
    environment |= {"PATH": str(checkout.parent / "tools"), "LOG": str(log)}
    subprocess.run(["make", *arguments], cwd=checkout, env=environment, timeout=HANG_S, check=True)
    return log.read_text()


def test_lab_installs_only_the_pinned_course_extra(checkout):
    calls = make(checkout, "lab", "LAB_ARGS=--port=9999")
    assert "--constraint scripts/constraints.txt -e .[course]\n" in calls
    assert calls.endswith(" lab work --port=9999\n")
    assert "pip install" not in make(checkout, "lab")


def test_tests_add_their_dependencies_once(checkout):
    make(checkout, "lab")
    assert "-e .[course,grading,secure,test]\n" in make(checkout, "test")
    assert "pip install" not in make(checkout, "lab", "test")


def test_empty_constraints_upgrade_an_existing_environment(checkout):
    make(checkout, "test")
    calls = make(checkout, "test", "CONSTRAINTS=")
    assert "--upgrade " in calls
    assert "--constraint" not in calls
    assert "--constraint" in make(checkout, "test")


@pytest.mark.parametrize("name", ["pyproject.toml", "scripts/constraints.txt"])
def test_changed_dependencies_are_installed(checkout, name):
    make(checkout, "test")
    (checkout / name).write_text("changed")
    assert "pip install" in make(checkout, "lab")
    assert "pip install" in make(checkout, "test")


@pytest.mark.parametrize("relocate", [shutil.move, shutil.copytree])
def test_relocated_checkout_gets_a_new_environment(checkout, relocate):
    make(checkout, "lab")
    (checkout / ".venv/bin/stale").touch()
    other = relocate(checkout, checkout.with_name("other"))
    assert "pip install" in make(other, "lab")
    assert not (other / ".venv/bin/stale").exists()


def test_environment_is_recreated_when_its_python_is_gone(checkout):
    make(checkout, "lab")
    (checkout / ".venv/bin/python").unlink()
    assert "-m venv .venv" in make(checkout, "lab")


def test_conda_environment_keeps_its_packages_when_the_checkout_moves(checkout):
    conda = checkout.with_name("conda")
    (conda / "conda-meta").mkdir(parents=True)
    make(checkout, "lab", f"VENV={conda}")
    calls = make(checkout.rename(checkout.with_name("other")), "lab", f"VENV={conda}")
    assert "pip install" in calls
    assert not {"--constraint", "--upgrade"} & set(calls.split())
    assert (conda / "conda-meta").exists()


@pytest.mark.parametrize("fault", ["NO_PIP", "OFFLINE"])
def test_failed_setup_runs_again(checkout, fault):
    with pytest.raises(subprocess.CalledProcessError):
        make(checkout, "lab", **{fault: "yes"})
    assert "pip install" in make(checkout, "lab")


@pytest.mark.parametrize(("locale", "expected"), [("C", ""), ("POSIX", ""), ("C.UTF-8", "C.UTF-8")])
def test_python_never_runs_in_an_ascii_locale(checkout, locale, expected):
    words = make(checkout, "lab", LC_ALL=locale).split()
    assert {word for word in words if word.startswith("LC_ALL=")} == {f"LC_ALL={expected}"}


def test_clean_keeps_answers_and_stored_data(checkout):
    kept = [checkout / "work" / "answer", checkout / "kvcore-data" / "log"]
    for path in kept:
        path.parent.mkdir()
        path.write_text("mine")
    make(checkout, "lab", "clean")
    assert not (checkout / ".venv").exists()
    assert all(path.exists() for path in kept)
