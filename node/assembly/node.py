"""`Node`: all of one server's state, with no sockets, files or clock of its own.

The server (`net/server.py`) supplies the time and performs the node's requests through `NodeIO`. Tests supply a manual
clock and inspect those requests instead.
"""

from collections.abc import Callable, Sequence
from functools import cache
from importlib import import_module
from pathlib import Path

from hashslot.cluster.discarded_keys import DiscardCause
from hashslot.cluster.failover import restarts
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slotmap import slots_to_bits
from hashslot.gossip.ids import RandomSource, random_id
from hashslot.gossip.members import Member
from hashslot.node.access.users import Users
from hashslot.node.aof.append_only_file import AppendOnlyFile
from hashslot.node.assembly.shutdown import ShutdownController
from hashslot.node.binary.errors import LoadError
from hashslot.node.clients.blocking import BlockedClients
from hashslot.node.clients.disconnect import disconnect_blocked_clients
from hashslot.node.clients.maint_notifications import MaintenanceNotifier, MaintenanceState
from hashslot.node.clients.monitors import Monitors
from hashslot.node.clients.notifications import KeyspaceNotifier
from hashslot.node.clients.offset_waits import ReplyGate
from hashslot.node.clients.pubsub import PubSub
from hashslot.node.clients.tracking import ClientTracking
from hashslot.node.clients.transactions import TransactionManager
from hashslot.node.commands import GROUPS, TEST_ONLY_GROUPS
from hashslot.node.commands.connection.client import format_client_line
from hashslot.node.commands.redaction import redact_passwords
from hashslot.node.commands.server.introspection import encode_command_reply
from hashslot.node.commands.server.sentinel import adapt_to_sentinel
from hashslot.node.dataset.contents import Dataset, RecordLoader
from hashslot.node.dataset.rdb_saver import RdbSaver
from hashslot.node.engine.emulation import EmulatedCommandTable
from hashslot.node.engine.executor import Executor
from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.observers import KeyspaceObservers
from hashslot.node.loading.aof_loader import AofLoader
from hashslot.node.loading.rdb_loader import RdbLoader
from hashslot.node.memory.accounting import Accounting, LedgerAccounting, StreamBuffers
from hashslot.node.memory.client_census import ClientCensus
from hashslot.node.memory.eviction import EvictionSampler, PoolSampler
from hashslot.node.memory.key_access import DictAccessStore, KeyAccessTracker
from hashslot.node.memory.limit import MemoryLimiter
from hashslot.node.migration.discard_saver import DiscardSaver
from hashslot.node.migration.jobs import SlotMigrations
from hashslot.node.migration.key_migration import KeyMigrator
from hashslot.node.migration.setslot_batch import SetslotBatch
from hashslot.node.migration.slot_cleaner import SlotCleaner
from hashslot.node.native.choice import NATIVE, prefer_native
from hashslot.node.persistence.load_state import LoadState
from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.output_labels import Reveals
from hashslot.node.protocol.registry import Args, CommandTable
from hashslot.node.queries.aggregation.cursors import CursorTable
from hashslot.node.queries.catalog_keeper import CatalogKeeper
from hashslot.node.queries.lanes import PeerLanes
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.rehearse.baseline import Baselines
from hashslot.node.rehearse.fault_injection import FaultInjector
from hashslot.node.rehearse.recent_requests import RecentRequests
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.node.replication.broadcaster import Broadcaster
from hashslot.node.replication.hooks import ReplicationHooks
from hashslot.node.replication.propagator import Propagator
from hashslot.node.replication.state import Replication
from hashslot.node.scripts.busy import BusyScript
from hashslot.node.scripts.calls import ScriptCalls
from hashslot.node.scripts.debug_mode import ScriptDebugMode
from hashslot.node.scripts.libraries import Libraries
from hashslot.node.scripts.runner import ScriptRunner
from hashslot.node.scripts.script_cache import ScriptCache
from hashslot.node.search.state import SearchState
from hashslot.node.settings.config import Config
from hashslot.node.settings.process import DebugSwitches, ProcessIdentity
from hashslot.node.settings.unsupported import watch_unsupported_settings
from hashslot.node.state.adjustable_clock import AdjustableClock, ClockState
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.state.core import NodeCore
from hashslot.node.state.expiry import ActiveExpiry
from hashslot.node.state.node_flags import NodeFlags
from hashslot.node.state.node_io import NodeIO
from hashslot.node.state.pause import Pauses
from hashslot.node.state.stats import Stats
from hashslot.node.state.timeout_clock import TimeoutClock
from hashslot.node.stats.command_log import CommandLog
from hashslot.node.stats.hotkeys import HotKeys
from hashslot.node.stats.latency import LatencyMonitor
from hashslot.node.stats.meters import RequestMeters
from hashslot.node.stats.python_entries import PythonEntries
from hashslot.node.stats.slot_stats import SlotStats

