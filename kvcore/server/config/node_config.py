"""Build a `NodeConfig` from the server's settings and the values known only at startup.

A `Node` does no I/O, so anything random or system-dependent is passed in: the bound port, a unique
server ID, and the functions that verify passwords and signatures. `kvcore serve` and
`kvcore.testing` both use this module, so a test server is configured like a real one.
"""

import base64
import os

from kvcore.node.config import NodeConfig
from kvcore.server.config.cluster_settings import resolve_advertise
from kvcore.server.config.settings import Settings
from kvcore.server.secrets import CredentialVerifier, check_signature

NATS_VERSION = "2.11.0"  # the nats-server version reported in INFO


def build_node_config(
    settings: Settings, port: int, http_port: int = 0, engines: tuple[str, ...] = ("file",)
) -> NodeConfig:
    """Return the node's configuration, with a new server ID and the ports actually bound."""
    server_id = "N" + base64.b32encode(os.urandom(35)).decode()[:55]
    shared = set(NodeConfig.__struct_fields__)
    values = {
        name: getattr(settings, name) for name in Settings.__struct_fields__ if name in shared
    }
    values.update(
        server_name=settings.server_name or server_id,
        port=port,
        advertise=settings.advertise and resolve_advertise(settings.advertise, port),
        http_port=http_port,
        http_host=settings.http_host if http_port else "",
        cluster=settings.cluster.to_config() if settings.cluster is not None else None,
        store_dir=os.path.realpath(settings.store_dir) if settings.jetstream else "",
    )
    return NodeConfig(
        server_id=server_id,
        version=NATS_VERSION,
        check_secret=CredentialVerifier().check_secret,
        check_signature=check_signature,
        engines=engines,
        tls_required=settings.tls is not None,
        tls_verify=settings.tls is not None and settings.tls.verify,
        **values,
    )
