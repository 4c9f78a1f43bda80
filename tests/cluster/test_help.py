"""IPython's `?` shows a method's full help on every backend."""

import inspect

import pytest
from IPython.core.oinspect import Inspector
from nats.aio.client import Client

from kvcore.cluster import BaseCluster
from kvcore.cluster.base import _SUPPORTED_BY
from kvcore.cluster.docker.containers import DockerCluster
from kvcore.cluster.local.nats_processes import NatsProcessCluster
from kvcore.cluster.local.processes import ProcessCluster
from kvcore.cluster.no_servers import NoServers
from kvcore.cluster.recording_client import RecordingClient
from kvcore.cluster.remote import NatsCluster
from kvcore.cluster.simulated import SimulatedCluster

BACKENDS = [
    *(SimulatedCluster, ProcessCluster, NatsProcessCluster),
    *(DockerCluster, NatsCluster, NoServers),
]


def list_methods(kind):
    return [name for name, _ in inspect.getmembers(kind, inspect.isfunction) if name[0] != "_"]


def read_help(kind, name):
    method = getattr(object.__new__(kind), name)
    return Inspector(theme_name="nocolor").info(method)["docstring"]


@pytest.mark.parametrize("backend", BACKENDS)
def test_every_method_shows_its_shared_help(backend):
    for name in list_methods(backend):
        text = read_help(backend, name)
        assert text != "<no docstring>", name
        if hasattr(BaseCluster, name):
            assert text == inspect.getdoc(getattr(BaseCluster, name)), name
            assert ">>> " in text, name
        if inspect.iscoroutinefunction(getattr(backend, name)):
            assert hasattr(BaseCluster, name), f"Declare {name} in BaseCluster."
            assert f"await cluster.{name}(" in text, name


def test_every_optional_method_names_the_backends_that_have_it():
    sources = {
        name: inspect.getsource(getattr(BaseCluster, name)) for name in list_methods(BaseCluster)
    }
    optional = {name for name, text in sources.items() if f'_raise_unsupported("{name}"' in text}
    assert not optional - set(_SUPPORTED_BY), "Add these to _SUPPORTED_BY in cluster/base.py."
    assert not set(_SUPPORTED_BY) - optional, "These must call _raise_unsupported in BaseCluster."


@pytest.mark.parametrize("name", ["request", "publish", "subscribe", "flush"])
def test_client_shows_the_help_of_nats_py(name):
    original = getattr(Client, name)
    assert read_help(RecordingClient, name) == inspect.getdoc(original)
    assert inspect.signature(getattr(RecordingClient, name)) == inspect.signature(original)
