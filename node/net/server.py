"""One node as a running process: its listeners, its timers, and what the node asks of the world. I/O.

The node (`program/node.py`) decides; this module gives it time, connections and a bus, and carries out what it asks for.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
import socket
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.views import LinkView
from hashslot.gossip.ids import RandomSource
from hashslot.node.aof.loader import AofLoader
from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError, ProtocolError, UnexpectedTlsError
from hashslot.node.engine.gate import LeaseGuard
from hashslot.node.engine.lazy_free import LazyFreeQueue
from hashslot.node.memory.clients import evict_clients
from hashslot.node.memory.process import trim_heap
from hashslot.node.migration.key_migration import MigrateBatch
from hashslot.node.net.bus import ClusterBus
from hashslot.node.net.clock import EPOCH_NS, monotonic_ms, ticks_ns
from hashslot.node.net.connection import Connection, flush_delayed_replies
from hashslot.node.net.debug_sessions import DebugSessions
from hashslot.node.net.listeners import ClientListeners
from hashslot.node.net.migrate_pool import MigrateConnectionPool
from hashslot.node.net.migration_link import MigrationLinks
from hashslot.node.net.native_clients import PROTECTED_MODE_ERROR, NativeClients
from hashslot.node.net.replication_link import ReplicaLink
from hashslot.node.net.sockets import Listener, is_loopback, is_output_sent, raise_open_files_limit
from hashslot.node.net.supervision import notify_ready, notify_stopping
from hashslot.node.net.transports import TransportFactory
from hashslot.node.persistence.rdb_loader import LoadError, RdbLoader
from hashslot.node.persistence.snapshot_file import remove_stale_temp_files
from hashslot.node.runtime.logs import NOTICE
from hashslot.node.runtime.node import Node
from hashslot.node.settings.compound_types import BufferLimit
from hashslot.node.settings.config import BY_NAME, Config
from hashslot.node.settings.process import ProcessIdentity

log = logging.getLogger("hashslot")

CRON_S = 0.1
_THREADS = 4
"""They wait for the disk: one writes the append-only file while another syncs it, and a third writes a new base."""
_FREE_SLICE = 4000
_EXPIRE_BATCH_SIZE = 500
_EXPIRE_BUDGET_NS = 2_000_000
_EXPIRE_PAUSE_S = 0.006
"""So long clients are served before active expiry, when it finds much to do, goes on: a quarter of the time is its own."""


class NodeServer:
    """Runs a node on an event loop. Implements `NodeIO`."""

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
        self.loop = loop
        self.config = config
        self.connections: dict[int, Connection] = {}
        self.node = Node(config, self, random, _now_ms(), cluster=cluster, identity=identity)
        self.transports = wires = TransportFactory(config, loop, self._count_free_connections)
        self.bus: ClusterBus | None = None
        self.guard: LeaseGuard | None = None
        if cluster is not None:
            self.guard = LeaseGuard(cluster, ticks_ns, self._check_lease, loop.call_later, EPOCH_NS)
            self.bus = ClusterBus(self.node, wires, nodes_conf or Path("nodes.conf"), self.guard)
        self._migrate_pool = MigrateConnectionPool(self.node, wires)
        self._migration_links = MigrationLinks(self.node, wires, self.connections)
        self._debug_sessions = DebugSessions(self.node, self.connections)
        self.restart = False
        self.exit_status = 0
        self.load_error = ""
        """Why the data could not be loaded; "" when that did not happen."""
        self._listeners = ClientListeners(config, self._create_listener, self._create_unix_listener)
        self._native = NativeClients(self) if NATIVE else None
        self._delayed_connections: list[Connection] = []
        self._link: ReplicaLink | None = None
        self._lazy_free = LazyFreeQueue()
        self._threads = ThreadPoolExecutor(_THREADS, "disk")
        self._expire_cycle_scheduled = False
        """Whether active expiry goes on soon, by itself."""
        self._stopped = asyncio.Event()
        config.on_change("maxclients", self._on_maxclients_changed)

    # Start and end ------------------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Open all listeners and timers. ListenError when a port is taken."""
        config = self.config
        self.node.set_slow_path_flag(SlowPathFlags.LOADING, True)
        self.node.migrations.resume_after_restart()
        self.transports.start()
        await self._listeners.open()
        if config.replicaof is not None:
            self.node.replication.follow(*config.replicaof)
        remove_stale_temp_files(Path(config.dir))
        self.node.rdb_saver.can_save = False
        loading = self._create_loader()
        if self.bus is not None:
            await self.bus.start()
        self.loop.call_later(CRON_S, self._on_cron_timer)
        loading.start()

    def _create_loader(self) -> RdbLoader | AofLoader:
        """What to load: the append-only file, if one is written and there; else the RDB file."""
        node = self.node
        if self.config.appendonly:
            replay = AofLoader(node, node.aof.directory, self._on_data_loaded)
            if replay.prepare():
                return replay
        loading = RdbLoader(node, node.rdb_saver.path, self._on_data_loaded)
        loading.prepare()
        return loading

    def _on_data_loaded(self, error: LoadError | None) -> None:
        """The data is there, or can not be had: then the node ends, and nothing on disk is touched."""
        if error is None and self.config.appendonly:
            try:
                self.node.aof.start()
            except OSError as why:
                error = LoadError(f"The append-only file can not be written: {why.filename or ''}: {why.strerror}")
        if error is not None:
            log.critical("%s", error)
            self.load_error = str(error)
            self.shut_down(exit_status=1)
            return
        self.node.rdb_saver.can_save = True
        self._drop_foreign_slots()
        self.node.replication.on_loading_done()
        gc.freeze()  # What was loaded is no garbage: the collector need not walk it.
        trim_heap()
        for kind, setting in (("tcp", "port"), ("tls", "tls_port"), ("unix", "unixsocket")):
            if getattr(self.config, setting):
                log.log(NOTICE, "Ready to accept connections %s", kind)
        notify_ready(self.config.supervised)

    def _drop_foreign_slots(self) -> None:
        """Keys of slots that another node owns by now are not ours any more (as Valkey does; a replica asks its primary)."""
        cluster = self.node.cluster
        if cluster is None or cluster.myself.is_replica or not len(self.node.databases[0]):
            return
        keys = self.node.databases[0].slots
        foreign = [slot for slot, held in enumerate(keys) if held and cluster.slot_owner(slot) not in (None, cluster.myself)]
        if foreign:
            log.warning("Keys of %d slots that other nodes own were found in the RDB file: they are dropped.", len(foreign))
            self.node.drop_slots(foreign)

    async def _create_listener(self, plain: socket.socket, encrypted: bool) -> Listener:
        """Serve whoever connects to a bound socket."""
        backlog = self.config.tcp_backlog
        if encrypted:
            adopt = self._native.adopt_tls_client if self._native is not None and self._native.owns_sockets else None
            accept = self.transports.accept_client
            return await self.loop.create_server(lambda: accept(self._create_protocol, adopt), sock=plain, backlog=backlog)
        if self._native is not None and self._native.owns_sockets:
            return self._native.listen(plain, backlog)
        return await self.loop.create_server(self._create_protocol, sock=plain, backlog=backlog)

    async def _create_unix_listener(self, path: str) -> Listener:
        return await self.loop.create_unix_server(lambda: self._create_protocol(unix=True), path)

    def _create_protocol(self, *, unix: bool = False) -> asyncio.BaseProtocol:
        """The connection of a client whose socket the event loop has."""
        return Connection(self, unix) if self._native is None else self._native.create_protocol(unix=unix)

    def install_signal_handlers(self, signals: Sequence[str]) -> None:
        """Shut down in order at these signals, where the system has them. To be called before `start`, which says that
        the node is ready: from then on somebody may end it."""
        for name in signals:
            if hasattr(signal, name):
                self._install_signal_handler(getattr(signal, name))

    async def run(self) -> None:
        """Serve until shut down."""
        await self._stopped.wait()
        await self._close_all()

    def _install_signal_handler(self, number: signal.Signals) -> None:
        def heard() -> None:
            log.warning("Received %s scheduling shutdown...", number.name)
            self.request_shutdown(f"shutdown-on-{number.name.lower()}")

        try:
            self.loop.add_signal_handler(number, heard)
        except (NotImplementedError, RuntimeError):  # Windows has no signals on the loop
            signal.signal(number, lambda *_: self.loop.call_soon_threadsafe(heard))

    def request_shutdown(self, setting: str = "shutdown-on-sigterm") -> None:
        """End as SHUTDOWN does, with the words of this setting; at once when that was asked for before."""
        closing, busy = self.node.shutdown, self.node.script_runner.busy
        if busy.is_suspended:
            busy.abort_for_shutdown()
            busy.call_after_script(lambda: self.request_shutdown(setting))
            return
        words = set(self.config.get(setting).split()) if setting in BY_NAME else set()
        try:
            closing.request({*words, "now"} if closing.is_pending else words)
        except CommandError as error:
            log.warning("%s", error.text)

    async def _close_all(self) -> None:
        log.warning("User requested shutdown...")
        notify_stopping(self.config.supervised)
        self._listeners.close()
        self.transports.close()
        if self._link is not None:
            self._link.close()
        self._migrate_pool.close()
        self._migration_links.close()
        self._debug_sessions.close()
        if self.bus is not None:
            self.bus.close()
        for connection in list(self.connections.values()):
            connection.close_gracefully()
        await asyncio.sleep(0)
        log.warning("Redis is now ready to exit, bye bye...")

    # What the node asks for: NodeIO -------------------------------------------------------------------------------

    def _check_lease(self) -> None:
        """A request has come outside of the guard's window, or replies wait."""
        if self.bus is not None:
            self._update_stream_sent()
            self.bus.check_lease()

    def apply_effects(self, effects: Sequence[Any]) -> None:
        if self.bus is not None:
            self.bus.apply_effects(effects)

    def connect_to_primary(self, host: str, port: int) -> None:
        self.disconnect_from_primary()
        self._link = ReplicaLink(self.node, self.transports, host, port)
        self._link.start()

    def disconnect_from_primary(self) -> None:
        if self._link is not None:
            self._link.close()
            self._link = None

    def free_later(self, dropped: list[Any]) -> None:
        if not self._lazy_free:
            self.loop.call_soon(self._free_next_slice)
        self._lazy_free.add(dropped)

    def is_freeing(self) -> bool:
        return bool(self._lazy_free)

    def release_unused_memory(self) -> None:
        gc.collect()
        trim_heap()

    def enforce_client_limits(self) -> None:
        for connection in list(self.connections.values()):
            connection.tick(self.node.now_ms)
        evict_clients(self.node)

    def _free_next_slice(self) -> None:
        """Free one slice of what nobody needs any more, and come back for the next."""
        self.node.memory.free_pending(self._lazy_free, _FREE_SLICE)
        if self._lazy_free:
            self.loop.call_later(0.001, self._free_next_slice)
        elif not any(map(len, self.node.databases)):
            gc.collect()  # Python keeps thousands of small objects for reuse, and each keeps a megabyte around it.
            trim_heap()

    def shut_down(self, restart: bool = False, exit_status: int = 0) -> None:
        self.restart = restart
        self.exit_status = exit_status
        self._stopped.set()

    def resume_clients(self) -> None:
        for connection in list(self.connections.values()):
            self.loop.call_soon(connection.resume)

    def send_migrate_batch(self, shipment: MigrateBatch) -> None:
        self._migrate_pool.send_batch(shipment)

    def apply_partition(self) -> None:
        if self.bus is not None:
            self.bus.apply_partition()
        if self._link is not None:
            self._link.apply_partition()

    def list_bus_links(self) -> list[LinkView]:
        return [] if self.bus is None else self.bus.list_bus_links()

    def clock_ms(self) -> int:
        now_ms = _now_ms()
        self.node.set_time(now_ms)
        return now_ms

    def monotonic_ms(self) -> int:
        return monotonic_ms()

    def generate_secret(self, size: int) -> bytes:
        return os.urandom(size)

    ticks_ns = staticmethod(time.perf_counter_ns)

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        self.loop.call_later(delay_ms / 1000, self._run_unless_busy, action)

    def _run_unless_busy(self, action: Callable[[], None]) -> None:
        if self.node.slow_path_flags & SlowPathFlags.BUSY:
            self.node.script_runner.busy.call_after_script(action)
        else:
            action()

    def run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        def run() -> None:
            work()
            with suppress(RuntimeError):  # The loop is closed: nobody waits for it any more.
                self.loop.call_soon_threadsafe(then)

        self._threads.submit(run)

    def call_soon(self, action: Callable[[], None]) -> None:
        self.loop.call_soon(action)

    # Connections --------------------------------------------------------------------------------------------------

    def find_rejection(self, connection: Connection) -> str:
        """Why this connection can not be served, as an error reply; "" when it can."""
        self.transports.handshakes.abort_excess()
        if self._count_free_connections() <= 0:
            cluster = self.node.cluster
            return "ERR max number of clients " + ("reached" if cluster is None else "+ cluster connections reached")
        client = connection.client
        is_local = client.unix or not client.ip or is_loopback(client.ip)
        if self.config.protected_mode and self.node.users.default.needs_no_password and not is_local:
            return PROTECTED_MODE_ERROR
        return ""

    def log_protocol_error(self, client: Client, error: ProtocolError) -> None:
        """What a client has sent is no request, and its connection ends."""
        self.node.stats.record_error("ERR")
        if isinstance(error, UnexpectedTlsError):
            self.transports.handshakes.log_failure(f"Client {client.address}", client.ip, str(error))
        else:
            log.info("Protocol error (%a) from client: %s", str(error), client.address)

    def _count_free_connections(self) -> int:
        """How many connections there may be besides those of clients and nodes."""
        cluster = self.node.cluster
        links = 0 if cluster is None else 2 * (len(cluster.members) - 1)  # Each member has one to us, and we one to it.
        return self.config.maxclients - len(self.connections) - links

    def get_output_limit(self, client: Client) -> BufferLimit:
        """client-output-buffer-limit for this client's class."""
        limits = self.config.client_output_buffer_limit
        if client.is_replica:
            return self.node.replication.primary_side.output_limit
        return limits.pubsub if client.slow_path_flags & SlowPathFlags.SUBSCRIBED else limits.normal

    def _on_maxclients_changed(self, clients_max: int) -> str | None:
        possible = raise_open_files_limit(clients_max)
        if possible >= clients_max:
            return None
        return f"The operating system is not able to handle the specified number of clients, try with {possible}"

    # Timers -------------------------------------------------------------------------------------------------------

    def _on_cron_timer(self) -> None:
        """It is time for a turn. On a busy machine that may be noticed late, and then answers lie unread in the sockets: the
        loop takes them in first, or whoever sent them would be called silent."""
        self.loop.call_soon(self.loop.call_soon, self._run_cron)

    def _run_cron(self) -> None:
        began = time.monotonic()
        try:
            if not self.node.debug.pause_cron:
                self._run_periodic_tasks()
        except Exception:
            log.exception("Internal error in the node's timer")
        self.loop.call_later(max(0.0, CRON_S - (time.monotonic() - began)), self._on_cron_timer)

    def _run_periodic_tasks(self) -> None:
        """Ten times a second: everything that time alone brings about."""
        node = self.node
        now_ms = _now_ms()
        node.set_time(now_ms)
        if node.slow_path_flags & SlowPathFlags.PAUSED:
            node.expire_pauses()
        node.reply_gate.tick(monotonic_ms())
        node.replication.tick(monotonic_ms())
        if not node.slow_path_flags & SlowPathFlags.BUSY:
            if not self._expire_cycle_scheduled:
                self._run_expire_cycle()
            node.key_access.tick()
            node.memory.tick()
            evict_clients(node)
            node.blocking.tick(now_ms)
            node.migrations.tick()
            node.rdb_saver.tick(now_ms)
        node.aof.tick(
            now_ms, monotonic_ms()
        )  # While a script runs for long, too, the disk gets what was acknowledged before.
        node.shutdown.tick(monotonic_ms())
        node.hotkeys.tick()
        node.maint_notifications.poll()
        node.stats.sample(node.commands.count_calls(), now_ms)
        for connection in list(self.connections.values()):
            connection.tick(now_ms)
        if self.bus is not None:
            self.bus.tick()
        node.replication.flush()

    def flush_after_stream(self, connection: Connection) -> None:
        """Let this connection's replies leave at the end of the loop turn, behind the replication stream."""
        if not self._delayed_connections:
            self.loop.call_soon(self._end_iteration)
        self._delayed_connections.append(connection)

    def _end_iteration(self) -> None:
        self.send_stream()
        leaving, self._delayed_connections = self._delayed_connections, []
        flush_delayed_replies(leaving, self.node.aof.writer)

    def send_stream(self) -> None:
        """The loop turn is over: replicas are told what was written in it, before anybody gets a reply that rests on it."""
        guard = self.guard
        if guard is not None and self.bus is not None and ticks_ns() >= guard.report_writes_at_ns:
            self.bus.report_writes()
        self.node.replication.flush()
        self._update_stream_sent()

    def _update_stream_sent(self) -> None:
        """Have the replicas' sockets taken the stream? What has not left would be lost with this process."""
        if self.guard is not None:
            links = [
                self.connections.get(peer.client.id)
                for peer in self.node.replication.primary_side.online_replicas
                if peer.streaming
            ]
            self.guard.set_stream_sent(sent=all(link is None or is_output_sent(link.transport) for link in links))

    def _run_expire_cycle(self) -> None:
        """Active expiry: a slice, and the next one soon while there is much to remove."""
        self._expire_cycle_scheduled = False
        stats, began_ns = self.node.stats, time.perf_counter_ns()
        while self.node.run_active_expiry(_EXPIRE_BATCH_SIZE) > _EXPIRE_BATCH_SIZE // 4:
            if time.perf_counter_ns() - began_ns > _EXPIRE_BUDGET_NS:
                stats.expired_time_cap_reached += 1
                self._expire_cycle_scheduled = True
                self.loop.call_later(_EXPIRE_PAUSE_S, self._continue_expire_cycle)
                break
        elapsed_ns = time.perf_counter_ns() - began_ns
        stats.active_expire_cycle_usec += elapsed_ns // 1000
        self.node.latency.record("expire-cycle", elapsed_ns // 1_000_000)

    def _continue_expire_cycle(self) -> None:
        self._expire_cycle_scheduled = False
        if not self.node.slow_path_flags & SlowPathFlags.BUSY:
            self.node.set_time(_now_ms())
            self._run_expire_cycle()
            self.node.replication.flush()


def new_event_loop() -> asyncio.AbstractEventLoop:
    """uvloop's where it exists, else the standard one."""
    try:
        import uvloop
    except ImportError:
        return asyncio.new_event_loop()
    return uvloop.new_event_loop()


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
