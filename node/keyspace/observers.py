"""The subsystems that are notified when keys change. No I/O."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Protocol

from hashslot.node.keyspace.database import Database


class KeyspaceObserver(Protocol):
    """Receives keyspace changes. Used for WATCH, blocking commands, tracking and keyspace notifications.

    While any observer lacks a true `is_notified_natively` attribute, writes take the slow path. The native engine does
    the work of the others itself (`native/net/dispatcher.pxi`).
    """

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Receive notice that `key` has changed, for example to fail a WATCH or to wake a blocked client.

        `event` is the name of the keyspace notification, such as "set" or "del".
        """

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Receive notice that all keys of `database` are about to change, for example to fail the WATCHes on them.

        The keys will be removed if `by` is None, and otherwise replaced with those of the database `by`.
        """


class KeyspaceObservers(list[KeyspaceObserver]):
    """The observers that currently need to know of changes. It is a list, so that handlers can cheaply test for none."""

    def set_observing(self, observer: KeyspaceObserver, enabled: bool) -> None:
        """Add `observer` if `enabled` is true, and otherwise remove it. Repeating either has no effect."""
        if enabled != (observer in self):
            (self.append if enabled else self.remove)(observer)

    def notify(self, database: Database, event: str, key: bytes) -> None:
        """Report the keyspace `event`, such as "set" or "del", on `key` to all observers."""
        for observer in self:
            observer.on_key_changed(database, event, key)

    def notify_replaced(self, database: Database, by: Database | None) -> None:
        """Report that all keys of `database` are about to be replaced with those of `by`, or removed if that is None."""
        for observer in self:
            observer.on_database_replaced(database, by)

    @contextmanager
    def mute(self) -> Iterator[None]:
        """Notify no observer inside the `with` block."""
        observers = self[:]
        self.clear()
        try:
            yield
        finally:
            self[:] = observers
