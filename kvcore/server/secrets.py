"""Verify passwords, bcrypt hashes and nkey signatures on behalf of the sans-I/O core.

Storing a password as a bcrypt hash (`nats server passwd`) keeps it from anyone who reads the
configuration file. Verification is deliberately slow, and blocks the server for about 50 ms at the
usual cost. Successful checks are therefore cached, as keyed digests and never as plain text, so a
thousand reconnects cost one check. Failures are not cached, so the broker checks one credential per
event-loop iteration and serves authenticated clients in between.

The bcrypt and cryptography packages are needed only for hashes and nkeys, respectively. A missing
package is reported at startup.
"""

import hashlib
import hmac
import importlib.util
import os
from collections.abc import Iterable

from kvcore.nats.nkeys import public_key, signature_bytes
from kvcore.node.config import NkeyUser, User

_BCRYPT_BYTES = 72  # bcrypt ignores the rest of a password
_CACHE_SIZE = 1024


class SecretsError(Exception):
    """A package needed to verify the configured credentials is not installed."""


def is_hash(password: str) -> bool:
    """Return whether a configured password is a bcrypt hash."""
    return password.startswith(("$2a$", "$2b$", "$2y$"))


def require_libraries(users: Iterable[User], nkeys: Iterable[NkeyUser], token: str) -> None:
    """Raise `SecretsError` if a package needed to authenticate these users is missing."""
    if is_hash(token) or any(is_hash(user.password) for user in users):
        _require("bcrypt", "bcrypt passwords")
    if any(True for _ in nkeys):
        _require("cryptography", "nkeys")


def _require(package: str, feature: str) -> None:
    if importlib.util.find_spec(package) is None:
        raise SecretsError(f"{feature} need the package {package}: pip install 'kvcore[secure]'")


class CredentialVerifier:
    """A password and token verifier that caches successful bcrypt checks."""

    def __init__(self) -> None:
        self._key = os.urandom(32)
        self._verified: dict[bytes, None] = {}

    def check_secret(self, supplied: str, configured: str) -> bool:
        """Return whether a password or token matches the configured plain text or bcrypt hash."""
        supplied_bytes = supplied.encode("utf-8", "surrogatepass")
        if is_hash(configured):
            return self._check_hash(supplied_bytes, configured.encode())
        return hmac.compare_digest(supplied_bytes, configured.encode("utf-8", "surrogatepass"))

    def _check_hash(self, supplied_bytes: bytes, configured: bytes) -> bool:
        import bcrypt

        digest = hmac.digest(
            self._key, hashlib.sha256(supplied_bytes).digest() + configured, "sha256"
        )
        if digest in self._verified:
            return True
        try:
            is_valid: bool = bcrypt.checkpw(supplied_bytes[:_BCRYPT_BYTES], configured)
        except ValueError:
            return False
        if is_valid:
            if len(self._verified) >= _CACHE_SIZE:
                self._verified.clear()
            self._verified[digest] = None
        return is_valid


def check_signature(key: str, nonce: bytes, signature: str) -> bool:
    """Return whether `signature` is a valid signature of the nonce for a public nkey."""
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    public, signed = public_key(key), signature_bytes(signature)
    if public is None or signed is None:
        return False
    try:
        Ed25519PublicKey.from_public_bytes(public).verify(signed, nonce)
    except (InvalidSignature, ValueError):
        return False
    return True
