"""TCP between simulated processes, with latency, flow control, partitions and a name server."""

import asyncio
import errno
import itertools
import socket
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from random import Random
from typing import Any

from tests.support.simulated.loop import Scheduler, SimulatedLoop

Address = tuple[str, int]
Route = tuple[str, str, str]
"""The addresses of a packet's sender, of its receiver, and of the one of them that has opened the connection."""
_FIRST_SOURCE_PORT = 30_000
_WINDOW_BYTES = 1 << 17
"""What the socket buffers of both ends hold together."""
_SEGMENT_BYTES = 1 << 15
_END = b""
"""The segment that ends a stream."""
PARTITION_KINDS: dict[str, Callable[[str, str, str, str], bool]] = {
    "all packets": lambda host, sender, receiver, opener: True,
    "outgoing packets": lambda host, sender, receiver, opener: sender == host,
    "incoming packets": lambda host, sender, receiver, opener: receiver == host,
    "outgoing connections": lambda host, sender, receiver, opener: opener == host,
    "incoming connections": lambda host, sender, receiver, opener: opener != host,
}
"""Whether each kind of partition of a host drops the packets of a route."""


class Network:
    """The listeners, names and conditions that all simulated processes share."""

    def __init__(self, scheduler: Scheduler, seed: int) -> None:
        self.scheduler, self.seed = scheduler, seed
        self.listeners: dict[Address, tuple[NetworkLoop, Callable[[], Any]]] = {}
        self.names: dict[str, str] = {}
        self.get_extra_delay_ms: Callable[[Socket], int] = lambda sender: 0
        self._blocked: list[Route] = []
        self._unplugged: set[str] = set()
        self._stalled: list[tuple[Route, Callable[[], None]]] = []

    def create_sockets(self, loop: NetworkLoop, own: Address, remote: Address) -> tuple[Socket, Socket]:
        """Return both ends of a new connection from `own` to the listener at `remote`."""
        return Socket(loop, own, remote), Socket(self.listeners[remote][0], remote, own)

    @contextmanager
    def partition(self, ip: str, other_ips: list[str], kind: str = "all packets") -> Iterator[None]:
        """Drop packets between `ip` and `other_ips`, and retransmit them afterwards. Partitions may overlap."""
        routes = [
            route
            for other in other_ips
            for route in ((ip, other, ip), (ip, other, other), (other, ip, ip), (other, ip, other))
            if PARTITION_KINDS[kind](ip, *route)
        ]
        self._blocked += routes
        yield
        for route in routes:
            self._blocked.remove(route)
        self._retransmit()

    def can_connect(self, ip: str, other_ip: str) -> bool:
        """Return whether a connection that `ip` opens to `other_ip` works in both directions."""
        return self._is_open((ip, other_ip, ip)) and self._is_open((other_ip, ip, ip))

    def _is_open(self, route: Route) -> bool:
        return route not in self._blocked and self._unplugged.isdisjoint(route)

    def unplug(self, ip: str) -> None:
        """Drop all packets from and to `ip`, until `plug_in`."""
        self._unplugged.add(ip)

    def plug_in(self, ip: str) -> None:
        self._unplugged.discard(ip)
        self._retransmit()

    def _retransmit(self) -> None:
        stalled, self._stalled = self._stalled, []
        for packet in stalled:
            self.run_when_reachable(*packet)

    def run_when_reachable(self, route: Route, action: Callable[[], None]) -> None:
        """Call `action` now, or as soon as packets pass on `route`."""
        if self._is_open(route):
            action()
        else:
            self._stalled.append((route, action))


class BoundPort:
    """Stands for a bound socket and for the server that listens on it."""

    def __init__(self, host: str, port: int) -> None:
        self.address = (host, port)
        self.close: Callable[[], Any] = lambda: None

    def listen(self, backlog: int) -> None:
        """Do nothing: connections are accepted once the loop has created a server."""

    def setsockopt(self, level: int, option: int, value: int) -> None:
        """Do nothing: the simulated network has no options."""


class NetworkLoop(SimulatedLoop):
    """The event loop of a process with the address `ip`."""

    def __init__(self, network: Network, ip: str, name: str, on_error: Callable[[dict[str, Any]], None]) -> None:
        super().__init__(network.scheduler, name, on_error)
        self.network, self.ip = network, ip
        self.sockets: dict[Socket, None] = {}
        self._ports: list[BoundPort] = []
        self._source_ports = itertools.count(_FIRST_SOURCE_PORT)

    async def create_server(self, protocol_factory, *, sock, backlog):
        self.network.listeners[sock.address] = (self, protocol_factory)
        sock.close = lambda: self.network.listeners.pop(sock.address, None)
        self._ports.append(sock)
        return sock

    def start_lookup(self, host, on_result):
        ip = self.network.names.get(host)
        self.call_soon(on_result, [ip] if ip else socket.gaierror(socket.EAI_NONAME, "Name or service not known"))

    async def create_connection(self, protocol_factory, host, port, *, local_addr=None):
        network, answered = self.network, self.create_future()
        own, remote = (self.ip, next(self._source_ports)), (network.names.get(host, host), port)
        await asyncio.sleep(0.0003)
        answer = partial(
            network.run_when_reachable, (remote[0], self.ip, self.ip), lambda: answered.done() or answered.set_result(None)
        )
        network.run_when_reachable((self.ip, remote[0], self.ip), answer)
        await answered
        if remote not in network.listeners:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        server_loop, create_server_protocol = network.listeners[remote]
        near, far = network.create_sockets(self, own, remote)
        near.peer, far.peer = far, near
        server_loop.call_soon(lambda: far.attach(create_server_protocol()))
        near.attach(protocol_factory())
        return near, near.get_protocol()

    def close(self) -> None:
        """End the process. Its sockets still send what the kernel has accepted."""
        super().close()
        for port in self._ports:
            port.close()
        for sock in list(self.sockets):
            sock.abort()

    def power_off(self) -> None:
        """End the process and its kernel. Its peers notice only when the address is plugged in again."""
        self.network.unplug(self.ip)
        for sock in self.sockets:
            sock.drop_undelivered()
        self.close()


