"""TLS contexts, and the TLS upgrade of client connections.

A NATS server sends INFO in plaintext with `tls_required`, and the client starts a TLS handshake on
the same socket. Everything after that is encrypted, including CONNECT and its password. With
`handshake_first`, the handshake precedes INFO, so that is encrypted too. With `verify`, the client
must present a certificate signed by a trusted CA (mutual TLS).

                upgrade                                   handshake first
    S: INFO {"tls_required":true,…}              C: ClientHello …  S: …
    C: ClientHello …  S: …                       S: INFO {…}     (encrypted)
    C: CONNECT {…}     (encrypted)               C: CONNECT {…}  (encrypted)

Between the plaintext INFO and the end of the handshake, server output is buffered. A client that
continues in plaintext is disconnected.

Contexts use Python's defaults (`ssl.create_default_context`) and require TLS 1.2 or later.

Session tickets, revocation lists and reloading certificates are not supported.
"""

import asyncio
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import cast

from kvcore.limits import MIB, SECOND_NS
from kvcore.server.config.auth_settings import TlsSettings
from kvcore.server.config.input_limits import MAX_TLS_FILE_BYTES
from kvcore.server.driver import Driver
from kvcore.server.listener import Connection, Listener

_VERSIONS = {"1.2": ssl.TLSVersion.TLSv1_2, "1.3": ssl.TLSVersion.TLSv1_3}
_MARGIN_S = 1.0  # extra time before aborting a handshake that the loop failed to time out


class TlsError(Exception):
    """A TLS certificate, key or CA file cannot be used."""


def make_context(settings: TlsSettings) -> ssl.SSLContext:
    """Create the SSL context for accepting connections.

    Raises:
        TlsError: The certificate, key or CA file cannot be loaded.
    """
    if "-----BEGIN" in settings.cert_file + settings.key_file + settings.ca_file:
        # The error below would print the private key as a file name.
        raise TlsError("cert_file, key_file and ca_file take a path, not the file's contents")
    names = [name for name in (settings.cert_file, settings.key_file, settings.ca_file) if name]
    try:
        for name in names:
            _check_file(Path(name))
        context = ssl.create_default_context(
            ssl.Purpose.CLIENT_AUTH, cafile=settings.ca_file or None
        )
        context.minimum_version = _VERSIONS[settings.min_version]
        context.load_cert_chain(
            settings.cert_file, settings.key_file, password=_reject_encrypted_key
        )
    except (OSError, ValueError) as error:  # ssl.SSLError is an OSError
        files = ", ".join(names)
        raise TlsError(f"can't use the TLS files {files}: {_describe_error(error)}") from error
    if settings.verify:
        context.verify_mode = ssl.CERT_REQUIRED
        if not settings.ca_file:
            context.load_default_certs(ssl.Purpose.CLIENT_AUTH)
    return context


def make_dialing_context(settings: TlsSettings) -> ssl.SSLContext:
    """Create the SSL context for dialing peers.

    Hostname checking is off: the caller must check the certificate against the peer's server name.

    Raises:
        TlsError: The certificate, key or CA file cannot be loaded.
    """
    try:
        context = ssl.create_default_context(ssl.Purpose.SERVER_AUTH, cafile=settings.ca_file)
        context.check_hostname = False
        context.minimum_version = _VERSIONS[settings.min_version]
        context.load_cert_chain(
            settings.cert_file, settings.key_file, password=_reject_encrypted_key
        )
    except (OSError, ValueError) as error:
        raise TlsError(f"can't use the cluster's TLS files: {_describe_error(error)}") from error
    return context


def _check_file(path: Path) -> None:
    """Reject what OpenSSL would read without end, such as a device."""
    if path.stat().st_size > MAX_TLS_FILE_BYTES or not path.is_file():
        raise ValueError(
            f"{path} must be a regular file of at most {MAX_TLS_FILE_BYTES // MIB} MiB"
        )


def _reject_encrypted_key() -> str:
    raise ValueError("the key is encrypted; provide a key without a passphrase")


def _describe_error(error: Exception) -> str:
    if isinstance(error, ssl.SSLError):
        return (error.reason or str(error)).replace("_", " ").lower()
    return (error.strerror or str(error)) if isinstance(error, OSError) else str(error)


