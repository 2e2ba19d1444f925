"""Create plain or TLS connections to and from this node, according to the current settings. Performs I/O.

`tls.py` and `encryption.py` are imported only when TLS is used, because a plain-text node does not need them.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from hashslot.gossip.ids import BUS_PORT_OFFSET, Address
from hashslot.node.net.handshakes import HandshakeTracker
from hashslot.node.net.sockets import ListenError, get_source_address
from hashslot.node.runtime.logs import NOTICE
from hashslot.node.settings.config import BY_NAME, Config

if TYPE_CHECKING:
    from hashslot.node.net.encryption import SocketAdopter
    from hashslot.node.net.tls import TlsContexts

log = logging.getLogger("hashslot")

ProtocolFactory = Callable[[], asyncio.BaseProtocol]
"""Creates the protocol for a new connection."""

_TLS_SETTINGS = tuple(setting.name for setting in dict.fromkeys(BY_NAME.values()) if setting.name.startswith("tls-"))
_TLS_FILE_SETTINGS = tuple(name for name in _TLS_SETTINGS if name.endswith(("-file", "-dir")))


class TransportFactory:
    """Opens and accepts one node's connections, and keeps its SSL contexts up to date."""

    def __init__(self, config: Config, loop: asyncio.AbstractEventLoop, count_free_connections: Callable[[], int]) -> None:
        """Create the factory for a node's plain and TLS connections, and listen for changes of the `tls-*` settings.

        `count_free_connections` returns how many connections `maxclients` still allows.
        """
        self.loop = loop
        self.handshakes = HandshakeTracker(count_free_connections)
        self._config = config
        self._contexts: TlsContexts | None = None
        """The contexts for new connections. Existing connections keep the ones they were created with."""
        self._validated: tuple[dict[str, object], TlsContexts | None] | None = None
        """The setting values validated in this event-loop iteration, and the contexts built from them."""
        self._timer: asyncio.TimerHandle | None = None
        for name in _TLS_SETTINGS:
            config.on_change(name, self._validate_settings)

    def start(self) -> None:
        """Create the SSL contexts at startup. Expired certificates are accepted with a warning.

        Raises: ListenError if the TLS settings are unusable.
        """
        try:
            self._contexts = _create_contexts_if_needed(self._config, lenient=True)
        except ValueError as error:
            raise ListenError(f"Failed to configure TLS: {error}") from error
        self._schedule_file_check(self._stat_files())

    def close(self) -> None:
        """Stop checking the certificate files for changes."""
        if self._timer is not None:
            self._timer.cancel()

    # Settings ---------------------------------------------------------------------------------------------------------

    def _validate_settings(self, _value: object = None) -> str | None:
        """Build SSL contexts from the current `tls-*` settings. Return an error message if that fails, otherwise None.

        This is the CONFIG SET listener of those settings. The new contexts come into use in the next event-loop
        iteration.
        """
        values = {name: self._config.get(name) for name in _TLS_SETTINGS}
        if self._validated is None or self._validated[0] != values:
            try:
                self._validated = (values, _create_contexts_if_needed(self._config))
            except ValueError as error:
                return f"Unable to update TLS configuration: {error}"
            self.loop.call_soon(self._activate_validated)  # Another setting in the same CONFIG SET may still be rejected.
        return None

    def _activate_validated(self) -> None:
        """Switch new connections to the SSL contexts that were built and validated during a CONFIG SET of `tls-*` settings.

        The contexts are discarded instead if those settings have changed again, as when the CONFIG SET was rolled back.
        """
        validated, self._validated = self._validated, None
        if validated is not None and all(self._config.get(name) == value for name, value in validated[0].items()):
            self._contexts = validated[1]
            self._schedule_file_check(self._stat_files())

    def _schedule_file_check(self, known: list[tuple[int, ...]]) -> None:
        """Start the timer that reloads changed certificate files, if TLS is in use and `tls-auto-reload-interval` is set.

        `known` is the files' present state, from `_stat_files`. An earlier timer is cancelled.
        """
        self.close()
        if self._contexts is not None and (pause_s := self._config.tls_auto_reload_interval):
            self._timer = self.loop.call_later(pause_s, self._reload_if_files_changed, known)

    def _reload_if_files_changed(self, known: list[tuple[int, ...]]) -> None:
        """Reload the TLS certificates if their files have changed, and schedule the next check.

        `known` is the files' state at the last check, from `_stat_files`. If the new certificates cannot be loaded, a
        warning is logged and the old ones stay in use.
        """
        current = self._stat_files()
        if current != known:
            if (error := self._validate_settings()) is not None:
                log.warning("The TLS files have changed but cannot be loaded; keeping the previous ones. %s", error)
            else:
                log.log(NOTICE, "Reloaded the changed TLS files. New connections will use them.")
        self._schedule_file_check(current)

    def _stat_files(self) -> list[tuple[int, ...]]:
        """Return the inode, modification time and size of each configured TLS file, for detecting changes."""
        stats: list[tuple[int, ...]] = []
        for path in filter(None, map(self._config.get, _TLS_FILE_SETTINGS)):
            with suppress(OSError):
                status = os.stat(path)
                stats.append((status.st_ino, status.st_mtime_ns, status.st_size))
        return stats

    # Connections ------------------------------------------------------------------------------------------------------

    def accept_client(self, create_protocol: ProtocolFactory, adopt: SocketAdopter | None = None) -> asyncio.BaseProtocol:
        """Return the asyncio protocol that runs TLS for a client accepted on `tls-port`, wrapping `create_protocol()`.

        `adopt`, if given, is called after the handshake to move the socket from the event loop to the native engine.
        """
        from hashslot.node.net.encryption import TlsTransport

        assert self._contexts is not None
        log_prefix = "Error accepting a client connection from"
        return TlsTransport(self._contexts.clients, create_protocol, self.handshakes, log_prefix=log_prefix, adopt=adopt)

    def accept_node(self, create_protocol: ProtocolFactory) -> asyncio.BaseProtocol:
        """Return the protocol for a connection accepted on the bus port, wrapped in TLS if `tls-cluster` is on."""
        if not self._config.tls_cluster or self._contexts is None:
            return create_protocol()
        from hashslot.node.net.encryption import TlsTransport

        log_prefix = "Error accepting cluster node connection from"
        return TlsTransport(self._contexts.nodes, create_protocol, self.handshakes, log_prefix=log_prefix)

    async def connect(self, create_protocol: ProtocolFactory, host: str, port: int, *, encrypted: bool) -> asyncio.Transport:
        """Connect to another server, with TLS if `encrypted`, and return the transport.

        Raises: OSError if connecting fails, or UnicodeError if `host` is not a valid name.
        """
        local = get_source_address(self._config)
        if not encrypted:
            transport, _ = await self.loop.create_connection(create_protocol, host, port, local_addr=local)
            return transport
        if self._contexts is None:  # Changed settings take effect only in the next event-loop iteration.
            raise ConnectionError("TLS is not ready yet")
        from hashslot.node.net.encryption import TlsTransport, connect_tls

        context, log_prefix = self._contexts.outbound, f"Error connecting with TLS to port {port} of"
        return await connect_tls(
            self.loop,
            lambda ready: TlsTransport(context, create_protocol, self.handshakes, ready, log_prefix),
            (host, port),
            local,
        )


