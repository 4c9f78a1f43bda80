"""Run `course/examples/fleet` as `make fleet` does, and control it over HTTP."""

import json
import os
import re
import subprocess
import sys
import urllib.request

from tests.support.require import ROOT
from tests.support.wait import eventually

HOME = ROOT / "course" / "examples" / "fleet"
NAMES = {f"{zone}{number}" for zone in "abc" for number in (1, 2, 3)}
CONFIG = {"version": 7, "timeout": 2, "retries": 5, "cache_mb": 96}
RELEASE = {"stable": CONFIG, "next": None, "share": 0, "by": "somebody"}


class FleetExample:
    """The example's process, which runs until `close` is called."""

    def __init__(self, backend, log, *flags):
        self.log = log
        env = os.environ | {"KVCORE_BACKEND": backend}
        with log.open("w") as out:
            command = [sys.executable, str(HOME / "fleet.py"), "--port=0", *flags]
            self.process = subprocess.Popen(command, env=env, stdout=out, stderr=out)
        self.url = eventually(self._page)
        eventually(lambda: self.versions().keys() == NAMES)

    @property
    def servers(self):
        return re.search("NATS_URL=(.*)", self.log.read_text())[1].split(",")

    def _page(self):
        assert self.process.poll() is None, self.log.read_text()
        match = re.search(r"Open (http://127\.0\.0\.1:\d+/\w+/)", self.log.read_text())
        return match and match[1]

    def state(self):
        with urllib.request.urlopen(f"{self.url}state") as response:
            return json.load(response)

    def versions(self):
        return {name: service["version"] for name, service in self.state()["services"].items()}

    def press(self, button):
        with urllib.request.urlopen(f"{self.url}state", json.dumps({"do": button}).encode()):
            return

    def roll_out(self, button, version):
        """Press a button and return the rollout's final status message."""
        self.press(button)
        prefix = f"v{version}: "
        return eventually(lambda: (status := self.state()["message"]).startswith(prefix) and status)

    def close(self):
        self.process.terminate()
        self.process.wait()
