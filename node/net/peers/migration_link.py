"""The connections of atomic slot migration: the link from source to target, and short-lived control requests. Performs I/O.

They speak Valkey's protocol. The state machine in `cluster/resharding/migration.py` decides what the messages mean.
"""

import asyncio
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import hiredis

from hashslot.cluster.resharding import migration
from hashslot.cluster.resharding.migration import ExportJob, Stage, SyncSlotsMessage
from hashslot.cluster.slots import SlotRange
from hashslot.gossip.ids import NodeId
from hashslot.node.base.logs import log
from hashslot.node.migration.jobs import SlotMigrations
from hashslot.node.migration.value_encoder import TargetFeatures
from hashslot.node.net import clock
from hashslot.node.net.clients.connection import Connection
from hashslot.node.net.clock import monotonic_ms
from hashslot.node.net.peers.peer_pool import PeerPool, build_auth_request, find_peer_address
from hashslot.node.net.peers.unread import UnreadInput
from hashslot.node.net.transport.sockets import init_client_socket, tolerate_reset
from hashslot.node.net.transport.transports import NodeConnection, TransportFactory
from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import CommandError
from hashslot.node.replication.compatibility import CHUNKS_CAPABILITY, UNINDEXED_CAPABILITY
from hashslot.node.state.client import Client
from hashslot.node.state.core import NodeCore
from hashslot.node.state.node_io import CONTROL_TIMEOUT_S, PeerFailure, PeerReply
from hashslot.node.state.scheduler import BUDGET_NS, Scheduler

if TYPE_CHECKING:
    from hashslot.node.net.peers.native_import import NativeImport

_WRITE_HIGH_BYTES = 1 << 20
_RECEIVE_BYTES = 32 * 1024
"""The socket receive buffer of an import, which the kernel doubles. It bounds how much is read at once."""
_APPLIED_BYTES = 4 * 1024
"""An import is applied in pieces of this size."""
_OFFER = [b"CLUSTER", b"SYNCSLOTS", b"CAPA"]
"""A target accepts by repeating it. Valkey does not reply."""
_DRAIN_ITERATIONS = 64
"""Enough iterations to run every request that can be buffered here or in the kernel, however short the requests are."""


class MigrationLinks:
    """Opens the connections that slot migration jobs need. Implements `MigrationNetwork`."""

    def __init__(
        self,
        core: NodeCore,
        migrations: SlotMigrations,
        transports: TransportFactory,
        peers: PeerPool,
        connections: dict[int, Connection],
        is_stream_congested: Callable[[], bool],
        create_client: Callable[[], Client],
    ) -> None:
        """Register this object with `migrations` as the opener of the connections that atomic slot migrations need.

        `connections` maps client IDs to their connections. `create_client` returns a client that the node does not serve.
        """
        self._core, self._transports, self._peers = core, transports, peers
        self._loop, self._create_client = transports.loop, create_client
        self._connections, self._is_stream_congested = connections, is_stream_congested
        self._migrations = migrations
        self._migrations.network = self
        self._migrations.clock_ms = monotonic_ms
        self._native: NativeImport | None = None

    def attach_native(self, native: NativeImport) -> None:
        """Let the native engine execute the commands that arrive from the source of an incoming slot migration."""
        self._native = native

    # Exports ------------------------------------------------------------------------------------------------------

    def connect_to_target(self, job: ExportJob) -> None:
        """Start connecting, in the background, to the node that receives the slots of the outgoing migration `job`."""
        link, config = _ExportLink(self._core, self._migrations, job, self._create_client()), self._core.config
        if (address := find_peer_address(self._core, job.target)) is None:
            self._loop.call_soon(link.abort, OSError("target node not found"))
            return
        log.info("Connecting slot migration %s (ip: %s, port %d)", job.display_name, *address)
        self._transports.connect(link, *address, encrypted=config.tls_replication, timeout_s=config.repl_timeout)

    # Imports ------------------------------------------------------------------------------------------------------

    def adopt_import_connection(self, client_id: int) -> None:
        """Throttle the connection of client `client_id`, because it now carries an incoming slot migration.

        The connection gets a small receive buffer, and other clients are served after each read, so that the migration
        cannot monopolize the node.
        """
        connection = self._connections.get(client_id)
        if connection is not None:
            transport = connection.transport
            sock = transport.get_extra_info("socket")
            if sock is not None:
                with tolerate_reset():
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BYTES)
            transport.set_protocol(
                _ImportLink(connection, self._core.io.scheduler, self._migrations, self._is_stream_congested, self._native)
            )

    # Control requests -------------------------------------------------------------------------------------------------

    def request_export(self, source: NodeId, ranges: Sequence[SlotRange], done: Callable[[str], None]) -> None:
        """Ask `source` to migrate the slot `ranges` to this node.

        `done` is called with an error message, or "" on success.
        """
        cluster = self._core.cluster
        assert cluster is not None
        range_args = [b"%d" % slot for slot_range in ranges for slot in slot_range]
        request = [b"CLUSTER", b"MIGRATESLOTS", b"SLOTSRANGE", *range_args, b"NODE", cluster.myself.id.encode()]

        def report(reply: PeerReply) -> None:
            """Call `done` with "" if the source node has agreed to migrate the slots, or else with an error message."""
            if isinstance(reply, PeerFailure):
                done(f"the source is unreachable: {reply.value}")
            else:
                done(reply.text if isinstance(reply, CommandError) else "")

        self._peers.send(source, request, report, CONTROL_TIMEOUT_S)