_MAY_LACK_DATA = int(SlowPathFlags.MAY_LACK_DATA)
_OFFSET_FROZEN = int(SlowPathFlags.OFFSET_FROZEN)
_UNDECIDED = int(SlowPathFlags.UNDECIDED)

COMMANDS = CommandTable(GROUPS)
"""The table of all commands. Its counters are process-wide, which works because a process runs one node."""


@cache
def _get_test_commands() -> CommandTable:
    """Return the table of all commands and REHEARSE. Like `COMMANDS`, it is built once for all forked nodes."""
    return CommandTable([*GROUPS, *TEST_ONLY_GROUPS])


def _build_command_table(config: Config) -> CommandTable:
    """Return the command table for `config`, with its version and `rename-command` applied, and REHEARSE if enabled."""
    groups = [*GROUPS, *TEST_ONLY_GROUPS] if config.enable_rehearse_command else GROUPS
    renames = config.renamed_commands
    table = COMMANDS
    if config.rehearse_sentinel:
        groups, renames = adapt_to_sentinel(groups)
    if version := config.emulated_version:
        if config.loaded_target is not None:
            version = version._replace(added_commands=frozenset(config.loaded_target.available))
        table = EmulatedCommandTable(groups, version)
    elif config.rehearse_sentinel:
        table = CommandTable(groups)
    elif config.enable_rehearse_command:
        table = _get_test_commands()
    return table.with_renames(renames)


def preload_commands(config: Config) -> None:
    """Load the command table into the native engine before forking, so that each forked node need not do so.

    Does nothing if `config` calls for a modified table, as with `rename-command`.
    """
    table = _build_command_table(config)
    if table is COMMANDS or (config.enable_rehearse_command and table is _get_test_commands()):
        prefer_native("preload_commands", lambda table: None)(table)


def preload_search() -> None:
    """Import most of search for the nodes that this process forks. A first query would wait for each shard's imports."""
    for name in ("search.indexer", "queries.answering", "queries.catalog_exchange", "queries.search.search"):
        import_module(f"hashslot.node.{name}")


def warm_command_reply(config: Config) -> None:
    """Encode the reply to COMMAND for nodes with `config`, so that the nodes that this process forks need not."""
    table = _build_command_table(config)
    for protocol in (2, 3):
        encode_command_reply(table, protocol)


