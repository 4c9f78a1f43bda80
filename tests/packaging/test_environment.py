"""environment.yml, pyproject.toml and the constraints file agree."""

import re
import subprocess
import tomllib
from pathlib import Path

import pytest
import yaml
from packaging.requirements import Requirement

from tests.support.require import find, program, require
from tests.support.wait import HANG_S

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
CONDA = yaml.safe_load((ROOT / "environment.yml").read_text())
# Packages with a different name on conda-forge.
CONDA_NAMES = {"docker": "docker-py"}  # "docker" is the engine's client there


def split(requirement: str) -> tuple[str, str]:
    name, bounds = re.match(r"([A-Za-z0-9_-]+)\s*([^;]*)", requirement).groups()
    return name.lower(), bounds.strip().replace("==", "=")


def wanted() -> dict[str, str]:
    lists = [PROJECT["dependencies"], PROJECT["optional-dependencies"]["course"]]
    return {CONDA_NAMES.get(n, n): bounds for items in lists for n, bounds in map(split, items)}


def offered() -> dict[str, str]:
    plain = [d for d in CONDA["dependencies"] if isinstance(d, str)]
    pip = next(d["pip"] for d in CONDA["dependencies"] if isinstance(d, dict))
    return dict(map(split, [*plain, *(p for p in pip if not p.startswith("-e"))]))


def test_environment_yml_matches_pyproject():
    extra = {"python", "pip"}
    pip_only = {"uvloop", "argon2-cffi-bindings", "nbconvert"}  # these depend on available wheels
    expected = {k: v for k, v in wanted().items() if k not in pip_only}
    assert {k: v for k, v in offered().items() if k not in extra} == expected


def test_constraints_pin_every_dependency_within_its_range():
    lines = (ROOT / "scripts/constraints.txt").read_text().splitlines()
    pins = [Requirement(line) for line in lines if not line.startswith("#")]  # rejects index URLs
    versions = {pin.name: str(pin.specifier).removeprefix("==") for pin in pins}
    for group in (PROJECT["dependencies"], *PROJECT["optional-dependencies"].values()):
        for dependency in map(Requirement, group):
            assert dependency.name in versions, "run `make constraints`"
            assert versions[dependency.name] in dependency.specifier, "run `make constraints`"


@pytest.mark.slow
def test_environment_yml_resolves_on_conda_forge(tmp_path):
    require("conda")
    words = [find("micromamba") or program("mamba"), "create", "--yes", "--dry-run"]
    done = subprocess.run(
        [*words, "--prefix", tmp_path / "env", "--file", ROOT / "environment.yml"],
        capture_output=True,
        text=True,
        check=False,
        timeout=HANG_S,
    )
    assert done.returncode == 0, done.stderr


def test_no_file_contains_local_path_registry_host_or_secret():
    banned = re.compile(
        r"/work/(main|shared)|/root/|pypi\.org|registry\.npmjs|proxy\.golang|deb\.debian"
        r"|BEGIN [A-Z ]*PRIVATE KEY|password\s*=\s*\"[^\"$<{]{12,}\""
    )
    listed = subprocess.run(
        ["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=True
    )
    kinds = {".py", ".md", ".ipynb", ".toml", ".yml", ".sh", ".txt", ".json", ""}
    for name in listed.stdout.splitlines():
        path = ROOT / name
        if path.suffix in kinds and path.is_file() and path != Path(__file__):
            hit = banned.search(path.read_text(encoding="utf-8"))
            assert not hit, f"{name} says {hit.group()!r}"
