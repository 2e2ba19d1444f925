"""The output of one export: the keys of its slots, in slices, followed by the writes to them. No I/O."""

from typing import TYPE_CHECKING

from hashslot.cluster.resharding import migration
from hashslot.cluster.resharding.migration import ExportJob
from hashslot.node.keyspace.database import Database
from hashslot.node.migration.send_queue import SendQueue
from hashslot.node.migration.slot_snapshot import SlotSnapshot
from hashslot.node.migration.value_encoder import TargetFeatures, ValueEncoder
from hashslot.node.protocol import resp
from hashslot.node.protocol.registry import Args, CommandTable
from hashslot.node.replication.compatibility import FeatureLevel, required_level
from hashslot.node.settings.config import Config
from hashslot.node.state.node_io import NodeIO

if TYPE_CHECKING:
    from hashslot.node.migration.jobs import SlotMigrations

COST_PER_SLICE = 2048
"""The work done in one slice, in small strings: about a millisecond."""
CONGESTED_BYTES = 256 * 1024
"""The snapshot pauses while more than this is unsent."""
_CONGESTED_RETRY_MS = 1
_DRAIN_POLL_MS = 2


class ExportSender:
    """Sends the data of one export to its target."""

    def __init__(
        self,
        config: Config,
        commands: CommandTable,
        database: Database,
        io: NodeIO,
        migrations: SlotMigrations,
        job: ExportJob,
        queue: SendQueue,
        target: TargetFeatures,
    ) -> None:
        """Create the sender that streams the keys and writes of the slot migration `job` through `queue`."""
        self._config, self._commands, self._database, self._io = config, commands, database, io
        self._migrations = migrations
        self._job = job
        self._target = target
        self._queue = queue
        self._output: list[bytes] = []
        self._snapshot: SlotSnapshot | None = None
        self._paused_slot = -1
        self._closed = False

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes waiting to be sent to the migration's target, in this sender or in its connection."""
        return 0 if self._closed else self._queue.count_unsent() + sum(map(len, self._output))

    @property
    def refusal_hint(self) -> str:
        """A sentence to append to a connection error, saying that the target may lack a Redis module.

        It is "" unless a value of a module type, such as JSON, has been sent to the target.
        """
        key = None if self._snapshot is None else self._snapshot.module_key
        if key is None:
            return ""
        key_name = key.decode("utf-8", "backslashreplace")
        return f" The target was sent module values, such as '{key_name}', and needs the modules for them."

    def send_now(self, data: bytes) -> None:
        """Write `data` to the target immediately, after any output that is already buffered."""
        self._output.append(data)
        self.flush()

    def forward_write(self, slot: int, args: Args) -> None:
        """Queue the write command `args` for the migration's target, if the snapshot has already reached `slot`.

        Does nothing if `slot` is not being migrated, or if the snapshot has yet to copy the slot and so will include
        the write's result. Commands without keys, such as FUNCTION FLUSH, stay in this shard: their `slot` is arbitrary.
        """
        snapshot = self._snapshot
        if snapshot is None or not snapshot.must_forward_writes(slot):
            return
        command = self._commands.declared.get(args[0].lower())
        if command is not None and command.key_index:
            snapshot.send_keys_early(slot, command.get_keys(args))
        elif command is not None and not any(child.key_index for child in command.subcommands.values()):
            return
        snapshot.add_write(slot, resp.encode_request(args))
        self._output += snapshot.take_output()
        if len(args) > 1 and required_level(args) >= FeatureLevel.MODULES:
            snapshot.module_key = args[1]
        self._io.scheduler.start(self.flush)

    def flush(self) -> None:
        """Send the buffered commands to the migration's target.

        Fails the migration if the unsent bytes then exceed the hard `client-output-buffer-limit` for replicas.
        """
        if not self._output or self._closed:
            return
        data = self._output[0] if len(self._output) == 1 else b"".join(self._output)
        self._output.clear()
        self._migrations.export_bytes += len(data)
        self._queue.write(data)
        limit = self._config.client_output_buffer_limit.replica
        if limit.hard and self._queue.count_unsent() > limit.hard:
            self._migrations.step(
                self._job, migration.JobFailure("The target cannot keep up (client-output-buffer-limit exceeded)")
            )

    # Snapshot ---------------------------------------------------------------------------------------------------------

    def start_snapshot(self) -> None:
        """Start sending the existing keys of the job's slots to the target, about a millisecond's work at a time."""
        sequel = self._migrations.encode_skip_request if self._target.accepts_unindexed else None
        self._snapshot = SlotSnapshot(
            self._database, self._job.slots, ValueEncoder(self._target), self._io.free_later, sequel
        )
        self._output.append(resp.encode_request([b"SELECT", b"0"]))
        self._io.scheduler.start(self._send_slice)

    def _send_slice(self) -> int | None:
        """Send the target the next keys of the migrating slots (about a millisecond's work).

        Waits while the connection is congested. After the last key, the migration job gets a `SnapshotSent` event.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        snapshot = self._snapshot
        if snapshot is None or self._closed:
            return None
        if self._queue.count_unsent() > CONGESTED_BYTES:
            return _CONGESTED_RETRY_MS
        try:
            snapshot.step(COST_PER_SLICE)
        except TypeError as error:
            self._migrations.step(self._job, migration.JobFailure(f"A key cannot be sent: {error}"))
            return None
        self._output += snapshot.take_output()
        self._set_paused_slot(snapshot.paused_slot)
        self.flush()
        if snapshot.finished and not self._closed:
            self._migrations.step(self._job, migration.SnapshotSent())
            return None
        return 0

    def _set_paused_slot(self, slot: int) -> None:
        """Make `slot` the one slot whose client writes are paused while a large value in it is sent; -1 means none.

        Writes to the previously paused slot resume.
        """
        if slot == self._paused_slot:
            return
        previous, self._paused_slot = self._paused_slot, slot
        if slot >= 0:
            self._migrations.pauses.set_writes_paused([slot], True)
        if previous >= 0:
            self._migrations.pauses.set_writes_paused([previous], False)

    # Handover ---------------------------------------------------------------------------------------------------------

    def wait_for_drain(self) -> None:
        """Notify the migration job (`BacklogDrained`) once little output remains to be sent to the target.

        Polls on a timer, without blocking, until the unsent bytes are within `slot-migration-max-failover-repl-bytes`.
        If that setting is -1, the job is notified at once.
        """
        if self._closed:
            return
        limit = self._config.slot_migration_max_failover_repl_bytes
        self.flush()
        if limit < 0 or self.unsent_bytes <= limit:
            self._migrations.step(self._job, migration.BacklogDrained())
        else:
            self._io.call_later(_DRAIN_POLL_MS, self.wait_for_drain)

    def close(self) -> None:
        """Stop the snapshot, resume paused writes and close the connection."""
        self._closed = True
        self._set_paused_slot(-1)
        if self._snapshot is not None:
            self._snapshot.close()
        self._queue.close()