class Node:
    """Creates and connects the subsystems of one server, and passes on the events that concern several of them.

    Command handlers reach it as `ctx.node`. `cluster` is None on a standalone server.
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
        self.config = config
        self.io = io
        self.random = random
        self.cluster = cluster
        self.clustered = cluster is not None
        self.identity = identity or ProcessIdentity(run_id=random_id(random))
        self.commands = _build_command_table(config)
        self.stats = Stats()
        self.debug = DebugSwitches()
        self.baselines = Baselines()
        self.flags = flags = NodeFlags()
        self.observers = observers = KeyspaceObservers()
        self.meters = RequestMeters(flags)
        self.loading = LoadState(flags)
        self.reply_gate = ReplyGate(io)
        database_count = 1 if self.clustered else config.databases
        self.databases = databases = [Database(index, self.clustered, config) for index in range(database_count)]
        self.clients: dict[int, Client] = {}
        self._next_client_id = 1
        self._seen_slot_state = (-1, "" if cluster is None else cluster.shard_primary(cluster.myself).id)
        is_controlled = config.enable_rehearse_command and config.rehearse_dir
        directory = RehearseDirectory(config.rehearse_dir) if is_controlled else None
        self.timeout_clock = TimeoutClock(io.monotonic_ms)
        clock = AdjustableClock(ClockState() if directory is None else directory.read_clock(), self.timeout_clock)
        self.started_ms = clock.state.read(now_ms)
        self.context = context = Context(self, databases[0], self.started_ms)
        self.census = ClientCensus(self.clients, context)
        self.pause = Pauses(flags, self.timeout_clock, lambda: self.maint_notifications.poll(), self._resume_clients)
        self.core = core = NodeCore(
            config=config, io=io, random=random, cluster=cluster, clustered=self.clustered, commands=self.commands,
            databases=databases, observers=observers, clients=self.clients, context=context, flags=flags, pause=self.pause,
            stats=self.stats,
        )  # fmt: skip

        self.latency = LatencyMonitor(config, context)
        self.hotkeys = HotKeys(context, self.meters, random)
        self.python_entries = PythonEntries()
        self.command_log = CommandLog(config, context, self.commands, self.latency, redact_passwords)
        self.slot_stats = SlotStats(config, databases[0], self.meters)
        self.monitors = Monitors(self.commands, config, context, flags, redact_passwords)

        paused_slots: dict[int, int] = {}
        self.expiry = ActiveExpiry(config, self.debug, flags, context, clock, databases, paused_slots)
        self.search = SearchState(context, databases[0], observers, io, self.loading)
        self._create_memory_managers(paused_slots)
        self._create_storage(now_ms)
        self.executor = Executor(self)
        self._create_client_features()
        self._create_migrations(paused_slots)
        self._create_queries()
        self._create_scripting()
        self.fault_injection = FaultInjector(core, directory, clock, self.executor, self.blocking, self.expiry)
        self.recent_requests = RecentRequests(self.commands, redact_passwords, self.fault_injection.set_used)
        self.shutdown = ShutdownController(
            core, self.replication, self.reply_gate, self.rdb_saver, self.aof, self.script_runner
        )
        self.memory.start()
        watch_unsupported_settings(config)

    # Subsystems, in the order of their creation. A lambda calls a later one. -----------------------------------------

    def _create_memory_managers(self, paused_slots: dict[int, int]) -> None:
        """Create the tracker of key accesses and the memory limiter, from the parts that the engine in use provides."""
        config = self.config
        context = self.context
        shared = config, context, self.databases, self.flags, self.observers, self.random
        if NATIVE:
            from hashslot.node.memory.native_memory import AllocatorAccounting, NativeAccessStore, NativeSampler

            self.key_access = KeyAccessTracker(NativeAccessStore(config, context), *shared)
            accounting: Accounting = AllocatorAccounting(self.census, self.config)
            sampler: EvictionSampler = NativeSampler(config)
        else:
            self.key_access = KeyAccessTracker(DictAccessStore(), *shared)
            accounting = LedgerAccounting(
                self.databases, self.census, self.io, self._measure_stream, lambda: self.memory.on_data_changed(),
                self.search.count_bytes,
            )  # fmt: skip
            sampler = PoolSampler(config, self.key_access, self.random)
        self.memory: MemoryLimiter = MemoryLimiter(
            self.core, accounting, sampler, self.key_access, self.search, self.latency, paused_slots, self._measure_stream,
            lambda database, args: self.propagator.propagate(database, args), self.census,
        )  # fmt: skip

    def _create_storage(self, now_ms: int) -> None:
        """Create the subsystems that copy the data to the disk and to replicas."""
        core = self.core
        self.dataset = Dataset(
            core, self.key_access, self.memory, self.expiry, self.search, lambda: self.libraries.list_sources(),
            lambda sources: self.libraries.replace_all(self.libraries.compile_all(sources, is_stored=True)),
        )  # fmt: skip
        self.rdb_saver = RdbSaver(core, now_ms, lambda resumable: self.replication.create_rdb_snapshot(resumable))
        hooks = ReplicationHooks(
            new_client=self.new_client,
            remove_client=self.remove_client,
            execute=lambda client, args: self.executor.execute(client, args),
            is_saving_keys=lambda: self.migrations.cleaner.is_saving,
            needs_full_sync=lambda: self.migrations.needs_full_sync(),
            on_following=lambda: disconnect_blocked_clients(core, self.blocking, self.reply_gate),
            on_keys_replaced=lambda: self.tracking.invalidate_all(),
            on_copies_renewed=lambda: self.migrations.fail_all("A write has failed halfway"),
            on_commits_resumed=lambda: self.io.call_later(0, self.blocking.retry_all),
            on_partial_resync=lambda: self.migrations.on_partial_resync(),
            on_full_sync_started=lambda: self.migrations.propagate_active_imports(),
            on_full_sync_loaded=self._on_full_sync_loaded,
            describe_slots=lambda is_full_sync: self.migrations.describe_slots(is_full_sync=is_full_sync),
        )
        self.replication: Replication = Replication(core, self.dataset, self.rdb_saver, self.reply_gate, hooks)
        self.latency.watch_commits(self.replication.held_replies.timer)
        self.broadcaster = Broadcaster(self.cluster, self.io, self.replication)
        self.aof = AppendOnlyFile(core, self.latency, self.replication, self.rdb_saver, self.reply_gate)
        self.propagator = Propagator(self.replication, self.context, self.aof.roles.noops.end)

    def _create_client_features(self) -> None:
        """Create the subsystems that keep state for clients, such as their subscriptions and users."""
        core = self.core
        context = self.context
        databases = self.databases
        observers = self.observers
        self.pubsub = pubsub = PubSub(self.clustered, self.flags, self.replication.held_replies, self.slot_stats.add_traffic)
        self.watches = TransactionManager(context, databases, observers)
        self.blocking = BlockedClients(
            self.cluster, context, databases, self.executor, self.io, observers, pubsub, self.timeout_clock
        )
        self.users = Users(core, pubsub, self.describe_client)
        self.tracking = ClientTracking(
            self.config, context, databases, self.io, observers, pubsub, self.clients, self.users.filter_readable_keys
        )
        self.notifications = KeyspaceNotifier(self.config, context, observers, pubsub)
        self.maint_notifications = MaintenanceNotifier(core, pubsub, self._get_maintenance, lambda: self.replication.id)

    def _create_migrations(self, paused_slots: dict[int, int]) -> None:
        """Create the subsystems that move keys to other nodes. They keep `paused_slots` up to date."""
        core = self.core
        propagator = self.propagator
        replication = self.replication
        self.discard_saver = DiscardSaver(core, replication, self.memory.transfers)
        cleaner = SlotCleaner(core, propagator, replication, self.watches, self.tracking, self.search, self.discard_saver)
        self.migrations: SlotMigrations = SlotMigrations(
            core, cleaner, paused_slots, propagator, replication, self.aof, self.memory, self.expiry, self.blocking,
            lambda node_ids: self.catalog_keeper.announce(node_ids), self.search.encode_skip_request,
        )  # fmt: skip
        self.key_transit = KeyMigrator(core, propagator, replication, self.rdb_saver, self.blocking, self.search)
        if self.cluster is not None:
            self.cluster.attach_keys(self.migrations.is_slot_idle)
        self.setslot_batch = SetslotBatch(self.cluster, self.io)

    def _create_queries(self) -> None:
        """Create the subsystems that run queries over many keys and shards."""
        core = self.core
        propagator = self.propagator
        replication = self.replication
        saver = self.rdb_saver
        self.catalog_keeper = CatalogKeeper(core, self.search, propagator, replication, saver)
        self.cursors = CursorTable(self.io, self.memory.working)
        self.shard = LocalShard(
            core, self.search, self.catalog_keeper, self.memory.working, propagator, replication, saver, self.key_transit,
            self.migrations.pauses.slots, self.executor.admission.check_writable, PeerLanes(self.io, self.memory.working),
        )  # fmt: skip

    def _create_scripting(self) -> None:
        """Create the subsystems that store, run and debug Lua scripts."""
        core = self.core
        executor = self.executor
        saver = self.rdb_saver
        busy = BusyScript(core, saver, self.replication)
        calls = ScriptCalls(core, busy, executor, self.propagator, self.users)
        self.script_runner = ScriptRunner(core, busy, calls, executor.admission, self.propagator, self.blocking)
        self.script_debugging = ScriptDebugMode(core, self.script_runner, executor, self.replication, saver)
        self.libraries = Libraries(self.script_runner)
        self.scripts = ScriptCache(self.script_runner, self.libraries, self.stats, self.commands.version)

    def create_rdb_loader(self, path: Path, on_done: Callable[[LoadError | None], None]) -> RdbLoader:
        """Return a loader of the RDB file at `path`."""
        return RdbLoader(self.core, self.replication, self.loading, path, on_done)

    def create_aof_loader(self, on_done: Callable[[LoadError | None], None]) -> AofLoader:
        """Return a loader of this node's AOF."""
        return AofLoader(self.core, self.aof.directory, on_done, self.replication, self.loading, self.meters, self.watches)

    def _measure_stream(self) -> StreamBuffers:
        """Return the sizes of the buffers between this node and its replicas and AOF."""
        backlog = self.replication.backlog
        replicas = self.replication.primary_side.replicas.values()
        payloads = sum([replica.client.output_bytes for replica in replicas if not replica.streaming])
        return StreamBuffers(0 if backlog is None else backlog.length, payloads, self.aof.writer.queued)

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
        if now_ms >= self.expiry.next_field_expiry_ms:
            self.expiry.expire_fields()

    def shift_start_time(self, delta_ms: int) -> None:
        """Keep the uptime unchanged after a test has moved the clock by `delta_ms`."""
        self.started_ms += delta_ms

    # Clients ------------------------------------------------------------------------------------------------------

    def create_unregistered_client(self) -> Client:
        """Return a `Client` with the next client ID."""
        self._next_client_id += 1
        return Client(self._next_client_id - 1, self.databases[0], self.context.now_ms)

    def new_client(self) -> Client:
        """Create and register the `Client` for a new connection."""
        client = self.create_unregistered_client()
        self.users.assign_default_user(client)
        if self.config.loaded_target is not None:
            client.set_slow_path_flag(SlowPathFlags.TARGETED, True)
        self.clients[client.id] = client
        self.census.note_change(client)
        return client

    def remove_client(self, client: Client) -> None:
        """Remove a disconnected client from the node and all its subsystems."""
        self.clients.pop(client.id, None)
        self.census.remove(client)
        self.users.remove_client(client)
        self.watches.end(client)
        self.blocking.remove_client(client)
        self.stop_pushes(client)
        if client.is_replica:
            self.reply_gate.remove_replica(client.id)
        self.migrations.on_client_closed(client)

    def stop_pushes(self, client: Client) -> None:
        """End the subscriptions, tracking, maintenance notifications and MONITOR mode of `client`."""
        if client.subscriptions is not None or client.tracking is not None:
            self.pubsub.remove_client(client)
            self.tracking.disable(client)
        if self.maint_notifications.clients:
            self.maint_notifications.disable(client)
        if client.is_monitor:
            self.monitors.set_monitoring(client, False)

    def describe_client(self, client: Client) -> str:
        """Return the CLIENT LIST line for `client`."""
        return format_client_line(client, self.now_ms, self.commands)

    def run(self, client: Client, args: Args) -> resp.Reply:
        """Execute the command `args` for `client` and return the reply, without sending it.

        A CommandError is counted in the error statistics and returned, not raised.
        """
        try:
            return self.executor.execute(client, args)
        except CommandError as error:
            self.stats.record_error(error.code)
            return error
        finally:
            self.census.note_change(client)

    def _resume_clients(self) -> None:
        """Retry the requests of paused clients, after a pause has ended."""
        if self.config.maxmemory:
            self.memory.check_limits()  # `maxmemory` is not enforced during a pause, and must be before the held writes run.
        self.migrations.claims.propagate_gains()
        self.io.resume_clients()

    def _get_maintenance(self) -> MaintenanceState:
        """Return the current or upcoming disruptions to report to clients that enabled CLIENT MAINT_NOTIFICATIONS.

        In a cluster, these are the slots that are leaving this node. On a standalone server, they are a failover or
        shutdown, the address of its primary, and a full sync.
        """
        is_handing_over = self.pause.failover_until_ms > 0 or self.shutdown.is_pending or self.flags.is_exiting
        if self.cluster is None:
            replica_side = self.replication.replica_side
            primary = None if replica_side is None else (replica_side.host, replica_side.port)
            return MaintenanceState(0, is_handing_over, primary, replica_side is not None and replica_side.is_syncing)
        slotmap = self.cluster.slotmap
        own_slots = self.cluster.slotmap.bits(self.cluster.myself.id)
        return MaintenanceState(
            own_slots
            if is_handing_over
            else own_slots & (slots_to_bits(slotmap.migrating) | self.migrations.exporting_bitmap)
        )

    # Slots and data ---------------------------------------------------------------------------------------------------

    def drop_slots(self, slots: Sequence[int]) -> None:
        """Hide the keys of `slots`, which another node owns now, and delete them, saving any that were not handed over."""
        self.aof.roles.record_role()  # Otherwise the first deletions would pass for writes to this node's slots.
        self.migrations.cleaner.discard_slots(slots, DiscardCause.CLAIM)

    def _on_full_sync_loaded(self, records: RecordLoader) -> None:
        """Update the slot migrations after a full sync has loaded `records`, and schedule a retry of blocked clients."""
        if self.cluster is not None:
            self.cluster.on_full_sync_loaded()
        self.migrations.on_full_sync_loaded(records)
        self.io.call_later(0, self.blocking.retry_all)

    def deliver_message(self, channel: bytes, message: bytes, sharded: bool) -> None:
        """Deliver a pub/sub `message` from another node to local subscribers of `channel`, a shard channel if `sharded`."""
        self.pubsub.publish(channel, message, sharded, Reveals.NOTHING)

    def on_slots_changed(self) -> None:
        """Update the subsystems after slot ownership, or this node's right to serve its slots, may have changed.

        For slots that have left this shard, this unsubscribes shard-channel subscribers, invalidates tracked keys,
        redirects blocked clients and discards slot statistics.
        """
        cluster = self.cluster
        if cluster is None:
            return
        self.aof.roles.record_role()
        may_lack_data = restarts.may_lack_data(cluster) and (cluster.myself.owns_slots or cluster.is_inquiring)
        if may_lack_data != bool(self.flags.mask & _MAY_LACK_DATA):
            self.flags.set(SlowPathFlags.MAY_LACK_DATA, may_lack_data)
        if restarts.is_undecided(cluster) != bool(self.flags.mask & _UNDECIDED):
            self.flags.set(SlowPathFlags.UNDECIDED, restarts.is_undecided(cluster))
        self.migrations.pauses.pause_pending_slots()
        if cluster.is_confirmed == bool(self.flags.mask & _OFFSET_FROZEN):
            self._set_offset_frozen(not cluster.is_confirmed)
        if cluster.history.own_number not in (0, self.replication.history) and not self.replication.is_stream_frozen:
            cluster.on_history_begun(self.replication.history, self.replication.offset)
            self.replication.begin_history(cluster.history.own_number)
            self.aof.roles.record_role()
        primary = cluster.shard_primary(cluster.myself)
        if (state := (cluster.slotmap.version, primary.id)) != self._seen_slot_state:
            self._on_owners_changed(cluster, primary, state)
        self.migrations.pauses.answer_handovers()

    def _set_offset_frozen(self, is_frozen: bool) -> None:
        """Freeze the replication offset while this primary is unconfirmed, or unfreeze it once it is confirmed.

        While the offset is frozen, nothing may be added to the replication stream.
        """
        if is_frozen and self.propagator.is_grouping:
            return  # A transaction must first propagate what it has written.
        self.flags.set(SlowPathFlags.OFFSET_FROZEN, is_frozen)
        if is_frozen:
            self.migrations.on_offset_frozen()
        elif not self.replication.is_replica:
            self.migrations.on_confirmed()
            if self.replication.primary_side.online_replicas:
                self.replication.ping_if_stream_empty()

    def _on_owners_changed(self, cluster: ClusterMachine, primary: Member, state: tuple[int, str]) -> None:
        """Update subscriptions, tracking, blocked clients and migrations after the slot map or shard's primary changed.

        `state` holds the slot map's version and the ID of `primary`, and is stored to detect the next change.
        """
        if primary.id != self._seen_slot_state[1]:
            self.pubsub.on_slots_lost(lambda slot: False)  # As in Redis, a failover ends all shard subscriptions.
        self._seen_slot_state = state
        if self.pubsub.shard_channels or self.tracking.clients:
            for subsystem in (self.pubsub, self.tracking):
                subsystem.on_slots_lost(lambda slot: cluster.slot_owner(slot) is primary)
        self.slot_stats.reset_lost_slots(cluster.slotmap.bits(primary.id))
        self.migrations.cleaner.on_slots_changed()
        self.blocking.on_slots_changed()
        self.catalog_keeper.on_slots_changed()
        self.maint_notifications.poll()
        self.migrations.check_ownership()

    def flush_databases(self, databases: Sequence[Database]) -> int:
        """Remove all keys from `databases` and return how many there were. Their memory is freed incrementally."""
        count = 0
        if self.migrations.jobs:
            self.migrations.fail_all("Data was flushed")
        for database in databases:
            if not (database.walkers or database.data) and self.memory.accounting.counts_garbage:
                continue  # An empty native table holds no memory, unlike a dict.
            count += len(database)
            self.observers.notify_replaced(database, None)
            self.memory.drop_database(database)
        self.tracking.invalidate_all()
        context = self.context
        context.select_slot(context.database, context.slot)  # Release the context's reference to the flushed keys.
        return count