class _ImportLink(asyncio.Protocol):
    """Wraps the connection from a migration source so that other clients are served after each read.

    libuv reads up to 32 times in a row while data is available, so a fast source would otherwise monopolize the event
    loop. Nor may it outrun this node's replicas, because replies wait while the replication stream is unsent.
    """

    def __init__(
        self,
        connection: Connection,
        scheduler: Scheduler,
        migrations: SlotMigrations,
        is_stream_congested: Callable[[], bool],
        native: NativeImport | None = None,
    ) -> None:
        """Wrap `connection`, which carries an incoming slot migration, so that it yields to clients after each read.

        The bytes received are counted in `migrations`.
        """
        self._connection, self._native = connection, native
        self._scheduler, self._is_stream_congested = scheduler, is_stream_congested
        self._migrations = migrations
        self._unread = UnreadInput(connection.transport)
        self._unapplied = b""

    def data_received(self, data: bytes) -> None:
        """Start running the commands in `data` from the migration's source, and pause reading until that is done."""
        self._connection.transport.pause_reading()
        self._migrations.import_bytes += len(data)
        self._unapplied += data
        self._scheduler.start_now(self._apply_slice)

    def _apply_slice(self) -> int | None:
        """Run some of the received commands, or resume reading if none are left.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        transport = self._connection.transport
        if transport.is_closing():
            return None
        if not self._unapplied:
            transport.resume_reading()
            return None
        if len(self._unapplied) > _APPLIED_BYTES and self._is_stream_congested():  # The handover's messages are short.
            return 1
        end_ns = clock.work_ns() + BUDGET_NS
        while self._unapplied and not transport.is_closing():
            if not self._apply_piece():
                transport.resume_reading()
                return None
            if clock.work_ns() >= end_ns:
                break
        return 0

    def _apply_piece(self) -> bool:
        """Run the next few buffered commands of the slot import, or feed the parser the next part of a long command.

        Returns False if nothing can be done until more input arrives.
        """
        connection, native, size = self._connection, self._native, None
        if native is not None and connection.is_between_requests:
            if applied := native.apply(connection.client, self._unapplied):
                self._unapplied = self._unapplied[applied:]
                return True
            if (size := native.measure_requests(self._unapplied, _APPLIED_BYTES)) == 0:
                return False
        size = size or _APPLIED_BYTES
        data, self._unapplied = self._unapplied[:size], self._unapplied[size:]
        connection.data_received(data)
        return True

    def pause_writing(self) -> None:
        """Notify the wrapped client connection that the transport's write buffer is full."""
        self._connection.pause_writing()

    def resume_writing(self) -> None:
        """Notify the wrapped client connection that the transport's write buffer has drained."""
        self._connection.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        """Run all commands that the migration's source sent before the connection broke, then clean up its client."""
        rest = self._unread.read()
        self._unread.close()
        self._migrations.import_bytes += len(rest)
        rest, self._unapplied = self._unapplied + rest, b""
        if rest:
            self._connection.data_received(rest)
        for _ in range(_DRAIN_ITERATIONS):
            self._connection.resume()
        self._connection.connection_lost(exc)


