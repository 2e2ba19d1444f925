"""The context passed to every command handler: access to the keyspace, and ways to report changes.

One `Context` serves all requests in turn. The executor binds it to the client, database and slot before each call. A
handler that changes data follows this order:

    value = ctx.write(key)          # the value to modify in place, or None (or use ctx.set, ctx.put, ctx.delete)
    ...                             # modify it
    ctx.modified("append", key)     # count the change and notify observers; the request is propagated as sent
    ctx.propagate(b"SET", ...)      # only if the change must be propagated as a different command
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, TypeVar

from hashslot.node.keyspace.database import Database, Keys, Value
from hashslot.node.keyspace.lazy_free import is_slow_to_free
from hashslot.node.native.boundary import shared_slots
from hashslot.node.native.shared_fields import ContextFields
from hashslot.node.protocol.errors import WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.client import Client, SlowPathFlags

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node
    from hashslot.node.types.hash import Hash

T = TypeVar("T")

STILL_BLOCKED: Final = object()
"""Returned by `ctx.block` when a blocked command is retried and still finds no data."""


@shared_slots("CONTEXT", "client database expires slot keys dirty effects may_block")
class Context(ContextFields):
    """The state of the running request.

    `now_ms` is Unix time, the millisecond in which the request began. It stands still in a transaction or script.
    """

    __slots__ = (
        "_server_client",
        "atomic_time_us",
        "client",
        "database",
        "dirty",
        "effects",
        "expires",
        "is_retry",
        "keys",
        "may_block",
        "node",
        "notifies_fields",
        "notifies_misses",
        "notifies_stores",
        "observers",
        "slot",
        "stats",
    )  # fmt: skip

    def __init__(self, node: Node, database: Database, now_ms: int) -> None:
        """Create the one context that every command handler gets, initially for slot 0 of `database`.

        The executor points it at the right client, database and slot before each request.
        """
        self.node = node
        self.client = self._server_client = Client(0, database, now_ms)
        self.database = database
        self.slot = 0
        self.keys: Keys = database.slots[0]
        """All keys of the request's slot. In a cluster, every key that the request may name is in this mapping."""
        self.expires = database.expires
        self.now_ms = now_ms
        self.atomic_time_us = 0
        """What TIME has returned in the running transaction or script, or 0."""
        self.dirty = 0
        """The number of changes that this request has made so far."""
        self.effects: list[list[bytes]] | None = None
        """The commands to propagate instead of the request; None propagates the request as sent."""
        self.observers = node.observers
        self.stats = node.stats
        self.may_block = True
        """Whether the client may block. False inside MULTI."""
        self.is_retry = False
        """Whether this is the retry of a blocked client's request."""
        self.notifies_stores = self.notifies_misses = self.notifies_fields = False
        """Whether keyspace notifications are enabled for new or overwritten keys, for key misses, and for hash fields."""

    def select_slot(self, database: Database, slot: int) -> None:
        """Direct all further key access to `slot` of `database`."""
        self.database = database
        self.expires = database.expires
        self.slot = slot
        self.keys = database.slots[slot]

    def select_for_server(self, database: Database, slot: int) -> None:
        """Direct further key access to `slot` of `database`, on behalf of the server and not of a client, as for expiry."""
        self.client = self._server_client
        self.select_slot(database, slot)

    @contextmanager
    def save_selection(self) -> Iterator[None]:
        """Remember the context's current client, database and slot, and restore them at the end of the `with` block."""
        client, database, slot = self.client, self.database, self.slot
        try:
            yield
        finally:
            self.client = client
            self.select_slot(database, slot)

    def enable_notifications(self, *, stores: bool, fields: bool, misses: bool) -> None:
        """Choose whether new or overwritten keys, changed hash fields and key misses are published as notifications."""
        self.notifies_stores, self.notifies_fields, self.notifies_misses = stores, fields, misses

    # Lookups ----------------------------------------------------------------------------------------------------------

    def read(self, key: bytes) -> Value | None:
        """Return the value at `key` for reading, or None if it is missing or expired. Counts a keyspace hit or miss."""
        value = self.keys.get(key)
        if value is not None and not (key in self.expires and self._expire_if_needed(key)):
            self.stats.keyspace_hits += 1
            return value
        self.stats.keyspace_misses += 1
        if self.notifies_misses:
            self.node.notifications.on_key_changed(self.database, "keymiss", key)
        return None

    def inspect(self, key: bytes) -> Value | None:
        """Return the value at `key`, or None, like `read`, but without publishing a "keymiss" notification on a miss.

        For introspection commands such as OBJECT.
        """
        notifies, self.notifies_misses = self.notifies_misses, False
        value = self.read(key)
        self.notifies_misses = notifies
        return value

    def peek(self, key: bytes) -> Value | None:
        """Return the value at `key`, or None if it is missing or expired, without counting a keyspace hit or miss.

        For write commands that check the current value, such as SETNX.
        """
        value = self.keys.get(key)
        if value is not None and key in self.expires and self._expire_if_needed(key):
            return None
        return value

    def write(self, key: bytes) -> Value | None:
        """Return the value at `key` for modification in place, or None if it is missing or expired.

        Any incremental snapshot in progress first saves the key's current value.
        """
        if self.database.walkers:
            self._notify_snapshots(key)
        value = self.keys.get(key)
        if value is not None and key in self.expires and self._expire_if_needed(key, writes=True):
            return None
        return value

    def read_as(self, key: bytes, kind: type[T]) -> T | None:
        """Return the value at `key` for reading, or None if it is missing or expired. Counts a keyspace hit or miss.

        Raises: CommandError (WRONGTYPE) if the value is not of type `kind`.
        """
        value = self.keys.get(key)
        if type(value) is kind and key not in self.expires:  # `read`, inlined for the common case
            self.stats.keyspace_hits += 1
            return value
        value = self.read(key)
        if value is None or type(value) is kind:
            return value
        raise CommandError(WRONG_TYPE)

    def write_as(self, key: bytes, kind: type[T]) -> T | None:
        """Return the value at `key` for modification in place, or None if it is missing or expired.

        Raises: CommandError (WRONGTYPE) if the value is not of type `kind`.
        """
        value = self.keys.get(key)
        if type(value) is kind and key not in self.expires and not self.database.walkers:  # `write`, inlined
            return value
        value = self.write(key)
        if value is None or type(value) is kind:
            return value
        raise CommandError(WRONG_TYPE)

    def get_expiry_ms(self, key: bytes) -> int | None:
        """Return the expiry time of `key` as Unix time in ms, or None if it has none."""
        return self.expires.get(key)

    # Expiry -----------------------------------------------------------------------------------------------------------

    @property
    def expired_until_ms(self) -> int:
        """The Unix time in ms at or before which an expiry time counts as passed. Normally this is the current time.

        Under a mocked clock it is 1 ms earlier. Tests stop exactly at an expiry time, and Redis and fakeredis keep the key
        in that millisecond.
        """
        return self.now_ms - self.node.expiry.is_lazy

    @property
    def expiry_cutoff_ms(self) -> int:
        """The latest expiry time of a key or hash field that has expired for the current client, or -1 if none has.

        Nothing expires for a client that replays another server's history: this node's primary, the AOF, the source of a
        slot migration, or the import source in `import-mode`. Its commands may arrive long after they first ran, and a
        later one may still extend or remove the TTL. That client sends the deletions itself.
        """
        return -1 if self._is_replaying else self.expired_until_ms

    @property
    def _is_replaying(self) -> bool:
        """Whether the current client sends writes that have already run elsewhere, as a primary or an import source does."""
        return self.client.is_primary or (self.client.is_import_source and self.node.config.import_mode)

    def is_already_expired(self, expiry_ms: int) -> bool:
        """Return whether a command that gives a key or hash field the expiry time `expiry_ms` must delete it instead."""
        return expiry_ms <= self.now_ms and not (self._is_replaying or self.node.expiry.is_external)

    def may_delete_expired(self, *, writes: bool) -> bool:
        """Return whether the request may delete the expired keys and hash fields that it finds in its slot.

        On a primary, a request that `writes` to one always may. If it only ignored the old value, the replicas and the
        AOF would apply the write to that value, and lose the result when it expires.
        """
        is_primary = not self.node.flags.mask & SlowPathFlags.REPLICA
        return (writes and is_primary) or self.node.expiry.can_delete_keys(self.slot)

    def _expire_if_needed(self, key: bytes, *, writes: bool = False) -> bool:
        """Return whether `key`, which has an expiry time, has expired for the current client. If so, delete it if allowed.

        On a replica, an expired key is hidden from readers but stays until the primary sends DEL.
        """
        expiry_ms = self.expires[key]
        if expiry_ms > self.now_ms or expiry_ms > self.expiry_cutoff_ms:  # The first test is cheaper, and usually enough.
            return False
        if self.may_delete_expired(writes=writes):
            self.expire(key)
        return True

    def expire(self, key: bytes) -> None:
        """Delete an expired key, propagate the deletion, and notify observers."""
        node = self.node
        self.discard(key)
        node.stats.expired_keys += 1
        removal = b"UNLINK" if node.config.lazyfree_lazy_expire else b"DEL"
        node.propagator.propagate_expiry(self.database, [removal, key])
        node.observers.notify(self.database, "expired", key)

    def finish_field_expiry(self, key: bytes, value: Hash, fields: Sequence[bytes]) -> None:
        """Propagate and report that the expired `fields` were removed from the hash `value`. Delete `key` if it is empty."""
        node = self.node
        if fields:
            node.stats.expired_subkeys += len(fields)
            node.propagator.propagate_expiry(self.database, [b"HDEL", key, *fields])
            node.observers.notify(self.database, "hexpired", key)
            self.notify_fields("hexpired", key, fields)
        if value.is_empty:
            self.discard(key)
            node.observers.notify(self.database, "del", key)

    # Modifications ----------------------------------------------------------------------------------------------------

    def set(self, key: bytes, value: Value) -> None:
        """Store `value` at `key` and remove any expiry time.

        As in Redis, an old value that has already expired is first deleted with an "expired" notification.
        """
        if self.database.walkers:
            self._notify_snapshots(key)
        if key in self.expires:
            self._expire_if_needed(key, writes=True)
            self.expires.pop(key, None)
        if self.notifies_stores:
            self.node.notifications.notify_store(self.database, key, value, replaces=True)
        self._store(key, value)

    def put(self, key: bytes, value: Value, *, replaces: bool = False) -> None:
        """Store `value` at `key`, keeping the key's expiry time.

        Set `replaces` if `value` is not just a modified form of the old value. That publishes the "overwritten"
        keyspace notification.
        """
        if self.database.walkers:
            self._notify_snapshots(key)
        if self.notifies_stores:
            self.node.notifications.notify_store(self.database, key, value, replaces)
        self._store(key, value)

    def _store(self, key: bytes, value: Value) -> None:
        """Store `value` at `key`. A large value that it replaces is freed incrementally."""
        old = self.database.data.get_object(self.slot, key)
        self.keys[key] = value
        if old is not None and old is not value and is_slow_to_free(old):
            self.node.io.free_later([old])
            self.node.stats.lazyfreed_objects += 1

    def delete(self, key: bytes) -> bool:
        """Delete `key` and its expiry time. Return False if it did not exist or had expired."""
        if self.peek(key) is None:
            return False
        self.discard(key)
        return True

    def discard(self, key: bytes) -> None:
        """Delete an existing key, expired or not, without propagating or notifying. A large value is freed incrementally."""
        value = self.take(key)
        if type(value) is not bytes and is_slow_to_free(value):
            self.node.io.free_later([value])
            self.node.stats.lazyfreed_objects += 1

    def take(self, key: bytes) -> Value:
        """Remove the existing `key` and its expiry time, and return its value so that it can be stored under another key.

        As with `discard`, nothing is propagated and no notification is sent.
        """
        if self.database.walkers:
            self._notify_snapshots(key)
        value: Value = self.keys.pop(key)
        self.expires.pop(key, None)
        return value

    def set_expiry(self, key: bytes, deadline_ms: int | None) -> None:
        """Set the expiry time of an existing key, as Unix time in ms. None removes it."""
        if self.database.walkers:
            self._notify_snapshots(key)
        if deadline_ms is None:
            self.expires.pop(key, None)
        else:
            self.expires[key] = max(deadline_ms, 0)

    def _notify_snapshots(self, key: bytes) -> None:
        """Let each incremental snapshot in progress save the current value of `key` before it changes."""
        for walker in self.database.walkers:
            walker.before_change(self.database, self.slot, key)

    # Blocking ---------------------------------------------------------------------------------------------------------

    def block(self, args: Args, keys: Sequence[bytes], kind: type | None, timeout_ms: int, at_timeout: Reply) -> Reply:
        """Block the client until one of `keys` changes and holds a value of type `kind` (None for any change).

        The request `args` is then retried. After `timeout_ms` (0 waits forever) the reply is `at_timeout`. See
        `node/clients/blocking.py`.

        The handler must return this method's result: a deferred reply, `STILL_BLOCKED` during a retry, or `at_timeout`
        where blocking is not allowed, as in MULTI.
        """
        if self.is_retry:
            return STILL_BLOCKED
        if not self.may_block:
            return at_timeout
        command = self.node.commands.resolve(args)
        return self.node.blocking.block(self.client, (command, args), keys, kind, timeout_ms, at_timeout)

    # Reporting changes ------------------------------------------------------------------------------------------------

    def modified(self, event: str, key: bytes) -> None:
        """Report a change to `key`: increment `dirty`, which makes the request propagate, and notify observers.

        The observers are WATCH, blocked clients, tracking and keyspace notifications. `event` is the notification's
        name.
        """
        self.dirty += 1
        if self.observers:
            self.node.observers.notify(self.database, event, key)

    def notify(self, event: str, key: bytes) -> None:
        """Report `event` on `key` to WATCH, blocked clients, client tracking and keyspace notifications.

        Unlike `modified`, this does not count as a change to the data.
        """
        if self.observers:
            self.observers.notify(self.database, event, key)

    def notify_overwritten(self, key: bytes, before: Value | None, value: Value) -> None:
        """Publish the "overwritten" keyspace notification for `key`, unless its previous value `before` is None.

        "type_changed" follows if the new `value` has another type. For commands that must publish these two after the
        command's own notification, not when the value is stored.
        """
        if self.notifies_stores and before is not None:
            self.node.notifications.notify_overwrite(self.database, key, before, value)

    def notify_fields(self, event: str, key: bytes, fields: Sequence[bytes]) -> None:
        """Publish a field-level keyspace notification that `event` affected `fields` of the hash at `key`, if enabled."""
        if self.notifies_fields:
            self.node.notifications.notify_fields_changed(self.database, event, key, fields)

    def propagate(self, *args: bytes) -> None:
        """Propagate `args` to replicas and the AOF instead of the request as sent.

        Repeated calls append commands in order.
        """
        if self.effects is None:
            self.effects = []
        self.effects.append(list(args))

    def discard_effects(self) -> None:
        """Forget the request's change count and its commands to propagate, after an unexpected exception.

        Changes to the data are not rolled back.
        """
        self.dirty = 0
        self.effects = None

    def propagate_nothing(self) -> None:
        """Send nothing to replicas and the AOF for this request, except commands passed to `propagate` after this call."""
        self.effects = []
