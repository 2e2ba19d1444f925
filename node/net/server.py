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

from hashslot.cluster.machine import Cluster
from hashslot.cluster.views import LinkView
from hashslot.gossip.ids import RandomSource
from hashslot.node.aof.loader import Replay
from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.client import Client, Unusual
from hashslot.node.engine.errors import CommandError, EncryptedRequest, ProtocolError
from hashslot.node.engine.gate import Guard
from hashslot.node.engine.lazy_free import Remains
from hashslot.node.memory.clients import evict_clients
from hashslot.node.memory.process import give_back
from hashslot.node.migration.key_migration import Shipment
from hashslot.node.net.bus import Bus
from hashslot.node.net.clock import EPOCH_NS, steady_ms, ticks_ns
from hashslot.node.net.connection import Connection, leave_together
from hashslot.node.net.debug_sessions import DebugSessions
from hashslot.node.net.listeners import Listening
from hashslot.node.net.migrate_pool import TransitLinks
from hashslot.node.net.migration_link import Links
from hashslot.node.net.native_clients import PROTECTED, NativeClients
from hashslot.node.net.replication_link import ReplicaLink
from hashslot.node.net.sockets import Listener, has_left, is_loopback, make_room_for
from hashslot.node.net.supervision import tell_ready, tell_stopping
from hashslot.node.net.transports import Wires
from hashslot.node.persistence.rdb_loader import LoadError, Loading
from hashslot.node.persistence.snapshot_file import remove_leftovers
from hashslot.node.runtime.logs import NOTICE
from hashslot.node.runtime.node import Node
from hashslot.node.settings.compound_types import BufferLimit
from hashslot.node.settings.config import BY_NAME, Config
from hashslot.node.settings.process import Identity

log = logging.getLogger("hashslot")

CRON_S = 0.1
_THREADS = 4
"""They wait for the disk: one writes the append-only file while another syncs it, and a third writes a new base."""
_FREE_SLICE = 4000
_SWEEP_VISITS = 500
_SWEEP_BUDGET_NS = 2_000_000
_SWEEP_PAUSE_S = 0.006
"""So long clients are served before active expiry, when it finds much to do, goes on: a quarter of the time is its own."""


