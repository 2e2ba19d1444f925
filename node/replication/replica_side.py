"""The replica's side of replication: takes the link to the primary from handshake to stream. It owns no socket.

On a node without data, and always with `repl-diskless-load swapdb`, a full sync is loaded as it arrives (`memory_load.py`).
Otherwise the node would hold two datasets, so the payload goes to a file first (`disk_load.py`). `stream_applier.py`
executes the commands that follow.

The primary may use a database that this node lacks, as Valkey can in cluster mode. Redis and Valkey replicas then apply
those writes to the previous database, and acknowledge them. This one stops before the first, and cannot be elected until
it has completed a full sync, which it requests once that database is empty.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.cluster.failover.failover_state import DataOrigin
from hashslot.cluster.roles import find_expected_shard
from hashslot.cluster.slotmap import slots_to_bits
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.base.version import REPLICA_VERSION
from hashslot.node.binary.errors import RdbError
from hashslot.node.dataset.contents import RecordLoader
from hashslot.node.keyspace.database import Database
from hashslot.node.native.shared_fields import ReplicaSideFields
from hashslot.node.persistence.records import RdbRecord
from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import MissingDatabaseError, ProtocolError
from hashslot.node.replication import sync_session
from hashslot.node.replication.commit_notices import PROMPT_NOTICES_MS
from hashslot.node.replication.discarded import set_files_aside
from hashslot.node.replication.disk_load import DiskLoad, SyncProgress
from hashslot.node.replication.history import read_aux_history
from hashslot.node.replication.link_state import LinkEvent, ReplicaLinkState, advance_link
from hashslot.node.replication.memory_load import MemoryLoad
from hashslot.node.replication.stream_applier import ReplayError, StreamApplier
from hashslot.node.replication.sync_session import HandshakeInfo, SyncSession, SyncStep
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from hashslot.node.replication.state import Replication


BYTES_PER_SLICE, _FIRST_BYTES = 16 * 1024, 1024
"""Payload bytes that are loaded before other clients are served.

