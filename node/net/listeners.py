"""Where clients come in: a TCP port, another for TLS, and the Unix socket. CONFIG SET `port`, `tls-port` and `bind` move
them at any time. I/O."""

from __future__ import annotations

import asyncio
import logging
import os
import socket
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from hashslot.node.net.sockets import Listener, ListenError, bind_socket, bind_sockets
from hashslot.node.settings.config import Config

log = logging.getLogger("hashslot")

ListenerFactory = Callable[[socket.socket, bool], Awaitable[Listener]]
"""Lets clients in on a bound socket; True: to talk TLS."""


class _TcpPort:
    """The listeners of `port` or of `tls-port`."""

    def __init__(self, config: Config, let_in: ListenerFactory, *, encrypted: bool) -> None:
        self._config = config
        self._create_listener = let_in
        self._encrypted = encrypted
        self._tcp: list[Listener] = []
        self._bound_address: tuple[tuple[str, ...], int] = ((), 0)
        """Addresses and port as they are listened on."""
        self._rebind_tasks: set[asyncio.Task[None]] = set()

    async def open(self) -> None:
        """Listen on what the settings say. ListenError."""
        await self._start_listeners(self._bind_sockets())
        name = "tls-port" if self._encrypted else "port"
        self._config.on_change(name, lambda _port: self._rebind("Unable to listen on this port. Check server logs."))
        self._config.on_change("bind", lambda _hosts: self._rebind("Failed to bind to specified addresses."))

    @property
    def _port_number(self) -> int:
        return self._config.tls_port if self._encrypted else self._config.port

    def close(self) -> None:
        """Let nobody in any more."""
        for task in self._rebind_tasks:
            task.cancel()
        self._close_tcp()

    def _close_tcp(self) -> None:
        for listener in self._tcp:
            listener.close()
        self._tcp = []

    def _bind_sockets(self) -> list[socket.socket]:
        """Sockets for what the settings say now, in which connections can wait already."""
        config, number, name = self._config, self._port_number, "TLS" if self._encrypted else "TCP"
        sockets = bind_sockets(config.bind, number, name) if number and config.bind else []
        for one in sockets:
            one.listen(config.tcp_backlog)
        self._bound_address = (config.bind, number)
        return sockets

    async def _start_listeners(self, sockets: Sequence[socket.socket]) -> None:
        """Let clients in on these sockets, unless others have taken their place meanwhile."""
        self._tcp = taken = list[Listener](sockets)
        for at, one in enumerate(sockets):
            if self._tcp is not taken:
                return
            taken[at] = await self._create_listener(one, self._encrypted)
            if self._tcp is not taken:
                taken[at].close()

    def _rebind(self, failure: str) -> str | None:
        """CONFIG SET: listen where the settings say now. Returns `failure` when that can not be; then they are put back,
        and this is called again."""
        if (self._config.bind, self._port_number) == self._bound_address:
            return None
        if self._port_number == self._bound_address[1]:
            self._close_tcp()  # The new addresses may be among the old ones.
            self._bound_address = ((), 0)
        try:
            sockets = self._bind_sockets()
        except ListenError as error:
            log.warning("%s", error)
            return failure
        self._close_tcp()
        self._tcp = list(sockets)
        task = asyncio.ensure_future(self._start_listeners(sockets))
        self._rebind_tasks.add(task)
        task.add_done_callback(self._rebind_tasks.discard)
        return None


class ClientListeners:
    """The listeners of one node. Clients that are connected stay when they move."""

    def __init__(self, config: Config, let_in: ListenerFactory, let_in_unix: Callable[[str], Awaitable[Listener]]) -> None:
        self._config = config
        self._ports = [_TcpPort(config, let_in, encrypted=encrypted) for encrypted in (False, True)]
        self._create_unix_listener = let_in_unix
        self._unix: Listener | None = None

    async def open(self) -> None:
        """Listen on what the settings say. ListenError when it can not be had, or when there is nothing."""
        config = self._config
        if not ((config.port or config.tls_port) and config.bind) and not config.unixsocket:
            raise ListenError("Configured to not listen anywhere, exiting: set port, tls-port or unixsocket.")
        for one in self._ports:
            await one.open()
        if config.unixsocket:
            self._unix = await self._open_unix()
        config.on_change("bind-source-addr", _validate_source_address)

    def close(self) -> None:
        """Let nobody in any more."""
        for one in self._ports:
            one.close()
        if self._unix is not None:
            self._unix.close()
            Path(self._config.unixsocket).unlink(missing_ok=True)

    async def _open_unix(self) -> Listener:
        """Listen on `unixsocket`, for those whom `unixsocketperm` and `unixsocketgroup` let. ListenError."""
        config, path = self._config, self._config.unixsocket
        Path(path).unlink(missing_ok=True)
        try:
            listener = await self._create_unix_listener(path)
        except OSError as error:
            raise ListenError(f"Failed opening Unix socket: bind: {error.strerror}") from error
        try:
            if config.unixsocketgroup:
                os.chown(path, -1, _resolve_group_id(config.unixsocketgroup))
            if config.unixsocketperm:
                os.chmod(path, config.unixsocketperm)
        except (OSError, LookupError) as error:
            listener.close()
            raise ListenError(f"Can't set who may use the Unix socket {path}: {error}") from error
        return listener


def _validate_source_address(address: str) -> str | None:
    """CONFIG SET bind-source-addr: an address of this machine, or none."""
    try:
        if address:
            bind_socket(address, 0).close()
    except OSError as error:
        return f"Can't connect from {address}: {error.strerror}"
    return None


def _resolve_group_id(name: str) -> int:
    """The number of a group; KeyError when there is none of that name."""
    import grp

    return int(name) if name.isdigit() else grp.getgrnam(name).gr_gid
