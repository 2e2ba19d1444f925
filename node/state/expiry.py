"""Active expiry: delete the expired keys and hash fields that no request touches. No I/O."""

from collections.abc import Callable, Collection, Iterable, Sequence

from hashslot.node.keyspace.database import Database
from hashslot.node.native.shared_fields import ExpiryFields
from hashslot.node.settings.config import Config
from hashslot.node.settings.process import DebugSwitches
from hashslot.node.state.adjustable_clock import AdjustableClock
from hashslot.node.state.client import DELETIONS_BARRED, SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.state.node_flags import NodeFlags
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types.hash import Hash

MAX_FIELD_EXPIRIES_PER_ITERATION = 10_000
"""The maximum number of hash fields expired per event-loop iteration, which takes about ten milliseconds."""

_AOF_FAILED = int(SlowPathFlags.AOF_FAILED)


class ActiveExpiry(ExpiryFields):
    """Decides whether expired data may be deleted now, and deletes it in the background."""

    def __init__(
        self,
        config: Config,
        debug: DebugSwitches,
        flags: NodeFlags,
        context: Context,
        clock: AdjustableClock,
        databases: Sequence[Database],
        paused_slots: Collection[int],
    ) -> None:
        """Create the object that deletes the expired keys and hash fields of `databases` in the background.

        `paused_slots` always holds the slots whose writes a migration has paused.
        """
        self._config, self._debug, self._flags, self._context = config, debug, flags, context
        self._clock, self._databases, self._paused_slots = clock, databases, paused_slots
        self.next_field_expiry_ms = LLONG_MAX
        """The earliest Unix time in ms at which a hash field may expire. Fields are not checked before then."""
        self._delete_natively: Callable[[Database, list[bytes]], list[bytes]] | None = None

    def attach_native(self, delete: Callable[[Database, list[bytes]], list[bytes]]) -> None:
        """Register the native engine's function with which `expire_keys` deletes expired keys in bulk.

        `delete(database, keys)` returns the keys that it has not deleted.
        """
        self._delete_natively = delete

    def can_delete_keys(self, slot: int | None = None) -> bool:
        """Return whether this node may delete the expired keys of `slot` now or, without a slot, those of all slots.

        False on a replica or in `import-mode`, where another server decides expiry. Also False while clients are
        paused, data is loading, a script is busy, a restarted primary waits for its replicas, or a migration has paused
        the writes to the slot. A synchronous node deletes none while its AOF fails: it could not commit the deletion, and
        so could no longer answer reads of that slot.
        """
        if self._flags.mask & _AOF_FAILED and self._config.sync_eligible:
            return False
        paused = self._paused_slots
        is_slot_paused = paused and (self._databases[0].has_keys_in(paused) if slot is None else slot in paused)
        return not (self.is_external or self._flags.mask & DELETIONS_BARRED or is_slot_paused)

    @property
    def is_external(self) -> bool:
        """Whether another server decides when keys expire: this node's primary, or the source in `import-mode`."""
        return bool(self._flags.mask & SlowPathFlags.REPLICA) or self._config.import_mode

    @property
    def is_lazy(self) -> bool:
        """Whether data expires only when a request touches it, because the clock follows a test's mocked time."""
        return self._clock.state.is_followed

    def expire_fields(self) -> None:
        """Delete expired hash fields and propagate HDEL. Called between requests, when the time has advanced.

        Does nothing on a replica, which waits for its primary's HDEL. At most `MAX_FIELD_EXPIRIES_PER_ITERATION` fields
        are deleted per call; the rest follow in later iterations.
        """
        if not self.can_delete_keys() or self.is_lazy:
            return
        budget = MAX_FIELD_EXPIRIES_PER_ITERATION
        for database in self._databases:
            budget -= self._expire_due_hashes(database, budget)
        self.update_next_field_expiry()

    def _expire_due_hashes(self, database: Database, fields_max: int) -> int:
        """Delete up to `fields_max` expired hash fields of `database`, and return their number."""
        count, until_ms = 0, self._context.now_ms
        while count < fields_max and (due := database.pop_due_hash(until_ms)) is not None:
            self._context.select_for_server(database, database.get_slot(due[0]))
            count += self._expire_hash(*due, until_ms, fields_max - count)
        return count

    def _expire_hash(self, key: bytes, value: Hash, until_ms: int, fields_max: int) -> int:
        """Delete up to `fields_max` fields of the hash at `key` that have expired by `until_ms`, and return their number.

        The key's slot must be selected in the context.
        """
        context = self._context
        if context.write(key) is None:
            return 0
        expired = value.remove_expired(until_ms, fields_max)
        context.stats.expired_subkeys_active += len(expired)
        context.finish_field_expiry(key, value, expired)
        if not value.is_empty:
            context.database.schedule_field_expiry(key, value)
        return len(expired)

    def expire_hashes(self, database: Database, keys: Iterable[bytes]) -> None:
        """Delete the expired fields of those `keys` that hold hashes, before a request touches them."""
        context = self._context
        for key in keys if database.next_field_expiry_ms is not None and self.can_delete_keys() else ():
            context.select_for_server(database, slot := database.get_slot(key))
            value = None if slot in database.hidden else context.peek(key)
            if type(value) is Hash and value.expiries is not None:
                self._expire_hash(key, value, context.expired_until_ms, LLONG_MAX)

    def expire_all_keys(self, database: Database, until_ms: int) -> None:
        """Delete all keys of `database` that have expired by `until_ms`, however long that takes."""
        if self.can_delete_keys():
            self._delete_keys(database, [key for key, expiry_ms in database.expires.items() if expiry_ms <= until_ms])

    def expire_everything(self) -> None:
        """Delete all expired keys and hash fields now, because a test has moved the clock forward."""
        for database in self._databases if self.can_delete_keys() else ():
            if self._debug.active_expire:
                self.expire_all_keys(database, self._context.now_ms)
            self._expire_due_hashes(database, LLONG_MAX)
        self.update_next_field_expiry()

    def schedule_fields(self, database: Database, key: bytes, value: Hash) -> None:
        """Schedule the fields of the hash `value`, which is stored at `key`, to be deleted when they expire.

        Call this when a field may expire earlier than before, or when the hash has moved to another key.
        """
        next_ms = database.schedule_field_expiry(key, value)
        if next_ms is not None and next_ms < self.next_field_expiry_ms:
            self.next_field_expiry_ms = next_ms

    def update_next_field_expiry(self) -> None:
        """Recompute `next_field_expiry_ms`, the earliest time at which a hash field in any database may expire.

        Call this after databases were loaded or fields were removed.
        """
        due = [database.next_field_expiry_ms for database in self._databases]
        self.next_field_expiry_ms = min((ms for ms in due if ms is not None), default=LLONG_MAX)

    def expire_keys(self, visits_max: int) -> int:
        """Check up to `visits_max` keys with a TTL in each database, delete the expired ones, and return their number."""
        self.update_next_field_expiry()
        if not self.can_delete_keys() or not self._debug.active_expire or self.is_lazy:
            return 0
        return sum(self._expire_some(database, visits_max) for database in self._databases if database.expires)

    def _expire_some(self, database: Database, visits_max: int) -> int:
        """Check up to `visits_max` keys with a TTL in `database`, delete the expired ones, and return their number."""
        rest = expired = database.data.find_expired(self._context.now_ms, visits_max)
        if expired and self._delete_natively is not None and not database.hidden:
            rest = self._delete_natively(database, expired)
            self._context.stats.expired_keys_active += len(expired) - len(rest)
        return len(expired) - len(rest) + self._delete_keys(database, rest)

    def _delete_keys(self, database: Database, expired: Iterable[bytes]) -> int:
        """Delete the `expired` keys of `database`, except those of hidden slots, and return their number."""
        context, removed = self._context, 0
        for key in expired:
            slot = database.get_slot(key)
            if slot not in database.hidden:
                context.select_for_server(database, slot)
                context.expire(key)
                removed += 1
        context.stats.expired_keys_active += removed
        return removed
