"""All slot migrations of a node, in both directions: what their machines decide is done to data, clients and replicas here.

No socket: `net/migration_link.py` gives an export its connection, and an import is a client that the source has made. A node
that is a replica has imports too, which say what its primary is doing, so that it hides the same slots.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Protocol

from hashslot.cluster import migration
from hashslot.cluster.migration import (
    FINAL_STAGES,
    Event,
    ExportJob,
    ImportJob,
    JobAction,
    MigrationJob,
    Stage,
    SyncSlotsMessage,
)
from hashslot.cluster.slotmap import bits_to_slots, slots_to_bits
from hashslot.cluster.slots import SlotRange
from hashslot.gossip.events import Level
from hashslot.gossip.ids import NodeId, random_id
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.engine import resp
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args, Command
from hashslot.node.migration.import_tasks import ImportTasks
from hashslot.node.migration.key_migration import may_modify_migrating_key
from hashslot.node.migration.sender import ExportSender
from hashslot.node.migration.slot_cleaner import SlotCleaner
from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.migration.interfaces import Node

log = logging.getLogger("hashslot")

_LEVELS = {
    Level.DEBUG: logging.DEBUG,
    Level.VERBOSE: logging.INFO,
    Level.NOTICE: NOTICE,
    Level.WARNING: logging.WARNING,
}
_PAUSE_FACTOR = 2
"""Writes are kept out for so many times the cluster's manual failover timeout at most, before permission is given."""


def encode_syncslots(word: str) -> bytes:
    """A word as it goes over the connection."""
    return resp.encode_request([b"CLUSTER", b"SYNCSLOTS", word.encode()])


class MigrationNetwork(Protocol):
    """Makes connections, as `link.Links` does; without one nothing can be reached."""

    def connect_to_target(self, job: ExportJob) -> None:
        """Connect an export to its target: then `Migrations.linked`, or an event that says why not."""

    def adopt_import_connection(self, client_id: int) -> None:
        """This client is the source of an import: let its connection not take more than its share of the loop."""

    def query_target(self, job: ExportJob) -> None:
        """Find out from the target what became of the job, and tell with the event Answer."""

    def request_export(self, source: NodeId, ranges: Sequence[SlotRange], done: Callable[[str], None]) -> None:
        """Tell another node to migrate slots to this one. done: with its error, or ""."""

    def request_failover(self, replica: NodeId, done: Callable[[str], None]) -> None:
        """Tell a replica of this node to take its place. done: the same."""


