"""A node's replication state: role, replication IDs, offset, backlog and the stream. It owns no sockets.

A primary produces the stream (`feed`), and a replica passes it on unchanged (`forward`). The bytes are encoded once,
and go to the backlog and the replicas in one batch per event-loop iteration (`flush`).
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from hashslot.cluster.failover import copies
from hashslot.gossip.ids import random_id
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.base.version import REDIS_VERSION
from hashslot.node.clients.offset_waits import ReplyGate
from hashslot.node.clients.redirects import update_all_redirect_flags
from hashslot.node.dataset.contents import AuxFields, Dataset
from hashslot.node.dataset.rdb_saver import SHARD_AUX_FIELD, RdbSaver
from hashslot.node.native.shared_fields import ReplicationFields
from hashslot.node.persistence.options import RDB_VERSION
from hashslot.node.persistence.rdb import build_aux_fields
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.protocol import errors, resp
from hashslot.node.replication.backlog import Backlog
from hashslot.node.replication.commit_notices import CommitNotices
from hashslot.node.replication.compatibility import (
    CommandGroup,
    FeatureLevel,
    highest_required_level,
    required_level,
    split_skippable_commands,
)
from hashslot.node.replication.connected_replica import ConnectedReplica
from hashslot.node.replication.divergence import Divergence
from hashslot.node.replication.failover import StandaloneFailover
from hashslot.node.replication.history import HISTORY_AUX_FIELD, build_marker, parse_marker
from hashslot.node.replication.hooks import ReplicationHooks
from hashslot.node.replication.primary_side import PrimarySide
from hashslot.node.replication.recorder import StreamRecorder, is_script_call
from hashslot.node.replication.replay import NativeApplier
from hashslot.node.replication.replica_side import ReplicaSide
from hashslot.node.replication.replica_waits import ReplicaWaits
from hashslot.node.replication.synchronous import SynchronousReplication
from hashslot.node.replication.uncommitted import UNINDEXED_BYTES_MAX, UncommittedWrites
from hashslot.node.replication.writable_replica import WritableReplicaExpiry
from hashslot.node.replies.held_replies import HeldReplies
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from hashslot.node.protocol.registry import Args
    from hashslot.node.state.client import Client


NO_ID = "0" * 40
_BATCH_BYTES = 256 * 1024
_OFFSET_FROZEN = int(SlowPathFlags.OFFSET_FROZEN)
_GETACK = resp.encode_request([b"REPLCONF", b"GETACK", b"*"])
_GETACK_FSYNC = resp.encode_request([b"REPLCONF", b"GETACK", b"FSYNC"])
_PING = resp.encode_request([b"PING"])
_TICK_MS = 950
"""The period of the work that is done once a second. An idle node's ticks are a second apart, and may be a little early."""


