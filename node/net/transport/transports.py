"""Create plain or TLS connections to and from this node, according to the current settings. Performs I/O.

Every connection that a node opens is a `NodeConnection`, and goes through `TransportFactory.connect`. Together they apply
its timeout and socket options, handle EOF, and honour injected partitions.

`tls.py` and `encryption.py` are imported only when TLS is used, because a plain-text node does not need them.
"""

import asyncio
import os
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, cast

from hashslot.gossip.ids import BUS_PORT_OFFSET, Address
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.net.transport.handshakes import HandshakeTracker
from hashslot.node.net.transport.name_lookups import NameLookups
from hashslot.node.net.transport.sockets import ListenError, get_source_address, set_client_options
from hashslot.node.settings.config import BY_NAME, Config

if TYPE_CHECKING:
    from hashslot.node.net.transport.encryption import SocketAdopter
    from hashslot.node.net.transport.tls import TlsContexts


ProtocolFactory = Callable[[], asyncio.BaseProtocol]
"""Creates the protocol for a new connection."""

_TLS_SETTINGS = tuple(setting.name for setting in dict.fromkeys(BY_NAME.values()) if setting.name.startswith("tls-"))
_TLS_FILE_SETTINGS = tuple(name for name in _TLS_SETTINGS if name.endswith(("-file", "-dir")))


