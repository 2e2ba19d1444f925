"""The primary's side of replication: sync requests, delivery of the stream, acknowledgements and timeouts.

PSYNC is answered in the next event-loop iteration, so that replicas that ask together share one snapshot. A replica
that asks during a snapshot gets the next one. Redis by default waits five seconds for more replicas, because a fork is
expensive. An incremental snapshot is not, so `repl-diskless-sync-delay` defaults to 0 here.
"""

from typing import TYPE_CHECKING

from hashslot.cluster.failover.copies import find_gap
from hashslot.gossip.ids import random_id
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.base.version import REDIS_VERSION
from hashslot.node.binary.errors import UnsupportedValueError
from hashslot.node.native.shared_fields import PrimarySideFields
from hashslot.node.persistence.options import (
    RDB_VERSION,
    RDB_VERSION_FIELD_EXPIRY,
    EncodingLimits,
    SaveOptions,
    supports_field_expiry,
)
from hashslot.node.persistence.rdb import build_aux_fields
from hashslot.node.replication import compatibility
from hashslot.node.replication.commit_notices import PROMPT_NOTICES_MS
from hashslot.node.replication.compatibility import FeatureLevel
from hashslot.node.replication.connected_replica import ConnectedReplica, ReplicaCapabilities, ReplicaPhase
from hashslot.node.replication.full_sync import CONGESTED_BYTES, FullSync
from hashslot.node.replication.history import format_gap
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from hashslot.node.protocol.registry import Args
    from hashslot.node.replication.state import Replication
    from hashslot.node.settings.compound_types import BufferLimit
    from hashslot.node.state.client import Client


_CONGESTED_RETRY_MS = 1
_BUFFERED_BYTES_PER_SLICE = 256 * 1024
"""An amount that takes less than a millisecond to send."""
_SYNC_DELAY_POLL_MS = 1000
_INCOMPLETE_AOF_POLL_MS = 50
_JOINED_BYTES_MAX = 1 << 16
"""A longer batch of the stream is not copied to join it with a notice."""
_LINGER_MS = 1000
"""How long a client that wanted only the payload has to close the connection. Output sizes are up to date by then."""


