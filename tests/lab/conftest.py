"""Fixtures that reset the learner's progress and provide a two-lesson sample course."""

import signal
import sys

import pytest

import kvcourse
from kvcore.lab import progress_file
from kvcore.lab.checks import exercise
from tests.support.grading import SAMPLE


@pytest.fixture(autouse=True)
def reset_progress():
    for memory in (progress_file._memory, exercise._last_results, exercise._graded_answers):
        memory.clear()


WITH_SIGNALS = ["signals"] if hasattr(signal, "setitimer") else []
WITHOUT_SIGNALS = ["no signals"] if sys.version_info >= (3, 12) else []


@pytest.fixture(params=WITH_SIGNALS + WITHOUT_SIGNALS)
def signals(request, monkeypatch):
    """Run with signals and without them, where `sys.monitoring` detects infinite loops."""
    if request.param == "no signals":
        monkeypatch.delattr(signal, "setitimer", raising=False)


@pytest.fixture
def sample_course(monkeypatch):
    """Add the sample lessons 90 and 91 to the course."""
    monkeypatch.setattr(kvcourse, "__path__", [*kvcourse.__path__, str(SAMPLE / "kvcourse")])
