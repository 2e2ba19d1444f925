"""`Node`: all of one server's state, with no sockets, files or clock of its own.

The server (`net/server.py`) supplies the time and performs the node's requests through `NodeIO`. Tests supply a manual
clock and inspect those requests instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from hashslot.cluster import restarts
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slotmap import slots_to_bits
from hashslot.gossip.ids import RandomSource, random_id
from hashslot.node.access.users import Users
from hashslot.node.aof.append_only_file import AppendOnlyFile
from hashslot.node.clients.blocking import BlockedClients
from hashslot.node.clients.fault_injection import FaultInjector
from hashslot.node.clients.maint_notifications import MaintenanceNotifier, MaintenanceState
from hashslot.node.clients.notifications import KeyspaceNotifier
from hashslot.node.clients.pubsub import PubSub
from hashslot.node.clients.tracking import ClientTracking
from hashslot.node.clients.transactions import TransactionManager
from hashslot.node.commands import GROUPS, TEST_ONLY_GROUPS
from hashslot.node.commands.connection.client import format_client_line
from hashslot.node.commands.context import Context
from hashslot.node.commands.generic import migrate
from hashslot.node.engine import resp
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.context import KeyspaceObserver
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.executor import Executor
from hashslot.node.engine.gate import ReplyGate
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.output_labels import Reveals, add_label
from hashslot.node.engine.pause import PauseState
from hashslot.node.engine.propagation import REPL_ALL, REPL_AOF, REPL_REPLICA, select_for_target
from hashslot.node.engine.registry import Args, CommandTable
from hashslot.node.engine.stats import Stats
from hashslot.node.memory.key_access import KeyAccessTracker
from hashslot.node.memory.limit import MemoryLimiter
from hashslot.node.migration.jobs import SlotMigrations
from hashslot.node.migration.key_migration import KeyMigrator
from hashslot.node.migration.setslot_batch import SetslotBatch
from hashslot.node.persistence.rdb_saver import RdbSaver
from hashslot.node.replication.state import Replication
from hashslot.node.runtime.shutdown import ShutdownController
from hashslot.node.scripts.debug_mode import ScriptDebugMode
from hashslot.node.scripts.libraries import Libraries
from hashslot.node.scripts.runner import ScriptRunner
from hashslot.node.scripts.script_cache import ScriptCache
from hashslot.node.settings.config import BY_NAME, Config
from hashslot.node.settings.process import DebugSwitches, ProcessIdentity
from hashslot.node.settings.unsupported import watch_unsupported_settings
from hashslot.node.stats.command_log import CommandLog
from hashslot.node.stats.hotkeys import HotKeys
from hashslot.node.stats.latency import LatencyMonitor
from hashslot.node.stats.slot_stats import SlotStats
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.text.quoting import quote_bytes

if TYPE_CHECKING:
    from hashslot.node.engine.interfaces import NodeIO, RequestMeter
    from hashslot.node.persistence.interfaces import LoadProgress

_EXPORTING = int(SlowPathFlags.EXPORTING)
_MAY_LACK_DATA = int(SlowPathFlags.MAY_LACK_DATA)

MAX_FIELD_EXPIRIES_PER_ITERATION = 10_000
"""The maximum number of hash fields expired per event-loop iteration, which takes about ten milliseconds."""

COMMANDS = CommandTable(GROUPS)
"""The table of all commands. Its counters are process-wide, which works because a process runs one node."""


_SENSITIVE_SETTINGS = frozenset(name for name, setting in BY_NAME.items() if setting.sensitive)


def redact_passwords(args: Args) -> Args:
    """Return `args` with the secrets of AUTH, HELLO, ACL SETUSER, CONFIG SET and MIGRATE replaced by "(redacted)"."""
    name = args[0].lower()
    if name == b"auth":
        return [args[0]] + [b"(redacted)"] * (len(args) - 1)
    if name == b"hello" and len(args) > 4:
        redacted = list(args)
        for index in range(2, len(args) - 2):
            if args[index].lower() == b"auth":
                redacted[index + 1 : index + 3] = [b"(redacted)"] * 2
                break
        return redacted
    if name == b"acl" and len(args) > 2 and args[1].lower() == b"setuser":
        return args[:2] + [b"(redacted)"] * (len(args) - 2)
    if name == b"config" and len(args) > 3 and args[1].lower() == b"set":
        is_secret = [setting.decode("latin-1").lower() in _SENSITIVE_SETTINGS for setting in args[2::2]]
        return args[:2] + [
            b"(redacted)" if index % 2 and is_secret[index // 2] else arg for index, arg in enumerate(args[2:])
        ]
    if name == b"migrate":
        return migrate.redact_passwords(args)
    return args


def _build_command_table(config: Config) -> CommandTable:
    """Return the command table for `config`, with `rename-command` applied and REHEARSE added if it is enabled."""
    table = CommandTable([*GROUPS, *TEST_ONLY_GROUPS]) if config.enable_rehearse_command else COMMANDS
    return table.with_renames(config.renamed_commands)


class Node:
    """The state and subsystems of one server. Command handlers reach it as `ctx.node`.

    `cluster` is None on a standalone server. `slow_path_flags` holds the `SlowPathFlags` bits that apply to every
    client.
    """

    def __init__(
        self,
        config: Config,
        io: NodeIO,
        random: RandomSource,
        now_ms: int,
        *,
        cluster: ClusterMachine | None = None,
        identity: ProcessIdentity | None = None,
    ) -> None:
        """Create one server's empty databases and subsystems, without doing any I/O. `cluster` is None if standalone."""
        self.config, self.io, self.random = config, io, random
        self.cluster, self.clustered = cluster, cluster is not None
        self.identity = identity or ProcessIdentity(run_id=random_id(random))
        self.commands = _build_command_table(config)
        self.stats = Stats()
        self.reply_gate = ReplyGate()
        self.pause = PauseState()
        self.debug = DebugSwitches()
        database_count = 1 if self.clustered else config.databases
        self.databases = [Database(index, self.clustered, config) for index in range(database_count)]
        self.clients: dict[int, Client] = {}
        self.monitors: dict[int, Client] = {}
        self.observers: list[KeyspaceObserver] = []
        self.meters: list[RequestMeter] = []
        self._atomic_batch: list[tuple[int, Args]] | None = None
        self.propagation_targets = REPL_ALL
        """Where the writes of the running script go (`redis.set_repl`). `REPL_ALL` outside scripts."""
        self._target_changes: list[tuple[int, int]] = []
        """For each change of those targets: the index in `_atomic_batch` from which it applies, and the new targets."""
        self.users = Users(self)
        self.watches = TransactionManager(self)
        self.blocking = BlockedClients(self)
        self.key_transit = KeyMigrator(self)
        self.setslot_batch = SetslotBatch(self)
        self.fault_injection = FaultInjector(self)
        self.pubsub = PubSub(self)
        self.tracking = ClientTracking(self)
        self.maint_notifications = MaintenanceNotifier(self)
        self._seen_slot_state = (-1, "" if cluster is None else cluster.shard_primary(cluster.myself).id)
        self.next_client_id = 1
        self.slow_path_flags = 0
        self.dirty = 0
        """The number of changes since the last save (INFO rdb_changes_since_last_save)."""
        self.last_save_ms = now_ms
        self.shutdown = ShutdownController(self)
        self.rdb_saver = RdbSaver(self)
        self.load_progress: LoadProgress | None = None
        """Set while the data is being loaded from disk (`SlowPathFlags.LOADING`)."""
        self.replication = Replication(self)
        self.aof = AppendOnlyFile(self)
        self.internal_client = Client(0, self.databases[0], now_ms)
        """The client on whose behalf the node itself acts, for example in active expiry and DEBUG."""
        self.context = Context(self, self.internal_client, self.databases[0])
        self.context.now_ms = self.started_ms = self.fault_injection.clock.state.read(now_ms)
        self.next_field_expiry_ms = LLONG_MAX
        """The earliest Unix time in ms at which a hash field may expire. Fields are not checked before then."""
        self.notifications = KeyspaceNotifier(self)
        self.key_access = KeyAccessTracker(self)
        self.slot_stats = SlotStats(self)
        self.migrations = SlotMigrations(self)
        self.memory = MemoryLimiter(self)
        self.command_log = CommandLog(self, redact_passwords)
        self.latency = LatencyMonitor(self)
        self.hotkeys = HotKeys(self)
        self.executor = Executor(self)
        self.script_runner = ScriptRunner(self)
        self.script_debugging = ScriptDebugMode(self)
        self.scripts, self.libraries = ScriptCache(self.script_runner, self.stats), Libraries(self.script_runner)
        watch_unsupported_settings(config)

    # Time ---------------------------------------------------------------------------------------------------------

    @property
    def now_ms(self) -> int:
        """The cached Unix time in ms, which the running request uses throughout."""
        return self.context.now_ms

    def set_time(self, system_ms: int) -> None:
        """Set the cached time before a request or a timer runs, and expire the hash fields that are due.

        The cached time equals the system's Unix time `system_ms`, unless a test has moved the clock (REHEARSE CLOCK).
        """
        self.context.now_ms = now_ms = self.fault_injection.clock.state.read(system_ms)
        if now_ms >= self.next_field_expiry_ms:
            self.expire_fields()

    def time_out_blocked_clients(self) -> None:
        """Unblock the clients whose blocking command has timed out."""
        self.blocking.tick(self.io.clock_ms())

    # Clients ------------------------------------------------------------------------------------------------------

    def new_client(self) -> Client:
        """Create and register the `Client` for a new connection, with the next client ID."""
        client = Client(self.next_client_id, self.databases[0], self.now_ms)
        self.next_client_id += 1
        self.users.assign_default_user(client)
        self.clients[client.id] = client
        return client

    def remove_client(self, client: Client) -> None:
        """Remove a disconnected client from the node and all its subsystems."""
        self.clients.pop(client.id, None)
        self.watches.end(client)
        self.blocking.remove_client(client)
        self.pubsub.remove_client(client)
        self.tracking.disable(client)
        self.maint_notifications.disable(client)
        self.stop_monitoring(client)
        self.reply_gate.remove_replica(client.id)
        self.migrations.on_client_closed(client)

    def describe_client(self, client: Client) -> str:
        """Return the CLIENT LIST line for `client`."""
        return format_client_line(client, self.now_ms, self.commands)

    def stop_monitoring(self, client: Client) -> None:
        """Take `client` out of MONITOR mode, on RESET or disconnect."""
        client.is_monitor = False
        self.monitors.pop(client.id, None)
        self.set_slow_path_flag(SlowPathFlags.MONITORED, bool(self.monitors))

    def set_slow_path_flag(self, flag: SlowPathFlags, enabled: bool) -> None:
        """Set or clear a node-wide state `flag`, such as LOADING or PAUSED.

        While any flag is set, every client's requests go through the full admission checks (the slow path).
        """
        self.slow_path_flags = self.slow_path_flags | int(flag) if enabled else self.slow_path_flags & ~int(flag)

    def run(self, client: Client, args: Args) -> resp.Reply:
        """Execute the command `args` for `client` and return the reply, without sending it.

        A CommandError is counted in the error statistics and returned, not raised.
        """
        try:
            return self.executor.execute(client, args)
        except CommandError as error:
            self.stats.record_error(error.code)
            return error

    def feed_monitors(self, client: Client, args: Args, *, from_script: bool = False) -> None:
        """Send `client`'s request `args` to all clients in MONITOR mode, with passwords redacted.

        With `from_script`, the line shows "lua" in place of the client's address.
        """
        seconds, ms = divmod(self.now_ms, 1000)
        formatted = b" ".join(quote_bytes(arg) for arg in redact_passwords(args))
        address = f"unix:{self.config.unixsocket}" if client.unix else client.address
        if from_script:
            address = "lua"
        line = b"%d.%06d [%d %b] %b" % (seconds, ms * 1000, client.database.index, address.encode(), formatted)
        output = add_label(b"+%b\r\n" % line, self.commands.get_label(args))
        for monitor in tuple(self.monitors.values()):
            monitor.send(output)

    # Client pausing ---------------------------------------------------------------------------------------------------

    def pause_clients(self, until_ms: int, only_writes: bool) -> None:
        """Pause all commands, or only writes, until Unix time `until_ms` (CLIENT PAUSE).

        An active pause is never shortened or made less strict.
        """
        pause = self.pause
        if pause.until_ms > self.now_ms:
            until_ms = max(until_ms, pause.until_ms)
            only_writes = only_writes and pause.only_writes
        self.pause.until_ms, self.pause.only_writes = until_ms, only_writes
        self.set_slow_path_flag(SlowPathFlags.PAUSED, True)
        self.maint_notifications.poll()

    def unpause_clients(self) -> None:
        """End the pause started by `pause_clients` (CLIENT UNPAUSE)."""
        self.pause.until_ms = 0
        self._resume_clients()

    def pause_for_failover(self, until_ms: int) -> None:
        """Pause writes until the monotonic time `until_ms`, so that a replica can catch up for a failover. 0 ends the
        pause.

        CLIENT UNPAUSE does not affect this pause.
        """
        self.pause.failover_until_ms = until_ms
        if until_ms:
            self.set_slow_path_flag(SlowPathFlags.PAUSED, True)
            self.maint_notifications.poll()
        else:
            self._resume_clients()

    def pause_while_unconfirmed(self, unconfirmed: bool) -> None:
        """Pause new write commands if `unconfirmed` is true, and lift that pause otherwise.

        `unconfirmed` means that earlier writes still lack confirmation that this primary has not been replaced. A
        paused write has not been executed, so its client can still be safely redirected or given an error.
        """
        self.pause.writes_unconfirmed = unconfirmed
        if unconfirmed:
            self.set_slow_path_flag(SlowPathFlags.PAUSED, True)
        else:
            self._resume_clients()

    def pause_all_except(self, client: Client | None) -> None:
        """Pause every client except `client`, to simulate a network partition in tests (REHEARSE CUT). None ends this
        pause.
        """
        self.pause.admitted_client_id = 0 if client is None else client.id
        self._resume_clients()

    def expire_pauses(self) -> None:
        """End the pauses whose time is up, and resume the clients that they held."""
        if self.pause.drop_expired(self.now_ms, self.io.monotonic_ms()):
            self._resume_clients()

    def _resume_clients(self) -> None:
        """Update the PAUSED flag after a pause has ended, and retry the requests of paused clients."""
        self.set_slow_path_flag(SlowPathFlags.PAUSED, self.pause.is_active)
        if self.config.maxmemory:
            self.memory.check_limits()  # `maxmemory` is not enforced during a pause, and must be before the held writes run.
        self.io.resume_clients()

    @property
    def planned_maintenance(self) -> MaintenanceState:
        """The current or upcoming disruptions to report to clients that enabled CLIENT MAINT_NOTIFICATIONS.

        In a cluster, these are the slots that are leaving this node. On a standalone server, they are a failover or
        shutdown, the address of its primary, and a full sync.
        """
        is_handing_over = self.pause.failover_until_ms > 0 or self.shutdown.is_pending or self.shutdown.is_exiting
        if self.cluster is None:
            replica_side = self.replication.replica_side
            primary = None if replica_side is None else (replica_side.host, replica_side.port)
            return MaintenanceState(0, is_handing_over, primary, replica_side is not None and replica_side.state == "sync")
        slotmap, own_slots = self.cluster.slotmap, self.cluster.slotmap.bits(self.cluster.myself.id)
        return MaintenanceState(
            own_slots
            if is_handing_over
            else own_slots & (slots_to_bits(slotmap.migrating) | self.migrations.exporting_bitmap)
        )

    # Expiry and propagation -------------------------------------------------------------------------------------------

    def can_expire_keys(self, slot: int | None = None) -> bool:
        """Return whether this node may delete the expired keys of `slot` now or, without a slot, those of all slots.

        False on a replica or in `import-mode`, where another server decides expiry. Also False while clients are
        paused, data is loading, a script is busy, or a migration has paused the writes to the slot.
        """
        frozen, paused_slots = (
            SlowPathFlags.PAUSED | SlowPathFlags.LOADING | SlowPathFlags.BUSY,
            self.migrations.paused_slots,
        )
        is_slot_paused = bool(paused_slots) if slot is None else slot in paused_slots
        return not (self.is_expiry_external or self.slow_path_flags & frozen or is_slot_paused)

    @property
    def is_expiry_external(self) -> bool:
        """Whether another server decides when keys expire: this node's primary, or the source in `import-mode`."""
        return bool(self.slow_path_flags & SlowPathFlags.REPLICA) or self.config.import_mode

    @property
    def is_propagating(self) -> bool:
        """Whether write commands currently have to be passed to `propagate`.

        True on a primary that has a replication backlog (for replicas or the AOF), and while slots are being migrated
        away.
        """
        return self.replication.is_feeding or self.slow_path_flags & _EXPORTING != 0

    def propagate(self, database: Database, args: Args) -> None:
        """Send the write command `args`, which ran on `database`, to the replicas and the AOF.

        If its slot is being migrated away, the target node gets it too. Inside `propagate_atomically`, the replicas and
        the AOF get it when the block ends.
        """
        if self.migrations.is_exporting:
            self.migrations.forward_write(self.context.slot, args)
        if self._atomic_batch is not None:
            self._atomic_batch.append((database.index, args))
        elif self.replication.is_feeding:
            self.replication.feed(database.index, args)

    def propagate_expiry(self, database: Database, args: Args) -> None:
        """Propagate `args`, the deletion of an expired key, to all targets, whichever the running script has chosen."""
        targets = self.propagation_targets
        self.set_propagation_targets(REPL_ALL)
        self.propagate(database, args)
        self.set_propagation_targets(targets)

    def set_propagation_targets(self, targets: int) -> None:
        """Send the next writes of the running script only to `targets`, a combination of `REPL_AOF` and `REPL_REPLICA`."""
        if targets != self.propagation_targets:
            self.propagation_targets = targets
            if self._atomic_batch is not None:
                self._target_changes.append((len(self._atomic_batch), targets))

    @contextmanager
    def propagate_atomically(self) -> Iterator[None]:
        """Collect the commands propagated inside the context, and propagate them together, in MULTI/EXEC if there are
        several.

        Nested uses join the outermost one.
        """
        if self._atomic_batch is not None or not self.replication.is_feeding:
            yield
            return
        batch = self._atomic_batch = []
        try:
            yield
        finally:
            self._atomic_batch = None
            if self._target_changes:
                changes, self._target_changes = self._target_changes, []
                self.replication.feed_separately(
                    select_for_target(batch, changes, REPL_REPLICA), select_for_target(batch, changes, REPL_AOF)
                )
            else:
                self.replication.feed_atomic(batch)

    def notify_observers(self, database: Database, event: str, key: bytes) -> None:
        """Report the keyspace `event`, such as "set" or "del", on `key` to the subsystems that are observing key changes.

        These include WATCH, blocked clients, keyspace notifications and client tracking.
        """
        for observer in self.observers:
            observer.on_key_changed(database, event, key)

    def expire_fields(self) -> None:
        """Delete expired hash fields and propagate HDEL. Called between requests, when the time has advanced.

        Does nothing on a replica, which waits for its primary's HDEL. At most `MAX_FIELD_EXPIRIES_PER_ITERATION` fields
        are deleted per call; the rest follow in later iterations.
        """
        if not self.can_expire_keys():
            return
        context, budget = self.context, MAX_FIELD_EXPIRIES_PER_ITERATION
        context.client = self.internal_client
        for database in self.databases:
            while budget > 0 and (due := database.pop_due_hash(self.now_ms)) is not None:
                key, value = due
                context.select_slot(database, database.get_slot(key))
                if context.write(key) is None:
                    continue
                expired = value.remove_expired(self.now_ms, budget)
                budget -= len(expired)
                self.stats.expired_subkeys_active += len(expired)
                context.finish_field_expiry(key, value, expired)
                if not value.is_empty:
                    database.schedule_field_expiry(key, value)
        self.update_next_field_expiry()

    def update_next_field_expiry(self) -> None:
        """Recompute `next_field_expiry_ms`, the earliest time at which a hash field in any database may expire.

        Call this after databases were loaded or fields were removed.
        """
        due = [database.next_field_expiry_ms for database in self.databases]
        self.next_field_expiry_ms = min((ms for ms in due if ms is not None), default=LLONG_MAX)

    def run_active_expiry(self, visits_max: int) -> int:
        """Check up to `visits_max` keys with a TTL in each database, delete the expired ones, and return how many were
        deleted.
        """
        removed = 0
        self.update_next_field_expiry()
        if not self.can_expire_keys() or not self.debug.active_expire:
            return 0
        context = self.context
        context.client = self.internal_client
        for database in self.databases:
            if not database.expires:
                continue
            for key in database.data.find_expired(self.now_ms, visits_max):
                slot = database.get_slot(key)
                if slot not in database.hidden:
                    context.select_slot(database, slot)
                    context.expire(key)
                    removed += 1
        self.stats.expired_keys_active += removed
        return removed

    def drop_slots(self, slots: Sequence[int]) -> None:
        """Make the keys of `slots`, which another node owns now, invisible to clients at once, and delete them
        incrementally.
        """
        self.migrations.cleaner.clean_slots(slots)

    def deliver_message(self, channel: bytes, message: bytes, sharded: bool) -> None:
        """Deliver a pub/sub `message` from another node to local subscribers of `channel`, a shard channel if `sharded`."""
        self.pubsub.publish(channel, message, sharded, Reveals.NOTHING)

    def broadcast_message(self, channel: bytes, message: bytes, sharded: bool, *, is_atomic: bool) -> None:
        """Send a pub/sub `message` over the cluster bus to all other nodes, or only to this shard's nodes if `sharded`.

        In a synchronous shard, a message from a transaction or script (`is_atomic`) waits until the writes before it are
        committed, and is dropped if they are not. Any other waits only so as not to overtake those, and is never dropped.
        Does nothing on a standalone server.
        """
        cluster, held = self.cluster, self.replication.held_replies
        if cluster is None:
            return

        def release(is_committed: bool) -> None:
            """Send the held message, unless it may announce a write that is lost."""
            self.pubsub.held_broadcasts -= 1
            if is_committed or not is_atomic:
                self.io.apply_effects(cluster.publish(channel, message, sharded))

        if self.pubsub.held_broadcasts or (is_atomic and held.is_synchronous and cluster.myself.is_primary):
            self.pubsub.held_broadcasts += 1
            self.io.call_soon(lambda: held.call_when_released(self.replication.offset, release))
        else:
            self.io.apply_effects(cluster.publish(channel, message, sharded))

    def on_slots_changed(self) -> None:
        """Update the subsystems after slot ownership, or this node's right to serve its slots, may have changed.

        For slots that have left this shard, this unsubscribes shard-channel subscribers, invalidates tracked keys,
        redirects blocked clients and discards slot statistics.
        """
        cluster = self.cluster
        if cluster is None:
            return
        may_lack_data = restarts.refuses_replicas(cluster) and cluster.myself.is_voter
        if may_lack_data != bool(self.slow_path_flags & _MAY_LACK_DATA):
            self.set_slow_path_flag(SlowPathFlags.MAY_LACK_DATA, may_lack_data)
        primary = cluster.shard_primary(cluster.myself)
        state = (cluster.slotmap.version, primary.id)
        if state == self._seen_slot_state:
            if self.migrations.is_polling:
                self.migrations.check_ownership()
            return
        if primary.id != self._seen_slot_state[1]:
            self.pubsub.on_slots_lost(lambda slot: False)  # As in Redis, a failover ends all shard subscriptions.
        self._seen_slot_state = state
        if self.pubsub.shard_channels or self.tracking.clients:
            for subsystem in (self.pubsub, self.tracking):
                subsystem.on_slots_lost(lambda slot: cluster.slot_owner(slot) is primary)
        self.slot_stats.reset_lost_slots(cluster.slotmap.bits(primary.id))
        self.blocking.on_slots_changed()
        self.maint_notifications.poll()
        self.migrations.check_ownership()

    def flush_databases(self, databases: Sequence[Database]) -> int:
        """Remove all keys from `databases` and return how many there were. Their memory is freed incrementally."""
        count = 0
        for database in databases:
            count += len(database)
            for observer in self.observers:
                observer.on_database_replaced(database, None)
            self.migrations.on_flush()
            self.memory.drop_database(database)
        self.tracking.invalidate_all()
        context = self.context
        context.select_slot(context.database, context.slot)  # Release the context's reference to the flushed keys.
        return count
