"""MULTI and WATCH: what a client has queued, and whether what it watches has changed. No I/O.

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
    """Clients that watch keys. An `Observer` of the node only while somebody does, so that nobody else pays for it."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.observed_keys: dict[WatchedKey, set[Client]] = {}
        """The clients that watch each key."""

    # What clients do ----------------------------------------------------------------------------------------------

    def watch(self, client: Client, keys: Iterable[bytes]) -> None:
        """WATCH: from now on a change of one of these keys fails the client's next EXEC."""
        transaction = client.transaction = client.transaction or Transaction()
        for key in keys:
            watched = (client.database.index, key)
            if watched in transaction.watched:
                continue
            transaction.watched[watched] = self._is_expired(client.database, key)
            self.observed_keys.setdefault(watched, set()).add(client)
        if self not in self._node.observers:
            self._node.observers.append(self)

    def unwatch(self, client: Client) -> None:
        """Forget everything that the client watches (UNWATCH, EXEC, DISCARD, the client is gone)."""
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
        """MULTI."""
        transaction = client.transaction = client.transaction or Transaction()
        transaction.queued = []
        client.set_slow_path_flag(SlowPathFlags.QUEUEING, True)

    def end(self, client: Client) -> None:
        """The transaction is over, in whatever way: the client is as it was before MULTI and WATCH."""
        self.unwatch(client)
        client.transaction = None
        client.set_slow_path_flag(SlowPathFlags.QUEUEING, False)

    def has_watched_key_changed(self, client: Client) -> bool:
        """Whether a key that the client watches is not what it was: changed, or expired since."""
        transaction = client.transaction
        if transaction is None:
            return False
        return transaction.touched or any(
            not was_expired and self._is_expired(self._node.databases[index], key)
            for (index, key), was_expired in transaction.watched.items()
        )

    def _is_expired(self, database: Database, key: bytes) -> bool:
        return database.expires.get(key, self._node.now_ms + 1) <= self._node.now_ms

    def touch_migrated_keys(self, keys: Iterable[bytes]) -> None:
        """These keys of database 0 have left this node: who watches one of them may have missed what came of it."""
        if self.observed_keys:
            for key in keys:
                for client in self.observed_keys.get((0, key), ()):
                    if client.transaction is not None:
                        client.transaction.touched = True

    # Observer -----------------------------------------------------------------------------------------------------

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """A key was changed. One that had expired when it was watched and is now removed did not change."""
        for client in self.observed_keys.get((database.index, key), ()):
            transaction = client.transaction
            if transaction is None:
                continue
            if transaction.watched[database.index, key] and key not in database.get_mapping(key):
                transaction.watched[database.index, key] = False
            else:
                transaction.touched = True

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """All keys of a database give way to those of another, or to none."""
        for watched, clients in self.observed_keys.items():
            index, key = watched
            if index != database.index:
                continue
            was_there = key in database.get_mapping(key)
            comes = by is not None and key in by.get_mapping(key)
            comes_expired = comes and by is not None and self._is_expired(by, key)
            for client in clients:
                transaction = client.transaction
                if transaction is None or not (was_there or comes):
                    continue
                if transaction.watched[watched] or not was_there:
                    # It was as good as missing before, and stays so if what comes has expired.
                    transaction.watched[watched] = comes_expired
                    transaction.touched |= comes and not comes_expired
                else:
                    transaction.touched = True
