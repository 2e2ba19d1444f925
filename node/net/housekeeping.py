"""Ration a node's periodic work, so that its cost follows the node's activity and not its number of connections."""

from hashslot.node.assembly.node import Node
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.types.documents.json import OPEN_DOCUMENTS

ROUND_MS = 1000
"""A quiet node does its periodic work once in this time."""
BUSY_MS = 2000
"""A node counts as quiet after it has not been busy for this long."""
FOLLOW_UP_MS = 300
"""A slow-path request gets every tick for this long. Work that it has started for longer is found at the end."""
MODERATE_BYTES_PER_MS = 10_000
"""Up to this much traffic on the fast path leaves a node quiet."""
MODERATE_EXPIRIES_PER_MS = 1
"""Up to this many keys may expire without a need to release their memory before the next round."""
EXPIRY_HORIZON_MS = 3 * ROUND_MS
"""Ticks are needed from this long before a key expires. The node's time may be a round old, and the next is a round away."""
FULL_TICKS_AFTER_CHANGE = 10
"""A node may rest only this many full ticks after a write or queued output. By then it has released the free memory."""
REST_MS = 10 * ROUND_MS
"""A resting node still does all its periodic work once in this time."""
_EARLY_MS = 30
"""A round may start this much early, so that the timer's jitter does not put it off until the next tick."""
_RECORDING_ACCESS = int(SlowPathFlags.RECORDING_ACCESS)
_STEADY_FLAGS = int(SlowPathFlags.REPLICA | SlowPathFlags.RECORDING_ACCESS | SlowPathFlags.MEASURED)