class Socket(asyncio.Transport):
    """One end of a connection, which behaves like asyncio's socket transport."""

    def __init__(self, loop: NetworkLoop, own: Address, remote: Address) -> None:
        super().__init__({"sockname": own, "peername": remote})
        self.loop, self.own, self.remote = loop, own, remote
        self.opened_ns = self.loop.scheduler.now_ns
        self._route = own[0], remote[0], own[0] if own[1] >= _FIRST_SOURCE_PORT else remote[0]
        self.peer: Socket
        self._random = Random(f"{loop.network.seed} {own} {remote}")
        self._protocol: Any = None
        self._unsent = bytearray()
        self._in_transit: deque[bytes] = deque()
        self._arrived: deque[bytes] = deque()
        self._unread_bytes = self._last_arrival_ns = 0
        """What this end has sent and the peer has not read, and when the last of it arrives."""
        self._high_water, self._low_water = 1 << 16, 1 << 14
        self._is_reading = True
        self._is_closing = self._is_closed = self._is_writing_paused = False
        loop.sockets[self] = None

    def attach(self, protocol: Any) -> None:
        """Connect `protocol`, and pass it what has already arrived."""
        self._protocol = protocol
        protocol.connection_made(self)
        self._schedule_read()

    def get_protocol(self) -> Any:
        return self._protocol

    def set_protocol(self, protocol: Any) -> None:
        self._protocol = protocol

    # Sending ----------------------------------------------------------------------------------------------------------

    def write(self, data: Any) -> None:
        if not self._is_closed:
            self._unsent += data
            self._send_unsent()

    def get_write_buffer_size(self) -> int:
        return len(self._unsent)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high_water = 1 << 16 if high is None else high
        self._low_water = self._high_water // 4 if low is None else low

    def _send_unsent(self) -> None:
        """Send as much as the window allows, and pause or resume the protocol's writing."""
        while self._unsent and (room := min(_SEGMENT_BYTES, _WINDOW_BYTES - self._unread_bytes)):
            segment = bytes(self._unsent[:room])
            del self._unsent[:room]
            self._transmit(segment)
        if self._is_closing:
            if not self._unsent:
                self.abort()
        elif self._is_writing_paused and len(self._unsent) <= self._low_water:
            self._is_writing_paused = False
            self._protocol.resume_writing()
        elif not self._is_writing_paused and len(self._unsent) > self._high_water:
            self._is_writing_paused = True
            self._protocol.pause_writing()

    def _transmit(self, segment: bytes) -> None:
        network = self.loop.network
        delay_ns = self._random.randrange(50_000, 900_000) + network.get_extra_delay_ms(self) * 1_000_000
        self._unread_bytes += len(segment)
        self._last_arrival_ns = max(self._last_arrival_ns, self.loop.scheduler.now_ns + delay_ns)
        self._in_transit.append(segment)
        self.loop.scheduler.add(self._last_arrival_ns, None, lambda: network.run_when_reachable(self._route, self._deliver))

    def drop_undelivered(self) -> None:
        """Lose what the kernel has accepted and the peer has not received."""
        self._in_transit.clear()

    def _deliver(self) -> None:
        if not self._in_transit:
            return
        segment, peer = self._in_transit.popleft(), self.peer
        if not peer._is_closed:
            peer._arrived.append(segment)
            peer._schedule_read()
        elif self._unsent:  # The peer answers with a reset, which a blocked writer notices even if it does not read.
            self.loop.call_soon(self.abort)

    # Receiving --------------------------------------------------------------------------------------------------------

    def is_reading(self) -> bool:
        return self._is_reading

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        self._schedule_read()

    def _schedule_read(self) -> None:
        if self._arrived and self._protocol is not None:
            self.loop.call_soon(self._read)

    def _read(self) -> None:
        if not (self._arrived and self._is_reading) or self._is_closing:
            return
        if self._arrived[0] == _END:
            self._protocol.eof_received()
            self.abort()
            return
        data = b"".join(self._arrived)
        has_ended = self._arrived[-1] == _END
        self._arrived = deque([_END] * has_ended)
        self._schedule_read()
        self.peer._unread_bytes -= len(data)
        if self.peer._unsent:
            self.peer.loop.call_soon(self.peer._send_unsent)
        self._protocol.data_received(data)

    # Closing ----------------------------------------------------------------------------------------------------------

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        self._is_closing = True
        self._send_unsent()

    def abort(self) -> None:
        if self._is_closed:
            return
        self._is_closing = self._is_closed = True
        self._unsent.clear()
        del self.loop.sockets[self]
        self._transmit(_END)
        if self.peer._unsent:
            self._notify_blocked_peer()
        if self._protocol is not None:
            self.loop.call_soon(lambda: self._protocol.connection_lost(None))

    def _notify_blocked_peer(self) -> None:
        """Reset the connection of a peer that waits for this end to read."""
        peer = self.peer
        self.loop.network.run_when_reachable(self._route, lambda: peer.loop.call_later(0.001, peer.abort))