class Server:
    """Runs a node on an event loop. Implements `NodeIO`."""

    def __init__(
        self,
        config: Config,
        loop: asyncio.AbstractEventLoop,
        random: RandomSource,
        *,
        cluster: Cluster | None = None,
        identity: Identity | None = None,
        nodes_conf: Path | None = None,
    ) -> None:
        self.loop = loop
        self.config = config
        self.connections: dict[int, Connection] = {}
        self.node = Node(config, self, random, _now_ms(), cluster=cluster, identity=identity)
        self.wires = wires = Wires(config, loop, self._places)
        self.bus: Bus | None = None
        self.guard: Guard | None = None
        if cluster is not None:
            self.guard = Guard(cluster, ticks_ns, self._check_lease, loop.call_later, EPOCH_NS)
            self.bus = Bus(self.node, wires, nodes_conf or Path("nodes.conf"), self.guard)
        self._transit_links = TransitLinks(self.node, wires)
        self._migration_links = Links(self.node, wires, self.connections)
        self._debug_sessions = DebugSessions(self.node, self.connections)
        self.restart = False
        self.exit_status = 0
        self.load_error = ""
        """Why the data could not be loaded; "" when that did not happen."""
        self._listening = Listening(config, self._let_in, self._let_in_unix)
        self._native = NativeClients(self) if NATIVE else None
        self._leaving: list[Connection] = []
        self._link: ReplicaLink | None = None
        self._to_free = Remains()
        self._threads = ThreadPoolExecutor(_THREADS, "disk")
        self._sweeps = False
        """Whether active expiry goes on soon, by itself."""
        self._stopped = asyncio.Event()
        config.on_change("maxclients", self._make_room)

    # Start and end ------------------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Open all listeners and timers. ListenError when a port is taken."""
        config = self.config
        self.node.mark(Unusual.LOADING, True)
        self.node.migrations.resume()
        self.wires.begin()
        await self._listening.open()
        if config.replicaof is not None:
            self.node.replication.follow(*config.replicaof)
        remove_leftovers(Path(config.dir))
        self.node.saving.allowed = False
        loading = self._choose_data()
        if self.bus is not None:
            await self.bus.start()
        self.loop.call_later(CRON_S, self._cron)
        loading.begin()

    def _choose_data(self) -> Loading | Replay:
        """What to load: the append-only file, if one is written and there; else the RDB file."""
        node = self.node
        if self.config.appendonly:
            replay = Replay(node, node.aof.folder, self._loaded)
            if replay.look():
                return replay
        loading = Loading(node, node.saving.path, self._loaded)
        loading.look()
        return loading

    def _loaded(self, error: LoadError | None) -> None:
        """The data is there, or can not be had: then the node ends, and nothing on disk is touched."""
        if error is None and self.config.appendonly:
            try:
                self.node.aof.begin()
            except OSError as why:
                error = LoadError(f"The append-only file can not be written: {why.filename or ''}: {why.strerror}")
        if error is not None:
            log.critical("%s", error)
            self.load_error = str(error)
            self.shut_down(exit_status=1)
            return
        self.node.saving.allowed = True
        self._drop_foreign_slots()
        self.node.replication.loaded()
        gc.freeze()  # What was loaded is no garbage: the collector need not walk it.
        give_back()
        for kind, setting in (("tcp", "port"), ("tls", "tls_port"), ("unix", "unixsocket")):
            if getattr(self.config, setting):
                log.log(NOTICE, "Ready to accept connections %s", kind)
        tell_ready(self.config.supervised)

    def _drop_foreign_slots(self) -> None:
        """Keys of slots that another node owns by now are not ours any more (as Valkey does; a replica asks its primary)."""
        cluster = self.node.cluster
        if cluster is None or cluster.myself.is_replica or not len(self.node.databases[0]):
            return
        keys = self.node.databases[0].slots
        foreign = [slot for slot, held in enumerate(keys) if held and cluster.owner(slot) not in (None, cluster.myself)]
        if foreign:
            log.warning("Keys of %d slots that other nodes own were found in the RDB file: they are dropped.", len(foreign))
            self.node.drop_slots(foreign)

    async def _let_in(self, plain: socket.socket, encrypted: bool) -> Listener:
        """Serve whoever connects to a bound socket."""
        backlog = self.config.tcp_backlog
        if encrypted:
            adopt = self._native.adopt if self._native is not None and self._native.has_sockets else None
            accept = self.wires.accept_client
            return await self.loop.create_server(lambda: accept(self._connected, adopt), sock=plain, backlog=backlog)
        if self._native is not None and self._native.has_sockets:
            return self._native.listen(plain, backlog)
        return await self.loop.create_server(self._connected, sock=plain, backlog=backlog)

    async def _let_in_unix(self, path: str) -> Listener:
        return await self.loop.create_unix_server(lambda: self._connected(unix=True), path)

    def _connected(self, *, unix: bool = False) -> asyncio.BaseProtocol:
        """The connection of a client whose socket the event loop has."""
        return Connection(self, unix) if self._native is None else self._native.protocol(unix=unix)

    def heed(self, signals: Sequence[str]) -> None:
        """Shut down in order at these signals, where the system has them. To be called before `start`, which says that
        the node is ready: from then on somebody may end it."""
        for name in signals:
            if hasattr(signal, name):
                self._on_signal(getattr(signal, name))

    async def run(self) -> None:
        """Serve until shut down."""
        await self._stopped.wait()
        await self._end()

    def _on_signal(self, number: signal.Signals) -> None:
        def heard() -> None:
            log.warning("Received %s scheduling shutdown...", number.name)
            self.end_in_order(f"shutdown-on-{number.name.lower()}")

        try:
            self.loop.add_signal_handler(number, heard)
        except (NotImplementedError, RuntimeError):  # Windows has no signals on the loop
            signal.signal(number, lambda *_: self.loop.call_soon_threadsafe(heard))

    def end_in_order(self, setting: str = "shutdown-on-sigterm") -> None:
        """End as SHUTDOWN does, with the words of this setting; at once when that was asked for before."""
        closing, busy = self.node.closing, self.node.runner.busy
        if busy.aside:
            busy.give_up()
            busy.later(lambda: self.end_in_order(setting))
            return
        words = set(self.config.get(setting).split()) if setting in BY_NAME else set()
        try:
            closing.ask({*words, "now"} if closing.waits else words)
        except CommandError as error:
            log.warning("%s", error.text)

    async def _end(self) -> None:
        log.warning("User requested shutdown...")
        tell_stopping(self.config.supervised)
        self._listening.close()
        self.wires.close()
        if self._link is not None:
            self._link.close()
        self._transit_links.close()
        self._migration_links.close()
        self._debug_sessions.close()
        if self.bus is not None:
            self.bus.close()
        for connection in list(self.connections.values()):
            connection.close_in_order()
        await asyncio.sleep(0)
        log.warning("Redis is now ready to exit, bye bye...")

    # What the node asks for: NodeIO -------------------------------------------------------------------------------

    def _check_lease(self) -> None:
        """A request has come outside of the guard's window, or replies wait."""
        if self.bus is not None:
            self._look_at_stream()
            self.bus.check_lease()

    def carry_out(self, effects: Sequence[Any]) -> None:
        if self.bus is not None:
            self.bus.carry_out(effects)

    def follow(self, host: str, port: int) -> None:
        self.stop_following()
        self._link = ReplicaLink(self.node, self.wires, host, port)
        self._link.start()

    def stop_following(self) -> None:
        if self._link is not None:
            self._link.close()
            self._link = None

    def free_later(self, dropped: list[Any]) -> None:
        if not self._to_free:
            self.loop.call_soon(self._free_some)
        self._to_free.add(dropped)

    def is_freeing(self) -> bool:
        return bool(self._to_free)

    def settle(self) -> None:
        gc.collect()
        give_back()

    def look_at_clients(self) -> None:
        for connection in list(self.connections.values()):
            connection.check(self.node.now_ms)
        evict_clients(self.node)

    def _free_some(self) -> None:
        """Free one slice of what nobody needs any more, and come back for the next."""
        self.node.memory.free(self._to_free, _FREE_SLICE)
        if self._to_free:
            self.loop.call_later(0.001, self._free_some)
        elif not any(map(len, self.node.databases)):
            gc.collect()  # Python keeps thousands of small objects for reuse, and each keeps a megabyte around it.
            give_back()

    def shut_down(self, restart: bool = False, exit_status: int = 0) -> None:
        self.restart = restart
        self.exit_status = exit_status
        self._stopped.set()

    def resume_clients(self) -> None:
        for connection in list(self.connections.values()):
            self.loop.call_soon(connection.resume)

    def ship(self, shipment: Shipment) -> None:
        self._transit_links.carry(shipment)

    def cut_off(self) -> None:
        if self.bus is not None:
            self.bus.cut_off()
        if self._link is not None:
            self._link.connect_anew()

    def link_views(self) -> list[LinkView]:
        return [] if self.bus is None else self.bus.link_views()

    def clock_ms(self) -> int:
        now_ms = _now_ms()
        self.node.set_time(now_ms)
        return now_ms

    def steady_ms(self) -> int:
        return steady_ms()

    def secret(self, size: int) -> bytes:
        return os.urandom(size)

    ticks_ns = staticmethod(time.perf_counter_ns)

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        self.loop.call_later(delay_ms / 1000, self._act, action)

    def _act(self, action: Callable[[], None]) -> None:
        if self.node.unusual & Unusual.BUSY:
            self.node.runner.busy.later(action)
        else:
            action()

    def in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        def run() -> None:
            work()
            with suppress(RuntimeError):  # The loop is closed: nobody waits for it any more.
                self.loop.call_soon_threadsafe(then)

        self._threads.submit(run)

    def call_soon(self, action: Callable[[], None]) -> None:
        self.loop.call_soon(action)

    # Connections --------------------------------------------------------------------------------------------------

    def refusal(self, connection: Connection) -> str:
        """Why this connection can not be served, as an error reply; "" when it can."""
        self.wires.handshakes.make_way()
        if self._places() <= 0:
            cluster = self.node.cluster
            return "ERR max number of clients " + ("reached" if cluster is None else "+ cluster connections reached")
        client = connection.client
        is_local = client.unix or not client.ip or is_loopback(client.ip)
        if self.config.protected_mode and self.node.users.default.needs_no_password and not is_local:
            return PROTECTED
        return ""

    def note_bad_request(self, client: Client, error: ProtocolError) -> None:
        """What a client has sent is no request, and its connection ends."""
        self.node.stats.error("ERR")
        if isinstance(error, EncryptedRequest):
            self.wires.handshakes.complain(f"Client {client.address}", client.ip, str(error))
        else:
            log.info("Protocol error (%a) from client: %s", str(error), client.address)

    def _places(self) -> int:
        """How many connections there may be besides those of clients and nodes."""
        cluster = self.node.cluster
        links = 0 if cluster is None else 2 * (len(cluster.members) - 1)  # Each member has one to us, and we one to it.
        return self.config.maxclients - len(self.connections) - links

    def output_limit(self, client: Client) -> BufferLimit:
        """client-output-buffer-limit for this client's class."""
        limits = self.config.client_output_buffer_limit
        if client.is_replica:
            return self.node.replication.primary.output_limit
        return limits.pubsub if client.unusual & Unusual.SUBSCRIBED else limits.normal

    def _make_room(self, clients_max: int) -> str | None:
        possible = make_room_for(clients_max)
        if possible >= clients_max:
            return None
        return f"The operating system is not able to handle the specified number of clients, try with {possible}"

    # Timers -------------------------------------------------------------------------------------------------------

    def _cron(self) -> None:
        """It is time for a turn. On a busy machine that may be noticed late, and then answers lie unread in the sockets: the
        loop takes them in first, or whoever sent them would be called silent."""
        self.loop.call_soon(self.loop.call_soon, self._take_turn)

    def _take_turn(self) -> None:
        began = time.monotonic()
        try:
            if not self.node.debug.pause_cron:
                self._turn()
        except Exception:
            log.exception("Internal error in the node's timer")
        self.loop.call_later(max(0.0, CRON_S - (time.monotonic() - began)), self._cron)

    def _turn(self) -> None:
        """Ten times a second: everything that time alone brings about."""
        node = self.node
        now_ms = _now_ms()
        node.set_time(now_ms)
        if node.unusual & Unusual.PAUSED:
            node.end_pauses()
        node.gate.tick(steady_ms())
        node.replication.tick(steady_ms())
        if not node.unusual & Unusual.BUSY:
            if not self._sweeps:
                self._sweep()
            node.access.tick()
            node.memory.tick()
            evict_clients(node)
            node.blocking.tick(now_ms)
            node.migrations.tick()
            node.saving.tick(now_ms)
        node.aof.tick(now_ms, steady_ms())  # While a script runs for long, too, the disk gets what was acknowledged before.
        node.closing.tick(steady_ms())
        node.hotkeys.tick()
        node.notices.look()
        node.stats.sample(node.commands.calls(), now_ms)
        for connection in list(self.connections.values()):
            connection.check(now_ms)
        if self.bus is not None:
            self.bus.tick()
        node.replication.flush()

    def leave_after_stream(self, connection: Connection) -> None:
        """Let this connection's replies leave at the end of the loop turn, behind the replication stream."""
        if not self._leaving:
            self.loop.call_soon(self._end_turn)
        self._leaving.append(connection)

    def _end_turn(self) -> None:
        self.send_stream()
        leaving, self._leaving = self._leaving, []
        leave_together(leaving, self.node.aof.tail)

    def send_stream(self) -> None:
        """The loop turn is over: replicas are told what was written in it, before anybody gets a reply that rests on it."""
        guard = self.guard
        if guard is not None and self.bus is not None and ticks_ns() >= guard.asks_ns:
            self.bus.wrote()
        self.node.replication.flush()
        self._look_at_stream()

    def _look_at_stream(self) -> None:
        """Have the replicas' sockets taken the stream? What has not left would be lost with this process."""
        if self.guard is not None:
            links = [self.connections.get(peer.client.id) for peer in self.node.replication.primary.online if peer.streaming]
            self.guard.note_stream(left=all(link is None or has_left(link.transport) for link in links))

    def _sweep(self) -> None:
        """Active expiry: a slice, and the next one soon while there is much to remove."""
        self._sweeps = False
        stats, began_ns = self.node.stats, time.perf_counter_ns()
        while self.node.sweep_expired(_SWEEP_VISITS) > _SWEEP_VISITS // 4:
            if time.perf_counter_ns() - began_ns > _SWEEP_BUDGET_NS:
                stats.expired_time_cap_reached += 1
                self._sweeps = True
                self.loop.call_later(_SWEEP_PAUSE_S, self._sweep_on)
                break
        elapsed_ns = time.perf_counter_ns() - began_ns
        stats.active_expire_cycle_usec += elapsed_ns // 1000
        self.node.latency.note("expire-cycle", elapsed_ns // 1_000_000)

    def _sweep_on(self) -> None:
        self._sweeps = False
        if not self.node.unusual & Unusual.BUSY:
            self.node.set_time(_now_ms())
            self._sweep()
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