class Housekeeping:
    """Decides in which ticks a node does its periodic work."""

    def __init__(self, node: Node) -> None:
        """Create the object that decides how much periodic work `node` does in each tick, according to its activity."""
        self._node = node
        self.has_served_in_python = True
        """Whether a request has taken the slow path since the last tick. Starting the node counts as one."""
        self._traffic = self._dirty = 0
        """The bytes of all connections and the number of changes, as of the last tick."""
        self._has_changes = False
        self._changed_ms = self._writing_since_ms = 0
        """The last tick that has seen changes, and the first of their run. A pause or an expired key ends a run."""
        self._expired_keys = self._active_until_ms = self._brief_until_ms = 0
        self.is_brief = False
        """Whether the tick that is due may skip all work but expiry and replication."""
        self._ticked_ms = self._busy_until_ms = self._next_round_ms = 0
        self.is_resting = False
        """Whether the tick that is due may skip the work on keys, memory, files and connections, because none was used."""
        self._owed_full_ticks = self._rest_until_ms = 0
        self.idle_until_ms = 0
        """Set by the caller. Before this time, a tick is only for the cluster bus, unless the timer was woken."""
        self._usage = 0
        """The result of `_count_usage` at the last full tick."""

    def is_due(self, now_ms: int) -> bool:
        """Return whether the tick at the monotonic time `now_ms` must do the periodic work. Call this once per tick."""
        new_bytes, expired = self._measure_activity()
        self._extend_busy_time(new_bytes, expired, now_ms)
        self._track_changes(expired, now_ms)
        self.is_brief = now_ms < self._brief_until_ms and not self._node.flags.mask & ~_STEADY_FLAGS
        self.is_resting = False
        if now_ms < self._busy_until_ms:
            return True
        if now_ms < self._next_round_ms:
            if not self._should_join_fsync(now_ms):
                return False
            self.is_brief = False
            self._node.replication.end_period()
        self._start_round(now_ms)
        return True

    def _measure_activity(self) -> tuple[int, int]:
        """Return the bytes transferred and the keys expired since the last tick, and record whether the data has changed."""
        stats = self._node.stats
        traffic = stats.net_input_bytes + stats.net_output_bytes + stats.net_repl_input_bytes
        new_bytes = traffic - self._traffic
        self._traffic = traffic
        expired = stats.expired_keys - self._expired_keys
        self._expired_keys = stats.expired_keys
        dirty = self._node.rdb_saver.unsaved_changes
        self._has_changes = dirty != self._dirty
        self._dirty = dirty
        return new_bytes, expired

    def _extend_busy_time(self, new_bytes: int, expired: int, now_ms: int) -> None:
        """Make every tick due for a while, if the activity since the last tick needs that."""
        elapsed_ms = now_ms - self._ticked_ms
        self._ticked_ms = now_ms
        is_heavy = new_bytes > MODERATE_BYTES_PER_MS * elapsed_ms
        if is_heavy or expired > MODERATE_EXPIRIES_PER_MS * elapsed_ms:
            self._active_until_ms = now_ms + BUSY_MS
            self._brief_until_ms = 0
        if is_heavy or ((new_bytes or self._has_changes) and self._must_follow_requests()):
            self._busy_until_ms = now_ms + BUSY_MS
        if self.has_served_in_python:
            self._stay_busy_until(now_ms + (BUSY_MS if self._has_changes else FOLLOW_UP_MS))
        self.has_served_in_python = False

    def _track_changes(self, expired: int, now_ms: int) -> None:
        """Record when the current run of writes began, and end the node's rest after a write or an expiry."""
        if expired or now_ms - self._changed_ms > BUSY_MS:
            self._writing_since_ms = now_ms
        if self._has_changes:
            self._changed_ms = now_ms
        if self._has_changes or expired:
            self._owed_full_ticks = FULL_TICKS_AFTER_CHANGE
            self._rest_until_ms = 0

    def _start_round(self, now_ms: int) -> None:
        """Schedule the next round, and decide whether the node stays busy until then, or may rest in this tick."""
        self._next_round_ms = now_ms + ROUND_MS - _EARLY_MS
        if self._has_work_in_progress() or self._is_expiry_near():
            self._busy_until_ms = self._next_round_ms
            self._rest_until_ms = 0
        has_client_input = not all(client.is_replica for client in self._node.census.changed)  # Replicas only acknowledge.
        self.is_resting = now_ms < self._rest_until_ms and self._count_usage() == self._usage and not has_client_input

    def _should_join_fsync(self, now_ms: int) -> bool:
        """Return whether to do the periodic work early, to share a wake-up with the AOF's fsync under steady writes."""
        return self._has_steady_writes() and self._node.aof.is_enabled and self._node.aof.writer.is_fsync_due(now_ms)

    def _has_steady_writes(self) -> bool:
        """Return whether the data has kept changing for at least `ROUND_MS`, up to the last tick."""
        return self._has_changes and self._ticked_ms - self._writing_since_ms >= ROUND_MS

    def _count_usage(self) -> int:
        """Return a number that grows when a client connects or gets a reply, or the primary sends data."""
        stats = self._node.stats
        return stats.connections_received + stats.net_output_bytes + stats.net_repl_input_bytes

    def _stay_busy_until(self, until_ms: int) -> None:
        """Treat the node as busy until at least `until_ms`, so that every tick runs all the periodic work."""
        self._busy_until_ms = max(self._busy_until_ms, until_ms)
        self._active_until_ms = max(self._active_until_ms, until_ms)
        self._brief_until_ms = self._next_round_ms = 0

    def on_full_tick(self) -> None:
        """Record that a tick has run all the periodic tasks, and let the next ticks run fewer if the node is quiet."""
        self._owed_full_ticks = max(0, self._owed_full_ticks - 1)
        if self._node.census.sending:
            self._owed_full_ticks = FULL_TICKS_AFTER_CHANGE + 1  # The tick that sees the output gone has measured it first.
        self._rest_until_ms = 0
        self._usage = self._count_usage()
        if self._ticked_ms < self._active_until_ms:
            return
        if not self._has_memory_policy() and not self._has_work_in_progress():
            self._brief_until_ms = self._ticked_ms + ROUND_MS - _EARLY_MS
            if not self._owed_full_ticks and not self._has_running_timeout():
                self._rest_until_ms = self._ticked_ms + REST_MS

    def _has_running_timeout(self) -> bool:
        """Return whether the periodic tasks may have work to do even if no request arrives.

        Examples are closing an idle client, converting an idle JSON document to text, and retrying a failed AOF write.
        """
        node = self._node
        aof = self._node.aof
        if (
            node.config.timeout
            or len(OPEN_DOCUMENTS)
            or aof.rewrite_scheduled
            or aof.consecutive_failures
            or aof.writer.error
        ):
            return True
        return bool(node.census.active_count or node.census.sending)

    def get_idle_ms(self, now_ms: int) -> int:
        """Return for how long after the last tick no work will be due, unless there is a write or a slow-path request."""
        if now_ms < self._busy_until_ms or (self._has_changes and self.must_wake_on_write()):
            return 0
        return max(0, self._next_round_ms - now_ms)

    def must_wake_on_write(self) -> bool:
        """Return whether the next fast-path write must wake this quiet node's periodic tasks, as it may set a short TTL.

        Under steady writes, the once-a-second tick suffices, unless clients may be notified of expiries or a memory policy
        is active. A read-only replica needs waking only by the first of a series of writes, which may call for an fsync.
        """
        node = self._node
        if self._has_changes and self._is_read_only_replica():
            return self._has_memory_policy()
        if not self._has_steady_writes():
            return True
        return bool(node.config.notify_keyspace_events or node.tracking.clients) or self._has_memory_policy()

    def _must_follow_requests(self) -> bool:
        """Return whether eviction or expiry must run in every tick to keep up with the requests on the native fast path."""
        return self._has_memory_policy() or (self._has_changes and self._is_expiry_near())

    def _has_memory_policy(self) -> bool:
        """Return whether memory is limited, or key accesses are recorded."""
        config = self._node.config
        return bool(config.maxmemory or config.maxmemory_clients or self._node.flags.mask & _RECORDING_ACCESS)

    def _is_read_only_replica(self) -> bool:
        """Return whether this node leaves all writes, and so all expiry, to its primary."""
        return self._node.replication.is_replica and self._node.config.replica_read_only

    def _is_expiry_near(self) -> bool:
        """Return whether this node may have to expire a key or hash field soon. A read-only replica does not."""
        node = self._node
        if self._is_read_only_replica():
            return False
        horizon_ms = node.now_ms + EXPIRY_HORIZON_MS
        return node.expiry.next_field_expiry_ms < horizon_ms or any(
            database.data.next_expiry_ms < horizon_ms for database in node.databases
        )

    def _has_work_in_progress(self) -> bool:
        """Return whether work such as a save, a sync or a migration is in progress.

        The node must then run its periodic tasks in every tick, even if no request arrives.
        """
        node = self._node
        replication = self._node.replication
        is_saving = node.rdb_saver.in_progress or node.aof.current_rewrite is not None or node.aof.writer.queued
        has_waiters = node.reply_gate.has_waiters or replication.held_replies or node.shutdown.is_pending
        is_syncing = not all(replica.streaming for replica in replication.primary_side.replicas.values())
        is_syncing = is_syncing or (replication.replica_side is not None and replication.replica_side.is_awaiting_stream)
        is_migrating = any(job.in_progress for job in node.migrations.jobs)
        is_special = node.flags.mask & ~_STEADY_FLAGS
        return bool(is_special or is_saving or has_waiters or is_syncing or is_migrating)
