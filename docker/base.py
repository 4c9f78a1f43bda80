"""Build a base image from the running Python, for use without an image registry.

    python docker/base.py [--extra course] [--tag kvcore-base:local]
    docker build -f docker/Dockerfile --build-arg BASE=kvcore-base:local -t kvcore:local .

The image (about 100 MB) contains the interpreter, standard library, shared libraries and kvcore's
dependencies, all copied from this environment. It has no shell, pip or package manager, so the
Dockerfile uses none. Compilers, headers, standard library tests and Tk are also omitted.

Linux only, because the local interpreter must be able to run in a container.
"""

import argparse
import io
import os
import re
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
from collections.abc import Sequence
from importlib.metadata import PackageNotFoundError, distribution
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TAG = "kvcore-base:local"
EXTRAS = ("rocksdb", "secure")
_VERSION = f"python{sys.version_info.major}.{sys.version_info.minor}"
_LIBRARY = f"usr/local/lib/{_VERSION}"
_SKIPPED = {
    *("__pycache__", "test", "tests", "idlelib", "tkinter", "turtledemo", "ensurepip"),
    *("site-packages", "lib2to3", "pydoc_data"),
}
_SKIPPED_FILES = ("_tkinter", "_test")
Files = dict[str, Path]  # path in the image -> local path


def find_requirements(extras: Sequence[str]) -> list[str]:
    """Return kvcore's installed transitive dependencies for the given extras."""
    from packaging.requirements import Requirement

    dependencies: dict[str, None] = {}
    waiting = [("kvcore", tuple(extras))]
    while waiting:
        name, wanted = waiting.pop()
        try:
            lines = distribution(name).requires or []
        except PackageNotFoundError:
            continue  # not installed: unused, or for another platform
        if name != "kvcore":
            dependencies[name] = None
        for line in lines:
            requirement = Requirement(line)
            environments = [{"extra": extra} for extra in wanted or ("",)]
            marker = requirement.marker
            is_wanted = marker is None or any(
                marker.evaluate(environment) for environment in environments
            )
            if is_wanted and requirement.name not in dependencies:
                waiting.append((requirement.name, tuple(requirement.extras)))
    return sorted(dependencies)


def _collect_packages(names: Sequence[str]) -> Files:
    """Map the files of installed packages to paths under /usr/local."""
    sources: Files = {}
    for name in names:
        for file in distribution(name).files or ():
            source = Path(str(file.locate())).resolve()
            image_path = os.path.normpath(f"{_LIBRARY}/site-packages/{file}")
            if source.is_file() and "__pycache__" not in source.parts:
                sources[image_path] = source
    return sources


def _collect_standard_library() -> Files:
    root = Path(sysconfig.get_path("stdlib"))
    sources: Files = {}
    for directory, directories, names in os.walk(root):
        directories[:] = [child for child in directories if child not in _SKIPPED]
        for name in names:
            if not name.startswith(_SKIPPED_FILES) and not name.endswith((".a", ".pyc")):
                source = Path(directory) / name
                sources[f"{_LIBRARY}/{source.relative_to(root)}"] = source.resolve()
    return sources


def _collect_shared_libraries(programs: Sequence[Path]) -> Files:
    """Find the shared libraries that the programs load, keeping their local paths."""
    sources: Files = {}
    ldd_output = subprocess.run(
        ["ldd", *map(str, programs)], capture_output=True, text=True, check=False
    ).stdout
    bundled = set(programs)  # libraries bundled with a package are already included
    for path in re.findall(r"(?:=> |^\s+)(/\S+) \(0x", ldd_output, re.MULTILINE):
        if (source := Path(path).resolve()) not in bundled:
            sources[os.path.normpath(path).lstrip("/")] = source
    return sources


def files(extras: Sequence[str]) -> Files:
    """Return all files that belong in the image."""
    python = Path(sys.executable).resolve()
    sources = _collect_standard_library() | _collect_packages(find_requirements(extras))
    sources |= {f"usr/local/bin/{_VERSION}": python}
    programs = [python, *(path for path in sources.values() if ".so" in path.name)]
    return sources | _collect_shared_libraries(programs)


def pack(extras: Sequence[str], out: io.BufferedIOBase) -> int:
    """Write the image as a tar of root-owned, world-readable files, and return their count."""
    sources = files(extras)
    with tarfile.open(fileobj=out, mode="w") as tar:
        created: set[str] = set()
        for directory, mode in (("tmp", 0o1777), ("root", 0o755), ("home", 0o755), ("etc", 0o755)):
            _add_directory(tar, created, directory, mode)
        for name in sorted(sources):
            for parent in reversed(Path(name).parents[:-1]):
                _add_directory(tar, created, str(parent), 0o755)
            _add_file(tar, name, sources[name])
        for name in ("usr/local/bin/python3", "usr/local/bin/python"):
            link = tarfile.TarInfo(name)
            link.type, link.linkname = tarfile.SYMTYPE, _VERSION
            tar.addfile(link)
        for name, text in _ACCOUNTS.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(text), 0o644
            tar.addfile(entry, io.BytesIO(text))
    return len(sources)


_ACCOUNTS = {
    "etc/passwd": b"root:x:0:0:root:/root:/none\nkvcore:x:10001:10001:kvcore:/home:/none\n",
    "etc/group": b"root:x:0:\nkvcore:x:10001:\n",
}


def _add_directory(tar: tarfile.TarFile, created: set[str], name: str, mode: int) -> None:
    if name not in created:
        created.add(name)
        entry = tarfile.TarInfo(name)
        entry.type, entry.mode = tarfile.DIRTYPE, mode
        tar.addfile(entry)


def _add_file(tar: tarfile.TarFile, name: str, source: Path) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = source.stat().st_size
    entry.mode = 0o755 if os.access(source, os.X_OK) else 0o644
    with source.open("rb") as file:
        tar.addfile(entry, file)


def build(tag: str = TAG, extras: Sequence[str] = EXTRAS) -> str:
    """Import the image into Docker and return its tag. Raises OSError or `NoEngineError`."""
    sys.path.insert(0, str(ROOT))
    from kvcore.cluster.docker.engine import engine

    if not sys.platform.startswith("linux"):
        raise OSError("building a base image from the local Python requires Linux")
    repository, _, name = tag.partition(":")
    with engine() as client, tempfile.NamedTemporaryFile(suffix=".tar") as file:
        pack(extras, file)
        file.flush()
        client.api.import_image_from_file(file.name, repository=repository, tag=name)
    return tag


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--extra", action="append", default=[], help="a kvcore extra to include")
    parser.add_argument("--tag", default=TAG, help=f"the image's name ({TAG})")
    args = parser.parse_args()
    try:
        print(build(args.tag, (*EXTRAS, *args.extra)))
    except (OSError, RuntimeError) as error:  # includes NoEngineError
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
