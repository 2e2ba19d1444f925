"""The context passed to every command handler: access to the keyspace, and ways to report changes.

One `Context` serves all requests in turn. The executor binds it to the client, database and slot before each call. A
handler that changes data follows this order:

    value = ctx.write(key)          # the value to modify in place, or None (or use ctx.set, ctx.put, ctx.delete)
    ...                             # modify it
    ctx.modified("append", key)     # count the change and notify observers; the request is propagated as sent
    ctx.propagate(b"SET", ...)      # only if the change must be propagated as a different command

The native engine binds it too, and lets the handler begin on the fast path (`native/net/adapter.pxi`). A handler leaves that
path when it uses `ctx.node`, which is always correct but costs a few microseconds. The other attributes do not.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

from hashslot.node.keyspace.database import Database, Keys, Value
from hashslot.node.keyspace.dict_keyspace import KEEP_EXPIRY, MISSING_KEY, NO_EXPIRY
from hashslot.node.keyspace.lazy_free import is_slow_to_free
from hashslot.node.native import shared_fields
from hashslot.node.protocol.errors import WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.client import Client, SlowPathFlags

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node
    from hashslot.node.base.version import Version
    from hashslot.node.settings.process import DebugSwitches
    from hashslot.node.types.hash import Hash

T = TypeVar("T")

STILL_BLOCKED: Final = object()
"""Returned by `ctx.block` when a blocked command is retried and still finds no data, or the native engine blocks it."""


class FastPath(Protocol):
    """The native engine's services for a context that is on the fast path."""

    def enter_python(self) -> None:
        """Pass the writes, messages and counters that the engine holds to Python."""

    def is_in_script(self) -> bool:
        """Return whether the running request comes from a script."""

    def wake_event_loop(self) -> None:
        """Let the event loop run after this request, which has scheduled work."""

    def delete_expired(self, key: bytes) -> bool:
        """Delete the expired `key`, with all effects. Return False if Python must do that."""

    def save_for_snapshots(self, key: bytes) -> bool:
        """Save `key`, which is about to change, for the running snapshots. Return False if Python must do that."""


