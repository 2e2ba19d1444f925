"""The connections that carry the load generator's requests. Performs I/O: sockets.

`AsyncConnection` needs a future, a timer and two turns of the event loop for each pipeline, which cost more than a node
spends on sixteen requests. Here, the callback that receives the replies to one pipeline also sends the next.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Coroutine
from enum import IntEnum
from typing import Any, cast

from msgspec import Struct

from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, NodeReplyError, ReplyReader, Request, build_login, encode_requests
from hashslot.lab.sampler import GeneratedUnit

_ASKING = encode_requests([("ASKING",)])
_BUFFER_BYTES = 65_536


class LaneKind(IntEnum):
    """The commands that accompany a lane's requests: nothing, READONLY once, or ASKING before each."""

    PRIMARY = 0
    REPLICA = 1
    ASKING = 2


class LaneOptions(Struct):
    """The options that all lanes of a generator share.

    Attributes:
        spawn: Runs a coroutine as a task that does not outlive the generator.
        on_replies: Receives a node's address, the units of a pipeline, their replies and the time of sending.
        on_failure: Receives a node's address, the units that it has not answered and the time of sending.
        connections: The most connections of a lane. Each has one pipeline in flight.
        depth: The most requests in a pipeline, or 0 for all that are waiting.
        min_depth: The number of requests that a connection waits for after a reply.
    """

    access: ConnectOptions
    timeout_s: float
    spawn: Callable[[Coroutine[Any, Any, None]], object]
    on_replies: Callable[[Address, list[GeneratedUnit], list[Any], float], None]
    on_failure: Callable[[Address, list[GeneratedUnit], float], None]
    connections: int = 1
    depth: int = 0
    min_depth: int = 1


class PipelineLane:
    """The requests that wait for one node, and the connections to it. A connection is opened only if all others are busy.

    Attributes:
        sent_s: The monotonic time at which the latest pipeline was sent.
    """

    def __init__(self, address: Address, kind: LaneKind, options: LaneOptions) -> None:
        """Create an empty lane to the node at `address`."""
        self.address = address
        self.kind = kind
        self.options = options
        self.queue = deque[GeneratedUnit]()
        self.sent_s = 0.0
        self._connections: set[_PipelineConnection] = set()
        self._idle: list[_PipelineConnection] = []

    def flush(self, min_depth: int = 1) -> None:
        """Send pipelines for as long as `min_depth` requests are waiting, and a connection is free."""
        queue = self.queue
        while len(queue) >= min_depth and len(self._connections) - len(self._idle) < self.options.connections:
            if self._idle:
                connection = self._idle.pop()
            else:
                connection = _PipelineConnection(self)
                self._connections.add(connection)
            depth = min(len(queue), self.options.depth or len(queue))
            self.sent_s = time.monotonic()
            connection.send([queue.popleft() for _ in range(depth)], self.sent_s)

    def has_in_flight(self, due_by_s: float) -> bool:
        """Return whether a connection waits for the reply to a request that was due by the time `due_by_s`."""
        return any((unit.began_s or each.sent_s) <= due_by_s for each in self._connections for unit in each.units)

    def reuse(self, connection: _PipelineConnection) -> None:
        """Give `connection`, whose pipeline has been answered, the next one."""
        self._idle.append(connection)
        self.flush(self.options.min_depth)

    def discard(self, connection: _PipelineConnection, unanswered: list[GeneratedUnit], sent_s: float) -> None:
        """Forget the closed `connection`. If it leaves requests `unanswered`, the waiting ones fail with them."""
        self._connections.remove(connection)
        if not unanswered:
            self._idle.remove(connection)
            return
        self.options.on_failure(self.address, unanswered, sent_s)
        self._fail_waiting_requests()

    def _fail_waiting_requests(self) -> None:
        """Empty the queue, and report its requests as unanswered and never sent."""
        waiting = list(self.queue)
        self.queue.clear()
        self.options.on_failure(self.address, waiting, 0.0)

    def close(self) -> None:
        """Close all connections. The requests that have no reply yet fail."""
        for connection in list(self._connections):
            connection.close()
        self._fail_waiting_requests()


