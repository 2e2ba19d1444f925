"""How connections to and from this node are made: plainly or by TLS, as the settings say at that moment. I/O.

`tls.py` and `encryption.py` are imported when something is to be encrypted: a plain node has no use for them.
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
"""Makes what a new connection is served by."""

_TLS_SETTINGS = tuple(setting.name for setting in dict.fromkeys(BY_NAME.values()) if setting.name.startswith("tls-"))
_TLS_FILE_SETTINGS = tuple(name for name in _TLS_SETTINGS if name.endswith(("-file", "-dir")))


class TransportFactory:
    """One node's way of connecting."""

    def __init__(self, config: Config, loop: asyncio.AbstractEventLoop, places: Callable[[], int]) -> None:
        """places: how many connections there may be besides those of clients."""
        self.loop = loop
        self.handshakes = HandshakeTracker(places)
        self._config = config
        self._contexts: TlsContexts | None = None
        """What is in use. Connections that are open keep what they were made with."""
        self._validated: tuple[dict[str, object], TlsContexts | None] | None = None
        """What was found good in this loop turn, and for which values."""
        self._timer: asyncio.TimerHandle | None = None
        for name in _TLS_SETTINGS:
            config.on_change(name, self._validate_settings)

    def start(self) -> None:
        """The node starts. ListenError when the certificates can not be used; those that have expired can."""
        try:
            self._contexts = _create_contexts_if_needed(self._config, lenient=True)
        except ValueError as error:
            raise ListenError(f"TLS can not be used: {error}") from error
        self._schedule_file_check(self._stat_files())

    def close(self) -> None:
        """Look after the files no more."""
        if self._timer is not None:
            self._timer.cancel()

    # Settings ---------------------------------------------------------------------------------------------------------

    def _validate_settings(self, _value: object = None) -> str | None:
        """CONFIG SET: why TLS can not be used as all settings say together; None when it can."""
        values = {name: self._config.get(name) for name in _TLS_SETTINGS}
        if self._validated is None or self._validated[0] != values:
            try:
                self._validated = (values, _create_contexts_if_needed(self._config))
            except ValueError as error:
                return f"Unable to update TLS configuration: {error}"
            self.loop.call_soon(self._activate_validated)  # Another setting of the same CONFIG SET may still be refused.
        return None

    def _activate_validated(self) -> None:
        """What was found good holds from now on, unless it was taken back."""
        tried, self._validated = self._validated, None
        if tried is not None and all(self._config.get(name) == value for name, value in tried[0].items()):
            self._contexts = tried[1]
            self._schedule_file_check(self._stat_files())

    def _schedule_file_check(self, known: list[tuple[int, ...]]) -> None:
        """`tls-auto-reload-interval`: read the files again when they have changed."""
        self.close()
        if self._contexts is not None and (pause_s := self._config.tls_auto_reload_interval):
            self._timer = self.loop.call_later(pause_s, self._reload_if_files_changed, known)

    def _reload_if_files_changed(self, known: list[tuple[int, ...]]) -> None:
        now = self._stat_files()
        if now != known:
            if (why := self._validate_settings()) is not None:
                log.warning("The files of TLS have changed, and those before stay in use. %s", why)
            else:
                log.log(NOTICE, "The files of TLS have changed, and new connections use them.")
        self._schedule_file_check(now)

    def _stat_files(self) -> list[tuple[int, ...]]:
        """What tells that a file is another one."""
        found: list[tuple[int, ...]] = []
        for path in filter(None, map(self._config.get, _TLS_FILE_SETTINGS)):
            with suppress(OSError):
                status = os.stat(path)
                found.append((status.st_ino, status.st_mtime_ns, status.st_size))
        return found

    # Connections ------------------------------------------------------------------------------------------------------

    def accept_client(self, made: ProtocolFactory, adopt: SocketAdopter | None = None) -> asyncio.BaseProtocol:
        """For one who has connected to `tls-port`. adopt: who has the socket after the handshake, if not the event loop."""
        from hashslot.node.net.encryption import TlsTransport

        assert self._contexts is not None
        called = "Error accepting a client connection from"
        return TlsTransport(self._contexts.clients, made, self.handshakes, log_prefix=called, adopt=adopt)

    def accept_node(self, made: ProtocolFactory) -> asyncio.BaseProtocol:
        """For one who has connected to the bus."""
        if not self._config.tls_cluster or self._contexts is None:
            return made()
        from hashslot.node.net.encryption import TlsTransport

        called = "Error accepting cluster node connection from"
        return TlsTransport(self._contexts.nodes, made, self.handshakes, log_prefix=called)

    async def connect(self, made: ProtocolFactory, host: str, port: int, *, encrypted: bool) -> asyncio.Transport:
        """Connect to another server. Returns what the protocol has got by then. OSError, UnicodeError."""
        local = get_source_address(self._config)
        if not encrypted:
            transport, _ = await self.loop.create_connection(made, host, port, local_addr=local)
            return transport
        if self._contexts is None:  # Settings that have just changed hold from the next turn of the loop on.
            raise ConnectionError("TLS is not ready yet")
        from hashslot.node.net.encryption import TlsTransport, connect_tls

        context, called = self._contexts.outbound, f"Connecting by TLS to port {port} of"
        return await connect_tls(
            self.loop, lambda ready: TlsTransport(context, made, self.handshakes, ready, called), (host, port), local
        )


def _create_contexts_if_needed(config: Config, *, lenient: bool = False) -> TlsContexts | None:
    """What the settings ask for; None when nothing is encrypted. ValueError."""
    if not (config.tls_port or config.tls_replication or config.tls_cluster):
        return None
    from hashslot.node.net.tls import create_tls_contexts

    return create_tls_contexts(config, lenient=lenient)


def get_main_client_port(config: Config) -> int:
    """The port of clients that goes first where the cluster names one."""
    return config.tls_port if config.tls_cluster else config.port or config.tls_port


def get_bus_port(config: Config) -> int:
    """Where this node's bus listens."""
    return config.cluster_port or get_main_client_port(config) + BUS_PORT_OFFSET


def get_replication_port(config: Config, address: Address) -> int:
    """Where a member takes replicas, and slots that are moved to it."""
    return address.port if config.tls_replication == config.tls_cluster else address.secondary_port
