"""A node's atomic slot migrations: applies the effects of their state machines to data, clients and replicas.

There are no sockets here. `net/peers/migration_link.py` provides the connection of an export, and an import uses the client
connection that the source opened. A replica has import jobs too: they track its primary's imports, so that it hides the
same slots.
"""

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Protocol

from msgspec.structs import replace

from hashslot.cluster.discarded_keys import DiscardCause
from hashslot.cluster.events import ClusterError
from hashslot.cluster.resharding import migration
from hashslot.cluster.resharding.migration import (
    FINAL_STAGES,
    Event,
    ExportJob,
    ImportJob,
    JobAction,
    MigrationJob,
    Stage,
    SyncSlotsMessage,
)
from hashslot.cluster.slotmap import ALL_SLOTS, bits_to_slots, name_migration, ranges_to_bits
from hashslot.cluster.slots import SlotRange
from hashslot.gossip.events import Level
from hashslot.gossip.ids import NodeId, random_id
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.aof.append_only_file import AppendOnlyFile
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.clients.blocking import BlockedClients
from hashslot.node.dataset.contents import AuxFields, RecordLoader
from hashslot.node.keyspace.memory_accounts import MemoryAccount
from hashslot.node.memory.limit import MemoryLimiter
from hashslot.node.migration.import_durability import ImportDurability
from hashslot.node.migration.import_tasks import ImportTasks
from hashslot.node.migration.send_queue import SendQueue
from hashslot.node.migration.sender import ExportSender
from hashslot.node.migration.slot_cleaner import SlotCleaner
from hashslot.node.migration.slot_pauses import SlotPauses
from hashslot.node.migration.snapshot_slots import SnapshotSlots, read_snapshot_slots
from hashslot.node.migration.stream_claims import StreamClaims
from hashslot.node.migration.stream_marks import StreamMarks
from hashslot.node.migration.value_chunks import PartialValues
from hashslot.node.migration.value_encoder import TargetFeatures
from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.replication.propagator import Propagator
from hashslot.node.replication.state import Replication
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.core import NodeCore
from hashslot.node.state.expiry import ActiveExpiry

_LEVELS = {
    Level.DEBUG: logging.DEBUG,
    Level.VERBOSE: logging.INFO,
    Level.NOTICE: NOTICE,
    Level.WARNING: logging.WARNING,
}
_PAUSE_FACTOR = 2
"""Before the handover is granted, writes are paused for at most this multiple of cluster-manual-failover-timeout."""


def encode_syncslots(subcommand: str) -> bytes:
    """Encode the request `CLUSTER SYNCSLOTS <subcommand>`."""
    return resp.encode_request([b"CLUSTER", b"SYNCSLOTS", subcommand.encode()])


class MigrationNetwork(Protocol):
    """Opens the connections that slot migration needs. Implemented in `net/peers/migration_link.py`."""

    def connect_to_target(self, job: ExportJob) -> None:
        """Start connecting to the target node of the export `job` in the background.

        On success `SlotMigrations.on_export_connected` is called. On failure the job gets a `JobFailure` event.
        """

    def adopt_import_connection(self, client_id: int) -> None:
        """Throttle reads from the client `client_id`, which sends a slot import, so that other clients are still served."""

    def request_export(self, source: NodeId, ranges: Sequence[SlotRange], done: Callable[[str], None]) -> None:
        """Ask `source` to migrate the slot `ranges` to this node (CLUSTER MIGRATESLOTS), without waiting.

        `done` is called with an error message, or "" if the source accepted.
        """


