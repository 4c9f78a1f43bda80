"""What a grading job can reach, and how it ends."""

import threading
from pathlib import Path

import psutil
import pytest

from tests.support.submissions import grade_class, read_solution, submit
from tests.support.wait import eventually


@pytest.fixture(autouse=True)
def _work_in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.slow
def test_time_limit_kills_orphans_and_keeps_earlier_credit(tmp_path, monkeypatch):
    pid_file, orphans = tmp_path / "pid", []

    class ExpiresOnceStuck(threading.Timer):
        def run(self):
            eventually(pid_file.exists)
            orphans.append(int(pid_file.read_text()))
            self.function(*self.args)

    monkeypatch.setattr("kvcore.classroom.runners.Timer", ExpiresOnceStuck)
    stuck = f"""
import os, signal, subprocess
subprocess.run("tail -f /dev/null & echo $! >{pid_file}.new", shell=True, env={{}},
               start_new_session=True)
os.rename("{pid_file}.new", "{pid_file}")
while True: signal.pause()
"""
    submit("ada", [read_solution("b1a"), stuck, read_solution("b1b")])
    row = grade_class()["ada"]
    assert (row["b1a"], row["b1b"], row["status"]) == ("1", "0", "b1: timeout")
    eventually(lambda: has_exited(orphans[0]))


@pytest.mark.slow
def test_grades_and_kills_orphans_if_proc_hides_other_users(tmp_path, monkeypatch):
    # This is what psutil does with `hidepid=1`, which only root could mount.
    hide_processes = """
import psutil
def deny(*_args, **_options): raise psutil.AccessDenied(1)
psutil.Process.children = deny
"""
    Path("sitecustomize.py").write_text(hide_processes, encoding="utf-8")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    command = f"tail -f /dev/null & echo $! >{tmp_path}/pid"
    start = f"import subprocess; subprocess.run({command!r}, shell=True, env={{}}, process_group=0)"
    submit("ada", [start, read_solution("b1b")])

    assert grade_class()["ada"]["status"] == "ok"
    assert has_exited(int(Path("pid").read_text(encoding="utf-8")))


def has_exited(pid):
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True
