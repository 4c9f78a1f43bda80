"""JupyterHub on one Linux machine, with a container per student. See docs/hosting.md.

Load this file from your own configuration, which says who may log in: this one admits nobody.
Yours must also turn on subdomains and the cookie prefix, or `kvcore lab --hub` refuses to serve.
The hub runs as root, and keeps the students' files in `homes/` below its working directory.
"""

import os
from contextlib import closing
from pathlib import Path

import docker

HOMES = Path("homes").resolve()
NETWORK = "kvcore-hub"


def ensure_network() -> str:
    """Create a network whose containers can't reach each other, and return the host's address."""
    with closing(docker.from_env()) as client:
        try:
            network = client.networks.get(NETWORK)
        except docker.errors.NotFound:
            options = {"com.docker.network.bridge.enable_icc": "false"}
            network = client.networks.create(NETWORK, options=options)
        return network.attrs["IPAM"]["Config"][0]["Gateway"]


def create_home(spawner) -> None:
    """Create a student's folder for the container's user. Docker would give it to root."""
    home = HOMES / spawner.user.name
    for folder in (HOMES, home):
        folder.mkdir(mode=0o700, exist_ok=True)
    user_id, _, group_id = spawner.extra_create_kwargs["user"].partition(":")
    os.chown(home, int(user_id), int(group_id or user_id))


c = get_config()  # noqa: F821 - JupyterHub defines it

c.JupyterHub.bind_url = "http://127.0.0.1:8000"  # publish it through a TLS reverse proxy
c.JupyterHub.hub_ip = ensure_network()
c.JupyterHub.spawner_class = "docker"

c.Authenticator.allow_all = False
c.Authenticator.allow_existing_users = False  # or a student whom you remove could still log in
c.Authenticator.username_pattern = r"\w[\w.@+-]*\Z"  # it names a folder

c.Spawner.cmd = ["kvcore", "lab", "--hub"]
c.Spawner.pre_spawn_hook = create_home
c.Spawner.mem_limit = "2G"
c.Spawner.start_timeout = c.Spawner.http_timeout = 180  # seconds; a whole class starts at once

c.DockerSpawner.image = "kvcore-hub:local"
c.DockerSpawner.pull_policy = "never"
c.DockerSpawner.prefix = "kvcore-hub"
c.DockerSpawner.remove = True  # so that the next start uses a rebuilt image
c.DockerSpawner.network_name = NETWORK
c.DockerSpawner.use_internal_ip = True
# Never add the Docker socket: it would make every student root on this machine.
c.DockerSpawner.volumes = {str(HOMES / "{raw_username}"): "/home/kvcore"}
c.DockerSpawner.extra_create_kwargs = {"user": "10001:10001"}
c.DockerSpawner.extra_host_config = {
    "cap_drop": ["ALL"],
    "security_opt": ["no-new-privileges"],
    "pids_limit": 1024,
    "init": True,  # reaps the orphans of a culled kernel
}
