"""Simulated connections that deliver a few bytes at a time, and that a test can inspect, stall or cut at any byte."""

import socket
from collections.abc import Callable
from random import Random
from typing import Any

from tests.support.simulated.loop import Scheduler
from tests.support.simulated.network import Address, Network, NetworkLoop, Socket


class PacedNetwork(Network):
    """Each end of a connection delivers up to `chunk` bytes after up to `latency_ms`, again and again."""

    def __init__(self, scheduler: Scheduler, random: Random, chunk: int) -> None:
        super().__init__(scheduler, 0)
        self.random, self.chunk, self.latency_ms = random, chunk, 1
        self.loss_rate = 0.0
        """The probability that a connection breaks instead of delivering a server's output."""
        self.unreachable: set[int] = set()
        """The ports that refuse new connections."""
        self.links: list[SimulatedLink] = []
        """All connections so far."""
        self.on_connect: Callable[[SimulatedLink], None] = lambda link: None

    def create_sockets(self, loop: NetworkLoop, own: Address, remote: Address) -> tuple[Socket, Socket]:
        if remote[1] in self.unreachable:
            raise ConnectionRefusedError
        link = SimulatedLink(loop, own, self.listeners[remote][0], remote)
        self.links.append(link)
        self.on_connect(link)
        return link.up, link.down


class SimulatedLink:
    """One connection. `up` is the end that opened it, such as a replica's, and `down` is the end that accepted it."""

    def __init__(self, loop: NetworkLoop, own: Address, server_loop: NetworkLoop, remote: Address) -> None:
        self.up, self.down = _OutboundSocket(loop, own, remote), _PacedSocket(server_loop, remote, own)

    @property
    def open(self) -> bool:
        return not (self.up.is_closing() or self.down.is_closing())

    @property
    def client(self) -> Any:
        """The accepting node's client for this connection."""
        return getattr(self.down.get_protocol(), "client", None)

    def cut(self) -> None:
        """Reset the connection: both ends notice it, and the bytes in flight are lost."""
        self.up.reset()


class _PacedSocket(Socket):
    def __init__(self, loop: NetworkLoop, own: Address, remote: Address) -> None:
        super().__init__(loop, own, remote)
        self.delivered = bytearray()
        self.cut_after: int | None = None
        """The connection is reset once this end has delivered this many bytes."""
        self.is_stalled = False
        """Once set, this end delivers nothing more."""
        self._in_flight = bytearray()
        self._is_scheduled = False

    @property
    def undelivered_bytes(self) -> int:
        return len(self._in_flight) + self.get_write_buffer_size()

    def reset(self) -> None:
        self.abort()
        self.peer.abort()

    def abort(self) -> None:
        if not self._is_closing:
            self._in_flight.clear()
        super().abort()

    def _transmit(self, segment: bytes) -> None:
        self._unread_bytes += len(segment)
        self._in_flight += segment
        self._schedule_delivery()

    def _schedule_delivery(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled, network, scheduler = True, self.loop.network, self.loop.scheduler
            delay_ms = 1 + int(network.random.random() * network.latency_ms)
            scheduler.add((scheduler.wall_ms + delay_ms) * 1_000_000, None, self._deliver_chunk)

    def _deliver_chunk(self) -> None:
        """Deliver the next bytes, or the end of the stream if none are left."""
        if self.is_stalled:
            return
        self._is_scheduled, network = False, self.loop.network
        if network.loss_rate and type(self) is _PacedSocket and network.random.random() < network.loss_rate:
            self.reset()
        size = 1 + int(network.random.random() * network.chunk)
        if self.cut_after is not None:
            size = min(size, self.cut_after - len(self.delivered))
        segment = bytes(self._in_flight[:size])
        del self._in_flight[:size]
        self.delivered += segment
        self._in_transit.append(segment)
        self._deliver()
        if len(self.delivered) == self.cut_after:
            self.peer.loop.call_soon(self.reset)
        elif self._in_flight or (segment and self._is_closed):
            self._schedule_delivery()


class _OutboundSocket(_PacedSocket):
    """Also offers the kernel's receive buffer, which outlives the transport (`node/net/peers/unread.py`)."""

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return _KernelSocket(self) if name == "socket" else super().get_extra_info(name, default)


class _KernelSocket:
    def __init__(self, transport: Socket) -> None:
        self._transport = transport

    def fileno(self) -> int:
        return -1

    def dup(self) -> _KernelSocket:
        return self

    def recv(self, size: int, flags: int = 0) -> bytes:
        arrived = self._transport._arrived
        if not (arrived and arrived[0]):
            raise BlockingIOError
        return arrived[0] if flags & socket.MSG_PEEK else arrived.popleft()

    setsockopt = setblocking = close = lambda self, *args: None
