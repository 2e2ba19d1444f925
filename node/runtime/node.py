"""Everything one node knows, without a socket, file or clock of its own.

The server (`net/server.py`) gives it time and carries out what it asks for through `NodeIO`; tests give it a clock that they
turn themselves and look at what it asked for.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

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
from hashslot.node.engine import redirection, resp
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.context import KeyspaceObserver
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.executor import Executor
from hashslot.node.engine.gate import ReplyGate
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.pause import PauseState
from hashslot.node.engine.registry import Args, Command, CommandTable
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

MAX_FIELD_EXPIRIES_PER_ITERATION = 10_000
"""How many fields of hashes one loop turn expires: some ten milliseconds."""

COMMANDS = CommandTable(GROUPS)
"""Every command there is; its counters are the process's, which runs one node."""


_SENSITIVE_SETTINGS = frozenset(name for name, setting in BY_NAME.items() if setting.sensitive)


def redact_passwords(args: Args) -> Args:
    """A request as others may see it: what AUTH and HELLO AUTH say is "(redacted)"."""
    name = args[0].lower()
    if name == b"auth":
        return [args[0]] + [b"(redacted)"] * (len(args) - 1)
    if name == b"hello" and len(args) > 4:
        shown = list(args)
        for at in range(2, len(args) - 2):
            if args[at].lower() == b"auth":
                shown[at + 1 : at + 3] = [b"(redacted)"] * 2
                break
        return shown
    if name == b"acl" and len(args) > 2 and args[1].lower() == b"setuser":
        return args[:2] + [b"(redacted)"] * (len(args) - 2)
    if name == b"config" and len(args) > 3 and args[1].lower() == b"set":
        secret = [word.decode("latin-1").lower() in _SENSITIVE_SETTINGS for word in args[2::2]]
        return args[:2] + [b"(redacted)" if at % 2 and secret[at // 2] else arg for at, arg in enumerate(args[2:])]
    if name == b"migrate":
        return migrate.redact_passwords(args)
    return args


def _build_command_table(config: Config) -> CommandTable:
    """As this configuration has them."""
    table = CommandTable([*GROUPS, *TEST_ONLY_GROUPS]) if config.enable_rehearse_command else COMMANDS
    return table.with_renames(config.renamed_commands)


class Node:
    """One server. Handlers reach it as `ctx.node`.

    cluster: None for a standalone server. unusual: the sum of `Unusual` reasons that hold for every client.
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
        self.config = config
        self.io = io
        self.random = random
        self.cluster = cluster
        self.clustered = cluster is not None
        self.identity = identity or ProcessIdentity(run_id=random_id(random))
        self.started_ms = now_ms
        self.commands = _build_command_table(config)
        self.stats = Stats()
        self.reply_gate = ReplyGate()
        self.pause = PauseState()
        self.debug = DebugSwitches()
        self.databases = [Database(one, self.clustered, config) for one in range(1 if self.clustered else config.databases)]
        self.clients: dict[int, Client] = {}
        self.monitors: dict[int, Client] = {}
        self.observers: list[KeyspaceObserver] = []
        self.meters: list[RequestMeter] = []
        self._atomic_batch: list[tuple[int, Args]] | None = None
        self.users = Users(self)
        self.watches = TransactionManager(self)
        self.blocking = BlockedClients(self)
        self.key_transit = KeyMigrator(self)
        self.setslot_batch = SetslotBatch(self)
        self.fault_injection = FaultInjector(self)
        self.pubsub = PubSub(self)
        self.tracking = ClientTracking(self)
        self.maint_notifications = MaintenanceNotifier(self)
        self._seen_slot_state: tuple[int, str] = (-1, "")
        self.next_client_id = 1
        self.slow_path_flags = 0
        self.dirty = 0
        """Changes since the last save (INFO rdb_changes_since_last_save)."""
        self.last_save_ms = now_ms
        self.shutdown = ShutdownController(self)
        self.rdb_saver = RdbSaver(self)
        self.load_progress: LoadProgress | None = None
        """The data is being loaded from disk: `Unusual.LOADING`."""
        self.replication = Replication(self)
        self.aof = AppendOnlyFile(self)
        self.internal_client = Client(0, self.databases[0], now_ms)
        """Stands for the node itself where it acts on its own: active expiry, DEBUG."""
        self.context = Context(self, self.internal_client, self.databases[0])
        self.context.now_ms = now_ms
        self.next_field_expiry_ms = LLONG_MAX
        """When there may next be an expired field in a hash, in unix ms: nobody looks before that."""
        self.notifications = KeyspaceNotifier(self)
        self.key_access = KeyAccessTracker(self)
        self.slot_stats = SlotStats(self)
        self.migrations = SlotMigrations(self)
        self.memory = MemoryLimiter(self)
        self.command_log = CommandLog(self, redact_passwords)
        self.latency = LatencyMonitor(self)
        self.hotkeys = HotKeys(self)
        self.executor = Executor(self)
        self.suppress_propagation = False
        """Replicas are not told what is written now (redis.set_repl)."""
        self.script_runner = ScriptRunner(self)
        self.script_debugging = ScriptDebugMode(self)
        self.scripts, self.libraries = ScriptCache(self.script_runner, self.stats), Libraries(self.script_runner)
        watch_unsupported_settings(config)

    # Time ---------------------------------------------------------------------------------------------------------

    @property
    def now_ms(self) -> int:
        """Unix time in ms of this loop turn."""
        return self.context.now_ms

    def set_time(self, now_ms: int) -> None:
        """A new loop turn begins."""
        self.context.now_ms = now_ms
        if now_ms >= self.next_field_expiry_ms:
            self.expire_fields()

    def time_out_blocked_clients(self) -> None:
        """Somebody's time to wait may be over."""
        self.blocking.tick(self.io.clock_ms())

    # Clients ------------------------------------------------------------------------------------------------------

    def new_client(self) -> Client:
        """A client that has just connected, registered under the next id."""
        client = Client(self.next_client_id, self.databases[0], self.now_ms)
        self.next_client_id += 1
        self.users.assign_default_user(client)
        self.clients[client.id] = client
        return client

    def remove_client(self, client: Client) -> None:
        """The connection is gone."""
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
        """As CLIENT LIST shows it."""
        return format_client_line(client, self.now_ms, self.commands)

    def stop_monitoring(self, client: Client) -> None:
        """This client shall not see requests any more (RESET, or it is gone)."""
        client.is_monitor = False
        self.monitors.pop(client.id, None)
        self.set_slow_path_flag(SlowPathFlags.MONITORED, bool(self.monitors))

    def set_slow_path_flag(self, why: SlowPathFlags, holds: bool) -> None:
        """Set or clear one reason for every client to take the slow way."""
        self.slow_path_flags = self.slow_path_flags | int(why) if holds else self.slow_path_flags & ~int(why)

    def run(self, client: Client, args: Args) -> resp.Reply:
        """Execute one request outside of a connection's chunk: errors come as CommandError values, not raised."""
        try:
            return self.executor.execute(client, args)
        except CommandError as error:
            self.stats.record_error(error.code)
            return error

    def feed_monitors(self, client: Client, args: Args, *, from_script: bool = False) -> None:
        """Show a request to those who sent MONITOR."""
        seconds, ms = divmod(self.now_ms, 1000)
        shown = b" ".join(quote_bytes(arg) for arg in redact_passwords(args))
        address = f"unix:{self.config.unixsocket}" if client.unix else client.address
        if from_script:
            address = "lua"
        line = b"%d.%06d [%d %b] %b" % (seconds, ms * 1000, client.database.index, address.encode(), shown)
        resets = args[0].lower() == b"reset"  # Who ends watching so does not see it.
        for watcher in self.monitors.values():
            if not (resets and watcher is client):
                watcher.send(b"+%b\r\n" % line)

    # Pausing ------------------------------------------------------------------------------------------------------

    def pause_clients(self, until_ms: int, only_writes: bool) -> None:
        """CLIENT PAUSE: a longer or stricter pause that is already on stays."""
        pause = self.pause
        if pause.until_ms > self.now_ms:
            until_ms = max(until_ms, pause.until_ms)
            only_writes = only_writes and pause.only_writes
        self.pause.until_ms, self.pause.only_writes = until_ms, only_writes
        self.set_slow_path_flag(SlowPathFlags.PAUSED, True)
        self.maint_notifications.poll()

    def unpause_clients(self) -> None:
        """CLIENT UNPAUSE, or the time is over."""
        self.pause.until_ms = 0
        self._resume_clients()

    def pause_for_failover(self, until_ms: int) -> None:
        """Until then no write comes in, whatever CLIENT says, and the replication stream stands still; 0 ends it."""
        self.pause.failover_until_ms = until_ms
        if until_ms:
            self.set_slow_path_flag(SlowPathFlags.PAUSED, True)
            self.maint_notifications.poll()
        else:
            self._resume_clients()

    def pause_while_unconfirmed(self, uncovered: bool) -> None:
        """Let no write in while those before wait for their cover: whoever waits here may still be told that nothing was
        done."""
        self.pause.writes_unconfirmed = uncovered
        if uncovered:
            self.set_slow_path_flag(SlowPathFlags.PAUSED, True)
        else:
            self._resume_clients()

    def pause_all_except(self, client: Client | None) -> None:
        """Serve this client alone (REHEARSE CUT); None: everybody again."""
        self.pause.admitted_client_id = 0 if client is None else client.id
        self._resume_clients()

    def expire_pauses(self) -> None:
        """End what is over by now."""
        if self.pause.drop_expired(self.now_ms, self.io.monotonic_ms()):
            self._resume_clients()

    def _resume_clients(self) -> None:
        self.set_slow_path_flag(SlowPathFlags.PAUSED, self.pause.is_active)
        self.io.resume_clients()

    @property
    def planned_maintenance(self) -> MaintenanceState:
        """What is about to happen to what clients talk to here."""
        hands_over = self.pause.failover_until_ms > 0 or self.shutdown.is_pending or self.shutdown.is_exiting
        if self.cluster is None:
            following = self.replication.replica_side
            primary = None if following is None else (following.host, following.port)
            return MaintenanceState(0, hands_over, primary, following is not None and following.state == "sync")
        slotmap, own = self.cluster.slotmap, self.cluster.slotmap.bits(self.cluster.myself.id)
        return MaintenanceState(
            own if hands_over else own & (slots_to_bits(slotmap.migrating) | self.migrations.exporting_bitmap)
        )

    # Data ---------------------------------------------------------------------------------------------------------

    def check_redirect(self, client: Client, command: Command, keys: Sequence[bytes], slot: int, *, asking: bool) -> None:
        """Return when a request for a slot that is not simply served may be served here all the same.

        CommandError otherwise: MOVED, ASK, TRYAGAIN or CLUSTERDOWN.
        """
        redirection.check_routing(self, client, command, keys, slot, asking=asking)

    def can_expire_keys(self) -> bool:
        """Whether this node decides itself that keys are gone: not while others do, nor while writes are paused."""
        stands_still = SlowPathFlags.PAUSED | SlowPathFlags.LOADING | SlowPathFlags.BUSY
        return not self.is_expiry_external and not self.slow_path_flags & stands_still and not self.migrations.paused_slots

    @property
    def is_expiry_external(self) -> bool:
        """Whether others decide that keys are gone: the primary, or who copies another server's data."""
        return bool(self.slow_path_flags & SlowPathFlags.REPLICA) or self.config.import_mode

    @property
    def is_propagating(self) -> bool:
        """Whether anybody wants to hear of changes: replicas, files."""
        return self.replication.is_feeding or self.slow_path_flags & _EXPORTING != 0

    def propagate(self, database: Database, args: Args) -> None:
        """Append a command to the replication stream, and to those of slots that are on their way elsewhere."""
        if self.migrations.is_exporting:
            self.migrations.forward_write(self.context.slot, args)
        if self.suppress_propagation:
            return
        if self._atomic_batch is not None:
            self._atomic_batch.append((database.index, args))
        elif self.replication.is_feeding:
            self.replication.feed(database.index, args)

    @contextmanager
    def propagate_atomically(self) -> Iterator[None]:
        """What is propagated meanwhile takes effect as a whole elsewhere too: several commands go between MULTI and EXEC."""
        if self._atomic_batch is not None or not self.replication.is_feeding:
            yield
            return
        unit = self._atomic_batch = []
        try:
            yield
        finally:
            self._atomic_batch = None
            self.replication.feed_atomic(unit)

    def notify_observers(self, database: Database, event: str, key: bytes) -> None:
        """Tell observers of a change."""
        for observer in self.observers:
            observer.on_key_changed(database, event, key)

    def expire_fields(self) -> None:
        """Remove the fields of hashes whose time has come, at the start of a loop turn: so nobody ever sees them.

        Not on a replica, whose primary says HDEL, and at most so many in a turn; the others go in the next ones.
        """
        if not self.can_expire_keys():
            return
        context, left = self.context, MAX_FIELD_EXPIRIES_PER_ITERATION
        context.client = self.internal_client
        for database in self.databases:
            while left > 0 and (found := database.pop_due_hash(self.now_ms)) is not None:
                key, value = found
                context.select_slot(database, database.get_slot(key))
                if context.write(key) is None:
                    continue
                gone = value.remove_expired(self.now_ms, left)
                left -= len(gone)
                self.stats.expired_subkeys += len(gone)
                self.stats.expired_subkeys_active += len(gone)
                if gone:
                    self.propagate(database, [b"HDEL", key, *gone])
                    self.notify_observers(database, "hexpired", key)
                    context.notify_fields("hexpired", key, gone)
                if not value.is_empty:
                    database.schedule_field_expiry(key, value)
                else:
                    context.discard(key)
                    self.notify_observers(database, "del", key)
        self.update_next_field_expiry()

    def update_next_field_expiry(self) -> None:
        """Databases were loaded, or fields removed: find out when there may next be an expired field."""
        due = [database.next_field_expiry_ms for database in self.databases]
        self.next_field_expiry_ms = min((ms for ms in due if ms is not None), default=LLONG_MAX)

    def run_active_expiry(self, visits_max: int) -> int:
        """Active expiry: look at the next keys that have a deadline. Returns how many were removed."""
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
        """Remove all keys of slots that another node owns now, little by little; nobody sees them any more."""
        self.migrations.cleaner.clean_slots(slots)

    def deliver_message(self, channel: bytes, message: bytes, sharded: bool) -> None:
        """A peer's pub/sub message: for the subscribers of this node."""
        self.pubsub.publish(channel, message, sharded)

    def broadcast_message(self, channel: bytes, message: bytes, sharded: bool) -> None:
        """Let the cluster's other nodes hand a pub/sub message to their subscribers."""
        if self.cluster is not None:
            self.io.apply_effects(self.cluster.publish(channel, message, sharded))

    def on_slots_changed(self) -> None:
        """Slots may have other owners now: who listens to shard channels of those that left this shard is told so, who
        waits for a key there is sent after it, and what was counted of them is forgotten."""
        cluster = self.cluster
        if cluster is None:
            return
        head = cluster.shard_primary(cluster.myself)
        known = (cluster.slotmap.version, head.id)
        if known == self._seen_slot_state:
            if self.migrations.is_polling:
                self.migrations.check_ownership()
            return
        self._seen_slot_state = known
        if self.pubsub.shard_channels or self.tracking.clients:
            for one in (self.pubsub, self.tracking):
                one.on_slots_lost(lambda slot: cluster.slot_owner(slot) is head)
        self.slot_stats.reset_lost_slots(cluster.slotmap.bits(head.id))
        self.blocking.on_slots_changed()
        self.maint_notifications.poll()
        self.migrations.check_ownership()

    def flush_databases(self, databases: Sequence[Database]) -> int:
        """Drop all keys of these databases, which are freed little by little. Returns how many there were."""
        count = 0
        for database in databases:
            count += len(database)
            for observer in self.observers:
                observer.on_database_replaced(database, None)
            self.migrations.on_flush()
            self.memory.drop_database(database)
        self.tracking.invalidate_all()
        context = self.context
        context.select_slot(context.database, context.slot)  # so that it no longer holds what was dropped
        return count
