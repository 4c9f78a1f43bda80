"""What a grading job can reach, and how it ends."""

import os
import shutil
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

import psutil
import pytest

from kvcore.classroom import fingerprint
from kvcore.classroom.running import runners
from kvcore.classroom.running.confinement import read_landlock_version
from kvcore.classroom.running.runners import RunnerError, open_runner
from kvcore.lessons import COURSE
from kvcore.server.process import is_alive
from tests.support.require import ROOT
from tests.support.submissions import create_job, read_solution, run_job
from tests.support.wait import eventually

LANDLOCK = read_landlock_version()
START_ORPHAN = """
import subprocess
subprocess.run("tail -f /dev/null {} &", shell=True, env={{}}, start_new_session=True)
"""


def find_processes(argument):
    found = psutil.process_iter(["cmdline"])
    return [process for process in found if str(argument) in (process.info["cmdline"] or ())]


@pytest.mark.slow
def test_finds_the_font_cache_in_a_folder_with_an_accent(tmp_path, monkeypatch):
    monkeypatch.setenv("MPLCONFIGDIR", str(tmp_path / "José"))
    monkeypatch.setenv("PYTHONIOENCODING", "cp1252")  # as for a pipe on Windows
    assert runners._fill_caches.__wrapped__()


@pytest.mark.slow
@pytest.mark.skipif(not LANDLOCK, reason="needs Landlock")
def test_job_reaches_only_its_own_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("API_TOKEN", "secret")
    marks = tmp_path / "marks.csv"
    marks.write_bytes(b"ada,1")
    terminal, instructors_side = os.openpty()
    denied = {  # by the version of Landlock that it needs
        f"open('{marks}')": 1,
        f"os.remove('{marks}')": 1,
        f"open('{tmp_path}/new', 'w')": 1,
        f"os.listdir('{ROOT}')": 1,
        "os.listdir('..')": 1,
        "tempfile.TemporaryFile(dir=sys.prefix)": 1,
        f"open('{os.ttyname(instructors_side)}')": 1,
        f"open('/proc/{os.getpid()}/environ')": 1,
        f"os.truncate('{marks}', 0)": 3,
        f"os.kill({os.getpid()}, 0)": 6,
    }
    attempts = [source for source, version in denied.items() if version <= LANDLOCK]
    allowed = """
import os, sys, tempfile, matplotlib.pyplot
!echo works >~/shell.txt
assert open("shell.txt").read() == "works\\n" and "API_TOKEN" not in os.environ
"""
    report = run_job(allowed, *attempts, read_solution("b1b"))
    os.close(terminal)
    os.close(instructors_side)
    errors = {index: error.partition(":")[0] for index, error in report.errors.items()}
    assert errors == dict.fromkeys(range(1, len(attempts) + 1), "PermissionError")
    assert (report.scores["b1b"], report.has_failed) == (1, False)


@pytest.mark.parametrize(
    ("version", "options", "message"),
    [
        (11, {}, "--image.*--trust-students"),
        (0, {}, "--image.*--trust-students"),
        (3, {"private": [COURSE / "grades.csv"], "trust_students": True}, "could read.*grades.csv"),
        (3, {"private": [Path(sys.prefix, "class")], "trust_students": True}, "could read"),
        (0, {"private": [COURSE / "class"], "image": "grader"}, "could read"),
    ],
)
def test_refuses_if_jobs_could_reach_private_files(monkeypatch, version, options, message):
    monkeypatch.setattr(runners, "read_landlock_version", lambda: version)
    runner = open_runner(**{"image": None, "trust_students": False} | options)
    with pytest.raises(RunnerError, match=message), runner:
        pass


