import pytest

from kvcore.classroom import submissions
from kvcore.classroom.running import runners
from tests.support import fake_grader


@pytest.fixture
def fake_runner(tmp_path, monkeypatch):
    """Work in an empty folder, and score notebooks without a kernel."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(runners, "open_runner", fake_grader.open_runner)
    monkeypatch.setattr(submissions, "list_exercise_ids", fake_grader.list_remaining_exercises)
