"""Ration a node's periodic work, so that its cost follows the node's activity and not its number of connections."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.text.numbers import LLONG_MAX

if TYPE_CHECKING:
    from hashslot.node.net.connection import Connection
    from hashslot.node.runtime.node import Node

TICKS_PER_ROUND = 10
"""An idle node does its periodic work once in this many ticks. Every connection is checked once in this many of those."""
_MIN_CONNECTIONS_PER_TICK = 100
_TICKS_BEFORE_IDLE = 20
"""A node counts as idle after this many ticks without a request. By then its AOF is fsynced and INFO's rates are 0."""
_STEADY_FLAGS = int(SlowPathFlags.REPLICA | SlowPathFlags.RECORDING_ACCESS | SlowPathFlags.MEASURED)


class Housekeeping:
    """Decides in which ticks a node does its periodic work, and which connections it checks."""

    def __init__(self, node: Node, connections: dict[int, Connection]) -> None:
        """Ration the work of `node`, whose client `connections` are kept up to date by the caller."""
        self._node, self._connections = node, connections
        self._unchecked: deque[int] = deque()
        """The IDs of the clients that this round has yet to check."""
        self._activity = (0, 0)
        self._quiet_ticks = 0

    def is_due(self) -> bool:
        """Return whether the current tick must do the node's periodic work. Call this once per tick."""
        node = self._node
        activity = node.stats.total_reads_processed - node.replication.primary_side.ack_count, node.dirty
        self._quiet_ticks = self._quiet_ticks + 1 if activity == self._activity else 0
        self._activity = activity
        if self._quiet_ticks < _TICKS_BEFORE_IDLE:
            return True
        if self._quiet_ticks % TICKS_PER_ROUND:
            return False
        if self._has_timed_work():
            self._quiet_ticks = _TICKS_BEFORE_IDLE - TICKS_PER_ROUND
        return True

    def _has_timed_work(self) -> bool:
        """Return whether anything is in progress or can expire, so that the node needs every tick without any request."""
        node, replication = self._node, self._node.replication
        is_saving = node.rdb_saver.in_progress or node.aof.current_rewrite is not None or node.aof.writer.queued
        has_waiters = node.reply_gate.has_waiters or replication.held_replies or node.shutdown.is_pending
        has_ttls = node.next_field_expiry_ms != LLONG_MAX or any(database.expires for database in node.databases)
        is_syncing = not all(replica.streaming for replica in replication.primary_side.replicas.values())
        is_migrating = any(job.in_progress for job in node.migrations.jobs)
        is_special = node.slow_path_flags & ~_STEADY_FLAGS
        return bool(is_special or is_saving or has_waiters or has_ttls or is_syncing or is_migrating)

    def check_connections(self, now_ms: int) -> None:
        """Check the replicas' connections, and the next share of the others: all of them if there are few."""
        connections, unchecked = self._connections, self._unchecked
        is_idle = self._quiet_ticks >= _TICKS_BEFORE_IDLE
        if not unchecked:
            unchecked.extend(connections)
        share = len(connections) // TICKS_PER_ROUND + 1
        count = len(unchecked) if is_idle and self._node.config.timeout else max(share, _MIN_CONNECTIONS_PER_TICK)
        client_ids = {unchecked.popleft() for _ in range(min(count, len(unchecked)))}
        for client_id in client_ids.union(self._node.replication.primary_side.replicas):
            if (connection := connections.get(client_id)) is not None:
                connection.tick(now_ms)