class NodeConnection(asyncio.Protocol):
    """A connection between this node and another server.

    A subclass gets either `on_connect_failed`, or `on_open` and later `on_lost`. After `abandon` it gets none of them.
    """

    transport: asyncio.Transport
    """Set from `on_open` on."""
    is_open = _has_ended = False
    _factory: TransportFactory | None = None
    _attempt: asyncio.Task[None] | None = None
    """The task that connects, until `on_open`. Nothing else may cancel it: if it is cancelled after `on_open`, uvloop closes
    the transport without calling `connection_lost`, and without making `is_closing` true."""

    def on_open(self) -> None:
        """Handle the newly established connection. Does nothing unless a subclass overrides it."""

    def on_lost(self, error: Exception | None) -> None:
        """Handle the end of the connection."""

    def on_connect_failed(self, error: Exception) -> None:
        """Handle a failure to connect, by default as a lost connection."""
        self.on_lost(error)

    def on_connecting(self, factory: TransportFactory, attempt: asyncio.Task[None]) -> None:
        """Record that `factory` is opening this connection in the task `attempt`."""
        self._factory, self._attempt = factory, attempt

    def on_connect_timeout(self) -> None:
        """Fail the attempt to connect, unless it has just succeeded."""
        if not self.is_open:
            self.abort(TimeoutError())

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the new `transport` and call `on_open`.

        The transport is aborted instead if the connection has been given up, or crosses a simulated partition.
        """
        self.transport = cast(asyncio.Transport, transport)  # uvloop's transport is not a subclass
        if self._factory is not None and not self._has_ended:
            self._factory.on_connected(self)
        if self._has_ended:
            self.transport.abort()
        else:
            self.is_open, self._attempt = True, None
            self.on_open()

    def write(self, data: bytes) -> None:
        """Send `data`, unless the connection is closing: uvloop raises if it has yet to report the loss."""
        if not self.transport.is_closing():
            self.transport.write(data)

    def eof_received(self) -> None:
        """Abort the connection. The default is to send the buffered output first, which the peer may never read."""
        self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """Call `on_lost` because asyncio has lost the connection, unless the connection had already ended."""
        if self._end():
            self.on_lost(exc)

    def abort(self, error: Exception | None = None) -> None:
        """Break the connection and drop its unsent data, or fail the attempt to connect with `error`."""
        if self.is_open:
            self.transport.abort()
        elif self._end():
            self.on_connect_failed(error or ConnectionAbortedError())

    def abandon(self) -> None:
        """Break the connection or cancel the attempt to connect, without reporting it."""
        if self.is_open:
            self.transport.abort()
        self._end()

    def _end(self) -> bool:
        """Mark the connection as ended. Return False if it already was."""
        if self._has_ended:
            return False
        self.is_open, self._has_ended = False, True
        if self._attempt is not None:
            self._attempt.cancel()
            self._attempt = None
        if self._factory is not None:
            self._factory.on_ended(self)
        return True


class TransportFactory:
    """Opens and accepts one node's connections, and keeps its SSL contexts up to date."""

    def __init__(
        self,
        config: Config,
        loop: asyncio.AbstractEventLoop,
        count_free_connections: Callable[[], int],
        is_partitioned_from: Callable[[str, int], bool],
    ) -> None:
        """Create the factory for a node's plain and TLS connections, and listen for changes of the `tls-*` settings.

        `count_free_connections` returns how many connections `maxclients` still allows.
        """
        self.loop = loop
        self.handshakes = HandshakeTracker(count_free_connections)
        self._config, self._is_partitioned_from = config, is_partitioned_from
        self._outbound: dict[NodeConnection, list[tuple[str, int]]] = {}
        """The connections that are open or being opened, each with its address as given and as resolved."""
        self._lookups = NameLookups(loop)
        self._is_closed = False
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
        """Abandon all outbound connections, open no more, and stop checking the certificate files for changes."""
        self._is_closed = True
        for connection in list(self._outbound):
            connection.abandon()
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
        if self._timer is not None:
            self._timer.cancel()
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
        from hashslot.node.net.transport.encryption import TlsTransport

        assert self._contexts is not None
        log_prefix = "Error accepting a client connection from"
        return TlsTransport(self._contexts.clients, create_protocol, self.handshakes, log_prefix=log_prefix, adopt=adopt)

    def accept_node(self, create_protocol: ProtocolFactory) -> asyncio.BaseProtocol:
        """Return the protocol for a connection accepted on the bus port, wrapped in TLS if `tls-cluster` is on."""
        if not self._config.tls_cluster or self._contexts is None:
            return create_protocol()
        from hashslot.node.net.transport.encryption import TlsTransport

        log_prefix = "Error accepting cluster node connection from"
        return TlsTransport(self._contexts.nodes, create_protocol, self.handshakes, log_prefix=log_prefix)

    def connect(self, connection: NodeConnection, host: str, port: int, *, encrypted: bool, timeout_s: float) -> None:
        """Open `connection` to another server in the background, with TLS if `encrypted`."""

        async def attempt() -> None:
            """Open the outbound `connection` to `host` and `port` within `timeout_s`, or abort it with the error."""
            timer = self.loop.call_later(timeout_s, connection.on_connect_timeout)
            try:
                if not self._abort_if_partitioned(connection):
                    await self._open(connection, host, port, encrypted)
            except (OSError, UnicodeError) as error:  # UnicodeError: an invalid `bind-source-addr`, such as `a..b`.
                connection.abort(error)
            finally:
                timer.cancel()

        if not self._is_closed:
            self._outbound[connection] = [(host, port)]
            connection.on_connecting(self, self.loop.create_task(attempt()))

    def on_connected(self, connection: NodeConnection) -> None:
        """Set the socket options of the new outbound `connection`, and abort it if an injected partition blocks its peer."""
        if (sock := connection.transport.get_extra_info("socket")) is not None:
            set_client_options(sock, self._config)
        if peer := connection.transport.get_extra_info("peername"):
            self._outbound[connection].append(peer[:2])
        self._abort_if_partitioned(connection)

    def on_ended(self, connection: NodeConnection) -> None:
        """Stop tracking the outbound `connection`, which has closed or failed to open."""
        del self._outbound[connection]

    def apply_partition(self) -> None:
        """Break the open connections that cross a newly injected partition. The others are checked when they open."""
        for connection in [each for each in self._outbound if each.is_open]:
            self._abort_if_partitioned(connection)

    def _abort_if_partitioned(self, connection: NodeConnection) -> bool:
        """Abort `connection` if it crosses an injected partition, and return whether it does."""
        crosses = any(self._is_partitioned_from(*address) for address in self._outbound.get(connection, ()))
        if crosses:
            connection.abort(ConnectionError("the network is partitioned"))
        return crosses

    async def _open(self, connection: NodeConnection, host: str, port: int, encrypted: bool) -> None:
        """Connect to the first address of `host` that accepts. Raises: OSError, that of the last address."""
        *preferred, last = await self._lookups.resolve(host)
        for ip in preferred:
            with suppress(OSError):
                await self._open_address(connection, ip, port, encrypted)
                return
        await self._open_address(connection, last, port, encrypted)

    async def _open_address(self, connection: NodeConnection, ip: str, port: int, encrypted: bool) -> None:
        """Connect the socket, and complete the TLS handshake if `encrypted`."""
        local = get_source_address(self._config)
        if not encrypted:
            await self.loop.create_connection(lambda: connection, ip, port, local_addr=local)
            return
        if self._contexts is None:  # Changed settings take effect only in the next event-loop iteration.
            raise ConnectionError("TLS is not ready yet")
        from hashslot.node.net.transport.encryption import TlsTransport, connect_tls

        context, log_prefix = self._contexts.outbound, f"Error connecting with TLS to port {port} of"
        await connect_tls(
            self.loop,
            lambda ready: TlsTransport(context, lambda: connection, self.handshakes, ready, log_prefix),
            (ip, port),
            local,
        )


def _create_contexts_if_needed(config: Config, *, lenient: bool = False) -> TlsContexts | None:
    """Return the SSL contexts for the current settings, or None if TLS is not in use.

    With `lenient`, an expired certificate is logged and used anyway.

    Raises: ValueError if the TLS settings are unusable.
    """
    if not (config.tls_port or config.tls_replication or config.tls_cluster):
        return None
    from hashslot.node.net.transport.tls import create_tls_contexts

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
