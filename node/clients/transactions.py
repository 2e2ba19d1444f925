"""MULTI and WATCH: start and end transactions, and detect changes to watched keys. No I/O.

Defined at https://redis.io/docs/interact/transactions/ and in Redis's `multi.c`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from hashslot.node.engine.client import Client, SlowPathFlags, Transaction, WatchedKey
from hashslot.node.engine.keyspace import Database

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node


class TransactionManager:
    """Manages MULTI and WATCH state.

    Registered as a `KeyspaceObserver` only while a key is watched, so it costs nothing otherwise.
    """

    is_notified_natively = True

    def __init__(self, node: Node) -> None:
        """Create the manager of MULTI and WATCH for the clients of `node`, with no watched keys."""
        self._node = node
        self.observed_keys: dict[WatchedKey, set[Client]] = {}
        """The clients that watch each key."""

    # Client requests --------------------------------------------------------------------------------------------------

    def watch(self, client: Client, keys: Iterable[bytes]) -> None:
        """Watch `keys` (WATCH): if one of them changes, the client's next EXEC fails."""
        transaction = client.transaction = client.transaction or Transaction()
        for key in keys:
            watched = (client.database.index, key)
            if watched in transaction.watched:
                continue
            transaction.watched[watched] = client.database.is_expired(key, self._node.now_ms)
            self.observed_keys.setdefault(watched, set()).add(client)
        if self not in self._node.observers:
            self._node.observers.append(self)

    def unwatch(self, client: Client) -> None:
        """Unwatch all keys of `client` (UNWATCH, EXEC, DISCARD or disconnect)."""
        transaction = client.transaction
        if transaction is None:
            return
        for watched in transaction.watched:
            clients = self.observed_keys[watched]
            clients.discard(client)
            if not clients:
                del self.observed_keys[watched]
        transaction.watched.clear()
        transaction.touched = False
        if not self.observed_keys and self in self._node.observers:
            self._node.observers.remove(self)

    def begin(self, client: Client) -> None:
        """Start queueing the client's commands (MULTI)."""
        transaction = client.transaction = client.transaction or Transaction()
        transaction.queued = []
        client.set_slow_path_flag(SlowPathFlags.QUEUEING, True)

    def end(self, client: Client) -> None:
        """End the client's transaction, however it finished, and unwatch its keys."""
        self.unwatch(client)
        client.transaction = None
        client.set_slow_path_flag(SlowPathFlags.QUEUEING, False)

    def has_watched_key_changed(self, client: Client) -> bool:
        """Return whether a key watched by `client` has been modified or has expired since WATCH."""
        transaction = client.transaction
        if transaction is None:
            return False
        return transaction.touched or any(
            not was_expired and self._node.databases[index].is_expired(key, self._node.now_ms)
            for (index, key), was_expired in transaction.watched.items()
        )

    def touch_migrated_keys(self, keys: Iterable[bytes]) -> None:
        """Make EXEC fail for the clients that WATCH any of `keys`, which have been migrated out of database 0.

        This node would not notice changes to the keys on their new node.
        """
        if self.observed_keys:
            for key in keys:
                for client in self.observed_keys.get((0, key), ()):
                    if client.transaction is not None:
                        client.transaction.touched = True

    # KeyspaceObserver -------------------------------------------------------------------------------------------------

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Make the next EXEC fail for the clients that WATCH `key`, which has just changed.

        Deleting a key that had already expired at WATCH does not count as a change.
        """
        for client in self.observed_keys.get((database.index, key), ()):
            transaction = client.transaction
            if transaction is None:
                continue
            if transaction.watched[database.index, key] and key not in database.get_mapping(key):
                transaction.watched[database.index, key] = False
            else:
                transaction.touched = True

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Fail the transactions whose watched keys change when `database` is flushed or swapped with `by`."""
        for watched, clients in self.observed_keys.items():
            index, key = watched
            if index != database.index:
                continue
            existed = key in database.get_mapping(key)
            will_exist = by is not None and key in by.get_mapping(key)
            new_is_expired = will_exist and by is not None and by.is_expired(key, self._node.now_ms)
            for client in clients:
                transaction = client.transaction
                if transaction is None or not (existed or will_exist):
                    continue
                if transaction.watched[watched] or not existed:
                    # The key was missing or expired before, and is unchanged if the new one has expired too.
                    transaction.watched[watched] = new_is_expired
                    transaction.touched |= will_exist and not new_is_expired
                else:
                    transaction.touched = True
