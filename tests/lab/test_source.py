import pytest

import kvcore.lab
from kvcore.lab import show_source
from kvcore.lab.checks.feedback import VerdictStatus, clip
from kvcore.lab.source import format_source


def test_shows_function_source_and_path(capsys):
    show_source(clip)
    out = capsys.readouterr().out
    assert out.startswith("# kvcore/lab/checks/feedback.py\n")
    assert "def clip(text: str" in out


def test_a_docstring_can_be_left_out():
    assert '"""' not in format_source(clip, docstring=False)
    assert "half = " in format_source(clip, docstring=False)


def test_methods_and_classes_are_shown_without_their_indentation():
    assert format_source(VerdictStatus.symbol).splitlines()[1] == "@property"
    assert "class VerdictStatus(Enum):" in format_source(VerdictStatus)


def test_external_source_shows_no_absolute_path():
    assert format_source(test_a_docstring_can_be_left_out).startswith("# test_source.py\n")


@pytest.mark.parametrize("name", kvcore.lab.__all__)
def test_submodules_do_not_shadow_lab_exports(name):
    assert callable(getattr(kvcore.lab, name))
    assert name in dir(kvcore.lab)