The first slice is smaller: its keys are parsed in Python, because the kind of sync is not known yet.
"""
_BUSY = int(SlowPathFlags.BUSY)
_UNKNOWN_REPLICATION_ID = "f" * 40
_FLUSHING_MODES = ("flush-before-load", "flushdb")
"""Valkey's and Redis's names for the same value of `repl-diskless-load`."""
_EXTRA_ACKS = 10
_READ_AHEAD_MAX = 16 << 20
_READ_AHEAD_CHUNK = 64 << 10
_RETRY_FIRST_MS = 20
_RETRY_MAX_MS = 1000


class ReplicaSide(ReplicaSideFields):
    """Replicates from one primary, across any number of reconnections.

    The socket's owner calls `on_connecting`, `on_connected`, `on_data` and `on_disconnected`. `retry_ms` is the delay
    before its next connection attempt.
    """

    def __init__(self, core: NodeCore, replication: Replication, host: str, port: int, database: Database) -> None:
        """Create the state for replicating from the primary at `host`:`port`. The caller opens the connection.

        `database` is the one that the replication stream has selected, in case of a partial resync.
        """
        self.host = host
        self.port = port
        self.state = ReplicaLinkState.WAITING
        self.retry_ms = _RETRY_FIRST_MS
        self.client: Client | None = None
        """The client that represents the primary while the link is up."""
        self.database = database
        self._core = core
        self._replication = replication
        self._session: SyncSession | None = None
        self._applier = StreamApplier(core, replication)
        self._unprocessed: list[bytes] = []
        """Received bytes that have not been processed yet."""
        self._send: Callable[[bytes], None] | None = None
        self._close: Callable[[], None] | None = None
        self._read_rest: Callable[[], bytes] = bytes
        self._count_kept: Callable[[], int] = int
        self._disk_load: DiskLoad | None = None
        self._memory_load: MemoryLoad | None = None
        self._sync: sync_session.FullResync | None = None
        self._sync_read = 0
        self._sync_size = 0
        self._draining = False
        self._extra_acks_left = 0
        self._acked_offset = self._next_notice_request_ms = 0
        self._is_fsyncing = False
        self._set_aside_id = ""
        """The replication ID whose data was last set aside, so that a repeated full sync does not do that again."""
        self._has_history = replication.backlog is not None
        """Whether the data has a replication ID and offset from which the primary may be able to continue."""
        self._lacks_database = False
        """Whether the primary has used a database that this node lacks, since the last sync."""
        self.last_io_ms = core.io.monotonic_ms()
        self.full_sync_ms: int | None = None
        """When this node connected for the latest full sync that it has completed. The snapshot is no older than that."""
        self._connected_ms = 0
        self._stalled_ms: int | None = None
        """When a stall began after which the primary has sent nothing new, or None."""
        self._down_since_ms: int | None = None if not self._has_history else core.io.monotonic_ms()
        self._earlier_input_ms = self._down_since_ms
        """While the link is down: when its last input arrived."""

    def resume_from_disk(self, database: Database, age_ms: int) -> None:
        """Make the next PSYNC ask for a partial resync, because the data and its offset were loaded from disk.

        `database` is the one that the stream had selected. The link counts as down since the file was written, `age_ms`
        ago.
        """
        self.database = database
        self._has_history = True
        self._down_since_ms = self._earlier_input_ms = self._core.io.monotonic_ms() - age_ms

    # Called by the socket's owner -------------------------------------------------------------------------------------

    @property
    def is_connected(self) -> bool:
        """Whether the link is up and the stream is being applied."""
        return self.state is ReplicaLinkState.STREAMING

    @property
    def is_steady(self) -> bool:
        """Whether the link is up and has no unfinished work, so that the native engine may apply the next input."""
        has_input = self._unprocessed or self._applier.has_input
        return self.is_connected and not (has_input or self._extra_acks_left) and self._stalled_ms is None

    @property
    def is_syncing(self) -> bool:
        """Whether the payload of a full sync is being received or loaded."""
        return self.state is ReplicaLinkState.SYNCING

    @property
    def last_contact_ms(self) -> int | None:
        """The monotonic time at which the primary's stream last arrived. None if the link was never up."""
        contact_ms = self.last_io_ms if self.is_connected else self._earlier_input_ms
        return contact_ms if contact_ms is None or self._stalled_ms is None else min(contact_ms, self._stalled_ms)

    def on_stalled(self, duration_ms: int) -> None:
        """Record that this process has not run for `duration_ms`, so that old input does not count as recent contact."""
        if self._stalled_ms is None:
            self._stalled_ms = self._core.io.monotonic_ms() - duration_ms

    def on_fresh_input(self) -> None:
        """Record that new input from the primary counts as recent contact again, after this process had stalled."""
        self._stalled_ms = None

    def on_connecting(self) -> None:
        """Restart the idle timer, as an attempt to connect to the primary begins."""
        self.state = advance_link(self.state, LinkEvent.ATTEMPT)
        self.last_io_ms = self._core.io.monotonic_ms()

    def on_connected(
        self,
        send: Callable[[bytes], None],
        close: Callable[[], None],
        read_rest: Callable[[], bytes] = bytes,
        count_kept: Callable[[], int] = int,
    ) -> None:
        """Start the replication handshake on a new connection to the primary, by sending PING with `send`.

        `close` closes the connection and calls `on_disconnected` before it returns. `read_rest` returns bytes that have
        reached the socket but were not read. `count_kept` returns how many have been read but not passed on.
        """
        self.state = advance_link(self.state, LinkEvent.OPEN)
        if self.state is ReplicaLinkState.STOPPED:
            close()
            return
        self._send, self._close, self._read_rest, self._count_kept = send, close, read_rest, count_kept
        self.last_io_ms = self._connected_ms = self._core.io.monotonic_ms()
        info, mode = self._build_handshake_info(), self._core.config.repl_diskless_load
        self._session = SyncSession(info, raw_payload=info.has_data and mode in ("disabled", "on-empty-db"))
        send(self._session.first_request())

    def _build_handshake_info(self) -> HandshakeInfo:
        """Return what this node announces in the handshake, including the position that PSYNC asks for."""
        config = self._core.config
        replication, cluster = self._replication, self._core.cluster
        primary = cluster.myself.primary if cluster is not None else None
        # The offset is sent in either case, so that a primary with less data refuses the sync.
        needs_full_sync = replication.divergence.is_active or replication.hooks.needs_full_sync()
        replid = _UNKNOWN_REPLICATION_ID if needs_full_sync else replication.id
        return HandshakeInfo(
            port=config.replica_announce_port or (config.tls_replication and config.tls_port) or config.port,
            ip=config.replica_announce_ip,
            user=config.masteruser,
            password=config.masterauth,
            version=REPLICA_VERSION,
            replid=replid if self._has_history else "?",
            offset=replication.offset + 1 if self._has_history else -1,
            failover=replication.failover.in_progress,
            relaxed=config.rdb_version_check == "relaxed",
            primary_id=primary.id if primary is not None and config.cluster_dynamic_addresses else "",
            node_id=None if cluster is None else cluster.myself.id,
            shard_id=None if cluster is None else find_expected_shard(cluster),
            open_slots=0 if cluster is None else slots_to_bits(cluster.slotmap.list_open_slots()),
            database_count=len(self._core.databases) if self._lacks_database else 0,
            has_data=any(map(len, self._core.databases)),
        )

    def on_data(self, data: bytes) -> bool:
        """Buffer `data` received from the primary, and process a bounded amount: handshake replies, RDB bytes or commands.

        Return True if work remains. The caller must then stop reading, unless `may_read_ahead`, and call `process_slice`
        in the next event-loop iteration.
        """
        if self._session is None:
            return False
        self.last_io_ms = self._core.io.monotonic_ms()
        self._core.stats.net_repl_input_bytes += len(data)
        try:
            return self._take_input(data)
        except MemoryError:
            return self._on_memory_error()

    def _take_input(self, data: bytes) -> bool:
        """Do the work of `on_data`."""
        if not self._unprocessed and self.is_connected and not self.is_paused:  # The usual case skips the session.
            self._buffer_commands(data)
            return self._apply_commands()
        if self.may_read_ahead and self._unprocessed and len(self._unprocessed[-1]) < _READ_AHEAD_CHUNK:
            self._unprocessed[-1] += data
        else:
            self._unprocessed.append(data)
        return self.process_slice()

    @property
    def may_read_ahead(self) -> bool:
        """Whether to keep reading during CLIENT PAUSE, so that the primary need not buffer the stream meanwhile."""
        return self._core.pause.pauses_replication and self.is_connected and self._unapplied_bytes < _READ_AHEAD_MAX

    @property
    def _unapplied_bytes(self) -> int:
        """The bytes of the replication stream that have been received but not applied."""
        if not self.is_connected:
            return 0
        return sum(map(len, self._unprocessed)) + self._applier.parser.buffered_bytes + self._count_kept()

    def process_slice(self) -> bool:
        """Process a bounded amount of the input buffered from the primary: handshake replies, RDB bytes or commands.

        Return True if input remains or processing is paused, so that the caller must call this again.
        """
        try:
            return self._process_input()
        except MemoryError:
            return self._on_memory_error()

    def _on_memory_error(self) -> bool:
        """Close the connection, because its input could not be processed. Return False, because no input remains."""
        if self.is_connected:
            self.on_replay_failed("its commands could not be applied: out of memory")
        else:
            self._drop_input_and_disconnect("the payload cannot be loaded: out of memory")
        return False

    def _process_input(self) -> bool:
        """Do the work of `process_slice`."""
        if self.is_paused and not self._draining:
            return True
        if self._apply_commands():
            return True
        if self.is_loading:
            return True  # The disk load schedules itself; later input must wait for it.
        if not self._unprocessed or self._session is None:
            return False
        data = self._unprocessed[0]
        slice_bytes = BYTES_PER_SLICE if self.is_syncing else _FIRST_BYTES
        size = len(data) if self._session.step is SyncStep.STREAM else slice_bytes
        data, self._unprocessed[:1] = data[:size], [data[size:]] if len(data) > size else []
        for event in self._session.feed(data):
            self._handle_event(event)
            if self._session is None:
                return False
        return self._apply_commands() or bool(self._unprocessed) or self.is_loading

    @property
    def is_loading(self) -> bool:
        """Whether a full sync is being loaded from its temporary file."""
        return self._disk_load is not None and self._disk_load.is_loading

    @property
    def load_progress(self) -> SyncProgress | None:
        """The progress of loading a full sync's RDB into memory, or None if none is being loaded.

        It is also None while the RDB is only being received into a temporary file.
        """
        if self._disk_load is not None:
            return self._disk_load.progress if self.is_loading else None
        if (load := self._memory_load) is None:
            return None
        return SyncProgress(load.started_ms, self._sync_size, self._sync_read, load.records.aux_fields)

    def on_disconnected(self, reason: str = "") -> None:
        """Handle a lost or failed connection to the primary: apply the commands already received, and prepare to reconnect.

        `reason` is logged. The delay before the next attempt grows, up to a limit, if the link never came up. It
        grows slowly, so that a primary which has loaded its data does not wait long for this replica.
        """
        if self.state is ReplicaLinkState.STOPPED:
            return
        if self._session is not None and reason:
            log.log(NOTICE, "Connection with master lost: %s", reason)
        if self.client is not None:
            self.client.send = _discard_output
            self._send = None
            if not self._core.flags.mask & _BUSY:
                self._drain()  # Data that was received must not be lost with the connection.
        if self.is_connected:
            self._down_since_ms = self._core.io.monotonic_ms()
            self._earlier_input_ms = self.last_io_ms
            self.retry_ms = _RETRY_FIRST_MS
        else:
            self.retry_ms = min(self.retry_ms * 5 // 4, _RETRY_MAX_MS)
        self._reset_connection_state()
        self.state = advance_link(self.state, LinkEvent.LOSS)
        self._replication.refresh()

    @property
    def is_paused(self) -> bool:
        """Whether the replica must hold off applying its primary's commands.

        It must while a script is busy, CLIENT PAUSE is active, or too much AOF data is waiting for the disk. The
        handshake waits while keys are being saved that the sync would delete.
        """
        replication = self._replication
        paused = replication.hooks.is_saving_keys() if self.client is None else self._core.pause.pauses_replication
        recorder = replication.recorder
        return paused or bool(self._core.flags.mask & _BUSY) or (recorder is not None and recorder.is_full)

    def drain_before_promotion(self) -> None:
        """Apply everything that has arrived from the primary, including bytes that are still unread in the socket."""
        if self.client is not None:
            if rest := self._read_rest():
                self._unprocessed.append(rest)
            self._drain()

    def _drain(self) -> None:
        """Apply all input buffered from the primary now, even during CLIENT PAUSE or while the AOF waits for the disk.

        The primary may never send this input again.
        """
        self._draining = True
        while self.process_slice():
            continue
        self._draining = False

    def stop(self) -> None:
        """Stop replicating and close the connection. Safe to call twice."""
        self.state = advance_link(self.state, LinkEvent.STOP)
        close = self._close
        self._abort_disk_load()
        self._reset_connection_state()
        if close is not None:
            close()

    def _reset_connection_state(self) -> None:
        """Forget the connection to the primary and any input not yet applied. The next PSYNC requests that input again."""
        self._session = None
        self._send = self._close = None
        self._read_rest, self._count_kept = bytes, int
        self._applier.discard_input()
        self._unprocessed = []
        memory_load, self._memory_load = self._memory_load, None
        if memory_load is not None:
            memory_load.set_clients_blocked(False)
        if not self.is_loading:
            self._abort_disk_load()
        client, self.client = self.client, None
        if client is not None:
            self.database = client.database
            self._replication.hooks.remove_client(client)

    def _abort_disk_load(self) -> None:
        """Abandon the current full sync, if any: delete its temporary file, and drop any data already loaded from it."""
        disk_load, self._disk_load = self._disk_load, None
        self._sync = None
        if disk_load is not None:
            disk_load.abort()

    def disconnect(self, reason: str) -> None:
        """Log `reason` and close the connection to the primary."""
        log.warning("Link to master %s:%d: %s", self.host, self.port, reason)
        if self._close is not None:
            self._close()

    def _give_up_history(self) -> None:
        """Make this replica ineligible for partial resyncs and elections, because it lacks a database of its primary.

        Its data is kept.
        """
        self._lacks_database, self._has_history = True, False
        self._replication.set_offset_meaningful(False)

    # Session events ---------------------------------------------------------------------------------------------------

    def _handle_event(self, event: sync_session.SyncEvent) -> None:
        """Act on one `event` that the protocol parser (`SyncSession`) produced from the primary's bytes.

        Depending on the event, this sends a handshake request, starts or finishes a sync, stores RDB data, buffers
        commands, or disconnects.
        """
        match event:
            case sync_session.SendToPrimary(data):
                if self._send is not None:
                    self._send(data)
            case sync_session.StreamData(data):
                self._buffer_commands(data)
            case sync_session.PayloadRecords(records, read, size):
                self._sync_read, self._sync_size = read, size
                self._load_records(records)
            case sync_session.FullResync(replid, offset) if not self._accepts_full_sync(replid, offset):
                self.disconnect(
                    f"refusing a full sync of another history with less data "
                    f"(master offset {offset}, local offset {self._replication.offset})"
                )
            case sync_session.FullResync() | sync_session.PartialResync() if not self._accepts_primary(event):
                self.disconnect("it is not known to be the latest primary of this synchronous shard")
            case sync_session.PayloadBytes(data, read, size):
                self._sync_read, self._sync_size = read, size
                disk_load = self._disk_load = self._disk_load or DiskLoad(self._core, self._replication)
                if error := disk_load.write(data):
                    self.disconnect(f"cannot store the full sync payload in {self._core.config.dir}: {error}")
            case sync_session.FullResync():
                self._begin_full_sync(event)
            case sync_session.PayloadComplete():
                if self._disk_load is None:
                    self._finish_memory_load()
                else:
                    self._disk_load.start_loading(self._on_disk_load_done)
            case sync_session.PartialResync(replid):
                log.log(NOTICE, "Successful partial resynchronization with master.")
                self._replication.failover.on_psync_accepted()
                self._replication.switch_replid(replid or self._replication.id)
                self._replication.set_offset_meaningful(True)
                self._replication.open_backlog()
                self._replication.hooks.on_partial_resync()
                self._start_streaming()
            case sync_session.SyncFailed(reason, refused):
                if refused:
                    self._replication.failover.on_psync_rejected()
                if self.state is not ReplicaLinkState.STOPPED:
                    self.disconnect(reason)

    def _accepts_primary(self, offer: sync_session.FullResync | sync_session.PartialResync) -> bool:
        """Return whether this replica accepts `offer`, its primary's answer to PSYNC.

        Only the rules of synchronous replication can refuse it. Under those rules, an acceptance is also recorded.
        """
        synchronous = self._replication.synchronous
        return synchronous is None or synchronous.accept_sync(is_full=isinstance(offer, sync_session.FullResync))

    def _begin_full_sync(self, offer: sync_session.FullResync) -> None:
        """Prepare to receive the payload of the full sync that the primary has announced in `offer`."""
        core, replication = self._core, self._replication
        replication.failover.on_psync_accepted()
        log.log(NOTICE, "Full resync from master: %s:%d", offer.replid, offer.offset)
        if self._may_have_unique_writes(offer) and self._set_aside_id != replication.id:
            self._set_aside_id = replication.id
            has_lost_writes = offer.gap is not None and offer.gap.contains(replication.history, replication.data_end)
            set_files_aside(core.config, replication.offset, has_lost_writes=has_lost_writes)
        replication.held_replies.drop_beyond(offer.shared_offset)
        self.state = advance_link(self.state, LinkEvent.FULL_SYNC)
        self._sync = offer
        self._sync_read = self._sync_size = 0
        self.database = core.databases[0]
        if self._session is None or self._session.raw_payload:
            return
        load = self._memory_load = MemoryLoad(core, replication)
        self._session.set_bulk_loader(load.bulk_loader)
        if core.config.repl_diskless_load in _FLUSHING_MODES:
            replication.discard_data()
            self._has_history = False
        load.set_clients_blocked(core.config.repl_diskless_load in ("on-empty-db", *_FLUSHING_MODES))

    def _may_have_unique_writes(self, offer: sync_session.FullResync) -> bool:
        """Return whether the full sync `offer` might overwrite writes that only this cluster node has.

        It might if the node holds keys of its current shard, under a replication ID other than the offer's, unless the
        primary knows that this node is only behind.
        """
        cluster = self._core.cluster
        if cluster is None or cluster.history.origin is DataOrigin.FOREIGN or not len(self._core.databases[0]):
            return False
        return offer.replid != self._replication.id and not offer.is_behind

    def _accepts_full_sync(self, replid: str, offset: int) -> bool:
        """Return whether this replica lets a full sync, offered at `replid` and `offset`, replace its data.

        The answer is False only in a cluster, when the primary has another replication ID and a lower offset (it
        restarted and lost data), and this replica can take over as primary. In that case a failover is also requested.
        """
        replication = self._replication
        return not self._has_history or replid == replication.id or replication.accepts_history(offset)

    def _load_records(self, records: list[RdbRecord]) -> None:
        """Load `records`, which were parsed from a full sync's RDB, into memory. Disconnect if that fails."""
        load = self._memory_load
        assert load is not None
        try:
            load.add_records(records)
        except RdbError as error:
            if load.records.has_missing_database:
                self._give_up_history()
            self.disconnect(f"the payload cannot be loaded: {error}")

    def _finish_memory_load(self) -> None:
        """Finish a full sync that was loaded in memory: replace the dataset and start applying the stream."""
        sync, load = self._sync, self._memory_load
        assert sync is not None and load is not None
        if error := load.install(sync.replid, sync.offset):
            self.disconnect(error)
            return
        self._memory_load = self._sync = None
        self._finish_full_sync(load.records)

    def _on_disk_load_done(self, error: str, records: RecordLoader) -> None:
        """Finish a full sync after its RDB file was loaded: adopt the primary's offset and start applying its commands.

        If `error` is not empty, loading failed: the node has no data, and disconnects. If the connection was lost during
        loading, only the replication ID and offset are adopted.
        """
        sync = self._sync
        self._disk_load = self._sync = None
        if records.has_missing_database:
            self._give_up_history()
        if error or sync is None:
            self._has_history = False
            self.disconnect(f"the payload cannot be loaded: {error}")
            return
        self._replication.adopt_history(sync.replid, sync.offset, read_aux_history(records.aux_fields))
        self._finish_full_sync(records)

    def _finish_full_sync(self, records: RecordLoader) -> None:
        """Start applying the stream after the data of a full sync has been installed, if the connection is still open."""
        core = self._core
        self._replication.hooks.on_full_sync_loaded(records)
        if not records.has_stream_database:
            self._give_up_history()
            self._replication.change_id()  # Otherwise this node could resume that stream after a restart.
            self.disconnect("its stream continues in a database that this node lacks")
            return
        self._has_history, self._lacks_database = True, False
        self.database = core.databases[records.stream_database]
        log.log(NOTICE, "MASTER <-> REPLICA sync: Finished with success")
        if self.is_syncing:
            self._extra_acks_left = _EXTRA_ACKS
            self.last_io_ms = core.io.monotonic_ms()
            self.full_sync_ms = self._connected_ms
            self._start_streaming()

    def _start_streaming(self) -> None:
        """Begin applying the primary's commands after a sync: create their client, mark the link as up, and send an ACK."""
        client = self._replication.hooks.new_client()
        client.mark_as_primary()
        client.database = self.database
        client.address = f"{self.host}:{self.port}"
        client.ip = self.host
        assert self._send is not None and self._close is not None
        client.send = self._send
        client.close = self._close
        self.client = client
        self.state = advance_link(self.state, LinkEvent.STREAM)
        self._down_since_ms = self._stalled_ms = None
        self.retry_ms = _RETRY_FIRST_MS
        self._replication.refresh()
        self._replication.on_link_up()
        self.send_ack()

    # The stream ---------------------------------------------------------------------------------------------------

    def _buffer_commands(self, data: bytes) -> None:
        """Add `data`, a part of the replication stream, to the commands that have yet to be applied."""
        self._extra_acks_left = 0
        self._applier.parser.feed(data)

    def _apply_commands(self) -> bool:
        """Execute a bounded batch of the commands buffered from the primary. Return True if more may remain.

        The executed commands are forwarded to the backlog, sub-replicas and the AOF. Disconnects if the stream is
        malformed or uses a database that this node lacks, or if a command fails.
        """
        client = self.client
        if client is None:
            return False
        try:
            return self._applier.apply_slice(client)
        except (ProtocolError, MissingDatabaseError) as error:
            if isinstance(error, MissingDatabaseError):
                self._give_up_history()
            self._drop_input_and_disconnect(error.text)
            return False
        except ReplayError as error:
            self.on_replay_failed(str(error))
            return False
        except MemoryError:
            return self._on_memory_error()
        finally:
            self._replication.flush()
            self.acknowledge_progress()

    def check_success(self) -> bool:
        """Handle the `replay_error` that a command has left on the fast path, and return whether the stream goes on."""
        assert self.client is not None
        try:
            self._applier.check_success(self.client)
        except ReplayError as error:
            self.on_replay_failed(str(error))
            return False
        return True

    def on_replay_failed(self, reason: str) -> None:
        """Start over with a full sync, because this replica may have applied only a part of its primary's commands."""
        self._replication.divergence.begin()
        self._drop_input_and_disconnect(f"{reason}. This replica serves no data until it has completed a full sync.")

    def _drop_input_and_disconnect(self, reason: str) -> None:
        """Log `reason`, and close the connection without applying the rest of its input."""
        self._applier.discard_input()
        self._unprocessed = []
        self.disconnect(reason)

    def acknowledge_progress(self) -> None:
        """In a synchronous shard, send an ACK if more of the stream has been applied and stored since the last one."""
        synchronous = self._replication.synchronous
        if synchronous is not None and synchronous.link and self._get_stored_offset() > self._acked_offset:
            self.send_ack()

    def _get_stored_offset(self) -> int:
        """Return the offset up to which the stream has been applied and, if the AOF is enabled, is safely in it."""
        recorder = self._replication.recorder
        if recorder is None:
            return self._replication.offset
        self._replication.flush()
        return self._replication.offset if recorder.safe_offset is None else recorder.safe_offset

    def fsync_for_primary(self) -> None:
        """Start an fsync of the AOF, if there is one, and send an ACK when it has ended (REPLCONF GETACK FSYNC)."""
        replication, recorder = self._replication, self._replication.recorder
        if recorder is None:
            return
        replication.flush()
        position, self._is_fsyncing = recorder.request_fsync(), True
        replication.waits.start(self, lambda: not recorder.is_awaiting_fsync(position), self._on_fsynced)

    def _on_fsynced(self) -> None:
        """Send the primary a REPLCONF ACK, because the AOF fsync that the primary requested has ended."""
        self._is_fsyncing = False
        self.send_ack()

    def request_prompt_notices(self) -> None:
        """Ask the primary for a notice after every commit (`commit_notices.py`), unless it has been asked recently."""
        now_ms = self._core.io.monotonic_ms()
        if now_ms >= self._next_notice_request_ms:
            self._next_notice_request_ms = now_ms + PROMPT_NOTICES_MS // 2
            self.send_ack(b"NOTIFY", b"1")

    def send_ack(self, *options: bytes) -> None:
        """Send REPLCONF ACK with the current offset, and FACK with the fsynced offset if the AOF is enabled.

        In a synchronous shard, the offset is the stored one, and SYNC with the link's name follows. `options` come last.
        """
        replication = self._replication
        if self.client is None or self._send is None or replication.divergence.is_active:
            return
        link = 0 if replication.synchronous is None else replication.synchronous.link
        if link and self._core.flags.is_exiting:
            return  # The files have been saved for the last time.
        self._acked_offset = self._get_stored_offset() if link else replication.offset
        args = [b"REPLCONF", b"ACK", b"%d" % self._acked_offset]
        if replication.recorder is not None:
            args += b"FACK", b"%d" % self._replication.reply_gate.fsynced_offset
        if link:
            args += b"SYNC", b"%d" % link
        if self._is_fsyncing:
            args += b"FSYNCING", b"1"
        self._send(resp.encode_request([*args, *options]))

    @property
    def is_awaiting_stream(self) -> bool:
        """Whether a full sync is running, or has just ended and the primary has not yet begun to send commands.

        The wait after a full sync also ends once `send_extra_ack` has sent its last ACK.
        """
        return self.is_syncing or (self.is_connected and self._extra_acks_left > 0)

    def send_extra_ack(self) -> None:
        """Resend REPLCONF ACK after a full sync, up to ten times, until the primary starts sending commands.

        Called periodically. After a diskless sync, the primary sends nothing until it gets an ACK. Redis ignores
        an ACK that arrives before it has noticed its child's exit, and the next regular one is a second away.
        """
        if self._extra_acks_left and self.is_connected:
            self._extra_acks_left -= 1
            self.send_ack()

    # Periodic work and reporting --------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Send REPLCONF ACK, and disconnect if the primary was silent for longer than `repl-timeout`.
        Called once a second.
        """
        self.send_ack()
        if self._has_waiting_input:
            self.last_io_ms = now_ms
        silent_ms = now_ms - self.last_io_ms
        if self._session is not None and silent_ms > self._core.config.repl_timeout * 1000:
            step = self._session.step
            reason = "MASTER timeout: no data nor PING received..." if step is SyncStep.STREAM else f"Timeout ({step.value})"
            self.disconnect(reason)

    def disconnect_if_silent(self, since_ms: int) -> None:
        """Close the connection, so that a new one is opened, if nothing has arrived on it since the time `since_ms`."""
        if self._session is not None and self.last_io_ms < since_ms and not self._has_waiting_input:
            self.drain_before_promotion()
            self.disconnect("it is silent, and the primary has been unreachable or has restarted")

    @property
    def _has_waiting_input(self) -> bool:
        """Whether the primary only seems silent, because this replica is not processing its data."""
        return bool(self._unprocessed) or self.is_paused or self.is_loading

    def info(self, now_ms: int) -> dict[str, str | int]:
        """Return the fields of INFO replication that only a replica has, in Redis 7.2's order."""
        config = self._core.config
        offset = self._replication.offset
        fields: dict[str, str | int] = {
            "master_host": self.host,
            "master_port": self.port,
            "master_link_status": "up" if self.is_connected else "down",
            "master_last_io_seconds_ago": max(0, now_ms - self.last_io_ms) // 1000 if self.is_connected else -1,
            "master_sync_in_progress": int(self.is_syncing),
            "slave_read_repl_offset": offset + self._unapplied_bytes,
            "slave_repl_offset": offset,
        }
        if self.is_syncing:
            left = self._sync_size - self._sync_read if self._sync_size else -1
            percent = 100 * self._sync_read / self._sync_size if self._sync_size else 0
            fields |= {
                "master_sync_total_bytes": self._sync_size,
                "master_sync_read_bytes": self._sync_read,
                "master_sync_left_bytes": left,
                "master_sync_perc": f"{percent:.2f}",
                "master_sync_last_io_seconds_ago": max(0, now_ms - self.last_io_ms) // 1000,
            }
        if not self.is_connected:
            since_ms = self._down_since_ms
            fields["master_link_down_since_seconds"] = -1 if since_ms is None else max(0, now_ms - since_ms) // 1000
        fields |= {
            "slave_priority": config.replica_priority,
            "slave_read_only": int(config.replica_read_only),
            "replica_announced": int(config.replica_announced),
        }
        return fields

    def role(self) -> list[resp.Reply]:
        """Return the reply to ROLE."""
        offset = self._replication.offset if self.client is not None else -1
        return [b"slave", self.host.encode(), self.port, self.state.value.encode(), offset]


def _discard_output(data: bytes) -> None:
    """Ignore `data`. This replaces the `send` function of the primary's client once the connection is lost."""
    return None
