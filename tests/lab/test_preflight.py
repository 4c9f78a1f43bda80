"""`preflight` is silent about everything that works."""

from kvcore import doctor
from kvcore.lab import preflight, preflight_check, progress_file
from kvcore.lessons import COURSE


def test_prints_one_line_or_else_the_problems(monkeypatch, capsys):
    monkeypatch.setattr(preflight_check, "has_widgets", lambda: True)
    monkeypatch.setattr(doctor, "SLOW_SYNC_MS", float("inf"))
    monkeypatch.setattr(doctor, "FREE_DISK_BYTES", 0)
    preflight()
    assert capsys.readouterr().out == "Ready for the course.\n"
    checked = [finding.name for check in doctor.NOTEBOOK_CHECKS for finding in check()]
    assert "jupyterlab" not in checked  # Colab lacks it, and must not install the course extra

    monkeypatch.setattr(doctor, "REQUIRED", ("no-such-package",))
    preflight()
    problem, advice = capsys.readouterr().out.splitlines()
    assert problem.startswith("FAIL  no-such-package")
    assert advice == "Fix the lines marked FAIL first."


def test_warns_a_learner_who_opens_the_originals(monkeypatch, capsys, tmp_path):
    monkeypatch.setenv("KVCOURSE_PROGRESS", str(tmp_path / "progress.json"))
    for folder in (COURSE, tmp_path):
        monkeypatch.setattr(progress_file, "NOTEBOOK_FOLDER", folder)
        preflight()
        assert ("the originals" in capsys.readouterr().out) == (folder == COURSE)
