"""Expire the keys whose expiry time was set by clients of a writable replica.

The primary does not know of these, so the replica must delete them itself, as Redis does since 4.0 (see
replica-read-only). All other keys expire when the primary says so.
"""

from collections.abc import Sequence

from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.observers import KeyspaceObservers
from hashslot.node.settings.config import Config
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.state.node_flags import NodeFlags

_KEYS_PER_TICK = 1000
"""Keys checked per tick (ten ticks a second)."""


class WritableReplicaExpiry:
    """Tracks and expires the keys with a locally set expiry time. Observes key changes while the node is a writable
    replica.
    """

    def __init__(
        self, config: Config, context: Context, databases: Sequence[Database], flags: NodeFlags, observers: KeyspaceObservers
    ) -> None:
        """Create the tracker that expires keys whose TTL was set by clients of a writable replica,
        unknown to its primary.
        """
        self._config, self._context, self._databases, self._flags = config, context, databases, flags
        self._observers = observers
        self._keys: dict[tuple[int, bytes], None] = {}
        self._config.on_change("replica-read-only", self._on_read_only_changed)

    @property
    def _is_replica(self) -> bool:
        """Whether this node is a replica."""
        return bool(self._flags.mask & SlowPathFlags.REPLICA)

    def __len__(self) -> int:
        """Return the number of tracked keys: those with a TTL that this replica's own clients have written."""
        return len(self._keys)

    def refresh(self) -> None:
        """Start or stop tracking the TTLs that local clients set: on only for a replica with `replica-read-only no`."""
        self._set_observing(self._is_replica and not self._config.replica_read_only)

    def _on_read_only_changed(self, value: bool) -> str | None:
        """Start or stop tracking the TTLs that local clients set, after `replica-read-only` is changed to `value`.

        Tracking is on only for a writable replica. Always returns None, which tells CONFIG SET that the value is
        accepted.
        """
        self._set_observing(self._is_replica and not value)
        return None

    def _set_observing(self, observe: bool) -> None:
        """Start receiving the node's key changes in `on_key_changed` if `observe` is true, and stop otherwise."""
        self._observers.set_observing(self, observe)
        if not self._is_replica:
            self._keys.clear()  # A primary expires all keys itself.

    # Observer -----------------------------------------------------------------------------------------------------

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Track `key` for expiry on this replica if a local client changed it and it has a TTL;
        otherwise stop tracking it.
        """
        if key in database.expires and not self._context.client.is_primary:
            self._keys[database.index, key] = None
        else:
            self._keys.pop((database.index, key), None)

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Stop tracking the keys of `database` for local expiry, because its contents are being flushed or replaced."""
        self._keys = {(db_index, key): None for db_index, key in self._keys if db_index != database.index}

    # Periodic work ----------------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Delete expired keys whose TTL was set by this replica's own clients, checking at most 1000 per call."""
        if not self._keys or self._flags.mask & SlowPathFlags.LOADING:
            return
        context = self._context
        for db_index, key in [entry for entry, _ in zip(self._keys, range(_KEYS_PER_TICK), strict=False)]:
            del self._keys[db_index, key]
            database = self._databases[db_index]
            expire_at_ms = database.expires.get(key)
            if expire_at_ms is None:
                continue
            if expire_at_ms > self._context.now_ms:
                self._keys[db_index, key] = None  # Move it to the end, so that other keys are checked first.
                continue
            context.select_for_server(database, database.get_slot(key))
            context.expire(key)
