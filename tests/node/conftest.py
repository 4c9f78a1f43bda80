import pytest

from tests.support.node_harness import NodeHarness


@pytest.fixture
def server():
    """A standalone server with one connected client."""
    server = NodeHarness()
    server.sync()
    server.client()
    return server
