"""Store identity: which cluster and which member a store belongs to.

Raft assumes that a member keeps its own log and votes, and that all members share one history.
Group IDs, terms and indexes repeat between clusters, so Raft can't detect a violation itself.
A store therefore records its identity when the server bootstraps or joins a cluster. The member is
checked at every start, and the cluster on every route (`node/routing/routes.py`).

The store of a standalone server has no identity and opens under any server name.
"""

from collections.abc import Mapping
from hashlib import sha256

from msgspec.structs import replace

from kvcore.node.config import NodeConfig
from kvcore.node.consensus.log_store import FILE, MEMORY
from kvcore.storage import keys
from kvcore.storage.base import DamagedStoreError, Reader, StorageError
from kvcore.structs import FrozenStruct


class StoreIdentity(FrozenStruct):
    """The owner of a store. Both fields are empty if it was never part of a cluster."""

    cluster_id: str = ""
    member: str = ""

    def encode(self) -> bytes:
        """Return the record that is stored under `keys.IDENTITY`."""
        return f"{self.cluster_id} {self.member}".encode()


def read_identity(store: Reader) -> StoreIdentity:
    """Return the identity recorded in the file engine's store."""
    cluster_id, _, member = (store.get(keys.IDENTITY) or b"").decode().partition(" ")
    return StoreIdentity(cluster_id, member)


def derive_cluster_id(*unique_values: str | int) -> str:
    """Hash values that no other cluster shares into an ID of 16 hex digits."""
    return sha256(repr(unique_values).encode()).hexdigest()[:16]


def check_member(store: Reader, server_name: str) -> None:
    """Check that a clustered server may use this store.

    Raises:
        StorageError: The store belongs to another member.
    """
    owner = read_identity(store)
    if owner.member and owner.member != server_name:
        raise StorageError(
            f"this store belongs to member {owner.member} of cluster {owner.cluster_id}, but this "
            f"server is {server_name}. Nothing was changed; start {server_name} with its own "
            f"store directory, and keep this one for {owner.member}"
        )


def match_config_to_stores(config: NodeConfig, stores: Mapping[str, Reader]) -> NodeConfig:
    """Validate a server's stores and return the configuration to run them with.

    Without cluster settings, a member's store runs under the member's name. Under another name it
    could create replicas that were assigned to a different server.

    Raises:
        StorageError: The stores belong to another member, or part of them is missing.
    """
    _check_metadata_exists(stores)
    if config.cluster is not None:
        check_member(stores[FILE], config.server_name)
        return config
    member = read_identity(stores[FILE]).member
    return replace(config, server_name=member) if member else config


def _check_metadata_exists(stores: Mapping[str, Reader]) -> None:
    if stores[FILE].get(keys.hard_state(keys.META_GID)) is not None:
        return
    for engine, store in stores.items():
        if engine != MEMORY and any(store.scan(*keys.hard_states())):
            raise DamagedStoreError(
                f"the {engine} engine holds stream data, but the list of streams is missing"
            )
