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
from hashslot.node.net.handshakes import Handshakes
from hashslot.node.net.sockets import ListenError, source_address
from hashslot.node.runtime.logs import NOTICE
from hashslot.node.settings.config import BY_NAME, Config

if TYPE_CHECKING:
    from hashslot.node.net.encryption import Adopter
    from hashslot.node.net.tls import Contexts

log = logging.getLogger("hashslot")

Maker = Callable[[], asyncio.BaseProtocol]
"""Makes what a new connection is served by."""

_NAMES = tuple(setting.name for setting in dict.fromkeys(BY_NAME.values()) if setting.name.startswith("tls-"))
_FILES = tuple(name for name in _NAMES if name.endswith(("-file", "-dir")))


class Wires:
    """One node's way of connecting."""

    def __init__(self, config: Config, loop: asyncio.AbstractEventLoop, places: Callable[[], int]) -> None:
        """places: how many connections there may be besides those of clients."""
        self.loop = loop
        self.handshakes = Handshakes(places)
        self._config = config
        self._contexts: Contexts | None = None
        """What is in use. Connections that are open keep what they were made with."""
        self._tried: tuple[dict[str, object], Contexts | None] | None = None
        """What was found good in this loop turn, and for which values."""
        self._timer: asyncio.TimerHandle | None = None
        for name in _NAMES:
            config.on_change(name, self._changed)

    def begin(self) -> None:
        """The node starts. ListenError when the certificates can not be used; those that have expired can."""
        try:
            self._contexts = _contexts(self._config, lenient=True)
        except ValueError as error:
            raise ListenError(f"TLS can not be used: {error}") from error
        self._look_after_files(self._stamps())

    def close(self) -> None:
        """Look after the files no more."""
        if self._timer is not None:
            self._timer.cancel()

    # Settings ---------------------------------------------------------------------------------------------------------

    def _changed(self, _value: object = None) -> str | None:
        """CONFIG SET: why TLS can not be used as all settings say together; None when it can."""
        values = {name: self._config.get(name) for name in _NAMES}
        if self._tried is None or self._tried[0] != values:
            try:
                self._tried = (values, _contexts(self._config))
            except ValueError as error:
                return f"Unable to update TLS configuration: {error}"
            self.loop.call_soon(self._take)  # Another setting of the same CONFIG SET may still be refused.
        return None

    def _take(self) -> None:
        """What was found good holds from now on, unless it was taken back."""
        tried, self._tried = self._tried, None
        if tried is not None and all(self._config.get(name) == value for name, value in tried[0].items()):
            self._contexts = tried[1]
            self._look_after_files(self._stamps())

    def _look_after_files(self, known: list[tuple[int, ...]]) -> None:
        """`tls-auto-reload-interval`: read the files again when they have changed."""
        self.close()
        if self._contexts is not None and (pause_s := self._config.tls_auto_reload_interval):
            self._timer = self.loop.call_later(pause_s, self._look, known)

    def _look(self, known: list[tuple[int, ...]]) -> None:
        now = self._stamps()
        if now != known:
            if (why := self._changed()) is not None:
                log.warning("The files of TLS have changed, and those before stay in use. %s", why)
            else:
                log.log(NOTICE, "The files of TLS have changed, and new connections use them.")
        self._look_after_files(now)

    def _stamps(self) -> list[tuple[int, ...]]:
        """What tells that a file is another one."""
        found: list[tuple[int, ...]] = []
        for path in filter(None, map(self._config.get, _FILES)):
            with suppress(OSError):
                status = os.stat(path)
                found.append((status.st_ino, status.st_mtime_ns, status.st_size))
        return found

    # Connections ------------------------------------------------------------------------------------------------------

    def accept_client(self, made: Maker, adopt: Adopter | None = None) -> asyncio.BaseProtocol:
        """For one who has connected to `tls-port`. adopt: who has the socket after the handshake, if not the event loop."""
        from hashslot.node.net.encryption import EncryptedLink

        assert self._contexts is not None
        called = "Error accepting a client connection from"
        return EncryptedLink(self._contexts.clients, made, self.handshakes, called=called, adopt=adopt)

    def accept_node(self, made: Maker) -> asyncio.BaseProtocol:
        """For one who has connected to the bus."""
        if not self._config.tls_cluster or self._contexts is None:
            return made()
        from hashslot.node.net.encryption import EncryptedLink

        called = "Error accepting cluster node connection from"
        return EncryptedLink(self._contexts.nodes, made, self.handshakes, called=called)

    async def connect(self, made: Maker, host: str, port: int, *, encrypted: bool) -> asyncio.Transport:
        """Connect to another server. Returns what the protocol has got by then. OSError, UnicodeError."""
        local = source_address(self._config)
        if not encrypted:
            transport, _ = await self.loop.create_connection(made, host, port, local_addr=local)
            return transport
        if self._contexts is None:  # Settings that have just changed hold from the next turn of the loop on.
            raise ConnectionError("TLS is not ready yet")
        from hashslot.node.net.encryption import EncryptedLink, connect_encrypted

        context, called = self._contexts.others, f"Connecting by TLS to port {port} of"
        return await connect_encrypted(
            self.loop, lambda ready: EncryptedLink(context, made, self.handshakes, ready, called), (host, port), local
        )


def _contexts(config: Config, *, lenient: bool = False) -> Contexts | None:
    """What the settings ask for; None when nothing is encrypted. ValueError."""
    if not (config.tls_port or config.tls_replication or config.tls_cluster):
        return None
    from hashslot.node.net.tls import contexts

    return contexts(config, lenient=lenient)


def first_port(config: Config) -> int:
    """The port of clients that goes first where the cluster names one."""
    return config.tls_port if config.tls_cluster else config.port or config.tls_port


def bus_port(config: Config) -> int:
    """Where this node's bus listens."""
    return config.cluster_port or first_port(config) + BUS_PORT_OFFSET


def replication_port(config: Config, address: Address) -> int:
    """Where a member takes replicas, and slots that are moved to it."""
    return address.port if config.tls_replication == config.tls_cluster else address.secondary_port