@pytest.mark.slow
@pytest.mark.skipif(not LANDLOCK, reason="needs Landlock")
def test_job_reads_library_folders_unless_they_are_relative_or_private(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    folders = [tmp_path / name for name in ("lib", "relative", "course", "home")]
    for folder in folders:
        folder.mkdir()
    listed = [folders[0], "relative", "", *folders[2:], "/no/such/folder", tempfile.gettempdir()]
    monkeypatch.setenv("LD_LIBRARY_PATH", os.pathsep.join(map(str, listed)))
    monkeypatch.setenv("HOME", str(folders[3]))
    with open_runner(None, trust_students=True, private=[folders[2] / "grades.csv"]) as run:
        report = run(create_job(*(f"import os; os.listdir('{folder}')" for folder in folders)))
    assert (list(report.errors), report.has_failed) == ([1, 2, 3], False)


@pytest.mark.slow
@pytest.mark.skipif(not LANDLOCK, reason="needs Landlock")
def test_rules_keep_their_folders_open(tmp_path):
    script = (
        "import os, pathlib; from kvcore.classroom.running.confinement import confine\n"
        f"confine(pathlib.Path.cwd(), {LANDLOCK}, [])\n"
        "print(*(os.path.realpath(it) for it in os.scandir('/proc/self/fd')), sep='\\n')"
    )
    output = subprocess.check_output([sys.executable, "-c", script], cwd=tmp_path, text=True)
    assert {str(tmp_path), str(fingerprint.KVCORE)} <= set(output.splitlines())


@pytest.mark.slow
@pytest.mark.skipif(not LANDLOCK, reason="needs Landlock")
def test_grades_without_landlock_if_python_cannot_start_under_it(tmp_path, monkeypatch, capsys):
    # A file outside the readable folders stands for a library in a prefix of its own.
    (tmp_path / "library").touch()
    (tmp_path / "lib").mkdir()
    monkeypatch.setenv("LD_LIBRARY_PATH", str(tmp_path / "lib"))
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "lib"))
    (tmp_path / "lib/sitecustomize.py").write_text(
        f"try: open('{tmp_path}/library').close()\nexcept OSError: raise SystemExit(1)", "utf-8"
    )
    report = run_job(read_solution("b1b"))
    assert (report.scores["b1b"], report.has_failed) == (1, False)
    assert "can't start under Landlock" in capsys.readouterr().err


@pytest.mark.slow
def test_time_limit_kills_orphans_and_keeps_earlier_credit(tmp_path, monkeypatch):
    orphans = []

    class ExpiresOnceStuck(threading.Timer):
        def run(self):
            orphans.extend(eventually(lambda: find_processes(tmp_path), pause=0.1))
            self.function(*self.args)

    stuck = START_ORPHAN.format(tmp_path) + "import signal\nwhile True: signal.pause()"
    # Opening the first runner of a process runs the Landlock probe, which needs the real timer.
    with open_runner(None, trust_students=True) as run:
        monkeypatch.setattr(runners, "Timer", ExpiresOnceStuck)
        report = run(create_job(read_solution("b1a"), stuck, read_solution("b1b")))
    assert report.scores == {"b1a": 1, "b1b": 0}
    assert ({*map(str, report.problems)}, report.has_failed) == ({"timeout"}, False)
    assert not any(map(is_alive, orphans))


@pytest.mark.slow
def test_grades_and_kills_orphans_without_landlock_if_proc_hides_users(tmp_path, monkeypatch):
    # This is what psutil does with `hidepid=1`, which only root could mount.
    hide_processes = """
import psutil
def deny(*_args, **_options): raise psutil.AccessDenied(1)
psutil.Process.children = deny
"""
    (tmp_path / "sitecustomize.py").write_text(hide_processes, encoding="utf-8")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setattr(runners, "read_landlock_version", lambda: 0)
    report = run_job(START_ORPHAN.format(tmp_path), read_solution("b1b"))
    assert (report.scores["b1b"], report.errors, report.problems) == (1, {}, set())
    assert find_processes(tmp_path) == []


@pytest.mark.parametrize(
    ("output", "is_late", "has_failed"),
    [
        (b"ImportError: no ipykernel", False, True),
        (b'{"scores": {"b1a": 1}}', False, True),
        (b"", True, True),
        (
            b'{"problems": [{"kind": "crashed"}], "is_final": true, "has_failed": true}',
            False,
            False,
        ),
    ],
)
def test_tells_a_breakdown_from_a_result(output, is_late, has_failed):
    assert runners._parse_output(output, is_late=is_late).has_failed == has_failed


@pytest.mark.parametrize(
    ("name", "content", "is_same"),
    [
        ("KVCORE/a.py", b"a\r\n", True),
        ("KVCORE/.ipynb_checkpoints/a.py", b"", True),
        ("KVCOURSE/__pycache__/a.pyc", b"", True),
        ("COURSE/notes.txt", b"", True),
        ("KVCORE/a.py", b"b\n", False),
        ("KVCOURSE/answers.json", b"", False),
        ("COURSE/19_mine.ipynb", b"", False),
        ("COURSE/load.csv", b"", False),
    ],
)
def test_hash_changes_only_with_the_checks(tmp_path, monkeypatch, name, content, is_same):
    def write_and_hash(name, content):
        (tmp_path / name).parent.mkdir(exist_ok=True, parents=True)
        (tmp_path / name).write_bytes(content)
        return fingerprint.hash_checks.__wrapped__()

    for root in ("KVCORE", "KVCOURSE", "COURSE"):
        monkeypatch.setattr(fingerprint, root, tmp_path / root)
    shutil.copytree(COURSE / "jupyter", tmp_path / "COURSE/jupyter")
    write_and_hash("COURSE/handout.txt", b"*.csv")
    assert (write_and_hash("KVCORE/a.py", b"a\n") == write_and_hash(name, content)) == is_same
