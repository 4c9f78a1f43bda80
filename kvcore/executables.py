"""Find external programs, such as nats-server."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

_TOOLS = Path(__file__).resolve().parents[1] / ".tools" / "bin"  # filled by `make tools`


def find_executables(name: str) -> Iterator[str]:
    """Yield the paths of an installed program, in order of preference.

    Go's bin directory is searched too, because it is often missing from a notebook's PATH.
    """
    for directory in (*os.get_exec_path(), str(Path.home() / "go" / "bin"), str(_TOOLS)):
        path = shutil.which(name, path=directory)
        if path is not None:
            yield path