class SlotMigrations:
    """The jobs, the newest first. `held`: slots whose writers have to wait, and for how many reasons each."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.jobs: list[MigrationJob] = []
        self.paused_slots: dict[int, int] = {}
        self.slow_path_slots = bytearray(SLOT_COUNT)
        """One byte a slot: 1 where requests are not for the native engine while `Unusual.EXPORTING` is on."""
        self.cleaner = SlotCleaner(node)
        self.tasks = ImportTasks(node, self)
        self.network: MigrationNetwork | None = None
        self.clock_ms: Callable[[], int] = lambda: node.now_ms
        """A clock that only goes forwards; jobs know no other."""
        self.import_bytes = self.export_bytes = 0
        """All that went over the connections (INFO stats)."""
        self._senders: dict[ExportJob, ExportSender] = {}
        self._imports_by_client: dict[int, ImportJob] = {}
        self._client_seen_ms: dict[int, int] = {}
        self._has_postponed_clients = False
        self._reserved_epochs: dict[MigrationJob, int] = {}
        """Reserved for imports."""
        self._polled_ms: dict[MigrationJob, int] = {}
        """When everybody was first asked for a job's sake since something made all earlier answers old."""

    # Asking -------------------------------------------------------------------------------------------------------

    @property
    def is_exporting(self) -> bool:
        """Whether changes of some slots go to another node too."""
        return bool(self._senders)

    def active_jobs(self, kind: type[MigrationJob]) -> list[MigrationJob]:
        """Jobs of one side that are not over."""
        return [job for job in self.jobs if type(job) is kind and job.stage not in FINAL_STAGES]

    @property
    def exporting_bitmap(self) -> int:
        """The slots that are on their way to another node as a whole, as bits."""
        bits = 0
        for job in self.active_jobs(ExportJob) if self._senders else ():
            bits |= job.bits
        return bits

    def find_migrating_slot(self, kind: type[MigrationJob], slots: Sequence[int]) -> int | None:
        """One of these slots that is on the move already; None when none is."""
        moving = {slot for job in self.active_jobs(kind) for slot in job.slots}
        return next((slot for slot in slots if slot in moving), None)

    def get_sender(self, job: MigrationJob) -> ExportSender | None:
        """What still goes out for an export."""
        return self._senders.get(job) if isinstance(job, ExportJob) else None

    def get_import(self, client: Client) -> ImportJob | None:
        """The import that this client is the source's end of."""
        return self._imports_by_client.get(client.id)

    def to_unix_ms(self, at_ms: int) -> int:
        """A job's time as unix ms."""
        return self._node.now_ms - (self.clock_ms() - at_ms)

    # Beginning ----------------------------------------------------------------------------------------------------

    def start_export(self, target: NodeId, ranges: Sequence[SlotRange]) -> ExportJob:
        """Give slots, which are all this node's, to another."""
        node, cluster = self._node, self._node.cluster
        assert cluster is not None
        config = node.config
        job = ExportJob(
            random_id(node.random),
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
            self.network.connect_to_target(job)
        return job

    def resume_after_restart(self) -> None:
        """This node has just started: of what it had granted or taken before it ended it must find out what came."""
        cluster = self._node.cluster
        if cluster is None:
            return
        for grant in cluster.slotmap.accepted_grants.values():
            taken = ImportJob.from_saved_grant(grant, cluster.myself.id, self.clock_ms(), cluster.myself.config_epoch)
            self._add_job(taken)
            self._node.databases[0].hidden.update(taken.slots)
            log.log(NOTICE, "Slot migration %s had hardly ended: its source is asked who has the slots.", taken.display_name)
        for grant in cluster.slotmap.grants.values():
            job = ExportJob.from_saved_grant(grant, cluster.myself.id, self.clock_ms())
            self._add_job(job)
            self.set_writes_paused(job.slots, True)
            log.log(NOTICE, "Slot migration %s had been granted: its slots wait until its end is known.", job.display_name)

    def start_import(self, client: Client, name: str, source: NodeId | None, ranges: Sequence[SlotRange]) -> None:
        """CLUSTER SYNCSLOTS ESTABLISH: take slots from that source. From our primary's stream: it does, so hide them."""
        node, cluster = self._node, self._node.cluster
        assert cluster is not None
        tracking = client.is_primary
        if tracking and any(job.name == name and job.stage not in FINAL_STAGES for job in self.jobs):
            return  # Told again for another replica's sake (`tell_again`).
        target = cluster.shard_primary(cluster.myself).id
        job = ImportJob(
            name,
            source or NodeId(""),
            target,
            ranges,
            self.clock_ms(),
            timeout_ms=node.config.repl_timeout * 1000,
            tracking=tracking,
        )
        self._add_job(job)
        log.log(NOTICE, "New slot import job created: %s.", job.display_name)
        database = node.databases[0]
        if not tracking:
            self.cleaner.finish_slots(job.slots)
            self.cleaner.clean_slots(slot for slot in job.slots if database.slots[slot])  # What nobody owns here.
            self.cleaner.finish_slots(job.slots)
            self._attach_source_client(client, job)
            self.tasks.on_job_started(job)
        database.hidden.update(job.slots)

    def _attach_source_client(self, client: Client, job: ImportJob) -> None:
        """From now on this client speaks for the source: it is obeyed, and gets no replies."""
        self._imports_by_client[client.id] = job
        client.mark_as_primary()

        def swallow(value: resp.Reply) -> bytes:
            if isinstance(value, CommandError):
                log.warning("Slot migration %s: a command failed: %s", job.display_name, value.text)
                why = "Failed to process command during slot migration. Check logs for more information"
                self.step(job, migration.JobFailure(why))
            return b""

        client.encode = swallow
        if self.network is not None:
            self.network.adopt_import_connection(client.id)

    def _add_job(self, job: MigrationJob) -> None:
        self.jobs.insert(0, job)
        self._trim_log()

    def _trim_log(self) -> None:
        most = self._node.config.cluster_slot_migration_log_max_len
        over = len(self.jobs) - most
        for job in reversed(self.jobs[:]):
            if over > 0 and job.stage in FINAL_STAGES:
                self.jobs.remove(job)
                over -= 1

    # Events -------------------------------------------------------------------------------------------------------

    def step(self, job: MigrationJob, event: Event) -> None:
        """Feed one job an event and do what it says."""
        for effect in job.step(event, self.clock_ms()):
            self._apply_effect(job, effect)

    def cancel(self, jobs: Sequence[MigrationJob]) -> None:
        """Somebody does not want these any more."""
        for job in jobs:
            self.step(job, migration.CancelRequested())

    def on_primary_finished_import(self, job: ImportJob, stage: Stage, message: str) -> None:
        """On a replica: the primary tells how its import has ended."""
        if job.tracking and job.stage not in FINAL_STAGES:
            for effect in job.finish_on_replica(stage, message, self.clock_ms()):
                self._apply_effect(job, effect)

    def propagate_active_imports(self) -> None:
        """A replica begins a full sync: what it gets has keys that nobody may see yet, so tell it of the imports."""
        node = self._node
        if node.slow_path_flags & SlowPathFlags.REPLICA:
            return
        for job in reversed(self.active_jobs(ImportJob)):
            slots = [b"%d" % slot for one in job.ranges for slot in one]
            words = [b"SOURCE", job.source.encode(), b"NAME", job.name.encode(), b"SLOTSRANGE", *slots]
            node.propagate(node.databases[0], [b"CLUSTER", b"SYNCSLOTS", b"ESTABLISH", *words])

    def on_full_sync(self) -> None:
        """On a replica: all data is new. What the primary is importing now it tells anew."""
        for job in self.active_jobs(ImportJob):
            assert isinstance(job, ImportJob)
            self.on_primary_finished_import(job, Stage.FAILED, "Full resynchronization occurred")

    def on_source_message(self, client: Client, word: SyncSlotsMessage) -> None:
        """The source of an import says something."""
        job = self._imports_by_client[client.id]
        self.step(job, migration.PeerMessage(word))

    def on_client_closed(self, client: Client) -> None:
        """A connection is down; it may have been a source's."""
        job = self._imports_by_client.pop(client.id, None)
        self._client_seen_ms.pop(client.id, None)
        if job is not None:
            why = "Connection lost to source. Check CLUSTER GETSLOTMIGRATIONS on the source node for more information."
            self.step(job, migration.JobFailure(why, connection_lost=True))

    def on_flush(self) -> None:
        """All keys are about to go."""
        for job in list(self.jobs):
            if job.in_progress:
                self.step(job, migration.JobFailure("Data was flushed"))

    @property
    def is_polling(self) -> bool:
        """Whether `owners_changed` is to be called at every word that comes over the bus."""
        return bool(self._polled_ms)

    def check_ownership(self) -> None:
        """Slots, roles or what is believed of nodes may be other than before."""
        cluster = self._node.cluster
        if cluster is None or self._node.slow_path_flags & SlowPathFlags.LOADING:
            return
        if self.cleaner:
            mine = cluster.slotmap.bits(cluster.myself.id) | slots_to_bits(cluster.slotmap.importing)
            self.cleaner.finish_slots(bits_to_slots(mine & self.cleaner.slot_bitmap))
        for job in list(self.jobs):
            if job.stage not in FINAL_STAGES:
                self.step(job, cluster.operations.ownership_status(job, self._polled_ms.get(job)))

    def tick(self) -> None:
        """Ten times a second."""
        if not self.jobs:
            return
        now_ms = self.clock_ms()
        for client_id, job in self._imports_by_client.items():
            seen_ms = self._node.clients[client_id].last_seen_ms
            if self._client_seen_ms.get(client_id) != seen_ms:
                self._client_seen_ms[client_id] = seen_ms
                job.record_activity(now_ms)
        self.check_ownership()
        for one in list(self.jobs):
            self.step(one, migration.JobTick())
        self._trim_log()

    # Doing --------------------------------------------------------------------------------------------------------

    def _apply_effect(self, job: MigrationJob, effect: migration.Effect) -> None:
        if isinstance(effect, migration.JobLog):
            log.log(_LEVELS[effect.level], "%s", effect.text)
        elif isinstance(effect, migration.SendToPeer):
            self._send_message(job, effect.message)
        elif effect is JobAction.POLL:
            self._poll_cluster(job)
        elif isinstance(job, ExportJob):
            self._apply_export_effect(job, effect)
        else:
            assert isinstance(job, ImportJob)
            self._apply_import_effect(job, effect)

    def _poll_cluster(self, job: MigrationJob) -> None:
        cluster = self._node.cluster
        assert cluster is not None
        now_ms = self._node.io.monotonic_ms()
        self._polled_ms.setdefault(job, now_ms)
        self._node.io.apply_effects(cluster.operations.ping_primaries(now_ms))

    def _send_message(self, job: MigrationJob, word: SyncSlotsMessage) -> None:
        if isinstance(job, ExportJob):
            if (sender := self._senders.get(job)) is not None:
                sender.send_now(encode_syncslots(word))
            return
        for client_id, one in self._imports_by_client.items():
            if one is job:
                self._node.clients[client_id].send(encode_syncslots(word))

    def on_export_connected(
        self, job: ExportJob, write: Callable[[bytes], None], unsent: Callable[[], int], close: Callable[[], None]
    ) -> None:
        """An export has its connection: how to write to it, how much waits to leave, how to end it."""
        self._senders[job] = ExportSender(self._node, self, job, write, unsent, close)

    def _apply_export_effect(self, job: ExportJob, effect: JobAction) -> None:
        sender = self._senders.get(job)
        cluster = self._node.cluster
        assert cluster is not None
        if effect is JobAction.SNAPSHOT and sender is not None:
            self._update_slow_path_slots(job.slots)
            sender.start_snapshot()
        elif effect is JobAction.WATCH_BACKLOG and sender is not None:
            sender.wait_for_drain()
        elif effect is JobAction.PAUSE:
            self.set_writes_paused(job.slots, True)
        elif effect is JobAction.GRANT:
            self._node.io.apply_effects(cluster.operations.grant_slots(job.grant, self._node.io.monotonic_ms()))
        elif effect is JobAction.RESUME:
            self._node.io.apply_effects(cluster.operations.revoke_grant(job.name, self._node.io.monotonic_ms()))
            self.set_writes_paused(job.slots, False)
        elif effect is JobAction.QUERY_TARGET and self.network is not None:
            self.network.query_target(job)
        elif effect is JobAction.RECLAIM:
            self._polled_ms.pop(job, None)
            self._node.io.apply_effects(cluster.operations.reclaim_slots(self._node.io.monotonic_ms()))
        elif effect is JobAction.DISCONNECT and sender is not None:
            del self._senders[job]
            sender.close()
            self._update_slow_path_slots(job.slots)
        elif effect is JobAction.END:
            self._on_job_ended(job)

    def _apply_import_effect(self, job: ImportJob, effect: JobAction) -> None:
        if effect is JobAction.SYNC_REPLICAS:
            self._wait_for_replicas(job)
        elif effect in (JobAction.PAUSE, JobAction.RESUME):
            self.set_writes_paused(job.slots, effect is JobAction.PAUSE)
        elif effect is JobAction.RESERVE_EPOCH:
            self._reserve_epoch(job)
        elif effect is JobAction.TAKE_SLOTS:
            self._claim_slots(job)
        elif effect is JobAction.REMOVE_KEYS:
            self._node.databases[0].hidden.update(job.slots)
            self.cleaner.clean_slots(job.slots, lambda: self.step(job, migration.KeysRemoved()))
        elif effect is JobAction.DISCONNECT:
            for client_id in [client_id for client_id, one in self._imports_by_client.items() if one is job]:
                del self._imports_by_client[client_id]
                if (client := self._node.clients.get(client_id)) is not None:
                    client.close()
        elif effect is JobAction.END:
            cluster = self._node.cluster
            assert cluster is not None
            self._node.io.apply_effects(cluster.operations.revoke_grant(job.name, self._node.io.monotonic_ms()))
            if job.tracking or job.stage is not Stage.SUCCESS:
                self._unhide_slots(job)
                self._propagate_finish(job, b"failed")
            self._on_job_ended(job)

    def _on_job_ended(self, job: MigrationJob) -> None:
        self._reserved_epochs.pop(job, None)
        self._polled_ms.pop(job, None)
        self.tasks.on_job_ended(job)

    def _wait_for_replicas(self, job: ImportJob) -> None:
        """Wait until the replicas have what has come, so that it outlives this node from the moment it is ours."""
        node = self._node
        node.replication.flush()
        online = len(node.reply_gate.acknowledged)
        node.replication.request_acks()
        node.replication.flush()
        waiting = node.reply_gate.wait(
            node.replication.offset,
            lambda: None,
            replicas=online,
            deadline_ms=node.io.monotonic_ms() + migration.REPLICA_SYNC_TIMEOUT_MS,
        )
        waiting.when_ready(lambda: self.step(job, migration.ReplicasSynced()))

    def _reserve_epoch(self, job: ImportJob) -> None:
        cluster = self._node.cluster
        assert cluster is not None
        self._polled_ms.pop(job, None)
        self._reserved_epochs[job], effects = cluster.operations.reserve_epoch(self._node.io.monotonic_ms())
        self._node.io.apply_effects(effects)

    def _claim_slots(self, job: ImportJob) -> None:
        cluster = self._node.cluster
        assert cluster is not None
        self._unhide_slots(job)
        self._polled_ms.pop(job, None)
        self._node.io.apply_effects(
            cluster.operations.take_slots(job.grant, self._reserved_epochs[job], self._node.io.monotonic_ms())
        )
        self._propagate_finish(job, b"success")

    def _unhide_slots(self, job: ImportJob) -> None:
        still = {slot for one in self.active_jobs(ImportJob) if one is not job for slot in one.slots}
        self._node.databases[0].unhide_slots(slot for slot in job.slots if slot not in still and slot not in self.cleaner)
        self._node.update_next_field_expiry()

    def _propagate_finish(self, job: ImportJob, state: bytes) -> None:
        node = self._node
        if node.slow_path_flags & SlowPathFlags.REPLICA:
            return
        message = [b"MESSAGE", job.message.encode()] if job.message else []
        head = [b"CLUSTER", b"SYNCSLOTS", b"FINISH", b"STATE", state, b"NAME", job.name.encode()]
        node.propagate(node.databases[0], head + message)
        node.replication.flush()

    # Holding writes -----------------------------------------------------------------------------------------------

    def set_writes_paused(self, slots: Sequence[int], on: bool) -> None:
        """Let requests that change these slots wait, or no longer."""
        held = self.paused_slots
        for slot in slots:
            count = held.get(slot, 0) + (1 if on else -1)
            if count > 0:
                held[slot] = count
            else:
                held.pop(slot, None)
        self._update_slow_path_slots(slots)
        if not on and self._has_postponed_clients:
            self._has_postponed_clients = False
            self._node.io.resume_clients()
            self._node.blocking.retry_all()

    def _update_slow_path_slots(self, slots: Iterable[int]) -> None:
        """Whether changes of these slots concern this class may be another matter now."""
        leaving = set[int]().union(*[job.slots for job in self._senders])
        for slot in slots:
            self.slow_path_slots[slot] = slot in leaving or slot in self.paused_slots
        self._node.set_slow_path_flag(SlowPathFlags.EXPORTING, bool(self._senders or self.paused_slots))

    def must_postpone(self, client: Client, command: Command, args: Args) -> bool:
        """Whether this request has to wait: it may change a slot that is just being handed over."""
        if not self.paused_slots or client.is_primary or client.is_replica:
            return False
        slot_of = self._node.databases[0].get_slot
        held = may_modify_migrating_key(client, command, args, lambda key: slot_of(key) in self.paused_slots)
        self._has_postponed_clients |= held
        return held

    # The stream ---------------------------------------------------------------------------------------------------

    def forward_write(self, slot: int, args: Args) -> None:
        """A key of this slot was changed by this command."""
        for sender in self._senders.values():
            sender.forward_write(slot, args)
