"""A Hatch build hook that ships the files beside `course/kvcourse` as `kvcourse/notebooks`."""

import hashlib
import re
import zipfile
from base64 import urlsafe_b64encode
from pathlib import Path

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class NotebooksHook(BuildHookInterface):
    def initialize(self, version: str, build_data: dict) -> None:
        if version == "editable":  # it reads the notebooks in the checkout
            return
        if key := next(Path(self.root, "course").rglob("kvcore-key-*"), None):
            raise ValueError(f"{key} is the key of a question sheet. Move it out of the course.")
        pins = Path(self.root, "scripts/constraints.txt")  # for a handout's workflow
        build_data["force_include"][str(pins)] = "kvcore/classroom/constraints.txt"
        build_data["force_include"][str(Path(self.root, "LICENSE"))] = "kvcore/classroom/LICENSE"
        for path in Path(self.root, "course").iterdir():
            if path.name != "kvcourse" and not path.name.startswith((".", "__")):
                build_data["force_include"][str(path)] = f"kvcourse/notebooks/{path.name}"

    def finalize(self, version: str, _build_data: dict, artifact_path: str) -> None:
        if version == "editable" and not self.root.isascii():
            _escape_paths(artifact_path)


def _escape_paths(wheel: str) -> None:
    """Rewrite an editable wheel's `.pth` file in ASCII.

    Hatch writes UTF-8, but before 3.12.4, Python reads the locale's encoding, as on Windows.
    """
    with zipfile.ZipFile(wheel) as archive:
        files = {name: archive.read(name).decode() for name in archive.namelist()}
    pth, record = (next(it for it in files if it.endswith(end)) for end in (".pth", "/RECORD"))
    files[pth] = f"import sys; sys.path += {files[pth].splitlines()!a}\n"
    digest = urlsafe_b64encode(hashlib.sha256(files[pth].encode()).digest()).decode().rstrip("=")
    row = f"{pth},sha256={digest},{len(files[pth])}"
    files[record] = re.sub(f"{re.escape(pth)},.*", row, files[record])
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, text in files.items():
            archive.writestr(name, text)
