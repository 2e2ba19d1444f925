"""The client listeners: the TCP port, the TLS port and the Unix socket. Performs I/O: sockets.

CONFIG SET can change `port`, `tls-port` and `bind` at any time.
"""

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from hashslot.node.base.logs import log
from hashslot.node.net.transport.accepting import Listener
from hashslot.node.net.transport.sockets import (
    ClientSockets,
    ListenError,
    bind_socket,
    listen_for_clients,
)
from hashslot.node.settings.config import Config

ListenerFactory = Callable[[socket.socket, bool], Awaitable[Listener]]
"""Starts accepting clients on a bound socket. The second argument selects TLS."""

_BACKLOG_FILLERS = 4
"""More connections than a kernel queues for a backlog of 1."""

PROTECTED_MODE_ERROR = (
    "DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the "
    "default user. In this mode connections are only accepted from the loopback interface. If you want to connect from "
    "external computers to Redis you may adopt one of the following solutions: 1) Just disable protected mode sending "
    "the command 'CONFIG SET protected-mode no' from the loopback interface by connecting to Redis from the same host "
    "the server is running, however MAKE SURE Redis is not publicly accessible from internet if you do so. Use CONFIG "
    "REWRITE to make this change permanent. 2) Alternatively you can just disable the protected mode by editing the "
    "Redis configuration file, and setting the protected mode option to 'no', and then restarting the server. 3) If "
    "you started the server manually just for testing, restart it with the '--protected-mode no' option. 4) Set up an "
    "authentication password for the default user. NOTE: You only need to do one of the above things in order for the "
    "server to start accepting connections from the outside."
)
"""The error sent to a client that protected mode rejects."""


class _TcpPort:
    """The listeners for `port` or `tls-port`, one per `bind` address."""

    def __init__(self, config: Config, create_listener: ListenerFactory, *, encrypted: bool) -> None:
        """Prepare to listen on `tls-port` if `encrypted`, otherwise on `port`. Nothing is bound until `open`.

        `create_listener` starts accepting clients on one bound socket.
        """
        self._config = config
        self._create_listener = create_listener
        self._encrypted = encrypted
        self._tcp: list[Listener] = []
        self._unserved: list[socket.socket] = []
        """The sockets that `open` leaves for `accept`."""
        self._bound_address: tuple[tuple[str, ...], int] = ((), 0)
        """The addresses and port currently bound."""
        self._rebind_tasks: set[asyncio.Task[None]] = set()
        self._silent: list[socket.socket] = []
        """The listening sockets while a test makes this host vanish."""

    def open(self, early_sockets: ClientSockets) -> None:
        """Listen on the configured addresses, and rebind whenever CONFIG SET changes them.

        If `early_sockets`, which were opened earlier in startup, include this port, those sockets are used.

        Raises: ListenError if an address cannot be bound.
        """
        name = "tls-port" if self._encrypted else "port"
        self._unserved = early_sockets.get(name) or self._bind_sockets()
        self._tcp, self._bound_address = list(self._unserved), (self._config.bind, self._port_number)
        self._config.on_change(name, lambda _port: self._rebind("Unable to listen on this port. Check server logs."))
        self._config.on_change("bind", lambda _hosts: self._rebind("Failed to bind to specified addresses."))

    async def accept(self) -> None:
        """Start accepting clients on the sockets of `open`, unless those have been closed or replaced since."""
        if self._unserved:
            await self._start_listeners(self._unserved)

    @property
    def _port_number(self) -> int:
        """The configured port: `tls-port` for the TLS listener, otherwise `port`. 0 means disabled."""
        return self._config.tls_port if self._encrypted else self._config.port

    def close(self) -> None:
        """Stop listening, and cancel any rebinding in progress."""
        for task in self._rebind_tasks:
            task.cancel()
        self._close_tcp()

    def _close_tcp(self) -> None:
        """Close this port's listening sockets. Existing client connections stay open."""
        for listener in self._tcp:
            listener.close()
        self._tcp, self._silent, self._unserved = [], [], []

    def set_vanished(self, has_vanished: bool) -> None:
        """Make attempts to connect time out, or accept clients again.

        A kernel drops the SYN packets for a socket whose backlog is full. Unlike a firewall rule, that needs no privileges.
        """
        if has_vanished and not self._silent:
            self.close()
            self._silent = self._bind_sockets()
            self._tcp = [*self._silent, *(filler for sock in self._silent for filler in _fill_backlog(sock))]
        elif self._silent and not has_vanished:
            sockets = [sock.dup() for sock in self._silent]  # They stay open, so that no client is refused.
            for sock in sockets:
                sock.listen(self._config.tcp_backlog)
            self._replace_listeners(sockets)

    def _bind_sockets(self) -> list[socket.socket]:
        """Return listening sockets for the current settings. Connections queue in their backlog until they are accepted."""
        sockets = listen_for_clients(self._config, encrypted=self._encrypted, port=self._port_number)
        self._bound_address = (self._config.bind, self._port_number)
        return sockets

    async def _start_listeners(self, sockets: Sequence[socket.socket]) -> None:
        """Start accepting clients on the bound `sockets`. Stops early if a CONFIG SET replaces the sockets meanwhile."""
        self._tcp = listeners = list[Listener](sockets)
        for index, sock in enumerate(sockets):
            if self._tcp is not listeners:
                return
            listeners[index] = await self._create_listener(sock, self._encrypted)
            if self._tcp is not listeners:
                listeners[index].close()

    def _rebind(self, failure: str) -> str | None:
        """Move the listeners to the addresses and port just set by CONFIG SET. Return None on success.

        Return the error message `failure` if the new addresses cannot be bound. CONFIG SET then restores the old values
        and calls this method again.
        """
        if (self._config.bind, self._port_number) == self._bound_address:
            return None
        if self._port_number == self._bound_address[1]:
            self._close_tcp()  # The new addresses may overlap the old ones.
            self._bound_address = ((), 0)
        try:
            sockets = self._bind_sockets()
        except ListenError as error:
            log.warning("%s", error)
            return failure
        self._replace_listeners(sockets)
        return None

    def _replace_listeners(self, sockets: Sequence[socket.socket]) -> None:
        """Close the current listeners, and start accepting clients on the listening `sockets`."""
        self._close_tcp()
        self._tcp = list(sockets)
        task = asyncio.ensure_future(self._start_listeners(sockets))
        self._rebind_tasks.add(task)
        task.add_done_callback(self._rebind_tasks.discard)


