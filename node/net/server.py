"""One node as a running process: listeners, timers and the `NodeIO` services. Performs I/O.

The `Node` (`node/assembly/node.py`) makes the decisions. This module supplies it with time, connections and the cluster
bus, and performs the actions that it requests.
"""

import asyncio
import gc
import os
import signal
import socket
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cached_property
from importlib import import_module
from pathlib import Path
from typing import Any

from hashslot.cluster.driver import Transition
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.views import LinkView
from hashslot.gossip.ids import NodeId, RandomSource
from hashslot.node.assembly.node import Node
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.binary.errors import LoadError
from hashslot.node.loading.aof_loader import AofLoader
from hashslot.node.loading.rdb_loader import RdbLoader
from hashslot.node.memory.clients import evict_clients
from hashslot.node.memory.process import trim_heap
from hashslot.node.migration.key_migration import MigrateBatch
from hashslot.node.native.choice import NATIVE
from hashslot.node.net import clock
from hashslot.node.net.clients.connection import Connection
from hashslot.node.net.clients.connection_checks import ConnectionChecker
from hashslot.node.net.clients.debug_sessions import DebugSessions
from hashslot.node.net.clients.listeners import PROTECTED_MODE_ERROR, ClientListeners
from hashslot.node.net.clock import monotonic_ms
from hashslot.node.net.cluster_bus.bus import ClusterBus
from hashslot.node.net.cron_timer import CronTimer
from hashslot.node.net.faults.dropped_connections import DroppedConnections
from hashslot.node.net.faults.trickling_output import trickle_next_output
from hashslot.node.net.housekeeping import Housekeeping
from hashslot.node.net.peers.migrate_pool import MigrateConnectionPool
from hashslot.node.net.peers.migration_link import MigrationLinks
from hashslot.node.net.peers.peer_pool import PeerPool
from hashslot.node.net.peers.replication_link import ReplicaLink
from hashslot.node.net.supervision import notify_ready, notify_stopping
from hashslot.node.net.transport.accepting import Listener, start_accepting
from hashslot.node.net.transport.sockets import ClientSockets, is_loopback, is_output_sent, raise_open_files_limit
from hashslot.node.net.transport.transports import TransportFactory
from hashslot.node.persistence.snapshot_file import remove_stale_temp_files
from hashslot.node.persistence.storage import FSYNCED_AOF, get_rdb_storage, get_written_aof_storage
from hashslot.node.protocol.errors import CommandError, ProtocolError, UnexpectedTlsError
from hashslot.node.replies.gate import LeaseGuard
from hashslot.node.replies.reply_tracker import ReplyPolicy
from hashslot.node.settings.compound_types import BufferLimit
from hashslot.node.settings.config import BY_NAME, Config
from hashslot.node.settings.process import ProcessIdentity
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.node_io import PeerReply
from hashslot.node.state.scheduler import BUDGET_NS, Scheduler
from hashslot.node.stats.python_entries import EntryCause

_THREADS = 4
"""Threads for blocking disk operations: one can write the AOF while another fsyncs it and a third writes a new base file."""
_FREE_SLICE = 4000
_EXPIRE_BATCH_SIZE = 500
_EXPIRE_PAUSE_MS = 6
"""The pause between active expiry slices while many keys are expiring. It limits expiry to a quarter of the time."""
_SHORT_LOAD_S = 0.04
"""How long the clients that connected during startup wait for the dataset, before they get LOADING errors."""


