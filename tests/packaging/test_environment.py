"""environment.yml, pyproject.toml and the constraints file agree."""

import re
import subprocess
import tomllib
from pathlib import Path

import pytest
import yaml
from packaging.requirements import Requirement

from scripts.check_wheels import PYTHONS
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
    assert "nkeys" not in {pin.name for pin in pins}  # it has no wheel
    groups = (PROJECT["dependencies"], *PROJECT["optional-dependencies"].values())
    for dependency in (Requirement(text) for group in groups for text in group):
        versions = [str(pin.specifier).lstrip("=") for pin in pins if pin.name == dependency.name]
        matches = list(dependency.specifier.filter(versions))
        assert matches, f"{dependency}: run `make constraints`"
        if dependency.marker:
            assert len(matches) == 1, f"{dependency} overlaps the range of another platform"


def test_installer_docs_and_workflow_name_the_supported_pythons():
    oldest, *_, newest = PYTHONS
    assert PROJECT["requires-python"] == f">={oldest}"
    assert f"oldest={oldest[2:]} newest={newest[2:]}" in (ROOT / "scripts/install.sh").read_text()
    for page in ("README.md", "docs/hosting.md"):
        assert f"Python {oldest} to {newest}" in (ROOT / page).read_text(encoding="utf-8")
    workflow = yaml.safe_load((ROOT / ".github/workflows/test.yml").read_text())
    assert workflow["jobs"]["test"]["strategy"]["matrix"]["python"] == PYTHONS


def test_published_site_keeps_its_hidden_files():
    steps = yaml.safe_load((ROOT / ".github/workflows/site.yml").read_text())["jobs"]["build"][
        "steps"
    ]
    (upload,) = (it for it in steps if "upload-pages-artifact" in it.get("uses", ""))
    assert upload["with"]["include-hidden-files"] is True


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


# The container images have their own /home/kvcore and /opt/kvcore. On Linux, Homebrew's prefix
# is in /home on every machine.
BANNED = {
    "a home folder": r"/(home|Users)/(?!kvcore\b|linuxbrew/\.linuxbrew\b)\w+/",
    "an absolute path to a checkout or a Python": (
        r"[\s\"'=(]/(?!opt/kvcore)[\w./-]+/(\.pyenv|\.cache|site-packages|(kvcore|course|tests)/[\w/]+\.\w)"
    ),
    "a registry": (
        r"://(registry|proxy|mirror|deb)\.|://[\w.:/@-]+(/simple\b|\.whl\b|\.tgz\b)"
        r"|(?i:index.url|registry|proxy)\W{1,4}https?://"
    ),
    "a secret": r"BEGIN [A-Z ]*PRIVATE KEY|password\s*=\s*\"[^\"$<{]{12,}\"",
}


@pytest.mark.slow
def test_no_file_contains_local_path_registry_host_or_secret():
    require("git")
    for name in subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True).splitlines():
        if (ROOT / name).is_file():
            text = (ROOT / name).read_text(encoding="utf-8", errors="replace")
            for description, pattern in BANNED.items():
                match = re.search(pattern, text)
                assert not match, f"{name} names {description}: {match[0]!r}"
