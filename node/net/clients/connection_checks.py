"""Choose the connections that need a periodic check: those that were active, and those that may have timed out. No I/O."""

from collections import deque

from hashslot.node.assembly.node import Node
from hashslot.node.base.priority_queue import PriorityQueue
from hashslot.node.net.clients.connection import Connection

CHECKS_PER_STEP = 100
"""Up to this many active connections are checked in every tick. More are checked in the background, once per round."""
ROUND_MS = 900


class ConnectionChecker:
    """Calls `Connection.tick`, which measures a connection's buffers and enforces its limits and the `timeout` setting."""

    def __init__(self, node: Node, connections: dict[int, Connection]) -> None:
        """Create the checker of `connections`, which maps client IDs to connections and is kept up to date by the caller."""
        self._node = node
        self._connections = connections
        self._due: deque[int] = deque()
        """The IDs of the clients that this round has yet to check."""
        self._next_round_ms = self._received_bytes = 0
        self._idle = PriorityQueue()
        """The IDs of the clients that can time out, by the time of their last activity."""

    def forget(self, client_id: int) -> None:
        """Forget a connection that has been closed."""
        self._idle.discard(client_id)

    def tick(self, now_ms: int) -> None:
        """Check all replicas, and start to check the other connections that need it. `now_ms` is the monotonic time."""
        for client_id in list(self._node.replication.primary_side.replicas):
            self._check(client_id)
        if not self._due and self._should_start_round(now_ms):
            self._next_round_ms = now_ms + ROUND_MS
            self._start_round()
            self._node.io.scheduler.start_now(self._check_some)

    def _should_start_round(self, now_ms: int) -> bool:
        """Return whether a round is cheap or overdue, or the clients that need it have fallen silent since the last tick."""
        census = self._node.census
        received_bytes = self._node.stats.net_input_bytes
        has_fallen_silent = received_bytes == self._received_bytes and census.active_count > CHECKS_PER_STEP
        self._received_bytes = received_bytes
        is_cheap = census.active_count + len(census.sending) <= CHECKS_PER_STEP
        return is_cheap or has_fallen_silent or now_ms >= self._next_round_ms

    def check_now(self) -> None:
        """Check all connections that need it, before returning."""
        self._start_round()
        self._due.extend(self._node.replication.primary_side.replicas)
        while self._due:
            self._check(self._due.popleft())

    def _start_round(self) -> None:
        """Queue the clients that have been active since the last round, have unsent output, or have been idle too long."""
        node = self._node
        client_ids = {client.id for client in node.census.take_active()}
        client_ids.update([client.id for client in node.census.sending])
        if node.config.timeout:
            client_ids.update(self._idle.pop_up_to(node.timeout_clock.read_ms() - node.config.timeout * 1000 - 1))
        self._due.extend(client_ids.difference(node.replication.primary_side.replicas))

    def _check_some(self) -> int | None:
        """Check the next connections of the round, as a background job."""
        for _ in range(min(CHECKS_PER_STEP, len(self._due))):
            self._check(self._due.popleft())
        return 0 if self._due else None

    def _check(self, client_id: int) -> None:
        """Check a client's connection, unless it has been closed, and record since when it has been idle."""
        connection = self._connections.get(client_id)
        if connection is None:
            return
        idle_since_ms = connection.tick()
        if idle_since_ms is None:
            self._idle.discard(client_id)
        else:
            self._idle.put(client_id, idle_since_ms)
