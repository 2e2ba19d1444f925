"""MULTI and WATCH: start and end transactions, and detect changes to watched keys. No I/O.

Defined at https://redis.io/docs/interact/transactions/ and in Redis's `multi.c`.
"""

from collections.abc import Iterable, Sequence

from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.observers import KeyspaceObservers
from hashslot.node.state.client import Client, SlowPathFlags, Transaction, WatchedKey
from hashslot.node.state.context import Context


class TransactionManager:
    """Manages MULTI and WATCH state.

    Registered as a `KeyspaceObserver` only while a key is watched, so it costs nothing otherwise.
    """

    is_notified_natively = True

    def __init__(self, context: Context, databases: Sequence[Database], observers: KeyspaceObservers) -> None:
        """Create the manager of MULTI and WATCH, with no watched keys."""
        self._context, self._databases, self._observers = context, databases, observers
        self.observed_keys: dict[WatchedKey, set[Client]] = {}
        """The clients that watch each key."""
        self._spare: Transaction | None = None
        """An empty transaction for the next client that needs one."""

    def _get_or_create(self, client: Client) -> Transaction:
        """Return the transaction of `client`, giving it one if it has none."""
        transaction = client.transaction
        if transaction is None:
            transaction = client.transaction = Transaction() if self._spare is None else self._spare
            self._spare = None
        return transaction

    def _has_expired(self, index: int, key: bytes) -> bool:
        """Return whether `key` is still stored in database `index` although its expiry time has passed."""
        database = self._databases[index]
        return key in database.expires and database.is_expired(key, self._context.expired_until_ms)

    # Client requests --------------------------------------------------------------------------------------------------

    def watch(self, client: Client, keys: Iterable[bytes]) -> None:
        """Watch `keys` (WATCH): if one of them changes, the client's next EXEC fails."""
        own_keys, index = self._get_or_create(client).watched, client.database.index
        for key in keys:
            watched = (index, key)
            if watched not in own_keys:
                own_keys[watched] = self._has_expired(index, key)
                clients = self.observed_keys.setdefault(watched, set())
                clients.add(client)
        self._observers.set_observing(self, True)

    def unwatch(self, client: Client) -> None:
        """Unwatch all keys of `client` (UNWATCH, EXEC, DISCARD or disconnect)."""
        transaction = client.transaction
        if transaction is None or not transaction.watched:
            return
        own_keys = transaction.watched
        for watched in own_keys:
            clients = self.observed_keys[watched]
            clients.discard(client)
            if not clients:
                del self.observed_keys[watched]
        own_keys.clear()
        transaction.touched = False
        if not self.observed_keys:
            self._observers.set_observing(self, False)

    def begin(self, client: Client) -> None:
        """Start queueing the client's commands (MULTI)."""
        transaction = self._get_or_create(client)
        transaction.requests = []
        client.set_slow_path_flag(SlowPathFlags.QUEUEING, True)

    def end(self, client: Client) -> None:
        """End the client's transaction, however it finished, and unwatch its keys."""
        transaction = client.transaction
        if transaction is None:
            return
        self.unwatch(client)
        client.transaction = None
        if transaction.requests is None:
            self._spare = transaction
        else:
            client.set_slow_path_flag(SlowPathFlags.QUEUEING, False)

    def has_watched_key_changed(self, client: Client) -> bool:
        """Return whether a key watched by `client` has been modified or has expired since WATCH."""
        transaction = client.transaction
        if transaction is None:
            return False
        own_keys = transaction.watched
        for (index, key), was_expired in own_keys.items():
            if not was_expired and self._has_expired(index, key):
                return True
        return transaction.touched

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
            new_is_expired = will_exist and by is not None and by.is_expired(key, self._context.expired_until_ms)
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
