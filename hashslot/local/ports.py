"""Checks and reserves ports for the nodes of a local cluster. Performs I/O: sockets."""

import os
import socket
import sys

from hashslot.gossip.ids import BUS_PORT_OFFSET, Address
from hashslot.node.base.system_errors import describe_listen_error

_AIRPLAY = (5000, 7000)
"""Ports on which the AirPlay receiver of macOS listens."""
_CONNECT_TIMEOUT_S = 0.2


def _bind_socket(ip: str, port: int) -> socket.socket:
    """Return a socket bound to `ip`:`port` (0 picks a free port). It does not listen, so a node can still bind the port.

    Raises: OSError if the address cannot be bound.
    """
    sock = socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET)
    if os.name == "posix":
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        sock.bind((ip, port))
    except OSError:
        sock.close()
        raise
    return sock


def _explain_airplay(port: int) -> str:
    """Return a hint, in parentheses, that macOS's AirPlay may be using `port`, or "" if that does not apply."""
    if sys.platform == "darwin" and port in _AIRPLAY:
        return " (macOS uses this port for AirPlay, which you can turn off in System Settings > AirDrop & Handoff)"
    return ""


def warn_of_other_listener(address: Address) -> str:
    """Return a warning if another program answers on the client port of `address`, although that can be bound, or else "".

    macOS and the BSDs allow that if the program listens on all addresses. The node then gets the connections to its own
    address, and the program those to `localhost` over IPv6.
    """
    ip, port = address.ip, address.port
    if os.name != "posix" or sys.platform == "linux":
        return ""
    for host in ("127.0.0.1", "::1") if ip in ("127.0.0.1", "::1") else (ip,):
        try:
            socket.create_connection((host, port), _CONNECT_TIMEOUT_S).close()
        except OSError:
            continue
        return (
            f"Warning: another program also listens on port {port}{_explain_airplay(port)}. Connect to {ip} and not to "
            "localhost, which may lead to that program, or choose other ports with --port."
        )
    return ""


def find_bind_problem(address: Address, *, with_bus: bool = True) -> str:
    """Return an error message with a remedy if a port of `address` cannot be bound, and otherwise "".

    The bus port is checked only if `with_bus` is true.
    """
    for port in (address.port, address.bus_port) if with_bus else (address.port,):
        try:
            _bind_socket(address.ip, port).close()
        except OSError as error:
            return (
                f"Cannot listen on {address.ip}:{port}: {describe_listen_error(error)}{_explain_airplay(port)}. "
                "Free the port, or choose another with --port (0 picks free ports)."
            )
    return ""


class PortReservation:
    """Picks free ports. On Linux they stay reserved until `close`, even while no node is listening on them."""

    def __init__(self, ip: str) -> None:
        """Start an empty reservation of ports on the address `ip`; `reserve` picks the ports."""
        self._ip = ip
        self._held: list[socket.socket] = []

    def reserve(self, count: int) -> list[Address]:
        """Return addresses, each with a free client port and bus port, for `count` nodes.

        Raises: OSError if no socket can be bound on this IP address.
        """
        sockets = [_bind_socket(self._ip, 0) for _ in range(2 * count)]
        ports = sorted(int(sock.getsockname()[1]) for sock in sockets)
        if sys.platform == "linux":
            self._held += sockets
        else:  # On other systems a node could not bind a port that is held here.
            for sock in sockets:
                sock.close()
        return [Address(self._ip, *pair) for pair in zip(ports[:count], ports[count:], strict=True)]

    @property
    def file_descriptors(self) -> list[int]:
        """The file descriptors of the sockets that hold the reserved ports."""
        return [sock.fileno() for sock in self._held]

    def close(self) -> None:
        """Release all reserved ports."""
        for sock in self._held:
            sock.close()
        self._held.clear()


def make_consecutive_addresses(ip: str, first: int, count: int) -> list[Address]:
    """Return `count` addresses on consecutive ports starting at `first`, each with its bus port 10000 higher.

    Raises: ValueError if a port would be out of range.
    """
    if first < 1 or first + count - 1 + BUS_PORT_OFFSET > 65_535:
        last = 65_535 - BUS_PORT_OFFSET
        raise ValueError(
            f"--port is out of range: node ports must be 1 to {last} (the bus uses port + 10000). 0 picks free ports."
        )
    return [Address(ip, port, port + BUS_PORT_OFFSET) for port in range(first, first + count)]