class PrimarySide(PrimarySideFields):
    """The replicas of this node, by client ID."""

    def __init__(self, core: NodeCore, replication: Replication) -> None:
        """Create the object that serves a node's replicas: it answers their sync requests and sends them the stream."""
        self._core = core
        self._replication = replication
        self.replicas: dict[int, ConnectedReplica] = {}
        self.last_seen_ms = core.io.monotonic_ms()
        """When a replica was last connected. The backlog is freed `repl-backlog-ttl` after that."""
        self._closed_contacts_ms: dict[str, int] = {}
        """For each member of the cluster that has been a replica: its last request on a link that is now closed."""
        self._capabilities: dict[int, ReplicaCapabilities] = {}
        self._syncs: list[FullSync] = []
        self._last_offset_by_level: dict[FeatureLevel, int] = {}
        """For each feature level, the offset at the end of the last command in the stream that requires it."""
        self.accepts_module_commands = False
        """Whether the native engine may add commands of module types to the stream without calling `require_level`.

        That is so from the first such command for as long as no Redis or Valkey replica is attached.
        """
        self._unsupported_key = compatibility.UnsupportedKeyTracker()
        self._last_refusals: dict[tuple[str, int], str] = {}
        """The reason last logged for each refused replica, so that its retries every second do not flood the log."""
        self._overreaching: set[tuple[str, int]] = set()
        """The addresses of the replicas that have acknowledged more than was sent, and so may not resync partially."""
        self.direct_links: list[object] | None = None
        """The replicas' transports, if the stream only has to be sent to them and stored in the backlog; otherwise None.

        When this is set, the native engine propagates its writes without calling Python.
        """
        self._direct_links_valid = False

    # Requests -----------------------------------------------------------------------------------------------------

    def get_capabilities(self, client: Client) -> ReplicaCapabilities:
        """Return the mutable record of what `client` has announced with REPLCONF, creating it if necessary."""
        return self._capabilities.setdefault(client.id, ReplicaCapabilities())

    def request_sync(self, client: Client, psync_request: tuple[bytes, int] | None) -> None:
        """Register `client` as a replica, and schedule its partial resync or full sync for the next event-loop iteration.

        `psync_request` is (replication ID, offset) for PSYNC, or None for SYNC.
        """
        if client.id in self.replicas:
            return
        client.is_replica = True
        replica = ConnectedReplica(client, self.get_capabilities(client), psync_request, self._core.io.monotonic_ms())
        replica.link = client.disable_write_buffering()
        self.replicas[client.id] = replica
        if self.accepts_module_commands and not self.all_support(FeatureLevel.HASHSLOT_ONLY):
            self.accepts_module_commands = False
            self._last_offset_by_level[FeatureLevel.MODULES] = self._replication.offset  # Any command may have been one.
        self.refresh()
        self._schedule_serve()

    def on_ack(
        self, client: Client, offset: int, fsynced_offset: int | None = None, sync_link: int = 0, is_fsyncing: bool = False
    ) -> None:
        """Record that the replica on `client` has processed the stream up to `offset` (REPLCONF ACK), which may end a WAIT.

        `fsynced_offset` is how far its AOF is fsynced (FACK), if it has one. `sync_link` is its name for the connection
        (SYNC), if the shard is synchronous. The first ACK after a diskless sync also starts sending the stream.
        """
        replica = self.replicas.get(client.id)
        if replica is None:
            return
        if offset > self._replication.offset:
            self._overreaching.add(replica.address)
            self._disconnect(replica, f"it has acknowledged the offset {offset}, which this node has never sent")
            return
        replica.acked_ms = self._core.io.monotonic_ms()
        replica.is_fsyncing = is_fsyncing
        # Only an acknowledgement with a link name says that the replica's AOF has the data too.
        is_first_sync_ack = sync_link not in (0, replica.sync_link)
        replica.acked_offset = offset if is_first_sync_ack else max(replica.acked_offset, offset)
        if replica.waits_for_ack:
            self._replication.flush()
            self._core.io.scheduler.start_now(lambda: self._send_buffered(replica))
        if replica.phase is ReplicaPhase.ONLINE:
            self._replication.reply_gate.acknowledge(client.id, replica.acked_offset, fsynced_offset)
            self._replication.on_replica_ack(replica)
            if sync_link and self._replication.synchronous is not None:
                self._replication.synchronous.on_ack(replica, sync_link)
                self._send_prompt_notices()
            if self._core.flags.mask & SlowPathFlags.TOO_FEW_REPLICAS:
                self.refresh()

    def notify_promptly(self, client: Client) -> None:
        """Send the replica on `client` a notice after every commit for a while, because reads wait on it."""
        if (replica := self.replicas.get(client.id)) is not None:
            replica.prompt_notices_until_ms = self._core.io.monotonic_ms() + PROMPT_NOTICES_MS

    def _send_prompt_notices(self) -> None:
        """Notify the replicas that have asked for it of the committed offset, if that has grown."""
        backlog, notices = self._replication.backlog, self._replication.commit_notices
        for replica in list(self.replicas.values()):
            if backlog is not None and (notice := notices.take_if_prompt(replica, backlog.end_offset)):
                replica.client.send(notice)

    def get_contact_ms(self, node_id: str) -> int:
        """Return when the cluster member `node_id` last requested a sync or acknowledged the stream. 0 if it never has."""
        times = [replica.acked_ms for replica in self.replicas.values() if replica.capabilities.node_id == node_id]
        return max([*times, self._closed_contacts_ms.get(node_id, 0)])

    def _remember_contact(self, replica: ConnectedReplica) -> None:
        """Keep the time of the last request on the closed link of `replica`, if it is a member of the cluster."""
        cluster, node_id = self._core.cluster, replica.capabilities.node_id
        if cluster is not None and node_id is not None and node_id in cluster.members:
            self._closed_contacts_ms[node_id] = max(replica.acked_ms, self.get_contact_ms(node_id))

    def on_client_closed(self, client: Client) -> None:
        """Forget the capabilities of `client`, and remove it if it was a replica."""
        self._capabilities.pop(client.id, None)
        replica = self.replicas.pop(client.id, None)
        if replica is None:
            return
        self._remember_contact(replica)
        for sync in self._syncs:
            sync.remove_replica(replica)
        if self._replication.synchronous is not None:
            self._replication.synchronous.on_replica_closed(replica)
        self.last_seen_ms = self._core.io.monotonic_ms()
        self._replication.reply_gate.remove_replica(client.id)
        self.refresh()

    def disconnect_all(self) -> None:
        """Disconnect all replicas, so that they sync again after this node's replication ID or dataset has changed."""
        for replica in list(self.replicas.values()):
            replica.client.close()
            self.on_client_closed(replica.client)

    # The stream ---------------------------------------------------------------------------------------------------

    def deliver(self, data: bytes) -> None:
        """Send `data`, the next bytes of the replication stream, to every replica, or buffer it for those in a full sync."""
        buffered, notices, start = b"", self._replication.commit_notices, self._replication.offset - len(data)
        for replica in self.replicas.values():
            if replica.streaming:
                notice = notices.take(replica, start) if replica.sync_link else b""
                if len(data) > _JOINED_BYTES_MAX and notice:
                    replica.deliver(notice)
                    notice = b""
                replica.deliver(notice + data)
            else:
                buffered = buffered or self._replication.dataset.memory.transfers.exempt_output(data)
                replica.deliver(buffered)
        self._core.stats.net_repl_output_bytes += len(data) * len(self.replicas)
        if self._syncs:
            self._enforce_buffer_limits()

    # Redis and Valkey replicas ----------------------------------------------------------------------------------------

    def replica_level(self, replica: ConnectedReplica) -> FeatureLevel:
        """Return the `FeatureLevel` (set of commands and types) that `replica` supports, by what it sent with REPLCONF."""
        return compatibility.supported_level(replica.capabilities, self._core.config.foreign_replicas_have_modules)

    def all_support(self, level: FeatureLevel) -> bool:
        """Return whether every replica can apply the commands and types of `level`. True if there are no replicas."""
        return all(self.replica_level(replica) >= level for replica in self.replicas.values())

    def require_level(self, level: FeatureLevel, args: Args, database: int, end: int) -> None:
        """Disconnect the replicas that cannot apply the write command `args`, which needs the features of `level`.

        `end` is the replication offset after the command; such replicas are later refused a partial resync from before
        `end`. `database` is the one that the command ran on.
        """
        self._last_offset_by_level[level] = end
        if level >= FeatureLevel.MODULES and len(args) > 1:
            self._unsupported_key.remember(database, args[1])
        for replica in list(self.replicas.values()):
            if replica.phase is not ReplicaPhase.WAITING and self.replica_level(replica) < level:
                self._disconnect(
                    replica, f"it does not support {args[0].decode('utf-8', 'backslashreplace')}, so it would lose data"
                )
        if level >= FeatureLevel.MODULES:
            self.accepts_module_commands = self.all_support(FeatureLevel.HASHSLOT_ONLY)

    def reset_required_levels(self) -> None:
        """Forget the offsets of commands that some replicas cannot apply, which block those replicas' partial resyncs.

        Call this after a full sync from this node's own primary, which makes the old offsets meaningless.
        """
        self._last_offset_by_level.clear()
        self.accepts_module_commands = False

    def _has_unsupported_commands(self, replica: ConnectedReplica, offset: int) -> bool:
        """Return whether the stream from `offset` on contains a command that `replica` does not support."""
        supported = self.replica_level(replica)
        return any(level > supported and offset <= end for level, end in self._last_offset_by_level.items())

    def _refuse_sync(self, replica: ConnectedReplica, reason: str) -> None:
        """Answer `replica` with a NOMASTERLINK error instead of a full sync, and stop treating it as a replica.

        `reason` goes into the error, and names a key with a module value that the replica cannot load. The replica logs
        the error and retries.
        """
        text = f"this replica cannot read module values, and there is {reason}"
        if self._last_refusals.get(replica.address) != reason:
            self._last_refusals[replica.address] = reason
            log.warning(
                "Replica %s:%d cannot be synced: %s. Delete or move such keys, or attach the replica to another primary. "
                "Set foreign-replicas-have-modules if it has the modules.", *replica.address, text
            )  # fmt: skip
        replica.client.send(f"-NOMASTERLINK {text}\r\n".encode())
        replica.client.is_replica = False
        del self.replicas[replica.client.id]
        self._replication.reply_gate.remove_replica(replica.client.id)
        self.refresh()

    @property
    def output_limit(self) -> BufferLimit:
        """The client-output-buffer-limit for replicas, with the hard limit raised to at least the backlog size.

        A partial resync may send the whole backlog; a lower limit would disconnect the replica on every attempt.
        """
        limit, backlog_size = self._core.config.client_output_buffer_limit.replica, self._core.config.repl_backlog_size
        return limit._replace(hard=max(limit.hard, backlog_size)) if limit.hard else limit

    def _enforce_buffer_limits(self) -> None:
        """Disconnect the syncing replicas whose buffered stream exceeds the output buffer limit."""
        for replica in list(self.replicas.values()):
            if replica.buffered and replica.is_over_limit(self.output_limit, self._core.io.monotonic_ms()):
                self._core.stats.output_buffer_limit_disconnections += 1
                self._disconnect(replica, "the stream buffered during its sync exceeded client-output-buffer-limit")

    def _disconnect(self, replica: ConnectedReplica, reason: str) -> None:
        """Log `reason` and close the connection to `replica`."""
        log.warning("Disconnecting replica %s:%d: %s", *replica.address, reason)
        replica.client.close()
        self.on_client_closed(replica.client)

    # Syncing ------------------------------------------------------------------------------------------------------

    def _schedule_serve(self) -> None:
        """Arrange for pending SYNC and PSYNC requests to be answered between requests."""
        self._core.io.scheduler.start(self._serve_sync_requests)

    def _serve_sync_requests(self) -> None:
        """Answer waiting replicas: with a partial resync if the backlog allows it, otherwise with a full sync."""
        self._replication.flush()
        waiting = [replica for replica in self.replicas.values() if replica.phase is ReplicaPhase.WAITING]
        sync_running = bool(self._syncs)
        full = [replica for replica in waiting if not self._try_partial_resync(replica) and not sync_running]
        full = [replica for replica in full if replica.client.id in self.replicas and replica.phase is ReplicaPhase.WAITING]
        if full and not self._delay_full_sync(full):
            with_keys = [replica for replica in full if not replica.capabilities.without_keys]
            # Group replicas so that none loses data for the sake of a less capable one. Field expiry has two formats:
            # RDB versions 12 and 80.
            groups: dict[tuple[FeatureLevel, int], list[ConnectedReplica]] = {}
            for replica in with_keys:
                version = self._choose_rdb_version(replica)
                groups.setdefault(
                    (self.replica_level(replica), version if supports_field_expiry(version) else 0), []
                ).append(replica)
            for group in groups.values():
                self._start_full_sync(group, keys=True)
            self._start_full_sync([replica for replica in full if replica.capabilities.without_keys], keys=False)

    def _delay_full_sync(self, waiting: list[ConnectedReplica]) -> bool:
        """Return whether to postpone the full sync of the `waiting` replicas, so that more replicas can share it.

        A diskless sync is postponed until `repl-diskless-sync-delay` has passed or `repl-diskless-sync-max-replicas`
        are waiting. Any full sync is postponed while a new primary's AOF lacks its data, because the replica's files may
        be the only copy on a disk. Returning True also schedules a retry.
        """
        config, recorder = self._core.config, self._replication.recorder
        if recorder is not None and recorder.lacks_synced_data and not self._replication.is_replica:
            self._core.io.call_later(_INCOMPLETE_AOF_POLL_MS, self._schedule_serve)
            return True
        max_replicas = config.repl_diskless_sync_max_replicas
        if not config.repl_diskless_sync or (max_replicas and len(waiting) >= max_replicas):
            return False
        waited_ms = self._core.io.monotonic_ms() - min(replica.progress_ms for replica in waiting)
        left_ms = config.repl_diskless_sync_delay * 1000 - waited_ms
        if left_ms > 0:
            self._core.io.call_later(min(left_ms, _SYNC_DELAY_POLL_MS), self._schedule_serve)
        return left_ms > 0

    def _try_partial_resync(self, replica: ConnectedReplica) -> bool:
        """Answer `replica`'s PSYNC with +CONTINUE and the missed bytes from the backlog, if possible, and return True.

        Return False if the replica needs a full sync. Each PSYNC is tried only once.
        """
        if replica.psync_request is None or replica.psync_request[0] == b"?":
            return False
        replid, offset = replica.psync_request
        replica.psync_request = (b"?", -1)
        replica.is_behind = self._replication.contains_position(replid, offset)
        replica.shared_offset = self._replication.find_shared_offset(replid)
        missed = self._replication.read_backlog(replid, offset)
        if replica.address in self._overreaching:
            self._overreaching.remove(replica.address)
            replica.is_behind, replica.shared_offset, missed = False, 0, None
        if missed is None or self._has_unsupported_commands(replica, offset):
            self._core.stats.sync_partial_err += 1
            return False
        self._core.stats.sync_partial_ok += 1
        self._put_online(replica)
        replica.streaming = True
        replid_suffix = b" " + self._replication.id.encode() if replica.capabilities.psync2 else b""
        replica.client.send(b"+CONTINUE%b\r\n%b" % (replid_suffix, missed))
        log.log(NOTICE, "Partial resynchronization with replica %s:%d: %d bytes.", *replica.address, len(missed))
        self._replication.hooks.on_partial_resync()
        self._replication.flush()  # The next replica's sync must start with nothing pending.
        return True

    def _start_full_sync(self, replicas: list[ConnectedReplica], keys: bool) -> None:
        """Start one full sync shared by `replicas`, or send them an error if they cannot load a value in the dataset.

        If `keys` is false, the RDB has no keys, only the function libraries.
        """
        core, replication = self._core, self._replication
        level = (
            max(map(self.replica_level, replicas), default=FeatureLevel.HASHSLOT_ONLY)
            if keys
            else FeatureLevel.HASHSLOT_ONLY
        )
        if reason := self._unsupported_key.describe_blocking_key(core.databases, level):
            for replica in replicas:
                self._refuse_sync(replica, reason)
            return
        if not replicas:
            return
        replication.open_backlog()
        offset = replication.offset
        options = self._build_save_options(replicas, level)
        aux = build_aux_fields(REDIS_VERSION, core.now_ms // 1000, 0, False, replication.position())
        snapshot = replication.dataset.create_snapshot(
            options, aux + replication.describe_data(is_full_sync=True), keys=keys
        )
        for replica in replicas:
            core.stats.sync_full += 1
            replica.phase = ReplicaPhase.SENDING
            replica.progress_ms = core.io.monotonic_ms()
            if replica.psync_request is not None:
                is_hashslot_member = replica.capabilities.node_id is not None
                suffix = b" BEHIND" if replica.is_behind and is_hashslot_member else b""
                if replica.shared_offset and is_hashslot_member:
                    suffix += b" SHARED %d" % replica.shared_offset
                if is_hashslot_member and core.cluster is not None:
                    suffix += format_gap(find_gap(core.cluster, replication.history, offset))
                replica.client.send(b"+FULLRESYNC %b %d%b\r\n" % (replication.id.encode(), offset, suffix))
            log.log(NOTICE, "Full resync with replica %s:%d from offset %d.", *replica.address, offset)
        eof_mark = random_id(core.random).encode()
        diskless, directory = core.config.repl_diskless_sync, core.config.dir
        self._syncs.append(
            FullSync(snapshot, replicas, eof_mark, offset, self._on_payload_sent, diskless=diskless, directory=directory)
        )
        replication.force_select()
        self.invalidate_direct_links()
        self._replication.hooks.on_full_sync_started()
        core.io.scheduler.start(self._step_full_syncs)

    def _choose_rdb_version(self, replica: ConnectedReplica) -> int:
        """Return the RDB version to write for `replica`.

        A client that wants only the RDB gets no deletion when a hash field expires, so it needs the fields' expiry
        times. If there are none, it gets a version that both Redis and Valkey load.
        """
        version = replica.capabilities.rdb_version
        if not replica.capabilities.rdb_only:
            return version
        has_field_expiry = any(database.next_field_expiry_ms is not None for database in self._core.databases)
        return max(version, RDB_VERSION_FIELD_EXPIRY) if has_field_expiry else min(version, RDB_VERSION)

    def _build_save_options(self, replicas: list[ConnectedReplica], level: FeatureLevel) -> SaveOptions:
        """Return the options for an RDB that all `replicas` can load: the lowest of their RDB versions.

        `level` is the set of features that they support, and decides whether module values are allowed.
        """
        config = self._core.config
        version = min(map(self._choose_rdb_version, replicas))
        limits = EncodingLimits(
            hash_max_listpack_entries=config.hash_max_listpack_entries,
            hash_max_listpack_value=config.hash_max_listpack_value,
        )
        modules, legacy_values = level >= FeatureLevel.MODULES, level >= FeatureLevel.HASHSLOT_ONLY
        return SaveOptions(
            limits=limits, compress=config.rdbcompression, version=version, modules=modules, legacy_values=legacy_values
        )

    def _step_full_syncs(self) -> int | None:
        """Send the next part of the RDB for each running full sync.

        If a sync fails, its replicas are disconnected.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        congested = False
        for sync in list(self._syncs):
            try:
                unfinished = sync.step(self._core.io.monotonic_ms())
            except (OSError, TypeError, UnsupportedValueError) as error:
                log.warning("Full sync failed: %s", error)
                if isinstance(error, UnsupportedValueError):
                    self._unsupported_key.remember(error.database, error.key)
                for replica in sync.replicas:
                    self._disconnect(replica, "its full sync failed")
                sync.close()
                unfinished = False
            if not unfinished:
                self._syncs.remove(sync)
            congested = congested or bool(sync.congested_replicas())
        if self._syncs:
            return _CONGESTED_RETRY_MS if congested else 0
        if any(replica.phase is ReplicaPhase.WAITING for replica in self.replicas.values()):
            self._schedule_serve()
        return None

    def _on_payload_sent(self, replica: ConnectedReplica) -> None:
        """Mark `replica` as online after its RDB has been sent, and start sending the commands buffered meanwhile.

        After a diskless sync, the commands are held until the replica's first ACK. A client that wanted only the RDB
        never counts as online, gets no commands, and is disconnected once its output has drained.
        """
        self._last_refusals.pop(replica.address, None)
        if replica.capabilities.rdb_only:
            replica.waits_for_ack = False
            self._core.io.call_later(_LINGER_MS, lambda: self._close_when_drained(replica))
            return
        self._put_online(replica)
        if replica.psync_request is None or not replica.waits_for_ack:
            self._core.io.scheduler.start_now(lambda: self._send_buffered(replica))

    def _send_buffered(self, replica: ConnectedReplica) -> int | None:
        """Send `replica` the next part of the commands buffered during its full sync.

        They are sent in parts because there may be a minute's worth.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        replica.waits_for_ack = False
        if replica.client.id not in self.replicas:
            return None
        if replica.client.output_bytes > CONGESTED_BYTES:
            return _CONGESTED_RETRY_MS
        if not replica.send_buffered(max(_BUFFERED_BYTES_PER_SLICE, replica.buffered_bytes // 32)):
            return 0
        self.invalidate_direct_links()
        return None

    def _put_online(self, replica: ConnectedReplica) -> None:
        """Mark `replica` as online, so that its acknowledgements count for WAIT and min-replicas-to-write."""
        replica.phase = ReplicaPhase.ONLINE
        replica.acked_ms = self._core.io.monotonic_ms()
        self._replication.reply_gate.acknowledge(replica.client.id, replica.acked_offset)
        self.refresh()
        self._replication.ping_if_stream_empty()

    def _close_when_drained(self, replica: ConnectedReplica) -> None:
        """Disconnect `replica`, a client that wanted only the RDB (`redis-cli --rdb`), once all its output has been sent.

        While output remains, this checks again every second. A client that stops reading is disconnected by
        `repl-timeout`.
        """
        if replica.client.id not in self.replicas:
            return
        if replica.client.output_bytes:
            self._core.io.call_later(_LINGER_MS, lambda: self._close_when_drained(replica))
        else:
            replica.client.close()
            self.on_client_closed(replica.client)

    def abort_syncs(self) -> None:
        """Stop all full syncs and disconnect their replicas, because the dataset is about to be replaced."""
        for sync in self._syncs:
            for replica in sync.replicas:
                self._disconnect(replica, "this node's dataset is being replaced")
            sync.close()
        self._syncs.clear()

    # Periodic work ----------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Send keepalives to replicas that wait for an RDB, and disconnect replicas past `repl-timeout` or the buffer
        limit.

        Also rechecks `min-replicas-to-write`. Called once a second.
        """
        for replica in self.replicas.values():
            if replica.phase is ReplicaPhase.WAITING:
                replica.client.send(b"\n")
        for sync in self._syncs:
            for replica in sync.waiting_replicas():
                replica.client.send(b"\n")
        timeout_ms = self._core.config.repl_timeout * 1000
        for replica in list(self.replicas.values()):
            since_ms = now_ms - (replica.progress_ms if replica.phase is ReplicaPhase.SENDING else replica.acked_ms)
            if replica.phase is not ReplicaPhase.WAITING and replica.psync_request is not None and since_ms > timeout_ms:
                self._disconnect(replica, "it was silent for longer than repl-timeout")
        self._enforce_buffer_limits()
        self.refresh()

    def count_good_replicas(self, now_ms: int) -> int:
        """Return the number of online replicas whose lag is within `min-replicas-max-lag`."""
        lag_max_s = self._core.config.min_replicas_max_lag
        online = [replica for replica in self.replicas.values() if replica.phase is ReplicaPhase.ONLINE]
        return sum(replica.lag_s(now_ms) <= lag_max_s for replica in online)

    def invalidate_direct_links(self) -> None:
        """Stop the native engine from writing the replication stream straight to the replicas' sockets.

        Call this when the stream's recipients change. `update_direct_links` later decides whether it may resume.
        """
        self.direct_links, self._direct_links_valid = None, False

    def update_direct_links(self) -> None:
        """Decide whether the native engine may write the replication stream straight to the replicas' sockets.

        Sets `direct_links` to the replicas' transports if all replicas are online with nothing buffered,
        otherwise to None. Does nothing unless `invalidate_direct_links` was called. Call this only when the stream
        is fully flushed.
        """
        if not self._direct_links_valid:
            all_streaming = all(
                replica.streaming and replica.phase is ReplicaPhase.ONLINE for replica in self.replicas.values()
            )
            self.direct_links = [replica.link for replica in self.replicas.values()] if all_streaming else None
            self._direct_links_valid = True

    @property
    def online_replicas(self) -> list[ConnectedReplica]:
        """The replicas that have completed their sync."""
        return [replica for replica in self.replicas.values() if replica.phase is ReplicaPhase.ONLINE]

    def refresh(self) -> None:
        """Recompute whether `min-replicas-to-write` or `min-sync-replicas` refuses writes, after anything changed.

        Also stops the native engine from writing straight to the replicas' sockets, until `update_direct_links` allows
        it again.
        """
        self.invalidate_direct_links()
        config = self._core.config
        needed = config.min_replicas_to_write
        too_few = (
            bool(needed and config.min_replicas_max_lag)
            and not self._replication.is_replica
            and self.count_good_replicas(self._core.io.monotonic_ms()) < needed
        )
        synchronous = self._replication.synchronous
        if synchronous is not None:
            too_few = too_few or synchronous.has_too_few_replicas or synchronous.is_commit_overdue
        self._core.flags.set(SlowPathFlags.TOO_FEW_REPLICAS, too_few)
