"""Listening sockets, what to do when one can not be had, and how many there may be. I/O."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Protocol

from hashslot.node.engine.client import Client
from hashslot.node.settings.config import Config

if sys.platform == "linux":
    from fcntl import ioctl
_SIOCOUTQNSD = 0x894B
"""Linux: how many bytes of a socket's output were never sent."""
RESERVED_FDS = 32
"""File descriptors that no client gets: for listeners, nodes.conf, RDB files, links to other nodes."""


class ListenError(Exception):
    """A port or socket that can not be opened; the text says which and why."""


class Listener(Protocol):
    """Lets clients in until it is closed."""

    def close(self) -> None: ...


async def open_listeners(
    loop: asyncio.AbstractEventLoop,
    hosts: Sequence[str],
    port: int,
    protocol: Callable[[], asyncio.BaseProtocol],
    backlog: int,
    name: str,
) -> list[asyncio.Server]:
    """Listen on the sockets of `listening_sockets`. Each connection gets a protocol of its own."""
    opened = bind_sockets(hosts, port, name)
    return [await loop.create_server(protocol, sock=one, backlog=backlog) for one in opened]


def bind_sockets(hosts: Sequence[str], port: int, name: str) -> list[socket.socket]:
    """A bound socket on `port` of each host of a `bind` setting.

    "-" before a host: do without it if there is no such address. ListenError when one can not be had, or none is left.
    """
    opened: list[socket.socket] = []
    for host in hosts:
        plain = host.removeprefix("-")
        try:
            opened.append(bind_socket(plain, port))
        except OSError as error:
            if host != plain and error.errno != errno.EADDRINUSE:
                continue
            for one in opened:
                one.close()
            raise ListenError(
                f"Could not create server TCP listening socket {plain}:{port} ({name}): {error.strerror}"
            ) from error
    if not opened:
        raise ListenError(f"Failed listening on port {port} ({name}), aborting.")
    return opened


def bind_socket(host: str, port: int) -> socket.socket:
    """A bound TCP socket on `host` ("*" and "" for every IPv4 address). OSError when it can not be had."""
    plain = "0.0.0.0" if host in ("*", "") else "::" if host == "::*" else host
    family = socket.AF_INET6 if ":" in plain else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM)
    try:
        if os.name == "posix":
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listener.bind((plain, port))
        listener.setblocking(False)
    except OSError:
        listener.close()
        raise
    return listener


def is_loopback(address: str) -> bool:
    """Whether only this machine is behind it."""
    return address.startswith("127.") or address in ("::1", "localhost")


def get_source_address(config: Config) -> tuple[str, int] | None:
    """Where connections to other nodes come from: `bind-source-addr`, or None for what the system chooses."""
    return (config.bind_source_addr, 0) if config.bind_source_addr else None


def enable_keepalive(plain: socket.socket, interval_s: int) -> None:
    """Let the kernel probe a silent peer after `interval_s` (tcp-keepalive); 0 leaves it to wait for ever."""
    if not interval_s:
        return
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in (("TCP_KEEPIDLE", interval_s), ("TCP_KEEPINTVL", max(1, interval_s // 3)), ("TCP_KEEPCNT", 3)):
        if hasattr(socket, option):
            plain.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)


def set_nagle(plain: socket.socket | None, allowed: bool) -> None:
    """Whether the kernel may wait for more before it sends something little (repl-disable-tcp-nodelay)."""
    if plain is not None and bool(plain.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)) is allowed:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, not allowed)


def is_output_sent(transport: asyncio.Transport) -> bool:
    """Whether all that was written is on its way to the other host, or there: it arrives even if this process is killed."""
    if transport.get_write_buffer_size():
        return False
    plain = transport.get_extra_info("socket")
    if plain is None or sys.platform != "linux" or transport.is_closing():
        return True
    try:
        return ioctl(plain.fileno(), _SIOCOUTQNSD, bytes(4)) == bytes(4)
    except OSError:  # No TCP socket, or none any more.
        return True


def format_address(address: tuple[str, int] | None) -> str:
    """An address as CLIENT LIST has it: ip:port, or [ip]:port for IPv6; "" for none."""
    if not address:
        return ""
    host, port = address[0], address[1]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def shut_down_socket(descriptor: int) -> None:
    """Let the peer know now that this connection has ended: transports close their sockets when the loop turn is over, which
    may be long."""
    if descriptor < 0:
        return
    plain = socket.socket(fileno=descriptor)
    with suppress(OSError):  # The peer was faster.
        plain.shutdown(socket.SHUT_RDWR)
    plain.detach()


def init_client_socket(client: Client, transport: asyncio.Transport, config: Config) -> None:
    """Who a client that has just connected is, and how its socket is to behave."""
    plain = transport.get_extra_info("socket")
    client.get_native_totals = getattr(transport, "totals", client.get_native_totals)
    client.tls = transport.get_extra_info("encryption") is not None
    if plain is not None:
        client.fd = plain.fileno()
    if client.unix:
        client.address = client.local_address = f"{config.unixsocket}:0"
        return
    peer, own = transport.get_extra_info("peername"), transport.get_extra_info("sockname")
    client.ip = peer[0] if peer else ""
    client.address = format_address(peer)
    client.local_address = format_address(own)
    if plain is not None:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        enable_keepalive(plain, config.tcp_keepalive)


def get_native_input_bytes(transport: asyncio.Transport) -> int:
    """What a client has sent that the native engine keeps, since it is the beginning of a request or has to wait."""
    return int(getattr(transport, "unserved_size", 0))


def raise_open_files_limit(clients_max: int) -> int:
    """Ask the system for enough file descriptors for so many clients. Returns how many there can be: `OWN_FILES` are left to
    the node itself, so that it can always save."""
    try:
        import resource
    except ImportError:  # Windows
        return clients_max
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = clients_max + RESERVED_FDS
    if 0 <= soft < wanted:
        soft = wanted if hard < 0 else min(wanted, hard)
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    return clients_max if soft < 0 else min(clients_max, soft - RESERVED_FDS)
