"""Active expiry: delete the expired keys and hash fields that no request touches. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.context import Context
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.node_flags import NodeFlags
from hashslot.node.settings.config import Config
from hashslot.node.settings.process import DebugSwitches
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types.hash import Hash

MAX_FIELD_EXPIRIES_PER_ITERATION = 10_000
"""The maximum number of hash fields expired per event-loop iteration, which takes about ten milliseconds."""

_WRITES_BARRED = int(SlowPathFlags.PAUSED | SlowPathFlags.LOADING | SlowPathFlags.BUSY)


class ActiveExpiry:
    """Decides whether expired data may be deleted now, and deletes it in the background."""

    def __init__(
        self,
        config: Config,
        debug: DebugSwitches,
        flags: NodeFlags,
        context: Context,
        databases: Sequence[Database],
        paused_slots: Collection[int],
    ) -> None:
        """Expire the keys of `databases`. `paused_slots` always holds the slots whose writes a migration has paused."""
        self._config, self._debug, self._flags, self._context = config, debug, flags, context
        self._databases, self._paused_slots = databases, paused_slots
        self.next_field_expiry_ms = LLONG_MAX
        """The earliest Unix time in ms at which a hash field may expire. Fields are not checked before then."""

    def can_delete_keys(self, slot: int | None = None) -> bool:
        """Return whether this node may delete the expired keys of `slot` now or, without a slot, those of all slots.

        False on a replica or in `import-mode`, where another server decides expiry. Also False while clients are
        paused, data is loading, a script is busy, or a migration has paused the writes to the slot.
        """
        is_slot_paused = bool(self._paused_slots) if slot is None else slot in self._paused_slots
        return not (self.is_external or self._flags.mask & _WRITES_BARRED or is_slot_paused)

    @property
    def is_external(self) -> bool:
        """Whether another server decides when keys expire: this node's primary, or the source in `import-mode`."""
        return bool(self._flags.mask & SlowPathFlags.REPLICA) or self._config.import_mode

    def expire_fields(self) -> None:
        """Delete expired hash fields and propagate HDEL. Called between requests, when the time has advanced.

        Does nothing on a replica, which waits for its primary's HDEL. At most `MAX_FIELD_EXPIRIES_PER_ITERATION` fields
        are deleted per call; the rest follow in later iterations.
        """
        if not self.can_delete_keys():
            return
        context, budget = self._context, MAX_FIELD_EXPIRIES_PER_ITERATION
        for database in self._databases:
            while budget > 0 and (due := database.pop_due_hash(context.now_ms)) is not None:
                key, value = due
                context.select_for_server(database, database.get_slot(key))
                if context.write(key) is None:
                    continue
                expired = value.remove_expired(context.now_ms, budget)
                budget -= len(expired)
                context.stats.expired_subkeys_active += len(expired)
                context.finish_field_expiry(key, value, expired)
                if not value.is_empty:
                    database.schedule_field_expiry(key, value)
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
        removed = 0
        self.update_next_field_expiry()
        if not self.can_delete_keys() or not self._debug.active_expire:
            return 0
        context = self._context
        for database in self._databases:
            if not database.expires:
                continue
            for key in database.data.find_expired(context.now_ms, visits_max):
                slot = database.get_slot(key)
                if slot not in database.hidden:
                    context.select_for_server(database, slot)
                    context.expire(key)
                    removed += 1
        context.stats.expired_keys_active += removed
        return removed