class Context(shared_fields.ContextFields):
    """The state of the running request.

    `now_ms` is Unix time, the millisecond in which the request began. It stands still in a transaction or script.
    """

    __slots__ = (
        "_node",
        "_server_client",
        "config",
        "failure",
        "fast_path",
        "notifies_fields",
        "notifies_misses",
        "notifies_stores",
        "observers",
        "random",
        "stats",
    )  # fmt: skip

    def __init__(self, node: Node, database: Database, now_ms: int) -> None:
        """Create the one context that every command handler gets, initially for slot 0 of `database`.

        The executor points it at the right client, database and slot before each request.
        """
        self._node, self.config, self.random = node, node.config, node.random
        self.client = self._server_client = Client(0, database, now_ms)
        self.database = database
        self.slot = 0
        self.now_ms = now_ms
        self.atomic_time_us = 0
        """The time that TIME has returned in the running transaction or script, or 0."""
        self.dirty = 0
        """The number of changes that this request has made so far."""
        self.effects: list[tuple[bytes | int, ...]] | None = None
        """The commands to propagate instead of the request; None propagates the request as sent."""
        self.observers = node.observers
        self.stats = node.stats
        self.may_block = True
        """Whether the client may block. False inside MULTI."""
        self.is_retry = False
        """Whether this is the retry of a blocked client's request."""
        self.notifies_stores = self.notifies_misses = self.notifies_fields = False
        """Whether keyspace notifications are enabled for new or overwritten keys, for key misses, and for hash fields."""
        self.fast_path: FastPath
        self.is_dispatched = False
        """Whether the native engine has called the running handler."""
        self.is_on_fast_path = False
        """Whether that engine will also propagate the handler's changes, and take over `events`, `hits` and `misses`."""
        self.is_propagating = True
        """False if the changes are certainly sent nowhere, so that a handler may skip `propagate`."""
        self.events: list[tuple[str, bytes]] = []
        self.hits = self.misses = 0
        self.blocking: tuple[Args, Sequence[bytes], type | None, int, Reply, int | None] | None = None
        """The arguments of `block`, until the native engine has blocked the client."""
        self.failure: tuple[Client, Args, Exception] | None = None
        """A request from the primary or the AOF that has failed on the fast path, until the executor raises its error."""

    @property
    def node(self) -> Node:
        """The whole node. Using it makes the request leave the fast path."""
        self.leave_fast_path()
        return self._node

    def leave_fast_path(self) -> None:
        """Bring Python's view of the node up to date, and let Python finish the running request."""
        if self.is_on_fast_path:
            self.is_on_fast_path = False
            self.fast_path.enter_python()
            events, self.events = self.events, []
            for event, key in events:
                self.notify(event, key)

    @property
    def keys(self) -> Keys:
        """All keys of the request's slot. In a cluster, every key that the request may name is in this mapping."""
        return self.database.slots[self.slot]

    @property
    def expires(self) -> dict[bytes, int]:
        """The expiry times of the keys of the request's database."""
        return self.database.expires

    @property
    def version(self) -> Version | None:
        """The server version that the node emulates, if any."""
        return self._node.commands.version

    @property
    def debug(self) -> DebugSwitches:
        """The switches of the DEBUG command."""
        return self._node.debug

    @property
    def is_recording_access(self) -> bool:
        """Whether the node records when keys are used."""
        return bool(self._node.key_access.started_ms)

    def get_idle_ms(self, key: bytes) -> int | None:
        """Return how long `key` has not been used, or None under an LFU policy, which does not record that."""
        access = self._node.key_access
        return None if access.is_lfu else access.get_idle_ms(self.database, key)

    def get_frequency(self, key: bytes) -> int | None:
        """Return the logarithmic access counter of `key`, or None unless the eviction policy is LFU."""
        access = self._node.key_access
        return access.get_frequency(self.database, key) if access.is_lfu else None

    @property
    def is_in_script(self) -> bool:
        """Whether the running request comes from a script."""
        return self.fast_path.is_in_script() if self.is_dispatched else self._node.script_runner.is_running

    @property
    def is_script_busy(self) -> bool:
        """Whether a script has exceeded `busy-reply-threshold`."""
        return self._node.script_runner.busy.is_suspended

    def read_clock_us(self) -> int:
        """Return the current Unix time in microseconds, unlike `now_ms`, which stands still during a request."""
        return self._node.fault_injection.clock.state.read_us(self._node.io.system_us())

    def select_slot(self, database: Database, slot: int) -> None:
        """Direct all further key access to `slot` of `database`."""
        self.database, self.slot = database, slot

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

    def _find(self, key: bytes, is_access: bool, writes: bool) -> bool:
        """Return whether `key` exists and has not expired. If so, the keyspace has just found it."""
        expiry_ms = self.database.data.seek(self.slot, key, is_access)
        if expiry_ms == NO_EXPIRY or expiry_ms > self.now_ms:
            return True
        return expiry_ms != MISSING_KEY and not self._expire_if_needed(key, expiry_ms, writes)

    def _find_for_read(self, key: bytes, is_access: bool) -> bool:
        """Call `_find`, and count a keyspace hit or miss."""
        is_found = self._find(key, is_access, False)
        if self.is_on_fast_path:
            self.hits += is_found
            self.misses += not is_found
        elif is_found:
            self.stats.keyspace_hits += 1
        else:
            self.stats.keyspace_misses += 1
        if self.notifies_misses and not is_found:
            self.node.notifications.on_key_changed(self.database, "keymiss", key)
        return is_found

    def read(self, key: bytes) -> Value | None:
        """Return the value at `key` for reading, or None if it is missing or expired. Counts a keyspace hit or miss."""
        return self.database.data.read_found(self.slot, key) if self._find_for_read(key, True) else None

    def read_class(self, key: bytes) -> type | None:
        """Return the class of the value at `key`, or None, like `read`. This is no access to the key, as for TYPE."""
        return self.database.data.get_found_class(self.slot, key) if self._find_for_read(key, False) else None

    def find_class(self, key: bytes) -> type:
        """Return the class of the value at the existing `key`, in any slot and expired or not, without any effect."""
        slot = self.database.get_slot(key)
        if self.database.data.seek(slot, key, False) == MISSING_KEY:
            raise KeyError(key)
        return self.database.data.get_found_class(slot, key)

    def inspect(self, key: bytes) -> Value | None:
        """Return the value at `key`, or None, like `read`, but without publishing a "keymiss" notification on a miss.

        For introspection commands such as OBJECT.
        """
        notifies, self.notifies_misses = self.notifies_misses, False
        is_found = self._find_for_read(key, False)
        self.notifies_misses = notifies
        return self.database.data.read_found(self.slot, key) if is_found else None

    def contains(self, key: bytes) -> bool:
        """Return whether `peek` would return a value."""
        return self._find(key, True, False)

    def peek(self, key: bytes) -> Value | None:
        """Return the value at `key`, or None if it is missing or expired, without counting a keyspace hit or miss.

        For write commands that check the current value, such as SETNX.
        """
        return self.database.data.read_found(self.slot, key) if self._find(key, True, False) else None

    def prepare_write(self, key: bytes) -> bool:
        """Return whether `write` would return a value, and do all else that it does."""
        self._save_for_snapshots(key)
        return self._find(key, True, True)

    def write(self, key: bytes) -> Value | None:
        """Return the value at `key` for modification in place, or None if it is missing or expired.

        Any incremental snapshot in progress first saves the key's current value.
        """
        return self.database.data.get_found(self.slot, key) if self.prepare_write(key) else None

    def read_as(self, key: bytes, kind: type[T]) -> T | None:
        """Return the value at `key` for reading, or None if it is missing or expired. Counts a keyspace hit or miss.

        Raises: CommandError (WRONGTYPE) if the value is not of type `kind`.
        """
        value = self.read(key)
        if value is None or type(value) is kind:
            return value
        raise CommandError(WRONG_TYPE)

    def write_as(self, key: bytes, kind: type[T]) -> T | None:
        """Return the value at `key` for modification in place, or None if it is missing or expired.

        Raises: CommandError (WRONGTYPE) if the value is not of type `kind`.
        """
        value = self.write(key)
        if value is None or type(value) is kind:
            return value
        raise CommandError(WRONG_TYPE)

    def get_expiry_ms(self, key: bytes) -> int | None:
        """Return the expiry time of `key` as Unix time in ms, or None if it has none."""
        expiry_ms = self.database.data.seek(self.slot, key, False)
        return None if expiry_ms < 0 else expiry_ms

    # Expiry -----------------------------------------------------------------------------------------------------------

    @property
    def expired_until_ms(self) -> int:
        """The Unix time in ms at or before which an expiry time counts as passed. Normally this is the current time.

        Under a mocked clock it is 1 ms earlier. Tests stop exactly at an expiry time, and Redis and fakeredis keep the key
        in that millisecond.
        """
        return self.now_ms - self._node.expiry.is_lazy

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
        return self.client.is_primary or (self.client.is_import_source and self.config.import_mode)

    def is_already_expired(self, expiry_ms: int) -> bool:
        """Return whether a command that gives a key or hash field the expiry time `expiry_ms` must delete it instead."""
        return expiry_ms <= self.now_ms and not (self._is_replaying or self._node.expiry.is_external)

    def may_delete_expired(self, *, writes: bool) -> bool:
        """Return whether the request may delete the expired keys and hash fields that it finds in its slot.

        On a primary, a request that `writes` to one always may. If it only ignored the old value, the replicas and the
        AOF would apply the write to that value, and lose the result when it expires.
        """
        is_primary = not self._node.flags.mask & SlowPathFlags.REPLICA
        return (writes and is_primary) or self._node.expiry.can_delete_keys(self.slot)

    def _expire_if_needed(self, key: bytes, expiry_ms: int, writes: bool) -> bool:
        """Return whether `key`, whose `expiry_ms` has passed, has expired for this client. If so, delete it if allowed.

        On a replica, an expired key is hidden from readers but stays until the primary sends DEL.
        """
        if expiry_ms > self.expiry_cutoff_ms:
            return False
        if self.may_delete_expired(writes=writes):
            self.expire(key)
        return True

    def expire(self, key: bytes) -> None:
        """Delete an expired key, propagate the deletion, and notify observers."""
        if self.is_on_fast_path and not self.events and self.fast_path.delete_expired(key):
            return
        node = self.node
        self.discard(key)
        node.stats.expired_keys += 1
        removal = b"UNLINK" if node.config.lazyfree_lazy_expire else b"DEL"
        node.propagator.propagate_expiry(self.database, [removal, key])
        node.observers.notify(self.database, "expired", key)

    def schedule_field_expiry(self, key: bytes, value: Hash) -> None:
        """Have the fields of the hash `value` at `key` deleted when they expire. Call this when one may expire earlier."""
        self._node.expiry.schedule_fields(self.database, key, value)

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

    def set(self, key: bytes, value: Value, expiry_ms: int = NO_EXPIRY) -> None:
        """Store `value` at `key`, with `NO_EXPIRY` or the expiry time `expiry_ms`, in Unix ms and not negative.

        As in Redis, an old value that has already expired is first deleted with an "expired" notification.
        """
        self._save_for_snapshots(key)
        if self.notifies_stores:
            self._find(key, True, True)
            self.node.notifications.notify_store(self.database, key, value, replaces=True)
        old_expiry_ms = self.database.data.seek(self.slot, key, True)
        if 0 <= old_expiry_ms <= self.now_ms and self._expire_if_needed(key, old_expiry_ms, True):
            self.database.data.seek(self.slot, key, False)
        self._replace_found(key, value, expiry_ms)

    def put(self, key: bytes, value: Value, replaces: bool = False) -> None:
        """Store `value` at `key`, keeping the key's expiry time.

        Set `replaces` if `value` is not just a modified form of the old value. That publishes the "overwritten"
        keyspace notification.
        """
        self._save_for_snapshots(key)
        if self.notifies_stores:
            self.node.notifications.notify_store(self.database, key, value, replaces)
        self.database.data.seek(self.slot, key, True)
        self._replace_found(key, value, KEEP_EXPIRY)

    def _replace_found(self, key: bytes, value: Value, expiry_ms: int) -> None:
        """Store `value` at `key`, which has just been looked up. A large value that it replaces is freed incrementally."""
        old = self.database.data.replace_found(self.slot, key, value, expiry_ms)
        if old is not value:
            self._free(old)

    def _free(self, value: Value | None) -> None:
        """Free a value that has left the keyspace incrementally, if it is large."""
        if value is not None and type(value) is not bytes and is_slow_to_free(value):
            self.free_later(value)
            self.stats.lazyfreed_objects += 1

    def free_later(self, dropped: object) -> None:
        """Free a large value, or a part of one, incrementally. It must not be used afterwards."""
        self._node.io.free_later([dropped])
        if self.is_on_fast_path:
            self.fast_path.wake_event_loop()

    def delete(self, key: bytes) -> bool:
        """Delete `key` and its expiry time. Return False if it did not exist or had expired."""
        if not self._find(key, False, False):
            return False
        self.discard(key)
        return True

    def discard(self, key: bytes) -> None:
        """Delete an existing key, expired or not, without propagating or notifying. A large value is freed incrementally."""
        self._seek_for_change(key)
        self._free(self.database.data.remove_found(self.slot, key))

    def take(self, key: bytes) -> Value:
        """Remove the existing `key` and its expiry time, and return its value so that it can be stored under another key.

        As with `discard`, nothing is propagated and no notification is sent.
        """
        self._seek_for_change(key)
        value = self.database.data.read_found(self.slot, key)
        self._seek_for_change(key)
        self.database.data.remove_found(self.slot, key)
        return value

    def set_expiry(self, key: bytes, expiry_ms: int) -> None:
        """Set the expiry time of an existing key, as Unix time in ms."""
        self._seek_for_change(key)
        self.database.data.set_found_expiry(self.slot, key, max(expiry_ms, 0))

    def remove_expiry(self, key: bytes) -> None:
        """Remove the expiry time of an existing key."""
        self._seek_for_change(key)
        self.database.data.set_found_expiry(self.slot, key, NO_EXPIRY)

    def _seek_for_change(self, key: bytes) -> None:
        """Look up `key`, which is about to change. Raises KeyError if it does not exist."""
        self._save_for_snapshots(key)
        if self.database.data.seek(self.slot, key, True) == MISSING_KEY:
            raise KeyError(key)

    def _save_for_snapshots(self, key: bytes) -> None:
        """Let each incremental snapshot in progress save the current value of `key` before it changes."""
        if self.database.walkers and not (self.is_on_fast_path and self.fast_path.save_for_snapshots(key)):
            self.leave_fast_path()
            for walker in self.database.walkers:
                walker.before_change(self.database, self.slot, key)

    # Blocking ---------------------------------------------------------------------------------------------------------

    def block(
        self,
        args: Args,
        keys: Sequence[bytes],
        kind: type | None,
        timeout_ms: int,
        at_timeout: Reply,
        retry_at_ms: int | None = None,
    ) -> Reply:
        """Block the client until one of `keys` changes and holds a value of type `kind` (None for any change).

        The request `args` is then retried, and also at the Unix time `retry_at_ms`. After `timeout_ms` (0 waits forever)
        the reply is `at_timeout`. See `node/clients/blocking.py`.

        The handler must return this method's result: a deferred reply, `STILL_BLOCKED`, or `at_timeout` where
        blocking is not allowed, as in MULTI.
        """
        if self.is_retry:
            if retry_at_ms is not None:
                self.node.blocking.schedule_retry(self.client, retry_at_ms)
            return STILL_BLOCKED
        if not self.may_block:
            return at_timeout
        if self.is_dispatched:
            self.blocking = args, keys, kind, timeout_ms, at_timeout, retry_at_ms
            return STILL_BLOCKED
        command = self.node.commands.resolve(args)
        return self.node.blocking.block(self.client, (command, args), keys, kind, timeout_ms, at_timeout, retry_at_ms)

    # Reporting changes ------------------------------------------------------------------------------------------------

    def modified(self, event: str, key: bytes) -> None:
        """Report a change to `key`: increment `dirty`, which makes the request propagate, and notify observers.

        The observers are WATCH, blocked clients, tracking and keyspace notifications. `event` is the notification's
        name.
        """
        self.dirty += 1
        self.notify(event, key)

    def hand_out(self) -> None:
        """Record that the reply has the only copy of data that the request removes, so that no error may replace it."""
        self.client.has_removed_data = True

    def record_deletion(self) -> None:
        """Record that the request deletes data, which its transaction, script or pipeline may just have read."""
        self.client.has_deleted_data = True

    def notify(self, event: str, key: bytes) -> None:
        """Report `event` on `key` to WATCH, blocked clients, client tracking and keyspace notifications.

        Unlike `modified`, this does not count as a change to the data.
        """
        if not len(self.observers):
            return
        if self.is_on_fast_path:
            self.events.append((event, key))
        else:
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

    def propagate(self, *args: bytes | int) -> None:
        """Propagate `args` to replicas and the AOF instead of the request as sent.

        Repeated calls append commands in order. An integer must fit in 64 bits with a sign, and is formatted only if the
        command is sent anywhere.
        """
        if self.effects is None:
            self.effects = [args]
        else:
            self.effects.append(args)

    def record_skipped(self, args: Args) -> None:
        """Record `args` as a no-op, for `undo`. It is the part of the request that has changed nothing."""
        if self._node.aof.roles.noops.is_open:
            node = self.node
            node.executor.record_noop(node.commands.resolve(args), args)

    def take_effects(self) -> list[Args] | None:
        """Return and forget the commands given to `propagate`, or return None if the request is propagated as sent."""
        effects, self.effects = self.effects, None
        if effects is None:
            return None
        return [[b"%d" % arg if isinstance(arg, int) else bytes(arg) for arg in args] for args in effects]

    def discard_effects(self) -> None:
        """Forget the request's change count and its commands to propagate, after an unexpected exception.

        Changes to the data are not rolled back.
        """
        self.dirty = 0
        self.effects = None

    def propagate_nothing(self) -> None:
        """Send nothing to replicas and the AOF for this request, except commands passed to `propagate` after this call."""
        self.effects = []