class TlsAcceptor:
    """An acceptor for TLS client connections. It reports failed handshakes to `warn`."""

    def __init__(self, driver: Driver, settings: TlsSettings, warn: Callable[[str], None]) -> None:
        self.driver = driver
        self.context = make_context(settings)
        self.timeout = settings.timeout / SECOND_NS
        self.warn = warn
        self.handshakes: set[asyncio.Task[None]] = set()
        self._handshake_first = settings.handshake_first

    async def open(self, listener: Listener) -> None:
        """Start accepting TLS clients on the listener."""
        if not self._handshake_first:
            await listener.accept(lambda: UpgradedConnection(self))
            return
        await listener.accept(
            lambda: SecureConnection(self.driver),
            ssl=self.context,
            ssl_handshake_timeout=self.timeout,
        )

    def close(self) -> None:
        """Cancel the TLS handshakes in progress."""
        for task in list(self.handshakes):
            task.cancel()


class SecureConnection(Connection):
    """A client connection over TLS, which the driver treats like any other."""

    def eof_received(self) -> bool:
        """Close the connection, because asyncio's TLS transport cannot be half-closed."""
        return False


class UpgradedConnection(SecureConnection):
    """A client connection that sends INFO in plaintext and then upgrades to TLS."""

    def __init__(self, acceptor: TlsAcceptor) -> None:
        super().__init__(acceptor.driver)
        self._acceptor = acceptor
        self._is_under_tls = False
        self._sent_plaintext = False
        self._is_closed = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send INFO, then start the TLS handshake.

        Three callbacks run in order: pause reading (which uvloop starts after this method), write
        INFO, and start TLS. This ensures that no handshake bytes are consumed as plaintext.
        """
        raw = cast("asyncio.Transport", transport)
        pre_tls = _PreTlsTransport(raw)
        loop = asyncio.get_running_loop()
        loop.call_soon(self._pause, raw)
        self._transport = raw
        self._conn = self._driver.on_client_connected(pre_tls)
        loop.call_soon(self._start_upgrade, raw, pre_tls)

    def data_received(self, data: bytes) -> None:
        """Forward decrypted data, or flag a client that sent plaintext before the upgrade."""
        if self._is_under_tls:
            super().data_received(data)
        else:
            self._sent_plaintext = True

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the driver exactly once that the connection has closed."""
        if not self._is_closed:
            self._is_closed = True
            super().connection_lost(exc)

    def _pause(self, raw: asyncio.Transport) -> None:
        if not raw.is_closing():
            raw.pause_reading()

    def _start_upgrade(self, raw: asyncio.Transport, pre_tls: "_PreTlsTransport") -> None:
        pre_tls.is_upgrading = self._is_under_tls = True
        if raw.is_closing():
            return
        if self._sent_plaintext:
            self._acceptor.warn("TLS handshake error: the client sent plaintext")
            raw.close()
            return
        task = asyncio.get_running_loop().create_task(self._run_handshake(raw, pre_tls))
        self._acceptor.handshakes.add(task)
        task.add_done_callback(self._acceptor.handshakes.discard)

    async def _run_handshake(self, raw: asyncio.Transport, pre_tls: "_PreTlsTransport") -> None:
        acceptor = self._acceptor
        secure, reason = None, "the client disconnected"
        try:
            async with asyncio.timeout(acceptor.timeout + _MARGIN_S):
                secure = await asyncio.get_running_loop().start_tls(
                    raw,
                    self,
                    acceptor.context,
                    server_side=True,
                    ssl_handshake_timeout=acceptor.timeout,
                )
        except TimeoutError:
            reason = "timed out"
        except OSError as error:
            reason = _describe_error(error)
        finally:
            if secure is None:  # asyncio does not call connection_lost in this case
                raw.abort()
                self.connection_lost(None)
        if secure is None:
            acceptor.warn(f"TLS handshake error: {reason}")
            return

        self._transport = secure
        secure.writelines(pre_tls.buffered)
        if not self._driver.on_client_upgraded(self._conn, secure):
            secure.close()


class _PreTlsTransport(asyncio.Transport):
    """The driver's transport until the TLS upgrade: it sends INFO and buffers later output."""

    def __init__(self, raw: asyncio.Transport) -> None:
        super().__init__()
        self._raw = raw
        self.is_upgrading = False
        self.buffered: list[bytes | bytearray | memoryview] = []

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self.is_upgrading:
            self.buffered.append(data)
        else:
            self._raw.write(data)

    def get_write_buffer_size(self) -> int:
        return 0

    def get_extra_info(self, name: str, default: object = None) -> object:
        return self._raw.get_extra_info(name, default)

    def close(self) -> None:
        if not self.is_upgrading:  # otherwise closed after the handshake
            self._raw.close()

    def abort(self) -> None:
        self._raw.abort()

    def pause_reading(self) -> None:
        """Do nothing: the driver receives no data before the upgrade."""

    def resume_reading(self) -> None:
        """Do nothing: incoming data belongs to the TLS handshake."""
