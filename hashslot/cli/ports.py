"""Ports for the nodes of a cluster on this machine: whether they can be had, and free ones. I/O."""

from __future__ import annotations

import os
import socket
import sys

from hashslot.gossip.ids import BUS_PORT_OFFSET, Address

_AIRPLAY = (5000, 7000)
"""Ports on which macOS listens itself, for others that want to show something on this screen."""


def _bind_socket(ip: str, port: int) -> socket.socket:
    """A socket that has this port, 0 for any, and does not listen: a node can still have it. OSError."""
    plain = socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET)
    if os.name == "posix":
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        plain.bind((ip, port))
    except OSError:
        plain.close()
        raise
    return plain


def find_bind_problem(address: Address) -> str:
    """Why a node can not listen here, and the way round it; "" when it can."""
    for port in (address.port, address.bus_port):
        try:
            _bind_socket(address.ip, port).close()
        except OSError as error:
            cause = ""
            if sys.platform == "darwin" and port in _AIRPLAY:
                cause = "; macOS has it for AirPlay, which System Settings > AirDrop & Handoff turns off"
            return (
                f"port {port} on {address.ip} can not be had ({error.strerror}{cause}): "
                "stop what uses it, or choose others with --port (0: any that are free)"
            )
    return ""


class PortReservation:
    """Addresses on ports that nobody uses. On Linux nobody else gets them until `close`, even while no node runs there."""

    def __init__(self, ip: str) -> None:
        self._ip = ip
        self._held: list[socket.socket] = []

    def reserve(self, count: int) -> list[Address]:
        """Addresses for so many nodes. OSError."""
        chosen = [_bind_socket(self._ip, 0) for _ in range(2 * count)]
        ports = sorted(int(one.getsockname()[1]) for one in chosen)
        if sys.platform == "linux":
            self._held += chosen
        else:  # There a port that is bound is taken.
            for one in chosen:
                one.close()
        return [Address(self._ip, *pair) for pair in zip(ports[:count], ports[count:], strict=True)]

    @property
    def file_descriptors(self) -> list[int]:
        """The descriptors that hold them."""
        return [one.fileno() for one in self._held]

    def close(self) -> None:
        """Others may have them."""
        for one in self._held:
            one.close()
        self._held.clear()


def make_consecutive_addresses(ip: str, first: int, count: int) -> list[Address]:
    """Addresses from one port on. ValueError when there are not so many."""
    if first < 1 or first + count - 1 + BUS_PORT_OFFSET > 65_535:
        last = 65_535 - BUS_PORT_OFFSET
        raise ValueError(f"--port: nodes need ports from 1 to {last} (the bus takes port + 10000); 0 takes free ones")
    return [Address(ip, port, port + BUS_PORT_OFFSET) for port in range(first, first + count)]