def _create_contexts_if_needed(config: Config, *, lenient: bool = False) -> TlsContexts | None:
    """Return the SSL contexts for the current settings, or None if TLS is not in use.

    With `lenient`, an expired certificate is logged and used anyway.

    Raises: ValueError if the TLS settings are unusable.
    """
    if not (config.tls_port or config.tls_replication or config.tls_cluster):
        return None
    from hashslot.node.net.tls import create_tls_contexts

    return create_tls_contexts(config, lenient=lenient)


def get_main_client_port(config: Config) -> int:
    """Return the client port that this node advertises to the cluster as its main one.

    That is `tls-port` if `tls-cluster` is on or `port` is 0, and otherwise `port`.
    """
    return config.tls_port if config.tls_cluster else config.port or config.tls_port


def get_bus_port(config: Config) -> int:
    """Return this node's cluster bus port: `cluster-port`, or the main client port plus 10000."""
    return config.cluster_port or get_main_client_port(config) + BUS_PORT_OFFSET


def get_replication_port(config: Config, address: Address) -> int:
    """Return the port of the cluster node at `address` to connect to for replication and slot migration.

    That is its TLS port if `tls-replication` is on, and otherwise its plain port.
    """
    return address.port if config.tls_replication == config.tls_cluster else address.secondary_port
