"""Socket helpers: binding, socket options and file descriptor limits. Performs I/O: sockets.

A node opens its client ports with this module before it imports asyncio, so the module must import little.
"""

import errno
import os
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from hashslot.node.base.system_errors import describe_listen_error
from hashslot.node.settings.config import Config

if TYPE_CHECKING:
    import asyncio

    from hashslot.node.net.transport.accepting import Listener, ProtocolFactory
    from hashslot.node.state.client import Client

if sys.platform == "linux":
    from fcntl import ioctl
_SIOCOUTQNSD = 0x894B
"""The Linux ioctl that returns how many bytes in a socket's send queue have not been sent yet."""
_KEEPALIVE_MAX_S = 32767
"""Linux rejects a longer time."""
RESERVED_FDS = 32
"""File descriptors withheld from clients, for listeners, nodes.conf, RDB files and links to other nodes."""

ClientSockets = dict[str, list[socket.socket]]
"""Listening sockets by the name of their setting, `port` or `tls-port`."""


class ListenError(Exception):
    """A port or socket cannot be opened. The message says which one and why."""


async def open_listeners(
    loop: asyncio.AbstractEventLoop,
    hosts: Sequence[str],
    port: int,
    protocol: ProtocolFactory,
    backlog: int,
    name: str,
) -> list[Listener]:
    """Listen on `port` of each of `hosts` and return the listeners. Each connection gets a new `protocol()`.

    A host with a leading "-" is skipped if its address is unavailable. `name` describes the port in errors.

    Raises: ListenError if a required address cannot be bound, or no address could be.
    """
    from hashslot.node.net.transport.accepting import start_accepting

    opened = bind_sockets(hosts, port, name)
    try:
        return [await start_accepting(loop, sock, protocol, backlog) for sock in opened]
    except OSError as error:  # Two processes can bind a port at the same time, but only one can listen.
        raise ListenError(f"Failed listening on port {port} ({name}): {describe_listen_error(error)}") from error


def listen_for_clients(config: Config, *, encrypted: bool, port: int | None = None) -> list[socket.socket]:
    """Return a listening socket for each `bind` address, on `port` or else on the configured TLS or plain port.

    Raises: ListenError if the port is unavailable.
    """
    number, name = (config.tls_port, "TLS") if encrypted else (config.port, "TCP")
    if port is not None:
        number = port
    sockets = bind_sockets(config.bind, number, name) if number and config.bind else []
    try:
        for sock in sockets:
            set_client_options(sock, config)
            sock.listen(config.tcp_backlog)
    except OSError as error:  # Two processes can bind a port at the same time, but only one can listen.
        for sock in sockets:
            sock.close()
        raise ListenError(f"Failed listening on port {number} ({name}): {describe_listen_error(error)}") from error
    return sockets


def bind_sockets(hosts: Sequence[str], port: int, name: str) -> list[socket.socket]:
    """Return a socket bound to `port` for each host of a `bind` setting. `name` describes the port in errors.

    A host with a leading "-" is skipped if its address is unavailable.

    Raises: ListenError if a required address cannot be bound, or no address could be.
    """
    opened: list[socket.socket] = []
    for host in hosts:
        address = host.removeprefix("-")
        try:
            opened.append(bind_socket(address, port))
        except OSError as error:
            if host != address and error.errno != errno.EADDRINUSE:
                continue
            for sock in opened:
                sock.close()
            raise ListenError(
                f"Could not create server TCP listening socket {address}:{port} ({name}): {describe_listen_error(error)}"
            ) from error
    if not opened:
        raise ListenError(f"Failed listening on port {port} ({name}), aborting.")
    return opened


def bind_socket(host: str, port: int) -> socket.socket:
    """Return a non-blocking TCP socket bound to `host` and `port`. "*" and "" mean all IPv4 addresses.

    Raises: OSError if the address cannot be bound.
    """
    address = "0.0.0.0" if host in ("*", "") else "::" if host == "::*" else host
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM)
    try:
        if os.name == "posix":
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listener.bind((address, port))
        listener.setblocking(False)
    except OSError:
        listener.close()
        raise
    return listener


def is_loopback(address: str) -> bool:
    """Return whether `address` is a loopback address: 127.x.x.x, ::1 or "localhost"."""
    return address.startswith("127.") or address in ("::1", "localhost")


def get_source_address(config: Config) -> tuple[str, int] | None:
    """Return the local address for outbound connections (`bind-source-addr`), or None to let the OS choose."""
    return (config.bind_source_addr, 0) if config.bind_source_addr else None


