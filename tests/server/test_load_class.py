"""A `--consensus` file imports its neighbors, but shadows no installed module."""

import random
import sys

from kvcore.server.config.load_class import load_class


def test_file_imports_helpers_and_shadows_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "quorum_helper.py").write_text("QUORUM = 2")
    (tmp_path / "random.py").write_text("class Mine:\n    from quorum_helper import QUORUM")
    assert load_class(f"{tmp_path / 'random.py'}:Mine").QUORUM == 2
    assert sys.modules["random"] is random
