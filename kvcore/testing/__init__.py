"""Test your own NATS application."""

from kvcore.testing.embedded import EmbeddedServer, server

__all__ = ["EmbeddedServer", "server"]
