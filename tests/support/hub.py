"""Build and run JupyterHub as docs/hosting.md describes, with a dummy login."""

import os
import re
import secrets
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urljoin

import requests

from kvcore.cluster.docker.engine import engine
from tests.support.environments import VirtualEnvironment
from tests.support.require import ROOT
from tests.support.wait import HANG_S, eventually

GUIDE = (ROOT / "docs/hosting.md").read_text("utf-8")
NETWORK = "kvcore-hub"
_BASE, _IMAGE, _PREFIX = "kvcore-hub-base:test", "kvcore-hub:test", "kvcore-hub-test"
_URL = "https://hub.localhost:{}"  # the cookie prefix needs TLS
_MAKE_CERTIFICATE = (
    "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=hub"
    " -addext subjectAltName=IP:127.0.0.1"
)
_TEST_SETTINGS = """
c.JupyterHub.authenticator_class = "dummy"
c.DummyAuthenticator.password = {secret!r}
c.JupyterHub.bind_url = "https://127.0.0.1:{ports[0]}"
c.JupyterHub.ssl_key, c.JupyterHub.ssl_cert = "key.pem", "cert.pem"
c.JupyterHub.hub_port = {ports[1]}
c.ConfigurableHTTPProxy.api_url = "http://127.0.0.1:{ports[2]}"
c.ConfigurableHTTPProxy.command = ["node_modules/.bin/configurable-http-proxy"]
c.JupyterHub.services = [dict(name="test", api_token={secret!r})]
c.JupyterHub.load_roles = [dict(name="test", services=["test"], scopes=["servers", "read:users"])]
c.DockerSpawner.image = {image!r}
c.DockerSpawner.prefix = {prefix!r}

def apply_options(spawner, options):
    spawner.args = ["--LabApp.expose_app_in_browser=True", *options.get("args", [])]
    if "user" in options:
        spawner.extra_create_kwargs = dict(user=options["user"])

c.Spawner.apply_user_options = apply_options
"""


@dataclass(frozen=True)
class Hub:
    """A running hub. `secret` is every user's password, and the API token."""

    port: int
    secret: str
    certificate: Path
    docker: Any

    @property
    def url(self) -> str:
        """The hub's address for Chromium. Python can't resolve it."""
        return _URL.format(self.port)

    def find_server(self, student: str) -> str:
        """Return the URL of a student's running server, with a trailing slash."""
        return urljoin(self.url, self._call("GET", f"users/{student}").json()["server"])

    def start_server(self, student: str, **options: object) -> Any:
        """Start a server, with another container `user` or more `args`. Return its container."""
        self._call("POST", f"users/{student}/server", options)
        eventually(lambda: not self._call("GET", f"users/{student}").json()["pending"], pause=0.2)
        return self.docker.containers.get(f"{_PREFIX}-{student}")

    def stop_server(self, student: str) -> None:
        """Stop a server, and wait until its container is removed."""
        self._call("DELETE", f"users/{student}/server")
        eventually(lambda: not self._call("GET", f"users/{student}").json()["pending"], pause=0.2)
        filters = {"name": f"{_PREFIX}-{student}"}
        eventually(lambda: not self.docker.api.containers(all=True, filters=filters), pause=0.2)

    def _call(self, method: str, path: str, body: object = None) -> requests.Response:
        headers = {"Authorization": f"token {self.secret}"}
        url = f"https://127.0.0.1:{self.port}/hub/api/{path}"
        response = requests.request(
            method, url, json=body, headers=headers, timeout=HANG_S, verify=str(self.certificate)
        )
        assert response.ok, response.text
        return response


def install_hub(folder: Path) -> None:
    """Build the students' image, and install the hub and its proxy in `folder`."""
    options = ["--extra=course", "--extra=hub", f"--tag={_BASE}"]
    subprocess.run([sys.executable, "docker/base.py", *options], cwd=ROOT, check=True)
    build = re.search(r"(?m)^docker build .*", GUIDE)[0].replace("kvcore-hub:local", _IMAGE)
    subprocess.run([*build.split(), f"--build-arg=BASE={_BASE}"], cwd=ROOT, check=True)
    VirtualEnvironment(folder / "venv", "-c", "scripts/constraints.txt", ".[hub]")
    proxy = re.search(r"npm install -g (\S+)", GUIDE)[1]
    subprocess.run(["npm", "install", "--prefix", folder, "--no-audit", proxy], check=True)


@contextmanager
def run_hub(folder: Path) -> Iterator[Hub]:
    """Run the guide's configuration, which admits ada and grace. Print the log afterward."""
    secret, ports, log = secrets.token_hex(16), find_free_ports(3), folder / "hub.log"
    config = re.search(r"(?s)(load_subconfig\(.*?)```", GUIDE)[1].replace("/opt/kvcore", str(ROOT))
    config = config.replace("https://HUB", _URL.format(ports[0]))
    config += _TEST_SETTINGS.format(secret=secret, ports=ports, image=_IMAGE, prefix=_PREFIX)
    (folder / "jupyterhub_config.py").write_text(config, "utf-8")
    subprocess.run(_MAKE_CERTIFICATE.split(), cwd=folder, check=True)
    with engine() as client, log.open("wb") as output:
        had_network = bool(client.networks.list([NETWORK]))
        process = subprocess.Popen(
            ["venv/bin/jupyterhub"], cwd=folder, stdout=output, stderr=output
        )
        try:
            eventually(lambda: process.poll() is not None or b"now running" in log.read_bytes())
            assert process.poll() is None
            yield Hub(ports[0], secret, folder / "cert.pem", client)
        finally:
            process.terminate()
            process.wait(HANG_S)
            print(log.read_text("utf-8"))
            for network in () if had_network else client.networks.list([NETWORK]):
                network.remove()


def find_free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [probe.getsockname()[1] for probe in probes]


@contextmanager
def serve_repository(folder: Path, hub: Hub) -> Iterator[str]:
    """Serve a Git repository to the students' network, and yield its URL."""
    host = hub.docker.networks.get(NETWORK).attrs["IPAM"]["Config"][0]["Gateway"]
    (port,) = find_free_ports(1)
    programs = subprocess.check_output(["git", "--exec-path"], text=True).strip()
    options = [f"--listen={host}", f"--port={port}", f"--base-path={folder.parent}", "--export-all"]
    with subprocess.Popen([os.path.join(programs, "git-daemon"), *options]) as daemon:
        try:
            url = f"git://{host}:{port}/{folder.name}"
            eventually(lambda: subprocess.call(["git", "ls-remote", url]) == 0)
            yield url
        finally:
            daemon.terminate()