@contextmanager
def tolerate_reset() -> Iterator[None]:
    """Ignore the error of setting an option on a connection that its peer has reset. The next read reports the reset.

    That error is EINVAL on macOS and ECONNRESET on the BSDs. Linux has none.
    """
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ECONNRESET):
            raise


def enable_keepalive(sock: socket.socket, interval_s: int) -> None:
    """Make the kernel probe the peer after `interval_s` seconds of silence (`tcp-keepalive`). 0 leaves keepalive off."""
    if not interval_s:
        return
    interval_s = min(interval_s, _KEEPALIVE_MAX_S)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"  # The second is its name on macOS.
    for option, value in ((idle, interval_s), ("TCP_KEEPINTVL", max(1, interval_s // 3)), ("TCP_KEEPCNT", 3)):
        if hasattr(socket, option):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)


def set_nagle(sock: socket.socket | None, enabled: bool) -> None:
    """Enable or disable Nagle's algorithm on `sock`, if there is a socket (`repl-disable-tcp-nodelay`)."""
    with tolerate_reset():
        if sock is not None and bool(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)) is enabled:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, not enabled)


def is_output_sent(transport: asyncio.Transport) -> bool:
    """Return whether all data written to `transport` has left both its buffer and the kernel's send queue.

    Such data reaches the peer even if this process is killed.
    """
    if transport.get_write_buffer_size():
        return False
    sock = transport.get_extra_info("socket")
    if sock is None or sys.platform != "linux" or transport.is_closing():
        return True
    try:
        return ioctl(sock.fileno(), _SIOCOUTQNSD, bytes(4)) == bytes(4)
    except OSError:  # Not a TCP socket, or already closed.
        return True


def format_address(address: tuple[str, int] | None) -> str:
    """Format an address as CLIENT LIST does: ip:port, [ip]:port for IPv6, or "" for none."""
    if not address:
        return ""
    host, port = address[0], address[1]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def shut_down_socket(descriptor: int) -> None:
    """Shut down the socket `descriptor` so that the peer sees the disconnect now.

    Transports close their sockets only at the end of the event-loop iteration, which may be much later.
    """
    if descriptor < 0:
        return
    sock = socket.socket(fileno=descriptor)
    with suppress(OSError):  # The peer has already disconnected.
        sock.shutdown(socket.SHUT_RDWR)
    sock.detach()


def set_client_options(sock: socket.socket, config: Config) -> None:
    """Enable TCP_NODELAY and apply `tcp-keepalive`. On Linux, a listening socket passes both on to its connections."""
    with tolerate_reset():
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if config.tcp_keepalive:
            enable_keepalive(sock, config.tcp_keepalive)
        else:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 0)


def init_client_socket(client: Client, transport: asyncio.Transport, config: Config) -> None:
    """Copy a new connection's addresses, file descriptor and TLS status from `transport` into `client`.

    For a TCP connection, also enable TCP_NODELAY and apply `tcp-keepalive`.
    """
    sock = transport.get_extra_info("socket")
    client.tls = transport.get_extra_info("encryption") is not None
    if sock is not None:
        client.fd = sock.fileno()
    if client.unix:
        client.address = client.local_address = f"{config.unixsocket}:0"
        return
    peer, own = transport.get_extra_info("peername"), transport.get_extra_info("sockname")
    client.ip = peer[0] if peer else ""
    client.address = format_address(peer)
    client.local_address = format_address(own)
    if sock is not None:
        set_client_options(sock, config)


def get_native_input_bytes(transport: asyncio.Transport) -> int:
    """Return how many bytes of incomplete or not yet executed requests the native engine has buffered for `transport`.

    Returns 0 for a transport that the native engine does not own.
    """
    return int(getattr(transport, "unserved_size", 0))


def raise_open_files_limit(clients_max: int) -> int:
    """Raise the open-files limit to fit `clients_max` clients, and return how many clients it actually allows.

    `RESERVED_FDS` descriptors are set aside, so that the node can always save its files.
    """
    try:
        import resource
    except ImportError:  # Windows
        return clients_max
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = clients_max + RESERVED_FDS
    attempt = wanted if hard < 0 else min(wanted, hard)
    while 0 <= soft < attempt:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (attempt, hard))
            soft = attempt
        except ValueError, OSError:  # macOS reports no hard limit, but has one.
            attempt -= attempt // 16 + 1
    return clients_max if soft < 0 else min(clients_max, soft - RESERVED_FDS)