class NodeServer:
    """Runs a node on an event loop. Implements `NodeIO`, where those methods are documented."""

    def __init__(
        self,
        config: Config,
        loop: asyncio.AbstractEventLoop,
        random: RandomSource,
        *,
        cluster: ClusterMachine | None = None,
        identity: ProcessIdentity | None = None,
        nodes_conf: Path | None = None,
    ) -> None:
        """Create a node with its networking on `loop`. It does not listen or load data until `start`.

        `cluster` is the cluster state machine, or None for a standalone server. Its state is saved to `nodes_conf`.
        """
        self.loop = loop
        self.config = config
        self.connections: dict[int, Connection] = {}
        self._postponed: dict[int, Connection] = {}
        self.ticks_ns = clock.work_ns
        self.scheduler = Scheduler(self.call_later, self.ticks_ns, clock.cpu_ns, self._is_disk_busy, self._is_script_busy)
        self.node = node = Node(config, self, random, _now_ms(), cluster=cluster, identity=identity)
        self.transports = transports = TransportFactory(
            config, loop, self._count_free_connections, node.fault_injection.is_partitioned_from
        )
        node.replication.held_replies.time_commits(clock.ticks_ns)
        self.bus: ClusterBus | None = None
        self.guard: LeaseGuard | None = None
        if cluster is not None:
            self.guard = LeaseGuard(cluster, clock.ticks_ns, self._check_lease, loop.call_later, clock.EPOCH_NS)
            self.node.replication.held_replies.attach_guard(self.guard)
            self.bus = ClusterBus(self.node, transports, nodes_conf or Path("nodes.conf"), self.guard)
        self._migrate_pool = MigrateConnectionPool(node.core, node.key_transit, node.memory.transfers, transports)
        self._peer_pool = PeerPool(node.core, node.memory.working, transports)
        migration_links = MigrationLinks(
            node.core, node.migrations, transports, self._peer_pool, self.connections, self._is_stream_congested,
            node.create_unregistered_client,
        )  # fmt: skip
        self._debug_sessions = DebugSessions(self.node, self.connections)
        self.restart = False
        self.exit_status = 0
        self.load_error = ""
        """Why the dataset could not be loaded; "" if loading has not failed."""
        self.on_listening: Callable[[], None] | None = None
        """Called when the ports are open, before the dataset loads."""
        self.on_ready: Callable[[], None] | None = None
        """Called when the ports are open and the dataset is loaded."""
        self._listeners = ClientListeners(config, self._create_listener, self._create_unix_listener)
        self._native = None
        if NATIVE:
            from hashslot.node.net.clients.native_clients import NativeClients
            from hashslot.node.net.peers.native_import import NativeImport

            self._native = NativeClients(self)
            migration_links.attach_native(NativeImport(node.core, self._native.applier, self.send_stream))
        self._delayed_connections: list[Connection] = []
        self._link: ReplicaLink | None = None
        self._lazy_free = self.node.memory.lazy_free
        self._threads = ThreadPoolExecutor(_THREADS, "disk")
        self._thread_work: set[object] = set()
        self._loader: RdbLoader | AofLoader | None = None
        """Set while the data is being loaded at startup."""
        self._housekeeping = Housekeeping(self.node)
        self._checker = ConnectionChecker(self.node, self.connections)
        self._cron = CronTimer(loop, self._run_cron)
        if self.bus is not None:
            self.bus.on_tick_needed = self._cron.wake
        self._stopped = asyncio.Event()
        config.on_change("maxclients", self._on_maxclients_changed)

    # Startup and shutdown ---------------------------------------------------------------------------------------------

    async def start(self, early_sockets: ClientSockets | None = None) -> None:
        """Open the listeners, start the timers, and begin loading the dataset.

        Clients may be waiting on `early_sockets`. They are accepted last, so that a small dataset causes no LOADING error.

        Raises: ListenError if a port is unavailable.
        """
        config = self.config
        self.node.flags.set(SlowPathFlags.LOADING, True)
        self.node.migrations.resume_after_restart()
        self.transports.start()
        await self._listeners.open(early_sockets or {})
        if config.replicaof is not None:
            self.node.replication.follow(*config.replicaof)
        remove_stale_temp_files(Path(config.dir))
        if self.node.clustered:
            self.node.discard_saver.directory.load()
        self.node.rdb_saver.allow_saving(False)
        loader = self._loader = self._create_loader()
        if self.bus is not None:
            await self.bus.start()
        if self.on_listening is not None:
            self.on_listening()
        self._cron.start()
        loader.start()
        accept_at_s = self.loop.time() + (_SHORT_LOAD_S if early_sockets else 0)
        while self._loader is not None and self.loop.time() < accept_at_s:
            await asyncio.sleep(0.001)
        if self.bus is not None:
            await self.bus.logins.wait_for_users()
        await self._listeners.accept()

    def _create_loader(self) -> RdbLoader | AofLoader:
        """Return the loader for the dataset: the AOF if it is enabled and exists, otherwise the RDB file."""
        node = self.node
        if self.config.appendonly:
            replay = node.create_aof_loader(self._on_data_loaded)
            if replay.prepare():
                return replay
        loading = node.create_rdb_loader(node.rdb_saver.path, self._on_data_loaded)
        loading.prepare()
        return loading

    def _on_data_loaded(self, error: LoadError | None) -> None:
        """Finish startup once the RDB file or AOF is loaded: start the AOF if it is enabled, and announce readiness.

        If loading failed with `error`, log the error and shut down with status 1, without modifying any file.
        """
        if error is None:
            try:
                self._report_lost_aof()
                if self.config.appendonly:
                    self.node.aof.start()
                    if isinstance(self._loader, AofLoader) and self._loader.has_skipped_commands:
                        self.node.aof.schedule_rewrite()
                else:
                    self.node.aof.retention.delete_all()
            except OSError as cause:
                error = LoadError(
                    f"Cannot write the append-only file: {cause.filename or self.config.dir}: {cause.strerror}"
                )
        if error is not None:
            log.critical("%s", error)
            self.load_error = str(error)
            self.shut_down(exit_status=1)
            return
        self.node.rdb_saver.allow_saving(True)
        if self.node.replication.synchronous is not None:
            self.node.replication.synchronous.on_loading_done(self._list_data_sources(), self.node.aof.storage)
        assert self._loader is not None
        self.node.migrations.on_file_loaded(self._loader.aux_fields)
        self._loader = None
        self.node.migrations.cleaner.on_data_loaded()
        self.node.catalog_keeper.on_data_loaded()
        self.node.replication.on_loading_done()
        gc.freeze()  # Loaded data is not garbage, so the collector need not scan it.
        trim_heap()
        for kind, setting in (("tcp", "port"), ("tls", "tls_port"), ("unix", "unixsocket")):
            if getattr(self.config, setting):
                log.log(NOTICE, "Ready to accept connections %s", kind)
        notify_ready(self.config.supervised)
        if self.on_ready is not None:
            self.on_ready()

    def _report_lost_aof(self) -> None:
        """Notify the cluster state machine if the AOF has been shortened, or a restarted node has not loaded it.

        Raises: OSError if nodes.conf cannot be written.
        """
        cluster = self.node.cluster
        if cluster is None:
            return
        is_shortened = self.node.aof.directory.has_shortened_file()
        if is_shortened:
            log.warning("The append-only file is shorter than it once was, so it may lack acknowledged writes.")
            cluster.on_loading_done([])
        if is_shortened or (cluster.rejoining and self._is_aof_missed()):
            self.run_cluster(cluster.on_data_lost)
            self.require_saved_cluster()

    def _is_aof_missed(self) -> bool:
        """Return whether the AOF is missing, or is newer than any snapshot but `appendonly` is off."""
        if self.config.appendonly:
            return isinstance(self._loader, RdbLoader)
        return self.node.aof.directory.is_newer_than(self.node.rdb_saver.path)

    def _list_data_sources(self) -> list[str]:
        """Return the kinds of storage, such as an fsynced AOF, from which startup has recovered every write.

        The kinds are listed in `persistence/storage.py`.
        """
        if not isinstance(self._loader, RdbLoader):
            return [FSYNCED_AOF] if self.node.aof.writer.has_fsync_failed else [FSYNCED_AOF, get_written_aof_storage()]
        return [get_rdb_storage(self._loader.saved_offset)] if self.node.rdb_saver.path.exists() else []

    async def _create_listener(self, sock: socket.socket, encrypted: bool) -> Listener:
        """Start accepting clients on the bound socket `sock`, with TLS if `encrypted`."""
        backlog = self.config.tcp_backlog
        if encrypted:
            adopt = self._native.adopt_tls_client if self._native is not None and self._native.owns_sockets else None
            accept = self.transports.accept_client
            return await start_accepting(self.loop, sock, lambda: accept(self._create_protocol, adopt), backlog)
        if self._native is not None and self._native.owns_sockets:
            return self._native.listen(sock, backlog)
        return await start_accepting(self.loop, sock, self._create_protocol, backlog)

    async def _create_unix_listener(self, path: str) -> Listener:
        """Start accepting clients on the Unix socket at `path`."""
        return await self.loop.create_unix_server(lambda: self._create_protocol(unix=True), path)

    def _create_protocol(self, *, unix: bool = False) -> asyncio.BaseProtocol:
        """Return the asyncio protocol that serves a new client, with the native engine if it is in use.

        `unix` is True for a client of the Unix socket. Not used for sockets that the native engine accepts itself.
        """
        return Connection(self, unix) if self._native is None else self._native.create_protocol(unix=unix)

    def install_signal_handlers(self, signals: Sequence[str]) -> None:
        """Shut down gracefully on the named `signals`, skipping those that the platform lacks.

        Call this before `start`, which announces readiness: a signal may arrive at any time after that.
        """
        for name in signals:
            if hasattr(signal, name):
                self._install_signal_handler(getattr(signal, name))

    async def run(self) -> None:
        """Serve until a shutdown is requested, then close everything."""
        await self._stopped.wait()
        await self._close_all()

    def _install_signal_handler(self, number: signal.Signals) -> None:
        """Make the signal `number` trigger a graceful shutdown."""

        def on_signal() -> None:
            """Log the signal `number` for which this handler was installed, and request a graceful shutdown.

            The shutdown options come from that signal's setting, such as `shutdown-on-sigterm`.
            """
            log.warning("Received %s scheduling shutdown...", number.name)
            self.request_shutdown(f"shutdown-on-{number.name.lower()}")

        try:
            self.loop.add_signal_handler(number, on_signal)
        except NotImplementedError, RuntimeError:  # The Windows event loop does not support signal handlers.
            signal.signal(number, lambda *_: self.loop.call_soon_threadsafe(on_signal))

    def request_shutdown(self, setting: str = "shutdown-on-sigterm") -> None:
        """Shut down as SHUTDOWN does, with the options (such as nosave) held by the config setting named `setting`.

        A second request skips waiting for replicas. A long-running script is aborted first.
        """
        shutdown, busy = self.node.shutdown, self.node.script_runner.busy
        if busy.is_suspended:
            busy.abort_for_shutdown()
            busy.call_after_script(lambda: self.request_shutdown(setting))
            return
        options = set(self.config.get(setting).split()) if setting in BY_NAME else set()
        try:
            shutdown.request({*options, "now"} if shutdown.is_pending else options)
        except CommandError as error:
            log.warning("%s", error.text)

    async def _close_all(self) -> None:
        """Close all listeners, links and client connections at shutdown."""
        log.warning("Shutting down after an error..." if self.exit_status else "User requested shutdown...")
        notify_stopping(self.config.supervised)
        self.node.migrations.cleaner.finish_saving()
        self._listeners.close()
        if self._native is not None:
            self._native.close()
        self.transports.close()
        if self._link is not None:
            self._link.close()
        self._debug_sessions.close()
        if self.bus is not None:
            self.bus.close()
        for connection in list(self.connections.values()):
            connection.close_gracefully()
        await asyncio.sleep(0)
        log.warning("Redis is now ready to exit, bye bye...")

    # NodeIO -----------------------------------------------------------------------------------------------------------

    def _check_lease(self) -> None:
        """Make the cluster state machine re-evaluate this primary's lease and write confirmation now.

        Called by `LeaseGuard`, which makes clients wait while either has lapsed. Does nothing on a standalone server.
        """
        if self.bus is not None:
            self._update_stream_sent()
            self.bus.check_lease()

    def run_cluster(self, transition: Transition, *, is_batched: bool = False) -> None:
        """Run a `transition` of the cluster state machine, and apply its effects in order."""
        assert self.bus is not None
        self.bus.run(transition, is_batched=is_batched)

    def require_saved_cluster(self) -> None:
        """Raise OSError if nodes.conf lacks a change, because it cannot be written."""
        if self.bus is not None and (error := self.bus.save_error) is not None:
            raise OSError(error.errno, error.strerror, error.filename)

    def connect_to_primary(self, host: str, port: int) -> None:
        """Replace any existing primary link with one to `host` and `port`."""
        self.disconnect_from_primary()
        create_stream = (
            self._native.create_primary_stream if self._native is not None and self._native.owns_sockets else None
        )
        self._link = ReplicaLink(self.node, self.transports, host, port, create_stream)
        self._link.start()

    def disconnect_from_primary(self) -> None:
        """Close the link to the primary, if there is one."""
        if self._link is not None:
            self._link.close()
            self._link = None

    def free_later(self, dropped: list[Any]) -> None:
        """Free the objects in `dropped` incrementally in later event-loop iterations, so as not to block clients."""
        self.scheduler.start(self._free_next_slice)
        self._lazy_free.add(dropped)

    def is_freeing(self) -> bool:
        """Return whether any object passed to `free_later` is still waiting to be freed."""
        return bool(self._lazy_free)

    def release_unused_memory(self) -> None:
        """Collect garbage and return free heap memory to the OS."""
        gc.collect()
        trim_heap()

    def enforce_client_limits(self) -> None:
        """Update all clients' buffer sizes, and close the clients that exceed a limit."""
        self._checker.check_now()
        evict_clients(self.node.core, self.node.census)

    def _free_next_slice(self) -> int | None:
        """Free a bounded part of the values passed to `free_later`.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        self.node.memory.free_pending(self._lazy_free, _FREE_SLICE)
        if self._lazy_free:
            return 1
        if not any(map(len, self.node.databases)):
            gc.collect()  # Clears Python's free lists, whose small objects each pin a megabyte arena.
            trim_heap()
        return None

    def shut_down(self, restart: bool = False, exit_status: int = 0) -> None:
        """Stop the server: `run` then closes all connections and returns.

        `restart` and `exit_status` are stored for the caller of `run`, which restarts the process or exits with that
        status.
        """
        self.restart = restart
        self.exit_status = exit_status
        self._stopped.set()

    def resume_clients(self) -> None:
        """Schedule a retry of the requests of all clients that were made to wait, for example by CLIENT PAUSE."""
        for client_id, connection in sorted(self._postponed.items()):
            if connection.client.postponed:
                self.loop.call_soon(connection.resume)
            else:
                del self._postponed[client_id]

    def send_migrate_batch(self, batch: MigrateBatch) -> None:
        """Send the keys of one MIGRATE command to its target."""
        self._migrate_pool.send_batch(batch)

    def send_to_peer(
        self, node_id: NodeId, args: list[bytes], done: Callable[[PeerReply], None], timeout_s: float = 0
    ) -> Callable[[], None]:
        """Send a request to the client port of a cluster member. Return a function that cancels it."""
        return self._peer_pool.send(node_id, args, done, timeout_s)

    @cached_property
    def _dropped(self) -> DroppedConnections:
        """The connections that a test has dropped."""
        return DroppedConnections()

    def apply_network_faults(self) -> None:
        """Update all connections after a test has changed the partition, the latency, the lag or the drops."""
        self._dropped.update(self.node.fault_injection.drop_count, self.connections.values())
        for connection in self.connections.values():
            connection.apply_network_faults()
        self._listeners.set_vanished(self.node.fault_injection.has_vanished)
        self.transports.apply_partition()
        if self.bus is not None:
            self.bus.apply_network_faults()
        if self._link is not None:
            self._link.apply_network_faults()

    def trickle_next_output(self, client_id: int, duration_ms: int) -> None:
        """Spread the next output for a client over `duration_ms`."""
        if (connection := self.connections.get(client_id)) is not None:
            trickle_next_output(connection, duration_ms)

    def set_endpoint_port(self, port: int) -> str | None:
        """Also accept clients on `port`, or with 0 stop doing so. Return an error message if that fails."""
        return self._listeners.endpoint.move_to(port)

    def list_bus_links(self) -> list[LinkView]:
        """Return the open cluster bus links to known nodes, for CLUSTER LINKS. Empty on a standalone server."""
        return [] if self.bus is None else self.bus.list_bus_links()

    def describe_bus_login(self) -> dict[str, int | str]:
        """Return the fields of INFO cluster about the login of bus links."""
        return {} if self.bus is None else self.bus.logins.build_info_fields()

    def count_unsent_bus_bytes(self) -> int:
        """Return the size of the send buffers of the cluster bus."""
        return 0 if self.bus is None else self.bus.count_unsent_bytes()

    def clock_ms(self) -> int:
        """Read the wall clock, update the node's cached time, and return it as Unix time in ms."""
        self.node.set_time(_now_ms())
        return self.node.now_ms

    def system_us(self) -> int:
        """Return the system's Unix time in microseconds."""
        return clock.wall_ns() // 1000

    def monotonic_ms(self) -> int:
        """Return monotonic time in ms, offset to equal Unix time at process start."""
        return monotonic_ms()

    def generate_secret(self, size: int) -> bytes:
        """Return `size` cryptographically secure random bytes."""
        return os.urandom(size)

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Run `action` after `delay_ms`. If a Lua script is then making the node reply BUSY, wait until the script ends."""
        self.loop.call_later(delay_ms / 1000, self._run_unless_busy, action)

    def _run_unless_busy(self, action: Callable[[], None]) -> None:
        """Run `action` now or, if a Lua script has exceeded `busy-reply-threshold`, when that script has ended."""
        self.node.python_entries.record(EntryCause.TIMER)
        if self._is_script_busy():
            self.node.script_runner.busy.call_after_script(action)
        else:
            action()

    def _is_script_busy(self) -> bool:
        """Return whether a Lua script has exceeded `busy-reply-threshold` and is still running."""
        return self.node.script_runner.busy.is_suspended

    def _is_disk_busy(self) -> bool:
        """Return whether the node is waiting for a disk thread."""
        return bool(self._thread_work) or self.node.rdb_saver.is_waiting_for_disk

    def run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        """Call `work` in a background thread for disk operations. When it has returned, call `then` on the event loop."""
        token = object()  # Not `run` itself: that cycle would keep the data of `work`, which counts against `maxmemory`.

        def run() -> None:
            """Call the blocking function `work` in this worker thread, then schedule `then` on the event loop.

            The callback `then` is skipped if the loop has been closed.
            """
            work()
            with suppress(RuntimeError):  # The event loop has been closed.
                self.loop.call_soon_threadsafe(then)
            self._thread_work.remove(token)

        self._thread_work.add(token)
        self._threads.submit(run)

    def call_soon(self, action: Callable[[], None]) -> None:
        """Run `action` in the next event-loop iteration, even if a long script is running."""
        self.loop.call_soon(action)

    # Connections --------------------------------------------------------------------------------------------------

    def add_postponed(self, connection: Connection) -> None:
        """Have `resume_clients` resume `connection`, whose next request must wait."""
        self._postponed[connection.client.id] = connection

    def remove_connection(self, client_id: int) -> None:
        """Forget a connection that has been closed."""
        self.connections.pop(client_id, None)
        self._postponed.pop(client_id, None)
        self._checker.forget(client_id)

    def find_rejection(self, connection: Connection) -> str:
        """Return the error reply that rejects a new connection (`maxclients` or protected mode), or "" to accept it."""
        if self.transports.handshakes.pending:
            self.transports.handshakes.abort_excess()
        if self._count_free_connections() <= 0:
            cluster = self.node.cluster
            return "ERR max number of clients " + ("reached" if cluster is None else "+ cluster connections reached")
        client = connection.client
        if client.unix or not client.ip or is_loopback(client.ip):
            return ""
        if self.config.protected_mode and self.node.users.default.needs_no_password:
            return PROTECTED_MODE_ERROR
        return ""

    def log_protocol_error(self, client: Client, error: ProtocolError) -> None:
        """Count and log a protocol error that ends the client's connection."""
        self.node.stats.record_error("ERR")
        if isinstance(error, UnexpectedTlsError):
            self.transports.handshakes.log_failure(f"Client {client.address}", client.ip, str(error))
        else:
            log.info("Protocol error (%a) from client: %s", str(error), client.address)

    def _count_free_connections(self) -> int:
        """Return how many connections `maxclients` leaves after clients and cluster bus links."""
        cluster = self.node.cluster
        links = 0 if cluster is None else 2 * (len(cluster.members) - 1)  # One inbound and one outbound link per member.
        return self.config.maxclients - len(self.connections) - links

    def get_output_limit(self, client: Client) -> BufferLimit:
        """Return the `client-output-buffer-limit` for the client's class."""
        limits = self.config.client_output_buffer_limit
        if client.is_replica:
            return self.node.replication.primary_side.output_limit
        return limits.pubsub if client.slow_path_flags & SlowPathFlags.SUBSCRIBED else limits.normal

    def _on_maxclients_changed(self, clients_max: int) -> str | None:
        """Raise the open-files limit for a new `maxclients`. Return an error message if the OS does not allow that many."""
        possible = raise_open_files_limit(clients_max)
        if possible >= clients_max:
            return None
        return f"The operating system is not able to handle the specified number of clients, try with {possible}"

    # Timers -------------------------------------------------------------------------------------------------------

    def on_slow_path_request(self) -> None:
        """Note that a client's request runs in Python, where it may start anything that needs the periodic tasks."""
        self._housekeeping.has_served_in_python = True
        self._cron.wake()

    def _run_cron(self) -> int:
        """Run the periodic tasks that are due, and log any exception. Return for how many ms none will be due."""
        if self.node.debug.pause_cron:
            return 0
        bus, housekeeping = self.bus, self._housekeeping
        now_ms = monotonic_ms()  # The timer counts from the start of this tick.
        self.node.python_entries.record(EntryCause.TIMER)
        try:
            if self._cron.was_woken or now_ms >= housekeeping.idle_until_ms:
                self._cron.was_woken, housekeeping.idle_until_ms = False, now_ms
                self._run_due_tasks(now_ms)
                housekeeping.idle_until_ms += self._prepare_sleep(now_ms)
            if bus is not None and bus.is_tick_due():
                bus.tick()
                self.node.replication.flush()
        except Exception:
            log.exception("Internal error in the node's periodic tasks")
            return 0
        idle_ms = 0 if self._cron.was_woken else housekeeping.idle_until_ms - now_ms
        if idle_ms and bus is not None:
            idle_ms = min(idle_ms, bus.get_idle_ms(now_ms))
            if idle_ms and self._native is not None and bus.watches_writes:
                self._native.call_after_next_write(self._cron.wake)
        return idle_ms

    def _run_due_tasks(self, now_ms: int) -> None:
        """Run the periodic tasks that are due at `now_ms`, except those of the cluster bus.

        A busy node runs all of them, and a quiet node only a few (see `housekeeping.py`).
        """
        housekeeping, aof = self._housekeeping, self.node.aof
        if housekeeping.is_due(now_ms):
            if housekeeping.is_resting:
                self._run_resting_tasks()
            elif housekeeping.is_brief:
                self._run_brief_tasks()
            else:
                self._run_periodic_tasks()
        if aof.is_enabled and not aof.writer.get_idle_ms(now_ms):
            aof.tick(self.clock_ms(), monotonic_ms())

    def _prepare_sleep(self, now_ms: int) -> int:
        """Return for how many ms the periodic timer may sleep, because no task will be due.

        If a write could make a task due sooner, also arrange for the native engine's next write to wake the timer.
        """
        idle_ms, aof = self._housekeeping.get_idle_ms(now_ms), self.node.aof
        if aof.is_enabled:
            idle_ms = min(idle_ms, aof.writer.get_idle_ms(now_ms))
        if idle_ms and self._native is not None and self._housekeeping.must_wake_on_write():
            self._native.call_after_next_write(self._cron.wake)
        return idle_ms

    def _run_brief_tasks(self) -> None:
        """Run only active expiry and replication's timers, which even a nearly idle node needs more than once per second."""
        self.clock_ms()
        self.scheduler.start_now(self._run_expire_cycle)
        self.node.replication.tick(monotonic_ms())

    def _run_resting_tasks(self) -> None:
        """Run the periodic tasks that even an idle node needs, such as replication timers, save points and statistics."""
        node, now_ms = self.node, self.clock_ms()
        node.replication.tick(monotonic_ms())
        node.key_access.tick()
        node.blocking.tick()
        node.rdb_saver.tick(now_ms)
        node.aof.retention.tick(monotonic_ms())
        node.hotkeys.tick()
        node.maint_notifications.poll()
        node.stats.sample(node.commands.count_calls(), now_ms)
        node.replication.flush()

    def _run_periodic_tasks(self) -> None:
        """Run all time-driven work: timeouts, expiry, eviction, persistence and replication.

        Called ten times per second, or once per second on a quiet node (`housekeeping.py`).
        """
        node = self.node
        now_ms = self.clock_ms()
        if node.flags.mask & SlowPathFlags.PAUSED:
            node.pause.end_expired_pauses(node.io.monotonic_ms())
        node.reply_gate.tick(monotonic_ms())
        node.replication.tick(monotonic_ms())
        if not node.flags.mask & SlowPathFlags.BUSY:
            self.scheduler.start_now(self._run_expire_cycle)
            node.key_access.tick()
            node.memory.tick()
            evict_clients(node.core, node.census)
            node.blocking.tick()
            node.migrations.tick()
            node.rdb_saver.tick(now_ms)
        node.aof.tick(now_ms, monotonic_ms())  # Acknowledged writes must reach the disk even during a long script.
        node.aof.retention.tick(monotonic_ms())
        node.shutdown.tick(monotonic_ms())
        node.hotkeys.tick()
        node.maint_notifications.poll()
        node.stats.sample(node.commands.count_calls(), now_ms)
        self._checker.tick(monotonic_ms())
        self._housekeeping.on_full_tick()
        node.replication.flush()

    def flush_after_stream(self, connection: Connection) -> None:
        """Schedule the replies that `connection` has buffered to be sent at the end of this event-loop iteration.

        The write commands of the iteration are sent to the replicas before those replies.
        """
        if not self._delayed_connections:
            self.loop.call_soon(self._end_iteration)
        self._delayed_connections.append(connection)

    def _end_iteration(self) -> None:
        """Send the write commands of this event-loop iteration to the replicas, then the buffered replies to the clients."""
        self.send_stream()
        connections, self._delayed_connections = self._delayed_connections, []
        for connection in connections:
            connection.flush_delayed_output()

    def send_stream(self) -> None:
        """Send the write commands buffered during this event-loop iteration to the replicas.

        Called before any reply that depends on those writes is sent to a client.
        """
        guard, bus, watching = self.guard, self.bus, None
        replication, started_ns = self.node.replication, clock.ticks_ns()
        written_offset = replication.offset if replication.pending and not replication.is_replica else 0
        if guard is not None and bus is not None and started_ns >= guard.report_writes_at_ns:
            if bus.delegation is not None and bus.delegation.record_writes():
                watching = bus.delegation
            else:
                bus.report_writes()
        replication.flush()
        self._update_stream_sent()
        if written_offset:
            replication.held_replies.timer.begin(written_offset, started_ns, clock.ticks_ns())
        if bus is not None and watching is not None and not watching.can_answer_writes():
            bus.report_writes()

    def _update_stream_sent(self) -> None:
        """Record whether the whole replication stream has left the sockets that lead to the replicas.

        Until it has, replies to writes are held, because unsent data would be lost if this process died.
        """
        if self.guard is not None:
            links = [
                self.connections.get(peer.client.id)
                for peer in self.node.replication.primary_side.online_replicas
                if peer.streaming
            ]
            sent = all(link is None or is_output_sent(link.transport) for link in links)
            self.node.replication.held_replies.set_stream_sent(sent=sent)

    def _is_stream_congested(self) -> bool:
        """Return whether replies have to wait until a replica has read more of the replication stream."""
        self._update_stream_sent()
        return self.node.replication.held_replies.tracker.is_limited_by(ReplyPolicy.SENT, self.node.replication.offset)

    def _run_expire_cycle(self) -> int | None:
        """Run one time slice of active expiry, as a background job that continues while many keys are expiring.

        Returns the ms until the scheduler should call this again, or None to end the job.
        """
        stats, began_ns, pause_ms = self.node.stats, clock.work_ns(), None
        while not pause_ms and self.node.expiry.expire_keys(_EXPIRE_BATCH_SIZE) > _EXPIRE_BATCH_SIZE // 4:
            if clock.work_ns() - began_ns > BUDGET_NS:
                stats.expired_time_cap_reached += 1
                pause_ms = _EXPIRE_PAUSE_MS
        elapsed_ns = clock.work_ns() - began_ns
        stats.active_expire_cycle_usec += elapsed_ns // 1000
        self.node.latency.record("expire-cycle", elapsed_ns // 1_000_000)
        self.node.replication.flush()
        return pause_ms


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return a uvloop event loop if uvloop is installed, otherwise a standard one."""
    try:
        import uvloop
    except ImportError:
        return asyncio.new_event_loop()
    return uvloop.new_event_loop()


def _now_ms() -> int:
    """Return the wall-clock time as Unix time in ms."""
    return clock.wall_ns() // 1_000_000


def preload_engine() -> None:
    """Import the modules that the engine would import when it is first used, so that forked nodes share them."""
    if NATIVE:
        for name in (
            "types.native_entries",
            "memory.native_memory",
            "net.clients.native_clients",
            "net.peers.native_import",
        ):
            import_module(f"hashslot.node.{name}")