class Replication(ReplicationFields):
    """The role, replication IDs, offset and replicas of a node. Offsets count the bytes of the stream.

    The server calls `flush` after each chunk of requests while `is_feeding`, `tick` periodically, and
    `on_client_closed` when a connection ends.
    """

    def __init__(
        self, core: NodeCore, dataset: Dataset, rdb_saver: RdbSaver, reply_gate: ReplyGate, hooks: ReplicationHooks
    ) -> None:
        """Create a node's replication state: a primary with a random replication ID, offset 0, and no
        backlog or replicas.
        """
        self._core, self.dataset, self.rdb_saver, self.reply_gate = core, dataset, rdb_saver, reply_gate
        self.hooks = hooks
        self.id: str = random_id(core.random)
        self.second_id = NO_ID
        """The previous replication ID (master_replid2). It is valid for offsets up to `second_offset`."""
        self.second_offset = -1
        self.offset = 0
        self.history = 0
        """The number of the history that the data belongs to (`history.py`), or 0 if it has none."""
        self.is_feeding = False
        """Whether writes are appended to the stream: on a primary, once it has a backlog."""
        self.backlog: Backlog | None = None
        self.pending: list[bytes] = []
        self._pending_bytes = 0
        self.selected_database = -1
        self.acks_requested = False
        self.offset_is_meaningful = True
        """Whether the offset reflects how much data the node has. False after loading a file that has no offset."""
        self._loaded_database: int | None = None
        """The database that the stream has selected in a replica's file, until `on_loading_done`."""
        self._loaded_age_ms = 0
        self._ticked_ms = core.io.monotonic_ms()
        self._pinged_ms = core.io.monotonic_ms()
        self.native_apply: NativeApplier | None = None
        """The native engine's function for applying the primary's stream, or None in the Python engine.

        It takes the primary's client, a buffer and a start index, and returns the index at which it stopped.
        """
        self.recorder: StreamRecorder | None = None
        """The AOF, while it is enabled."""
        self._skips_recorder = False
        """Whether the stream's newest bytes are kept from the AOF, which gets other commands in their place."""
        self.held_replies = HeldReplies()
        """The replies that wait until the stream has reached the replicas or the disk."""
        self._control_span = 0, 0
        """The start and the end of this primary's latest run of commands that change no data."""
        self.uncommitted = UncommittedWrites(self, core.commands)
        self.commit_notices = CommitNotices(self.held_replies, core.cluster)
        self.synchronous = None if core.cluster is None else SynchronousReplication(core, self, core.cluster)
        self.primary_side = PrimarySide(core, self)
        """Manages this node's replicas."""
        self.divergence = Divergence(core, self)
        self.waits = ReplicaWaits(core.io)
        self.reply_gate.call_on_progress(self.waits.wake)
        self.failover = StandaloneFailover(core.io, core.pause, self)
        self.writable_replica_expiry = WritableReplicaExpiry(
            core.config, core.context, core.databases, core.flags, core.observers
        )
        self.replica_side: ReplicaSide | None = None
        """The link to this node's primary, or None if this node is a primary."""
        self.on_link_up: Callable[[], None] = lambda: None
        """Called when the link to the primary comes up, so that the cluster can react at once."""
        self.on_replica_ack: Callable[[ConnectedReplica], None] = lambda replica: None
        """Called when an online replica acknowledges an offset."""
        self.accepts_history: Callable[[int], bool] = lambda offset: True
        """Returns whether a full sync of another history, at the given offset, may replace the data."""
        core.config.on_change("repl-backlog-size", self._resize_backlog)
        for name in ("min-replicas-to-write", "min-replicas-max-lag"):
            core.config.on_change(name, self._on_limits_changed)
        core.config.on_change("replica-serve-stale-data", self._on_limits_changed)

    def attach_native(self, apply: NativeApplier) -> None:
        """Let the native engine's `apply` run the commands of the primary and of the AOF that have a fast path."""
        self.native_apply = apply

    def attach_cluster(
        self,
        *,
        accepts_history: Callable[[int], bool],
        on_link_up: Callable[[], None],
        on_replica_ack: Callable[[ConnectedReplica], None],
    ) -> None:
        """Register the cluster's callbacks: one that may refuse a full sync, and two for replication events."""
        self.accepts_history, self.on_link_up, self.on_replica_ack = accepts_history, on_link_up, on_replica_ack

    # The stream ---------------------------------------------------------------------------------------------------

    def feed(self, database: int, args: Args) -> None:
        """Append the command `args`, which modified database number `database`, to the replication stream.

        Replicas that do not support it are disconnected. Call only while `is_feeding`: on a primary that has a backlog.
        """
        self._select(database)
        data = resp.encode_request(args)
        if (level := required_level(args)) > FeatureLevel.FIELD_EXPIRY:
            self._require_level(level, args, database, len(data))
        self._append(data)
        self._core.context.client.write_offset = self.offset

    def feed_encoded(self, database: int, data: bytes) -> int:
        """Append `data`, RESP-encoded commands that the native engine ran on `database`, to the replication stream.

        Return the offset at which they start. Every replica must support the commands. Call only while `is_feeding`: on
        a primary that has a backlog.
        """
        self._select(database)
        before = self.offset
        self._append(data)
        return before

    def _select(self, database: int) -> None:
        """Append SELECT `database` to the replication stream, unless the stream already has that database selected."""
        if database != self.selected_database:
            self.selected_database = database
            self._append(resp.encode_request([b"SELECT", b"%d" % database]))

    def feed_atomic(self, group: CommandGroup) -> None:
        """Append the (database, command) pairs of `group` to the replication stream, in MULTI/EXEC if there are several.

        A command that would make an older replica drop the whole transaction, such as HEXPIRE, is sent outside it. Call
        only while `is_feeding`: on a primary that has a backlog.
        """
        if len(group) < 2:
            for database, args in group:
                self.feed(database, args)
            return
        level, command = highest_required_level([args for _, args in group])
        if not self.primary_side.all_support(level):
            for part in split_skippable_commands(group):
                self._feed_transaction(part)
            return
        self._feed_transaction(group)
        if level:
            self._require_level(level, command, group[0][0], 0)

    def feed_separately(self, for_replicas: CommandGroup, for_aof: CommandGroup) -> None:
        """Propagate a transaction of which the replicas and the AOF get different commands (`redis.set_repl`).

        Replies and WAITAOF wait for an offset to be on disk, so the stream gets a PING if it would not advance otherwise.
        """
        if self.recorder is None or for_replicas == for_aof:
            self.feed_atomic(for_replicas)
            return
        if self.pending:
            self._dispatch_pending()
        self._skips_recorder = True
        try:
            self.feed_atomic(for_replicas or [(self.stream_database, [b"PING"])])
            self._dispatch_pending()
        finally:
            self._skips_recorder = False
        self.recorder.record_instead(for_aof)
        self.pending.append(b"")  # Keep the batch non-empty, so that replies still wait for the iteration's end.

    def _require_level(self, level: FeatureLevel, args: Args, database: int, size: int) -> None:
        """Disconnect the replicas that cannot apply the write command `args`, which needs the features of `level`.

        The replication stream buffered so far is sent first. `size` is the number of bytes about to be appended for the
        command, which ran on `database`.
        """
        if self.pending:
            self._dispatch_pending()
        self.primary_side.require_level(level, args, database, self.offset + size)

    def _feed_transaction(self, group: CommandGroup) -> None:
        """Append the (database, command) pairs of `group` to the replication stream, in MULTI/EXEC if there are several."""
        if len(group) > 1:
            self.feed(group[0][0], [b"MULTI"])
        for database, args in group:
            self.feed(database, args)
        if len(group) > 1:
            self.feed(group[-1][0], [b"EXEC"])

    def _append(self, data: bytes) -> None:
        """Buffer `data` as the next bytes of the replication stream, and advance the offset.

        The buffer is sent at the next `flush`, or at once if it exceeds 256 KiB.
        """
        if self.divergence.is_active:
            return
        if self._core.flags.mask & _OFFSET_FROZEN:  # A request whose own save has failed may still finish.
            cluster = self._core.cluster
            assert cluster is not None and cluster.is_abstaining, "an unconfirmed primary keeps its offset"
        self.pending.append(data)
        self._pending_bytes += len(data)
        self.offset += len(data)
        if self._pending_bytes > _BATCH_BYTES:
            self._dispatch_pending()
            self.pending.append(b"")  # Keep the batch non-empty, so that replies still wait for the iteration's end.

    def feed_control(self, args: Args) -> None:
        """Append the command `args`, which changes no data, so that no commit has to wait for it."""
        data_end = self.data_end
        try:
            self.feed(max(self.selected_database, 0), args)
        except MemoryError as error:
            self.divergence.on_write_lost("The replication stream could not be sent", error)
        self._control_span = data_end, self.offset

    def _append_control(self, data: bytes) -> None:
        """Append `data`, an encoded command that changes no data, so that no commit has to wait for it."""
        self._control_span = self.data_end, self.offset + len(data)
        self._append(data)

    @property
    def data_end(self) -> int:
        """The offset without this primary's commands at the end of the stream that change no data, such as PING."""
        start, end = self._control_span
        return start if end == self.offset else self.offset

    def _dispatch_pending(self) -> None:
        """Pass the buffered bytes of the replication stream to the backlog, the replicas and the AOF,
        and clear the buffer.
        """
        try:
            self._deliver_pending()
        except MemoryError as error:
            self.divergence.on_write_lost("The replication stream could not be sent", error)

    def _deliver_pending(self) -> None:
        """Do the work of `_dispatch_pending`. Raises: MemoryError, possibly after some receivers have got the bytes."""
        held = self.held_replies
        uncommitted_bytes = self.offset - held.tracker.offset if held.is_synchronous else 0
        if self.backlog is not None and uncommitted_bytes > min(self.backlog.size, UNINDEXED_BYTES_MAX):
            self.uncommitted.update()
        data = self.pending[0] if len(self.pending) == 1 else b"".join(self.pending)
        self.pending.clear()
        self._pending_bytes = 0
        if not data:
            return
        assert self.backlog is not None, "the stream has bytes before it has begun"
        self.backlog.append(data)
        self.primary_side.deliver(data)
        if self.recorder is not None and not self._skips_recorder:
            self.recorder.record(data)

    @property
    def has_unflushed_data(self) -> bool:
        """Whether stream bytes or a REPLCONF GETACK are waiting to be sent, or replies must wait for the
        AOF to be written.
        """
        recorder = self.recorder
        return bool(self.pending) or self.acks_requested or (recorder is not None and recorder.has_unflushed_data)

    def flush(self) -> None:
        """Pass the buffered bytes of the replication stream to the backlog, the replicas and the AOF.

        If `request_acks` was called, REPLCONF GETACK is appended first.
        """
        if self.acks_requested and not self.is_stream_frozen:
            self.acks_requested = False
            if self.is_feeding:
                self._append_control(_GETACK)
        if self.pending:
            self._dispatch_pending()
        self.primary_side.update_direct_links()

    def ping_if_stream_empty(self) -> None:
        """Append a PING to a primary's replication stream if its offset is still 0, so that replicas advance past 0.

        Called when a replica comes online. A replica at offset 0 is not advertised to cluster clients, because it may
        have no data.
        """
        if self.is_feeding and not self.offset and self.replica_side is None and not self.must_keep_offset:
            self._append_control(_PING)

    def forward(self, parts: Sequence[bytes], commands: Sequence[Args] = ()) -> None:
        """On a replica, pass `parts`, commands from the primary that were applied, to the backlog, sub-replicas and AOF.

        This advances the replication offset. `commands` is `parts` in parsed form (one command, or a whole transaction);
        if given, sub-replicas that do not support those commands are disconnected.
        """
        if commands and parse_marker(commands[0]):
            self._append_marker(parts[0])
            return
        if commands:
            if self.recorder is not None and any(map(is_script_call, commands)):
                self.recorder.on_script_recorded()
            level, command = highest_required_level(commands)
            if level > FeatureLevel.FIELD_EXPIRY:
                self._require_level(level, command, self.stream_database, sum(map(len, parts)))
        for data in parts:  # Joining those of a large transaction would cost more in page faults than applying them.
            self._append(data)

    @property
    def replica_count(self) -> int:
        """The number of replicas, including those that are still syncing."""
        return len(self.primary_side.replicas)

    def request_acks(self) -> None:
        """Ask all replicas for their offset (for WAIT). Requests in the same event-loop iteration share one GETACK."""
        self.acks_requested = self.is_feeding and bool(self.primary_side.replicas)

    def request_replica_fsyncs(self) -> bool:
        """Ask the replicas to fsync their AOFs, if the shard has any. Return False if a pause prevents that for now.

        A replica that acknowledges this request marks its ACKs with FSYNCING until it is done. Other servers and earlier
        versions take it for a plain GETACK.
        """
        if self.is_feeding and (self.recorder is not None or self.reply_gate.on_disk):
            if self.is_stream_frozen:
                return False
            self._append_control(_GETACK_FSYNC)
        return True

    def force_select(self) -> None:
        """Make the replication stream send SELECT before its next command, even if the database has not changed.

        A replica that starts a full sync has not seen the previous SELECT.
        """
        self.selected_database = -1

    @property
    def stream_database(self) -> int:
        """The index of the database that the stream has selected."""
        if self._loaded_database is not None:
            return self._loaded_database
        replica_side = self.replica_side
        if replica_side is not None:
            return (replica_side.client or replica_side).database.index
        return max(self.selected_database, 0)

    # Persistence ------------------------------------------------------------------------------------------------------

    def position(self) -> tuple[int, str, int] | None:
        """Return (selected database, replication ID, offset) for saving with the data.

        Return None if there is no backlog: on a primary that never had a replica, or a replica that has not synced yet.
        """
        if self.backlog is None:
            return None
        return self.stream_database, self.id, self.offset

    def create_rdb_snapshot(self, resumable: bool) -> IncrementalSnapshot:
        """Start and return an incremental snapshot of the whole dataset for the RDB file."""
        return self.dataset.create_file_snapshot(self.build_file_header(resumable=resumable), RDB_VERSION)

    def build_file_header(self, *, resumable: bool = True, is_aof_base: bool = False) -> AuxFields:
        """Return the aux fields for a snapshot that starts now.

        They record the replication offset, the replication ID if `resumable`, and a cluster node's shard and imports.
        """
        core = self._core
        self.flush()
        position = self.position() if resumable else None
        aux = build_aux_fields(REDIS_VERSION, core.now_ms // 1000, self.dataset.memory.used, is_aof_base, position)
        has_stream = self.offset or self.history
        if position is None and has_stream and self.offset_is_meaningful:
            aux.append((b"repl-offset", self.offset))  # No partial resync is possible, but the offset continues from here.
        if core.cluster is not None and has_stream:
            aux.append((SHARD_AUX_FIELD, core.cluster.data_shard_name.encode()))
        return aux + self.describe_data(is_full_sync=False)

    def describe_data(self, *, is_full_sync: bool) -> AuxFields:
        """Return the aux fields that files and full syncs have in common: the history number, and the state of the slots."""
        aux: AuxFields = [(HISTORY_AUX_FIELD, b"%d" % self.history)] if self.history else []
        return aux + self.hooks.describe_slots(is_full_sync)

    def begin_history(self, number: int) -> None:
        """Make the writes that follow on this primary belong to the history `number`."""
        self.history = number
        self.offset_is_meaningful = True
        if self.is_feeding:
            data_end, marker = self.data_end, resp.encode_request(build_marker(number))
            self._select(max(self.selected_database, 0))
            self._control_span = data_end, self.offset + len(marker)
            self._append_marker(marker)
            self.flush()

    def _append_marker(self, data: bytes) -> None:
        """Append the history marker `data` to the stream in a batch of its own, by which the AOF recognizes it."""
        self._dispatch_pending()
        self._append(data)
        self._dispatch_pending()
        self.pending.append(b"")  # Keep the batch non-empty, so that replies still wait for the iteration's end.

    def set_history(self, number: int) -> None:
        """Record that the data belongs to the history `number` from here on, or to none if it is 0."""
        self.history = number

    def restore_history(self, number: int, shard: str) -> None:
        """Restore the history `number` of a file that was saved in `shard`. Another shard's numbers mean nothing here."""
        cluster = self._core.cluster
        self.history = number if cluster is not None and copies.is_own_shard(cluster, shard) else 0

    def restore_position(self, replid: str, offset: int, database: int, age_ms: int, *, as_replica: bool) -> None:
        """Restore the replication ID, offset and selected `database` that were saved in a file `age_ms` ago.

        With `as_replica`, the node will ask its primary to continue from `offset`. Otherwise the node takes a new ID
        and keeps `replid` as its previous one, as after a promotion. Its replicas can then resync partially unless they
        are past `offset`, which would leave them with data that the primary lacks.
        """
        self.offset = offset
        self.backlog = Backlog(self._core.config.repl_backlog_size, offset)
        self.selected_database = -1
        if as_replica:
            self.id = replid
            self.second_id, self.second_offset = NO_ID, -1
            self._loaded_database, self._loaded_age_ms = database, age_ms
        else:
            self.id = random_id(self._core.random)
            self.second_id, self.second_offset = replid, offset + 1
            self.is_feeding = True
        self.primary_side.last_seen_ms = self._core.io.monotonic_ms()

    def restore_offset(self, offset: int) -> None:
        """Set the replication offset after loading data that has no replication ID, and so allows no partial resync."""
        self.offset = offset

    def set_offset_meaningful(self, is_meaningful: bool) -> None:
        """Record whether the replication offset can be trusted as a measure of how much data the node has."""
        self.offset_is_meaningful = is_meaningful

    @contextmanager
    def mute(self) -> Iterator[None]:
        """Do not propagate the writes of the `with` block to the replicas or the AOF."""
        was_feeding, self.is_feeding = self.is_feeding, False
        try:
            yield
        finally:
            self.is_feeding = was_feeding

    def on_loading_done(self) -> None:
        """Resume replication after the data was loaded at startup.

        A primary with a backlog starts appending writes to the stream. A replica connects to its primary, and asks for
        a partial resync if the file had a replication offset.
        """
        db_index, self._loaded_database = self._loaded_database or 0, None
        replica_side = self.replica_side
        if replica_side is None:
            if self.backlog is not None and not self.is_feeding:
                self.is_feeding = True
            return
        if self.backlog is not None:
            databases = self._core.databases
            replica_side.resume_from_disk(databases[db_index if db_index < len(databases) else 0], self._loaded_age_ms)
        self._core.io.connect_to_primary(replica_side.host, replica_side.port)

    def shares_history(self, replid: bytes) -> bool:
        """Return whether `replid` is this node's replication ID, or the one before it."""
        return replid in (self.id.encode(), self.second_id.encode())

    def contains_position(self, replid: bytes, offset: int) -> bool:
        """Return whether this node's stream includes all that a replica has which sends PSYNC `replid` `offset`."""
        last_offset = self.offset + 1 if replid == self.id.encode() else self.second_offset
        return self.shares_history(replid) and offset <= last_offset

    @property
    def too_few_replicas_error(self) -> str:
        """The error for a write in the state TOO_FEW_REPLICAS. CLUSTERDOWN makes a client look for a new primary."""
        is_overdue = self.synchronous is not None and self.synchronous.is_commit_overdue
        return errors.COMMIT_OVERDUE if is_overdue else errors.NO_REPLICAS

    def find_shared_offset(self, replid: bytes) -> int:
        """Return the offset up to which this node's stream is known to equal the one with the replication ID `replid`."""
        if not self.shares_history(replid):
            return 0
        return self.offset if replid == self.id.encode() else self.second_offset - 1

    def read_backlog(self, replid: bytes, offset: int) -> bytes | None:
        """Return the backlog's bytes from `offset` on, to answer PSYNC `replid` `offset`, or None if a
        full sync is needed.
        """
        if not self.contains_position(replid, offset) or self.backlog is None or not self.backlog.has_offset(offset):
            return None
        return self.backlog.read_from(offset)

    def set_recorder(self, recorder: StreamRecorder | None) -> None:
        """Make `recorder` (the AOF) receive the replication stream, even if there are no replicas. None detaches it."""
        self.recorder = recorder
        self.primary_side.invalidate_direct_links()
        if recorder is not None and self.replica_side is None:
            self.open_backlog()

    # The backlog --------------------------------------------------------------------------------------------------

    def open_backlog(self) -> None:
        """Create the replication backlog if there is none.

        A primary then starts appending its writes to the stream, under a new replication ID, because earlier writes did
        not advance the offset.
        """
        if self.backlog is not None:
            return
        if self.replica_side is None:
            self.id = random_id(self._core.random)
            self.second_id, self.second_offset = NO_ID, -1
        self.backlog = Backlog(self._core.config.repl_backlog_size, self.offset)
        self.selected_database = -1
        self.is_feeding = self.replica_side is None

    def close_backlog(self) -> None:
        """Free the replication backlog, and stop appending writes to the stream.

        The node takes a new replication ID, because later writes do not advance the offset.
        """
        self.backlog = None
        self.is_feeding = False
        self.pending.clear()
        self._pending_bytes = 0
        self.id = random_id(self._core.random)
        self.second_id, self.second_offset = NO_ID, -1

    def _resize_backlog(self, size: int) -> str | None:
        """Apply a new `repl-backlog-size` to the backlog, if there is one. Always returns None, which accepts the value."""
        if self.backlog is not None:
            self.backlog.resize(size)
        return None

    # Roles --------------------------------------------------------------------------------------------------------

    @property
    def is_replica(self) -> bool:
        """Whether this node is a replica, regardless of the state of the link."""
        return self.replica_side is not None

    def follow(self, host: str, port: int) -> None:
        """Become a replica of `host`:`port` and start connecting (REPLICAOF). Does nothing if that is already the primary.

        The node keeps its data until a full sync replaces it.
        """
        core = self._core
        self.acks_requested = False  # A GETACK would put this node ahead of its successor and force a full sync.
        self.flush()
        previous = self.replica_side
        if previous is not None and (previous.host, previous.port) == (host, port):
            return
        if previous is not None:
            previous.stop()
            database = previous.database
        else:
            database = core.databases[max(self.selected_database, 0)]
            if core.clustered and self.second_offset == self.offset + 1:
                # Nothing was written under this node's own ID, so its successor may be able to continue the earlier one.
                self.id, self.second_id, self.second_offset = self.second_id, NO_ID, -1
        self.is_feeding = False
        self.replica_side = ReplicaSide(core, self, host, port, database)
        core.flags.set(SlowPathFlags.REPLICA, True)
        update_all_redirect_flags(core)
        self.refresh()
        if not core.clustered:  # A cluster stores this in nodes.conf; it must stay out of the configuration file.
            core.config.load("replicaof", [host, str(port)])
        if not core.flags.mask & SlowPathFlags.LOADING:
            core.io.connect_to_primary(host, port)
        self.hooks.on_following()
        log.log(NOTICE, "REPLICAOF %s:%d enabled", host, port)

    def stop_following(self) -> None:
        """Become a primary. The old replication ID stays valid up to this offset, so other replicas can resync partially."""
        replica_side = self.replica_side
        if replica_side is None:
            return
        core = self._core
        replica_side.drain_before_promotion()
        replica_side.stop()
        self.replica_side = None
        self.rdb_saver.allow_saving(not core.flags.mask & SlowPathFlags.LOADING)
        core.io.disconnect_from_primary()
        self.second_id, self.second_offset = self.id, self.offset + 1
        self.id = random_id(core.random)
        self.selected_database = -1
        self.is_feeding = self.backlog is not None
        self.set_recorder(self.recorder)
        self.divergence.on_promoted()
        if self.recorder is not None:
            self.recorder.on_promoted()
        self.primary_side.disconnect_all()
        self.primary_side.last_seen_ms = core.io.monotonic_ms()
        core.flags.set(SlowPathFlags.REPLICA, False)
        update_all_redirect_flags(core)
        self.refresh()
        core.config.load("replicaof", ["no", "one"])
        log.log(NOTICE, "MASTER MODE enabled")

    def adopt_history(self, replid: str, offset: int, history: int) -> None:
        """Take the primary's `replid`, `offset` and `history` after a full sync. This node's replicas must sync again."""
        self.flush()
        self.primary_side.abort_syncs()
        self.primary_side.disconnect_all()
        self.held_replies.give_up()
        self.divergence.end()
        is_rewound = replid != self.id and self.offset > 0 and offset <= self.offset
        self.id, self.offset, self.offset_is_meaningful = replid, offset, True
        self.history = history
        self._control_span = 0, 0
        self.rdb_saver.allow_saving(True)
        cluster = self._core.cluster
        has_moved = cluster is not None and cluster.data_shard_name != cluster.shard_name
        if (is_rewound or has_moved) and cluster is not None and not self._core.config.appendonly:
            # After a restart, the old file's offset would make this node seem to be ahead of those that have the data.
            self.rdb_saver.replace_outdated_file()
        self.primary_side.reset_required_levels()
        self.second_id, self.second_offset = NO_ID, -1
        self.backlog = Backlog(self._core.config.repl_backlog_size, offset)
        if self.recorder is not None:
            self.recorder.on_full_sync_loaded()
        self._core.io.call_soon(self._core.io.release_unused_memory)

    def discard_data(self) -> None:
        """Drop the dataset and the backlog, and disconnect sub-replicas, before a full sync is loaded.

        RDB saves are disabled until the sync completes.
        """
        core = self._core
        self.flush()
        self.primary_side.abort_syncs()
        self.primary_side.disconnect_all()
        self.backlog = None
        self.offset_is_meaningful = False
        self.rdb_saver.allow_saving(False)
        self.held_replies.give_up()
        if self.recorder is not None:
            self.recorder.on_data_discarded()
        for database in core.databases:
            core.observers.notify_replaced(database, None)
            self.dataset.memory.drop_database(database)
        self.hooks.on_keys_replaced()

    def switch_replid(self, replid: str) -> None:
        """Take the new ID that the primary sent with +CONTINUE, and disconnect sub-replicas so that they learn it."""
        if replid == self.id:
            return
        self.second_id, self.second_offset = self.id, self.offset + 1
        self.id = replid
        self.primary_side.disconnect_all()

    def change_id(self) -> None:
        """Take a new replication ID and forget the previous ones (DEBUG CHANGE-REPL-ID)."""
        self.id = random_id(self._core.random)
        self.second_id, self.second_offset = NO_ID, -1

    def refresh(self) -> None:
        """Recompute which requests are refused, after the role, a replication link or a setting has changed.

        This applies `replica-serve-stale-data` and `min-replicas-to-write`, and turns key expiry on a writable replica
        on or off.
        """
        stale = self.replica_side is not None and not self.replica_side.is_connected
        is_refusing = self.divergence.is_active or (stale and not self._core.config.replica_serve_stale_data)
        self._core.flags.set(SlowPathFlags.STALE, is_refusing)
        self.writable_replica_expiry.refresh()
        self.primary_side.refresh()

    def _on_limits_changed(self, value: object) -> str | None:
        """Recompute which requests are refused after CONFIG SET of `min-replicas-*` or `replica-serve-stale-data`.

        Always returns None, which accepts the new `value`.
        """
        self.refresh()
        return None

    # Periodic work and connections ------------------------------------------------------------------------------------

    def end_period(self) -> None:
        """Make the next `tick` send the PINGs and ACKs and check the timeouts that are otherwise due once a second.

        A quiet node needs this, because its following tick may be a whole second later.
        """
        self._ticked_ms -= _TICK_MS

    def tick(self, now_ms: int) -> None:
        """Flush the stream, advance a FAILOVER and expire a writable replica's keys. Called periodically.

        Once a second, also send PINGs and ACKs, close links that timed out, and free a backlog unused for
        `repl-backlog-ttl`.
        """
        self.flush()
        self.waits.wake()
        self.failover.tick(now_ms)
        self.writable_replica_expiry.tick()
        if self.synchronous is not None:
            self.synchronous.tick()
        if self.replica_side is not None:
            self.replica_side.send_extra_ack()
        if now_ms - self._ticked_ms < _TICK_MS and now_ms >= self._ticked_ms:
            return
        self._ticked_ms = now_ms
        config = self._core.config
        if self.replica_side is not None:
            self.replica_side.tick(now_ms)
        period_ms = config.repl_ping_replica_period * 1000
        if now_ms - self._pinged_ms >= period_ms and self._can_ping():
            self._pinged_ms = now_ms
            self._append_control(_PING)
            self.flush()
        self.primary_side.tick(now_ms)
        idle_ms = now_ms - self.primary_side.last_seen_ms
        ttl_ms = config.repl_backlog_ttl * 1000
        if self.is_feeding and self.recorder is None and not self.primary_side.replicas and ttl_ms and idle_ms > ttl_ms:
            log.log(
                NOTICE,
                "Replication backlog freed after %d seconds without connected replicas.",
                config.repl_backlog_ttl,
            )
            self.close_backlog()

    @property
    def is_unconfirmed(self) -> bool:
        """Whether this primary may lack data that a replica has, and so must delete and propagate nothing.

        `SlowPathFlags.OFFSET_FROZEN` follows the cluster state only after the effects of a step, so both are read.
        """
        core = self._core
        return core.cluster is not None and (not core.cluster.is_confirmed or bool(core.flags.mask & _OFFSET_FROZEN))

    @property
    def must_keep_offset(self) -> bool:
        """Whether this primary must not advance its replication offset, because a replica may have data that it lacks."""
        return self.is_feeding and self.is_unconfirmed

    @property
    def is_stream_frozen(self) -> bool:
        """Whether nothing may be appended to the replication stream for now.

        That is so while this primary does not know whether a replica has more data, during a failover, and after the final
        save of a shutdown.
        """
        core = self._core
        return bool(core.pause.failover_until_ms or core.flags.mask & _OFFSET_FROZEN) or core.flags.is_exiting

    def _can_ping(self) -> bool:
        """Return whether a keepalive PING may be added to the replication stream."""
        return self.is_feeding and bool(self.primary_side.replicas) and not self.is_stream_frozen

    def on_client_closed(self, client: Client) -> None:
        """Forget the disconnected `client`'s REPLCONF options, and remove it from this node's replicas if it was one."""
        self.primary_side.on_client_closed(client)