class _PipelineConnection(asyncio.BufferedProtocol):
    """One connection of a lane. It opens with its first pipeline, and is not used again after a failure."""

    def __init__(self, lane: PipelineLane) -> None:
        """Begin to connect to the node of `lane`."""
        self._lane = lane
        self._buffer = memoryview(bytearray(_BUFFER_BYTES))
        self._reader = ReplyReader()
        self._transport: asyncio.Transport | None = None
        self._is_closed = False
        self.units: list[GeneratedUnit] = []
        """The pipeline in flight, which was sent at `sent_s`."""
        self.sent_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._replies_per_unit = 2 if lane.kind is LaneKind.ASKING else 1
        self._greeting: list[Request] = []
        """The requests that prepare the connection, until they have been answered."""
        if credentials := lane.options.access.credentials:
            self._greeting.append(build_login(credentials))
        if lane.kind is LaneKind.REPLICA:
            self._greeting.append(("READONLY",))
        lane.options.spawn(self._connect())

    async def _connect(self) -> None:
        """Open the connection, with TLS if that is configured."""
        options, address = self._lane.options, self._lane.address
        tls = options.access.tls
        context, name = (tls.context, tls.list_server_names(address)[0]) if tls else (None, None)
        try:
            async with asyncio.timeout(options.timeout_s):
                await asyncio.get_running_loop().create_connection(lambda: self, *address, ssl=context, server_hostname=name)
        except OSError:
            self.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the greeting over `transport` or, if there is none, the first pipeline."""
        self._transport = cast("asyncio.Transport", transport)
        if self._is_closed:
            self._transport.abort()
        elif self._greeting:
            self._transport.write(encode_requests(self._greeting))
        else:
            self._write_pipeline()

    def send(self, units: list[GeneratedUnit], now_s: float) -> None:
        """Send `units` as one pipeline, as soon as the connection is ready. Their timeout runs from `now_s`."""
        self.units = units
        self.sent_s = now_s
        if self._transport is not None:
            self._write_pipeline()
        if self._timer is None:
            self._check_timeout()

    def _write_pipeline(self) -> None:
        """Write the current pipeline to the socket."""
        assert self._transport is not None
        encoded = [unit.data for unit in self.units]
        self._transport.write(b"".join(encoded) if self._replies_per_unit == 1 else _ASKING.join([b"", *encoded]))

    def _check_timeout(self) -> None:
        """Close the connection if its pipeline is overdue, and otherwise check again when it will be."""
        self._timer = None
        if self.units:
            remaining_s = self.sent_s + self._lane.options.timeout_s - time.monotonic()
            if remaining_s > 0:
                self._timer = asyncio.get_running_loop().call_later(remaining_s, self._check_timeout)
            else:
                self.close()

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the buffer that the transport reads into."""
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        """Parse the `nbytes` that have arrived, and pass the replies on once the pipeline has all of them."""
        try:
            self._reader.feed(bytes(self._buffer[:nbytes]))
        except ConnectionError:
            self.close()
            return
        if self._greeting:
            self._finish_greeting()
        elif replies := self._reader.take(len(self.units) * self._replies_per_unit):
            units = self.units
            self.units = []
            lane = self._lane
            lane.options.on_replies(
                lane.address, units, replies if len(replies) == len(units) else replies[1::2], self.sent_s
            )
            lane.reuse(self)

    def _finish_greeting(self) -> None:
        """Send the first pipeline once the node has accepted the greeting. Close the connection if it refuses."""
        replies = self._reader.take(len(self._greeting))
        if replies is None:
            return
        self._greeting = []
        if NodeReplyError in map(type, replies):
            self.close()
        else:
            self._write_pipeline()

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail the pipeline that is in flight, if there is one."""
        self.close()

    def close(self) -> None:
        """Abort the connection, and hand its unanswered requests back to the lane."""
        if self._is_closed:
            return
        self._is_closed = True
        if self._timer is not None:
            self._timer.cancel()
        if self._transport is not None:
            self._transport.abort()
        units = self.units
        self.units = []
        self._lane.discard(self, units, self.sent_s)
