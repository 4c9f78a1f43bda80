"""Configure nbval for the lessons. This file needs only the `course` extra."""

import os
from functools import cache
from importlib.util import find_spec

import nbformat
import nbval.kernel
import nbval.plugin
import pytest
from jupyter_client.manager import KernelManager

from kvcore.cluster.docker.engine import is_reachable
from kvcore.cluster.docker.images import DOCKERFILE
from kvcore.executables import find_executables
from kvcore.portable import choose_kernel_transport

# By the name that KVCORE_REQUIRE uses: what a tag such as "needs-go" asks for, and how to find it.
NEEDS = {
    "docker": ("Docker and a checkout", cache(lambda: DOCKERFILE.exists() and is_reachable())),
    "go": ("nats-server", lambda: any(find_executables("nats-server"))),
    "rocksdb": ("the package rocksdict", lambda: find_spec("rocksdict")),
}

nbval.kernel.KernelManager = lambda **options: KernelManager(**options, **choose_kernel_transport())
os.environ["KVCOURSE_PROGRESS"] = "off"  # a learner's saved predictions would change the outputs
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # servers and kernels start faster


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Run the lessons in this Python environment, and each notebook in one worker process."""
    config.addinivalue_line("markers", "xdist_group: runs in one worker process")
    config.addinivalue_line("markers", "nats: starts nats-server, the nats CLI or another client")
    config.addinivalue_line("markers", "docker: starts containers")
    config.addinivalue_line("markers", "serial: runs with no other test in parallel")
    if not (config.option.nbval_kernel_name or config.option.current_env):
        config.option.nbval_current_env = True
    if config.getoption("dist", "no") in ("load", "worksteal"):
        config.option.dist = "loadscope"


def pytest_collectstart(collector: pytest.Collector) -> None:
    """Mark each notebook, and choose which outputs nbval compares."""
    if not isinstance(collector, nbval.plugin.IPyNbFile):
        return
    # Pixels differ between machines, so nbval skips PNGs; skip `show_plot`'s embedded copy too.
    collector.skip_compare += ("text/markdown",)
    collector.add_marker(pytest.mark.xdist_group(collector.nodeid))  # its cells share a kernel
    collector.add_marker(pytest.mark.filterwarnings("default"))  # nbval emits warnings itself
    tags = nbformat.read(collector.path, 4).metadata.get("tags", ())
    if "needs-go" in tags:
        collector.add_marker(pytest.mark.nats)
    if "needs-docker" in tags:
        collector.add_marker(pytest.mark.docker)
        collector.add_marker(pytest.mark.serial)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a cell whose tags or notebook need something missing. KVCORE_REQUIRE makes it fail."""
    if not isinstance(item, nbval.plugin.IPyNbCell):
        return
    tags = [*item.parent.nb.metadata.get("tags", ()), *item.cell.metadata.get("tags", ())]
    for need, (description, is_available) in NEEDS.items():
        if f"needs-{need}" in tags and not is_available():
            is_required = need in os.environ.get("KVCORE_REQUIRE", "").split(",")
            (pytest.fail if is_required else pytest.skip)(f"needs {description}")