class _ExportLink(NodeConnection):
    """The source's connection to the target.

    It reads the handshake replies, then the target's CLUSTER SYNCSLOTS messages.
    """

    def __init__(self, core: NodeCore, migrations: SlotMigrations, job: ExportJob, client: Client) -> None:
        """Create the protocol with which the migration `job` sends its slots. `client` stands for it in CLIENT LIST."""
        self._core, self._client = core, client
        self._job = job
        self._migrations = migrations
        self._parser = hiredis.Reader()
        self._target = TargetFeatures()
        self._unread: UnreadInput
        self._closed = False

    def on_connect_failed(self, error: Exception) -> None:
        """Fail the outgoing slot migration, because connecting to its target node has failed with `error`."""
        self._core.io.clock_ms()
        reason = (error.strerror if isinstance(error, OSError) else None) or str(error) or "timeout"
        self._step(migration.JobFailure(f"Unable to connect to target node: {reason}"))

    def on_open(self) -> None:
        """Begin the outgoing slot migration's handshake with its target: authenticate, or ask for its features.

        If the migration ended while connecting, close the connection instead.
        """
        self.transport.set_write_buffer_limits(high=_WRITE_HIGH_BYTES)
        self._unread = UnreadInput(self.transport)
        if not self._job.in_progress:
            self._close()
            return
        self._list_as_client()
        self._migrations.on_export_connected(
            self._job, self.write, self.transport.get_write_buffer_size, self._close, self._target
        )
        if auth := build_auth_request(self._core.config):
            self._step(migration.StageReached(Stage.SENDING_AUTH))
            self.write(resp.encode_request(auth))
            self._step(migration.StageReached(Stage.READING_AUTH))
        else:
            self._query_features()

    def _list_as_client(self) -> None:
        """Show this connection in CLIENT LIST, and let CLIENT KILL close it, which fails the migration."""
        client = self._client
        init_client_socket(client, self.transport, self._core.config)
        client.migration_flag, client.user, client.close = "E", "(superuser)", self.transport.abort
        self._migrations.export_clients[client.id] = client

    def _query_features(self) -> None:
        """Send the migration's target hashslot's optional capabilities, and a HELLO to learn which server it runs.

        HELLO is used because it needs no ACL permission. CLUSTER SYNCSLOTS ESTABLISH is sent after the replies.
        """
        self._step(migration.StageReached(Stage.SENDING_ESTABLISH))
        offer = [*_OFFER, CHUNKS_CAPABILITY, UNINDEXED_CAPABILITY]
        self.write(b"".join(map(resp.encode_request, (offer, [b"HELLO"]))))

    def _send_establish(self) -> None:
        """Send CLUSTER SYNCSLOTS ESTABLISH with the job's name and slot ranges."""
        job = self._job
        slots = [b"%d" % slot for slot_range in job.ranges for slot in slot_range]
        options = [b"SOURCE", job.source.encode(), b"NAME", job.name.encode(), b"SLOTSRANGE", *slots]
        self.write(resp.encode_request([b"CLUSTER", b"SYNCSLOTS", b"ESTABLISH", *options]))
        self._step(migration.StageReached(Stage.READING_ESTABLISH))

    def _step(self, event: migration.Event) -> None:
        """Feed `event` to the state machine of the outgoing slot migration that this connection belongs to."""
        self._migrations.step(self._job, event)

    def _close(self) -> None:
        """Abort the connection to the slot migration's target, without notifying the migration."""
        self._closed = True
        self._migrations.export_clients.pop(self._client.id, None)
        self._client.detach()
        self._unread.close()
        self.abandon()

    def data_received(self, data: bytes) -> None:
        """Parse and handle each complete RESP message from the migration's target. Invalid RESP fails the migration."""
        self._core.io.clock_ms()
        self._client.last_seen_ms = self._core.now_ms
        self._parser.feed(data)
        try:
            while not self._closed and (reply := self._parser.gets()) is not False:
                self._handle_reply(reply)
        except hiredis.ProtocolError as error:
            self._step(migration.JobFailure(f"Cannot parse the target's reply: {error}"))

    def _handle_reply(self, reply: Any) -> None:
        """Handle one parsed message from the slot migration's target.

        A reply to AUTH or ESTABLISH advances the handshake, a CLUSTER SYNCSLOTS message goes to the migration's state
        machine, and an error fails the migration.
        """
        stage = self._job.stage
        if isinstance(reply, list) and reply[:3] == _OFFER:
            self._target.accepts_chunks = CHUNKS_CAPABILITY in reply
            self._target.accepts_unindexed = UNINDEXED_CAPABILITY in reply
        elif stage is Stage.SENDING_ESTABLISH:
            self._target.has_producers = self._target.accepts_unindexed or not _is_valkey(reply)
            self._send_establish()
        elif (
            isinstance(reply, list)
            and len(reply) == 3
            and [part.upper() for part in reply[:2]] == [b"CLUSTER", b"SYNCSLOTS"]
        ):
            with suppress(ValueError):
                self._step(migration.PeerMessage(SyncSlotsMessage(reply[2].upper().decode())))
        elif stage is Stage.READING_AUTH:
            if isinstance(reply, Exception):
                self._step(migration.JobFailure(f"Failed to AUTH to target node: -{reply}"))
            else:
                self._query_features()
        elif stage is Stage.READING_ESTABLISH:
            if isinstance(reply, Exception):
                self._step(migration.JobFailure(f"Received error during handshake to target: -{reply}"))
            elif not isinstance(reply, list):  # HELLO is answered only now if the offer got an error.
                self._step(migration.ImportAccepted())
        elif isinstance(reply, Exception):
            self._step(migration.JobFailure(f"The target replied with an error: -{reply}"))

    def on_lost(self, error: Exception | None) -> None:
        """Fail the outgoing slot migration, because the connection to its target is lost.

        Messages that the target sent before are handled first, since they may decide who owns the slots.
        """
        self.data_received(self._unread.read())
        if not self._closed:
            self._close()
            reason = "Connection lost to target. Check CLUSTER GETSLOTMIGRATIONS on the target node for more information."
            sender = self._migrations.get_sender(self._job)
            self._step(migration.JobFailure(reason + ("" if sender is None else sender.refusal_hint)))


def _is_valkey(hello: object) -> bool:
    """Return whether `hello` is Valkey's reply to HELLO. With `extended-redis-compatibility`, it claims Redis 7.2.4."""
    return isinstance(hello, list) and (hello[1:2] == [b"valkey"] or hello[3:4] == [b"7.2.4"])