class SlotMigrations:
    """All slot migration jobs of a node, newest first."""

    def __init__(
        self,
        core: NodeCore,
        cleaner: SlotCleaner,
        paused_slots: dict[int, int],
        propagator: Propagator,
        replication: Replication,
        aof: AppendOnlyFile,
        memory: MemoryLimiter,
        expiry: ActiveExpiry,
        blocking: BlockedClients,
        announce_catalog: Callable[[list[NodeId]], None],
        encode_skip_request: Callable[[bytes], bytes],
    ) -> None:
        """Create the manager of the atomic slot migrations of a node, with no jobs.

        The network layer sets `network` and `clock_ms` later.
        """
        self._core, self._propagator, self._replication = core, propagator, replication
        self._memory, self._expiry, self._announce_catalog = memory, expiry, announce_catalog
        self.encode_skip_request = encode_skip_request
        self.jobs: list[MigrationJob] = []
        self.pauses = SlotPauses(core, blocking, paused_slots, self._update_slow_path_slots)
        self._durability = ImportDurability(core, replication, aof)
        self.slow_path_slots = bytearray(SLOT_COUNT)
        """One byte per slot: 1 if the native engine must leave the slot's requests to Python while an export is active."""
        self.cleaner = cleaner
        self.claims = StreamClaims(core, replication, cleaner)
        self.marks = StreamMarks(core, propagator, replication, self.claims)
        self.partial_values = PartialValues(lambda dropped: core.io.free_later(dropped), self._exempt_payload_bytes)
        self._payload_account = MemoryAccount(memory.transfers)
        self.tasks = ImportTasks(core.config, core.cluster, core.random, self)
        self.network: MigrationNetwork | None = None
        self.clock_ms: Callable[[], int] = lambda: core.now_ms
        """The monotonic clock on which all job times are based."""
        self.import_bytes = self.export_bytes = 0
        """Total bytes transferred over migration connections (INFO stats)."""
        self.export_clients: dict[int, Client] = {}
        """The connections to the targets of exports, by client ID. They are clients only for CLIENT LIST and KILL."""
        self._senders: dict[ExportJob, ExportSender] = {}
        self._imports_by_client: dict[int, ImportJob] = {}
        self._client_seen_ms: dict[int, int] = {}
        self._unreplayed_imports: set[str] = set()
        """The names of the imports that nodes.conf listed at startup, and that the loaded data does not include."""

    def _exempt_payload_bytes(self, change: int) -> None:
        """Exempt `change` more bytes of partly received payloads from `maxmemory`, or fewer if it is negative."""
        self._payload_account.resize(self._payload_account.size + change)
        self._memory.transfers.on_change()

    # Queries ----------------------------------------------------------------------------------------------------------

    def active_jobs(self, kind: type[MigrationJob]) -> list[MigrationJob]:
        """Return the unfinished jobs of type `kind` (exports or imports)."""
        return [job for job in self.jobs if type(job) is kind and job.stage not in FINAL_STAGES]

    @property
    def exporting_bitmap(self) -> int:
        """A bitmask (bit n is slot n) of the slots that this node is migrating to other nodes."""
        bits = 0
        for job in self.active_jobs(ExportJob) if self._senders else ():
            bits |= job.bits
        return bits

    def find_migrating_slot(self, kind: type[MigrationJob], slots: Sequence[int]) -> int | None:
        """Return the first of `slots` that an unfinished job of type `kind` is migrating, or None."""
        moving = {slot for job in self.active_jobs(kind) for slot in job.slots}
        return next((slot for slot in slots if slot in moving), None)

    def is_slot_idle(self, slot: int) -> bool:
        """Return whether `slot` has no keys and is not being exported, so that it can be handed over as it is."""
        may_get_keys = self._core.flags.mask & (SlowPathFlags.LOADING | SlowPathFlags.BUSY)
        return not (may_get_keys or self._core.databases[0].slots[slot] or self.exporting_bitmap >> slot & 1)

    def get_sender(self, job: MigrationJob) -> ExportSender | None:
        """Return the object that streams the data of `job` to its target, or None unless `job` is a connected export."""
        return self._senders.get(job) if isinstance(job, ExportJob) else None

    def get_import(self, client: Client) -> ImportJob | None:
        """Return the import whose source is connected as `client`, or None."""
        return self._imports_by_client.get(client.id)

    def needs_full_sync(self) -> bool:
        """Return whether this replica needs a full sync, because nodes.conf lists an import that its loaded data lacks.

        After a power loss, nodes.conf can be ahead of the AOF. A new primary that never saw the slot import would accept a
        partial resync, and never end the import. If this replica were promoted later, it would mistake the slots' keys for
        leftovers of that import, and delete them.
        """
        return any(job.name in self._unreplayed_imports for job in self.active_jobs(ImportJob))

    def accepts_chunks(self) -> bool:
        """Return whether an import may use RESTORE-CHUNK: every connected replica is a hashslot node."""
        return all(replica.capabilities.is_hashslot for replica in self._replication.primary_side.replicas.values())

    def to_unix_ms(self, at_ms: int) -> int:
        """Convert a time on the jobs' monotonic clock to Unix milliseconds."""
        return self._core.now_ms - (self.clock_ms() - at_ms)

    # Starting jobs ----------------------------------------------------------------------------------------------------

    def start_export(self, target: NodeId, ranges: Sequence[SlotRange]) -> ExportJob:
        """Start migrating `ranges`, all of which this node owns, to `target`. Return the new job."""
        core, cluster = self._core, self._core.cluster
        assert cluster is not None
        config = core.config
        job = ExportJob(
            name_migration(random_id(core.random), cluster.operations.choose_grant_number(ranges_to_bits(ranges), target)),
            cluster.myself.id,
            target,
            ranges,
            self.clock_ms(),
            pause_ms=config.cluster_manual_failover_timeout * _PAUSE_FACTOR,
            timeout_ms=config.repl_timeout * 1000,
        )
        self._add_job(job)
        log.log(NOTICE, "Slot migration initiated: %s", job.display_name)
        if self.network is None:
            self.step(job, migration.JobFailure("Unable to connect to target node: this node has no network"))
        else:
            self._announce_catalog([target])
            self.network.connect_to_target(job)
        return job

    def resume_after_restart(self) -> None:
        """Recreate from nodes.conf the imports that a restart interrupted, and hide their keys until they end."""
        cluster = self._core.cluster
        if cluster is None:
            return
        for grant in cluster.slotmap.imports.values():
            job = ImportJob.from_saved(grant, cluster.shard_primary(cluster.myself).id, self.clock_ms())
            self._add_job(job)
            self._unreplayed_imports.add(job.name)
            self._core.databases[0].hidden.update(job.slots)

    def start_import(self, client: Client | None, name: str, source: NodeId | None, ranges: Sequence[SlotRange]) -> None:
        """Start the job `name`, which imports the slot `ranges` from the node `source` (CLUSTER SYNCSLOTS ESTABLISH).

        `client` is the connection on which the data will arrive. Keys already in the slots are deleted first, and
        imported keys stay invisible to clients until the import ends. If `client` is this node's primary, or None for
        a full sync, nothing is deleted, and the job only mirrors the primary's import.
        """
        core, cluster = self._core, self._core.cluster
        assert cluster is not None
        tracking = client is None or client.is_primary
        self._unreplayed_imports.discard(name)
        if tracking and any(job.name == name and job.stage not in FINAL_STAGES for job in self.jobs):
            return  # Repeated for another replica (`propagate_active_imports`).
        target = cluster.shard_primary(cluster.myself).id
        job = ImportJob(
            name,
            source or NodeId(""),
            target,
            ranges,
            self.clock_ms(),
            timeout_ms=core.config.repl_timeout * 1000,
            tracking=tracking,
        )
        self._add_job(job)
        log.log(NOTICE, "New slot import job created: %s.", job.display_name)
        database = core.databases[0]
        if client is not None and not tracking:
            self.cleaner.discard_slots(job.slots, DiscardCause.STRAY)
            self.cleaner.finish_slots(job.slots)
            self._attach_source_client(client, job)
            self.tasks.on_job_started(job)
        database.hidden.update(job.slots)
        if not core.flags.mask & SlowPathFlags.LOADING:
            core.io.run_cluster(lambda now_ms: cluster.operations.record_import(job.grant, now_ms))

    def _attach_source_client(self, client: Client, job: ImportJob) -> None:
        """Make `client` the connection on which the import `job` receives its data.

        The client's commands are then applied like those in a replication stream, without replies.
        """
        self._imports_by_client[client.id] = job
        client.mark_as_primary()
        client.migration_flag = "i"

        def discard_reply(value: resp.Reply) -> bytes:
            """Encode every reply to a slot import's source as b"", so that the source receives no replies.

            Also fail the import job if the reply `value` is an error, or if the node is above `maxmemory` with imported
            keys and can evict nothing. The source is trusted like a primary, so its commands are not refused.
            """
            if isinstance(value, CommandError):
                log.warning("Slot migration %s: a command failed: %s", job.display_name, value.text)
                reason = "Failed to process command during slot migration. Check logs for more information"
                self.step(job, migration.JobFailure(reason))
            elif not self._memory.evict_if_needed() and any(self._core.databases[0].slots[slot] for slot in job.slots):
                self.step(job, migration.JobFailure("Ran out of memory (OOM) during slot import"))
            return b""

        client.encode = discard_reply
        if self.network is not None:
            self.network.adopt_import_connection(client.id)

    def _add_job(self, job: MigrationJob) -> None:
        """Put `job` first in the job list, and drop old finished jobs beyond the limit."""
        self.jobs.insert(0, job)
        self._trim_log()

    def _trim_log(self) -> None:
        """Forget the oldest finished jobs beyond `cluster-slot-migration-log-max-len`."""
        limit = self._core.config.cluster_slot_migration_log_max_len
        excess = len(self.jobs) - limit
        for job in reversed(self.jobs[:]):
            if excess > 0 and job.stage in FINAL_STAGES:
                self.jobs.remove(job)
                excess -= 1

    # Events -------------------------------------------------------------------------------------------------------

    def step(self, job: MigrationJob, event: Event) -> None:
        """Feed `event` to the state machine of `job`, and apply the resulting effects."""
        for effect in job.step(event, self.clock_ms()):
            self._apply_effect(job, effect)

    def cancel(self, jobs: Sequence[MigrationJob]) -> None:
        """Cancel each of `jobs`, except those whose target may already have taken over the slots."""
        for job in jobs:
            self.step(job, migration.CancelRequested())

    def on_primary_finished_import(self, job: ImportJob, stage: Stage, message: str) -> None:
        """On a replica, end `job`, which mirrors a slot import that the primary has just finished.

        `stage` is the outcome that the primary reported, and `message` the reason for a failure. Does nothing if the
        job has already ended or is not such a mirror.
        """
        if job.tracking and job.stage not in FINAL_STAGES:
            for effect in job.finish_on_replica(stage, message, self.clock_ms()):
                self._apply_effect(job, effect)

    def propagate_active_imports(self) -> None:
        """Send the replicas CLUSTER SYNCSLOTS ESTABLISH for each slot import in progress, and SETSLOT for each open slot.

        That is how another server learns of them after a full sync, and how any replica catches up
        after a restart of its primary. Does nothing on a replica, or until a restarted primary is confirmed.
        """
        core = self._core
        if core.cluster is None or core.flags.mask & (SlowPathFlags.REPLICA | SlowPathFlags.OFFSET_FROZEN):
            return
        self.marks.propagate_open_slots()
        for job in reversed(self.active_jobs(ImportJob)):
            slots = [b"%d" % slot for slot_range in job.ranges for slot in slot_range]
            args = [b"SOURCE", job.source.encode(), b"NAME", job.name.encode(), b"SLOTSRANGE", *slots]
            self._propagator.propagate(core.databases[0], [b"CLUSTER", b"SYNCSLOTS", b"ESTABLISH", *args])

    def on_partial_resync(self) -> None:
        """After a replica's partial resync, send SETSLOT again to bring its importing and migrating slots up to date.

        The backlog may lack those commands, because they are not propagated while any replica does not support them. Does
        nothing on a replica, or during a pause that keeps the replication offset from changing.
        """
        core = self._core
        is_paused = core.pause.is_active and not core.pause.is_only_for_earlier_writes
        if core.cluster is not None and not core.flags.mask & SlowPathFlags.REPLICA and not is_paused:
            self.marks.propagate_open_slots()

    def describe_slots(self, *, is_full_sync: bool) -> AuxFields:
        """Return the RDB aux fields that list the slot migrations in progress, for a snapshot that starts now.

        A file needs only the imports, because nodes.conf has the rest.
        """
        if self._core.cluster is None:
            return []
        imports = [job for job in reversed(self.active_jobs(ImportJob)) if job.name not in self._unreplayed_imports]
        grants = tuple(job.grant for job in imports)
        if not is_full_sync or self._replication.is_replica:
            return SnapshotSlots(grants).to_aux_fields()
        claim = tuple(self.claims.build_claim_to_moved_slots())
        return SnapshotSlots(grants, tuple(self.marks.list_streamed()), claim).to_aux_fields()

    def on_file_loaded(self, aux_fields: Mapping[bytes, bytes]) -> None:
        """Record that the slot imports listed in `aux_fields`, the header of a loaded RDB file or AOF base, are in the data.

        An import that nodes.conf lists but the loaded data lacks makes a replica ask for a full sync.
        """
        self._unreplayed_imports.difference_update(grant.job for grant in read_snapshot_slots(aux_fields).imports)

    def on_full_sync_loaded(self, records: RecordLoader) -> None:
        """After a full sync, replace this replica's state of slot migrations with the primary's, from the RDB's `records`.

        That covers the slots that are importing or migrating, and the atomic imports in progress. Another server sends
        the states of its slots later, in the replication stream.
        """
        self.partial_values.clear()
        cluster, io = self._core.cluster, self._core.io
        if cluster is None:
            return
        self.cleaner.custody.forget_handovers(ALL_SLOTS)
        if cluster.slotmap.list_open_slots():
            io.run_cluster(cluster.operations.close_open_slots)
        self.end_mirrored_imports("Full resynchronization occurred")
        slots = read_snapshot_slots(records.aux_fields)
        self.claims.apply_claim(list(slots.claim))
        for mark in slots.marks:
            with suppress(ClusterError):  # As in the stream, where the bus may have outdated a mark too.
                request = replace(mark, from_primary=True)
                io.run_cluster(partial(cluster.operations.set_slot, request, False, batched=True), is_batched=True)
        io.run_cluster(cluster.operations.finish_step)
        for grant in slots.imports:
            self.start_import(None, grant.job, grant.peer, grant.ranges)
        for valkey_import in records.imports:
            self.start_import(None, valkey_import.name, None, valkey_import.ranges)

    def end_mirrored_imports(self, reason: str) -> None:
        """Mark as failed, for `reason`, the jobs with which this node mirrors its primary's slot imports."""
        for job in self.active_jobs(ImportJob):
            assert isinstance(job, ImportJob)
            self.on_primary_finished_import(job, Stage.FAILED, reason)

    def on_source_message(self, client: Client, message: SyncSlotsMessage) -> None:
        """Advance the slot import that `client` is sending, on a CLUSTER SYNCSLOTS `message` such as SNAPSHOT-EOF or
        PAUSED.
        """
        job = self._imports_by_client[client.id]
        self.step(job, migration.PeerMessage(message))

    def on_client_closed(self, client: Client) -> None:
        """Fail the slot import that was receiving its data from the closed `client`, if there is one.

        An import that has already taken over the slots does not fail.
        """
        self.pauses.on_client_closed(client)
        job = self._imports_by_client.pop(client.id, None)
        self._client_seen_ms.pop(client.id, None)
        if job is not None:
            reason = "Connection lost to source. Check CLUSTER GETSLOTMIGRATIONS on the source node for more information."
            self.step(job, migration.JobFailure(reason))

    def on_offset_frozen(self) -> None:
        """Fail the running slot imports, because this primary may lack acknowledged writes and must accept no new data."""
        for job in list(self._imports_by_client.values()):
            self.step(job, migration.JobFailure("The target may lack acknowledged writes, and accepts no data"))

    def on_confirmed(self) -> None:
        """Resume slot migrations, now that this primary knows that no replica has more data than it has.

        This rechecks who owns each job's slots, and notifies the replicas of the imports in progress.
        """
        self.check_ownership()
        if self._replication.primary_side.replicas:
            self.propagate_active_imports()

    def fail_all(self, reason: str) -> None:
        """Fail all slot migrations in progress, because the data has changed in a way that they cannot follow."""
        for job in list(self.jobs):
            if job.in_progress:
                self.step(job, migration.JobFailure(reason))

    def check_ownership(self) -> None:
        """Report the current owners of its slots to each unfinished job, so that the job can advance, succeed or fail.

        If slots that this node owns or imports again still hold old keys awaiting background deletion, delete those
        keys now. Call this whenever slots, roles or node states may have changed.
        """
        cluster = self._core.cluster
        if cluster is None or self._core.flags.mask & SlowPathFlags.LOADING:
            return
        self._empty_returned_slots()
        self.claims.propagate_gains()
        for job in list(self.jobs):
            if job.stage not in FINAL_STAGES:
                self.step(job, cluster.operations.ownership_status(job, self._core.io.monotonic_ms()))

    def tick(self) -> None:
        """Run the timers of all migration jobs, which send keepalives and fail jobs that time out.

        Also tells the jobs who owns their slots, and resets the timeout of imports that have received data. Called ten
        times a second.
        """
        if self.partial_values:
            self.partial_values.discard_deleted(self._core.databases[0])
        self.cleaner.tick()
        if not self.jobs:
            return
        now_ms = self.clock_ms()
        for client_id, job in self._imports_by_client.items():
            seen_ms = self._core.clients[client_id].last_seen_ms
            if self._client_seen_ms.get(client_id) != seen_ms:
                self._client_seen_ms[client_id] = seen_ms
                job.record_activity(now_ms)
        self.check_ownership()
        for any_job in list(self.jobs):
            self.step(any_job, migration.JobTick())
        self._trim_log()

    # Effects ----------------------------------------------------------------------------------------------------------

    def _apply_effect(self, job: MigrationJob, effect: migration.Effect) -> None:
        """Perform one `effect` that `job` has requested: log a line, send a message, or act on its slots."""
        if isinstance(effect, migration.JobLog):
            log.log(_LEVELS[effect.level], "%s", effect.text)
        elif isinstance(effect, migration.SendToPeer):
            self._send_message(job, effect.message)
        elif isinstance(job, ExportJob):
            self._apply_export_effect(job, effect)
        else:
            assert isinstance(job, ImportJob)
            self._apply_import_effect(job, effect)

    def _send_message(self, job: MigrationJob, message: SyncSlotsMessage) -> None:
        """Send a CLUSTER SYNCSLOTS message to the other side of `job`."""
        if isinstance(job, ExportJob):
            replication = self._replication
            if message is SyncSlotsMessage.PAUSED and self._core.flags.mask & SlowPathFlags.BUSY:
                self._core.io.call_later(0, lambda: self._send_message(job, message))  # The script may write to its slots.
            elif message is SyncSlotsMessage.PAUSED and replication.held_replies.is_synchronous:
                # A source that gives away its last slots becomes a replica, which would drop uncommitted replies.
                replication.held_replies.call_when_released(replication.offset, lambda _: self._send_to_target(job, message))
            else:
                self._send_to_target(job, message)
            return
        for client_id, import_job in self._imports_by_client.items():
            if import_job is job:
                self._core.clients[client_id].send(encode_syncslots(message))

    def _send_to_target(self, job: ExportJob, message: SyncSlotsMessage) -> None:
        """Send a CLUSTER SYNCSLOTS message to the target of `job`, unless the connection has been closed."""
        if (sender := self._senders.get(job)) is not None:
            sender.send_now(encode_syncslots(message))

    def on_export_connected(
        self,
        job: ExportJob,
        write: Callable[[bytes], None],
        unsent: Callable[[], int],
        close: Callable[[], None],
        target: TargetFeatures,
    ) -> None:
        """Create the `ExportSender` that streams the data of `job`, now that its connection to the target is up.

        `write` sends bytes on that connection, `unsent` returns how many are still buffered, and `close` closes it. The
        handshake fills in `target` before the snapshot starts.
        """
        core = self._core
        queue = SendQueue(core.io, MemoryAccount(self._memory.transfers), write, unsent, close)
        self._senders[job] = ExportSender(core.config, core.commands, core.databases[0], core.io, self, job, queue, target)

    def _apply_export_effect(self, job: ExportJob, effect: JobAction) -> None:
        """Carry out an action that the export `job` requested, such as sending the snapshot or pausing writes."""
        sender = self._senders.get(job)
        if effect is JobAction.SNAPSHOT and sender is not None:
            self._update_slow_path_slots(job.slots)
            sender.start_snapshot()
        elif effect is JobAction.WATCH_BACKLOG and sender is not None:
            sender.wait_for_drain()
        elif effect is JobAction.PAUSE:
            self.pauses.set_writes_paused(job.slots, True)
            self.cleaner.announce_handover(job.target, job.ranges)
        elif effect is JobAction.GRANT:
            self._grant_slots(job)
        elif effect is JobAction.RESUME:
            self.pauses.set_writes_paused(job.slots, False)
            if job.stage is not Stage.SUCCESS:
                self.cleaner.announce_handover(None, job.ranges)
        elif effect is JobAction.DISCONNECT and sender is not None:
            del self._senders[job]
            sender.close()
            self._update_slow_path_slots(job.slots)
        elif effect is JobAction.END:
            self._on_job_ended(job)

    def _grant_slots(self, job: ExportJob) -> None:
        """Ask the cluster state machine to hand the slots of the export `job` to its target. Notify the job of a refusal."""
        cluster, io = self._core.cluster, self._core.io
        assert cluster is not None
        try:
            io.run_cluster(lambda now_ms: cluster.operations.grant_slots(job.grant, now_ms))
        except ClusterError as error:
            self.step(job, migration.GrantRefused(str(error)))

    def _apply_import_effect(self, job: ImportJob, effect: JobAction) -> None:
        """Carry out an action that the import `job` requested, such as taking over the slots or deleting their keys."""
        cluster, io = self._core.cluster, self._core.io
        assert cluster is not None
        if effect is JobAction.SYNC_REPLICAS:
            self._durability.call_when_stored(job, lambda: self.step(job, migration.ReplicasSynced()))
        elif effect is JobAction.TAKE_SLOTS:
            io.run_cluster(lambda now_ms: cluster.operations.take_slots(job.grant, now_ms))
        elif effect is JobAction.REQUEST_CANCELLATION:
            io.run_cluster(lambda now_ms: cluster.operations.request_cancellation(job.grant, now_ms))
        elif effect is JobAction.REMOVE_KEYS:
            self._remove_imported_keys(job)
        elif effect is JobAction.DISCONNECT:
            for client_id in [client_id for client_id, import_job in self._imports_by_client.items() if import_job is job]:
                del self._imports_by_client[client_id]
                if (client := self._core.clients.get(client_id)) is not None:
                    client.close()
        elif effect is JobAction.END:
            self._unhide_slots(job)
            self._propagate_finish(job)
            self._on_job_ended(job)

    def _remove_imported_keys(self, job: ImportJob) -> None:
        """Delete unwanted keys in the slots of the import `job` in the background, and then notify the job.

        The slots to empty are `job.stale_bits` if there are any. Otherwise they are the job's slots that this node neither
        owns nor imports. Keys that may exist nowhere else are saved to a file first.
        """
        cluster = self._core.cluster
        assert cluster is not None
        slots = bits_to_slots(job.stale_bits or job.bits & ~cluster.slotmap.owned_or_importing_bits(cluster.myself.id))
        self._core.databases[0].hidden.update(slots)
        if job.may_have_only_copy:
            self.cleaner.discard_slots(slots, DiscardCause.IMPORT)
        self.cleaner.clean_slots(slots, lambda: self.step(job, migration.KeysRemoved()))
        self._empty_returned_slots()

    def _empty_returned_slots(self) -> None:
        """If this node owns or imports a slot again while its old keys are still being deleted, delete the rest now."""
        cluster = self._core.cluster
        if self.cleaner and cluster is not None and cluster.is_confirmed:
            local_slots = cluster.slotmap.owned_or_importing_bits(cluster.myself.id)
            self.cleaner.finish_slots(bits_to_slots(local_slots & self.cleaner.slot_bitmap))

    def _on_job_ended(self, job: MigrationJob) -> None:
        """Forget the ended `job` in the cluster state, and copy its outcome to a CLUSTER MIGRATION IMPORT request."""
        cluster, io = self._core.cluster, self._core.io
        assert cluster is not None
        io.run_cluster(lambda now_ms: cluster.operations.end_migration(job.name, now_ms))
        self._durability.cancel_wait(job)
        self.tasks.on_job_ended(job)

    def _unhide_slots(self, job: ImportJob) -> None:
        """Make the keys in the slots of the import `job` visible to clients again.

        Slots that another job is importing, or whose keys are being deleted, stay invisible.
        """
        still_importing = {slot for other in self.active_jobs(ImportJob) if other is not job for slot in other.slots}
        self._core.databases[0].unhide_slots(
            slot for slot in job.slots if slot not in still_importing and slot not in self.cleaner
        )
        self._expiry.update_next_field_expiry()

    def _propagate_finish(self, job: ImportJob) -> None:
        """Notify the replicas that the import `job` has ended (CLUSTER SYNCSLOTS FINISH)."""
        core = self._core
        if core.flags.mask & SlowPathFlags.REPLICA:
            return
        self.claims.propagate_gains(ignores_pause=True)  # The import accounts for the keys until then.
        state = b"success" if job.stage is Stage.SUCCESS else b"failed"
        message = [b"MESSAGE", job.message.encode()] if job.message else []
        head = [b"CLUSTER", b"SYNCSLOTS", b"FINISH", b"STATE", state, b"NAME", job.name.encode()]
        self._propagator.propagate(core.databases[0], head + message)
        self._replication.flush()

    # Forwarding writes ------------------------------------------------------------------------------------------------

    def _update_slow_path_slots(self, slots: Iterable[int]) -> None:
        """Update which of `slots` the native engine must leave to Python: those being exported or with writes paused."""
        exporting = set[int]().union(*[job.slots for job in self._senders])
        for slot in slots:
            self.slow_path_slots[slot] = slot in exporting or slot in self.pauses.slots
        self._core.flags.set(SlowPathFlags.EXPORTING, bool(self._senders or self.pauses.is_active))
        self._propagator.set_forwarder(self._forward_write if self._senders else None)

    def _forward_write(self, slot: int, args: Args) -> None:
        """Forward the write command `args` to the target of any migration that is exporting `slot`.

        Nothing is forwarded if the export's snapshot has not reached the slot yet, since the snapshot will include the
        write.
        """
        for sender in self._senders.values():
            sender.forward_write(slot, args)
