"""`preflight` is silent about everything that works."""

from kvcore import doctor
from kvcore.lab import preflight, preflight_check


def test_prints_one_line_or_else_the_problems(monkeypatch, capsys):
    monkeypatch.setattr(preflight_check, "has_widgets", lambda: True)
    monkeypatch.setattr(doctor, "SLOW_SYNC_MS", float("inf"))
    monkeypatch.setattr(doctor, "FREE_DISK_BYTES", 0)
    preflight()
    assert capsys.readouterr().out == "Ready for the course.\n"

    monkeypatch.setattr(doctor, "REQUIRED", ("no-such-package",))
    preflight()
    problem, advice = capsys.readouterr().out.splitlines()
    assert problem.startswith("FAIL  no-such-package")
    assert advice == "Fix the lines marked FAIL first."
