"""A Hatch build hook that ships the files beside `course/kvcourse` as `kvcourse/notebooks`."""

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
