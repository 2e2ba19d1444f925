"""Expire the keys whose expiry time was set by clients of a writable replica.

The primary does not know of these, so the replica must delete them itself, as Redis does since 4.0 (see
replica-read-only). All other keys expire when the primary says so.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.keyspace import Database

if TYPE_CHECKING:
    from hashslot.node.replication.interfaces import Node

_KEYS_PER_TICK = 1000
"""Keys checked per tick (ten ticks a second)."""


class WritableReplicaExpiry:
    """Tracks and expires the keys with a locally set expiry time. Observes key changes while the node is a writable
    replica.
    """

    def __init__(self, node: Node) -> None:
        """Create the tracker that expires keys whose TTL was set by clients of a writable replica,
        unknown to its primary.
        """
        self._node = node
        self._keys: dict[tuple[int, bytes], None] = {}
        self._is_observing = False
        node.config.on_change("replica-read-only", self._on_read_only_changed)

    def __len__(self) -> int:
        """Return the number of tracked keys: those with a TTL that this replica's own clients have written."""
        return len(self._keys)

    def refresh(self) -> None:
        """Start or stop tracking the TTLs that local clients set: on only for a replica with `replica-read-only no`."""
        self._set_observing(self._node.replication.is_replica and not self._node.config.replica_read_only)

    def _on_read_only_changed(self, value: bool) -> str | None:
        """Start or stop tracking the TTLs that local clients set, after `replica-read-only` is changed to `value`.

        Tracking is on only for a writable replica. Always returns None, which tells CONFIG SET that the value is
        accepted.
        """
        self._set_observing(self._node.replication.is_replica and not value)
        return None

    def _set_observing(self, observe: bool) -> None:
        """Start receiving the node's key changes in `on_key_changed` if `observe` is true, and stop otherwise."""
        if observe == self._is_observing:
            return
        self._is_observing = observe
        if observe:
            self._node.observers.append(self)
        else:
            self._node.observers.remove(self)
        if not self._node.replication.is_replica:
            self._keys.clear()  # A primary expires all keys itself.

    # Observer -----------------------------------------------------------------------------------------------------

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Track `key` for expiry on this replica if a local client changed it and it has a TTL;
        otherwise stop tracking it.
        """
        if key in database.expires and not self._node.context.client.is_primary:
            self._keys[database.index, key] = None
        else:
            self._keys.pop((database.index, key), None)

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Stop tracking the keys of `database` for local expiry, because its contents are being flushed or replaced."""
        self._keys = {(db_index, key): None for db_index, key in self._keys if db_index != database.index}

    # Periodic work ----------------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Delete expired keys whose TTL was set by this replica's own clients, checking at most 1000 per call."""
        node = self._node
        if not self._keys or node.slow_path_flags & SlowPathFlags.LOADING:
            return
        context = node.context
        context.client = node.internal_client
        for db_index, key in [entry for entry, _ in zip(self._keys, range(_KEYS_PER_TICK), strict=False)]:
            del self._keys[db_index, key]
            database = node.databases[db_index]
            expire_at_ms = database.expires.get(key)
            if expire_at_ms is None:
                continue
            if expire_at_ms > node.now_ms:
                self._keys[db_index, key] = None  # Move it to the end, so that other keys are checked first.
                continue
            context.select_slot(database, database.get_slot(key))
            context.expire(key)
