"""Limit how many requests this node's queries have in progress on another node. The others wait in order. No I/O.

Each request takes a connection, which counts against the other node's `maxclients`. A request that turns out to be slow
makes room for another, up to `_OVERFLOW` times the width of its lane, so that a few slow queries do not stall the rest.
If the node refuses another connection, the lane makes do with those that it has.
"""

from collections import OrderedDict
from collections.abc import Callable
from enum import Enum, auto
from functools import partial

from msgspec import Struct

from hashslot.gossip.ids import NodeId
from hashslot.node.keyspace.memory_accounts import AccountGroup, MemoryAccount
from hashslot.node.protocol.errors import CommandError
from hashslot.node.state.node_io import NodeIO, PeerReply


class Lane(Enum):
    """A kind of request. Serving one may need requests only of a later lane, so full lanes cannot deadlock."""

    QUERY = auto()
    CHANGE = auto()
    """A change of definitions, for the owner of slot 0."""
    CATALOG = auto()
    """A comparison or an offer of catalogs."""


_QUERY_WIDTH, _OTHER_WIDTH, _OVERFLOW, _SLOW_MS = 4, 2, 3, 200
_NO_CONNECTION_LEFT = "ERR max number of clients"


class _Request(Struct, eq=False):
    """A request, and the `account` of its query."""

    args: list[bytes]
    done: Callable[[PeerReply], None]
    account: MemoryAccount | None
    was_refused: bool = False


class PeerLanes:
    """The lanes to all other nodes."""

    def __init__(self, io: NodeIO, memory: AccountGroup) -> None:
        """Create the queues that limit how many query requests this node has in progress on each other node."""
        self._io, self._memory = io, memory
        self._queues: dict[tuple[NodeId, Lane], _Queue] = {}

    def send(self, node_id: NodeId, lane: Lane, args: list[bytes], done: Callable[[PeerReply], None]) -> Callable[[], None]:
        """Queue the request `args` for the node `node_id`, and return a function that cancels the request.

        Each `lane` limits the number of its requests in flight. `done` is called with the reply.
        """
        if (queue := self._queues.get((node_id, lane))) is None:
            width = _QUERY_WIDTH if lane is Lane.QUERY else _OTHER_WIDTH
            queue = self._queues[node_id, lane] = _Queue(self._io, self._memory, node_id, width)
        queue.add(request := _Request(args, done, self._memory.active))
        return partial(queue.cancel, request)

    def count_waiting(self) -> int:
        """Return how many query requests to other nodes are queued because too many are already in flight."""
        return sum([len(queue.waiting) for queue in self._queues.values()])


class _Queue:
    """The requests of one lane to one node."""

    def __init__(self, io: NodeIO, memory: AccountGroup, node_id: NodeId, width: int) -> None:
        """Create a queue that keeps up to `width` requests to `node_id` in flight, or more if some are slow."""
        self._io, self._memory, self._node_id, self._width = io, memory, node_id, width
        self.waiting: OrderedDict[_Request, None] = OrderedDict()
        self._sent: dict[_Request, tuple[int, Callable[[], None]]] = {}
        """When each request in progress was sent, and the function that cancels it."""
        self._sent_max = _OVERFLOW * width
        """A refused connection lowers this until the timer next fires."""
        self._has_timer = False

    def add(self, request: _Request) -> None:
        """Queue `request` for the other node, and send as many queued requests as the concurrency limit allows."""
        self.waiting[request] = None
        self._send_waiting()

    def cancel(self, request: _Request) -> None:
        """Cancel `request`, whether it is queued or in flight. Does nothing if it has already ended."""
        self.waiting.pop(request, None)
        if request in self._sent:
            self._sent.pop(request)[1]()
            self._send_waiting()

    def _has_room(self, now_ms: int) -> bool:
        """Return whether this queue has few enough requests in flight to the other node that it may send another."""
        recent = sum([now_ms - sent_ms < _SLOW_MS for sent_ms, _ in self._sent.values()])
        return recent < self._width and len(self._sent) < self._sent_max

    def _send_waiting(self) -> None:
        """Send queued requests until the limit on requests in flight is reached. Memory is charged to each one's query."""
        while self.waiting and self._has_room(now_ms := self._io.monotonic_ms()):
            request = self.waiting.popitem(last=False)[0]
            outer = self._memory.activate(request.account)
            try:
                cancel = self._io.send_to_peer(self._node_id, request.args, partial(self._on_reply, request))
            finally:
                self._memory.activate(outer)
            self._sent[request] = now_ms, cancel
        if self.waiting and not self._has_timer:
            self._has_timer = True
            self._io.call_later(_SLOW_MS, self._on_timer)

    def _on_timer(self) -> None:
        """Send more queued requests, because requests that have become slow no longer count against the usual limit."""
        self._has_timer, self._sent_max = False, _OVERFLOW * self._width
        self._send_waiting()

    def _on_reply(self, request: _Request, reply: PeerReply) -> None:
        """Pass `reply` to the callback of `request`, and send further queued requests.

        If the peer has refused the connection because it has too many, `request` is queued again instead. That is repeated
        for as long as other requests are in flight, whose connections it can reuse.
        """
        del self._sent[request]
        is_refused = isinstance(reply, CommandError) and reply.text.startswith(_NO_CONNECTION_LEFT)
        if is_refused and (self._sent or not request.was_refused):
            self.waiting[request], request.was_refused, self._sent_max = None, True, max(1, len(self._sent))
            self.waiting.move_to_end(request, last=False)
        else:
            request.done(reply)
        self._send_waiting()