class _EndpointPort(_TcpPort):
    """The listeners for a test cluster's stable endpoint, a further port that the node does not announce."""

    _number = 0

    @property
    def _port_number(self) -> int:
        """The endpoint's port, or 0 if this node does not have the endpoint."""
        return self._number

    def move_to(self, port: int) -> str | None:
        """Listen on `port`, or with 0 on none. Return an error message if it cannot be bound."""
        self._number = port
        return self._rebind(f"Unable to listen on port {port}. Check server logs.")


class ClientListeners:
    """All client listeners of one node. Existing connections survive a change of address."""

    def __init__(
        self, config: Config, create_listener: ListenerFactory, create_unix_listener: Callable[[str], Awaitable[Listener]]
    ) -> None:
        """Prepare the node's TCP, TLS and Unix socket listeners. Nothing is bound until `open`.

        `create_listener` starts accepting clients on a bound socket, and `create_unix_listener` on a path.
        """
        self._config = config
        self._ports = [_TcpPort(config, create_listener, encrypted=encrypted) for encrypted in (False, True)]
        self.endpoint = _EndpointPort(config, create_listener, encrypted=not config.port)
        self._create_unix_listener = create_unix_listener
        self._unix: Listener | None = None
        self._unix_path = Path(config.dir, config.unixsocket)
        """Fixed now, because CONFIG SET dir does not move the socket."""

    async def open(self, early_sockets: ClientSockets) -> None:
        """Open the TCP, TLS and Unix socket listeners, reusing the `early_sockets` that were bound earlier in startup.

        TCP clients wait in the backlog until `accept` is called.

        Raises: ListenError if one cannot be opened, or none is configured.
        """
        config = self._config
        if not ((config.port or config.tls_port) and config.bind) and not config.unixsocket:
            raise ListenError("Configured to not listen anywhere, exiting: set port, tls-port or unixsocket.")
        for port in self._ports:
            port.open(early_sockets)
        if config.unixsocket:
            self._unix = await self._open_unix()
        config.on_change("bind-source-addr", _validate_source_address)

    async def accept(self) -> None:
        """Start accepting clients on the TCP and TLS ports."""
        for port in self._ports:
            await port.accept()

    def close(self) -> None:
        """Close all listeners and remove the Unix socket file."""
        for port in (*self._ports, self.endpoint):
            port.close()
        if self._unix is not None:
            self._unix.close()
            self._unix_path.unlink(missing_ok=True)

    def set_vanished(self, has_vanished: bool) -> None:
        """Make attempts to connect to the TCP and TLS ports time out, or accept clients again."""
        for port in self._ports:
            port.set_vanished(has_vanished)

    async def _open_unix(self) -> Listener:
        """Listen on `unixsocket`, applying `unixsocketperm` and `unixsocketgroup`.

        Raises: ListenError if the socket cannot be created or its permissions cannot be set.
        """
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
            raise ListenError(f"Cannot set the group or permissions of the Unix socket {path}: {error}") from error
        return listener


def _fill_backlog(listener: socket.socket) -> list[socket.socket]:
    """Fill the accept backlog of `listener` with dummy connections, after shortening it, and return their sockets."""
    listener.listen(1)
    ip, port = listener.getsockname()[:2]
    fillers = [socket.socket(listener.family) for _ in range(_BACKLOG_FILLERS)]
    for filler in fillers:
        filler.setblocking(False)
        filler.connect_ex(({"0.0.0.0": "127.0.0.1", "::": "::1"}.get(ip, ip), port))
    return fillers


def _validate_source_address(address: str) -> str | None:
    """Return an error message unless `address`, a new `bind-source-addr`, is empty or an address of this machine."""
    try:
        if address:
            bind_socket(address, 0).close()
    except OSError as error:
        return f"Cannot use {address} as a source address: {error.strerror}"
    return None


def _resolve_group_id(name: str) -> int:
    """Return the ID of the Unix group `name`, which may be numeric.

    Raises: KeyError if there is no such group.
    """
    import grp

    return int(name) if name.isdigit() else grp.getgrnam(name).gr_gid
