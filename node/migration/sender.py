"""The output of one export: the keys of its slots, in slices, followed by the writes to them. No I/O."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.cluster import migration
from hashslot.cluster.migration import ExportJob
from hashslot.node.engine import resp
from hashslot.node.engine.registry import Args
from hashslot.node.migration.slot_snapshot import SlotSnapshot
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.replication.compatibility import FeatureLevel, required_level

if TYPE_CHECKING:
    from hashslot.node.migration.interfaces import Node
    from hashslot.node.migration.jobs import SlotMigrations

COST_PER_SLICE = 2048
"""The work done in one slice, in small strings: about a millisecond."""
CONGESTED_BYTES = 256 * 1024
"""The snapshot pauses while more than this is unsent."""
_CONGESTED_RETRY_MS = 1
_DRAIN_POLL_MS = 2


class ExportSender:
    """Sends the data of one export to its target, through the callbacks of a connection."""

    def __init__(
        self,
        node: Node,
        migrations: SlotMigrations,
        job: ExportJob,
        write: Callable[[bytes], None],
        unsent: Callable[[], int],
        close: Callable[[], None],
    ) -> None:
        """Create the sender of the export `job`. No keys are sent until `start_snapshot`.

        `write` sends bytes on the connection to the target, `unsent` returns how many are still buffered, and `close`
        closes it.
        """
        self._node = node
        self._migrations = migrations
        self._job = job
        self._write = write
        self._unsent = unsent
        self._close = close
        self._output: list[bytes] = []
        self._flush_scheduled = False
        self._snapshot: SlotSnapshot | None = None
        self._paused_slot = -1
        self._closed = False

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes buffered here or in the connection."""
        return 0 if self._closed else self._unsent() + sum(map(len, self._output))

    @property
    def refusal_hint(self) -> str:
        """A hint to append to a connection error: the target may lack the module for a value sent. "" if none was sent."""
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
        """Queue the write command `args` for the target, if `slot` is being exported and the snapshot has reached it.

        Otherwise the snapshot will include its effect anyway, or the slot is not part of this migration.
        """
        snapshot = self._snapshot
        if snapshot is None or not snapshot.must_forward_writes(slot):
            return
        command = self._node.commands.find_by_full_name(args[0])
        if command is not None and command.key_index:
            snapshot.send_keys_early(slot, command.get_keys(args))
        self._output += snapshot.take_output()
        self._output.append(resp.encode_request(args))
        if len(args) > 1 and required_level(args) >= FeatureLevel.MODULES:
            snapshot.module_key = args[1]
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self._node.io.call_later(0, self.flush)

    def flush(self) -> None:
        """Write the buffered output. Fail the job if the connection exceeds the replica output buffer limit."""
        self._flush_scheduled = False
        if not self._output or self._closed:
            return
        data = self._output[0] if len(self._output) == 1 else b"".join(self._output)
        self._output.clear()
        self._migrations.export_bytes += len(data)
        self._write(data)
        limit = self._node.config.client_output_buffer_limit.replica
        if limit.hard and self._unsent() > limit.hard:
            self._migrations.step(
                self._job, migration.JobFailure("The target cannot keep up (client-output-buffer-limit exceeded)")
            )

    # Snapshot ---------------------------------------------------------------------------------------------------------

    def start_snapshot(self) -> None:
        """Start sending the existing keys of the job's slots to the target, about a millisecond's work at a time."""
        node = self._node
        self._snapshot = SlotSnapshot(node.databases[0], self._job.slots, SaveOptions(version=11), node.io.free_later)
        self._output.append(resp.encode_request([b"SELECT", b"0"]))
        node.io.call_later(0, self._send_slice)

    def _send_slice(self) -> None:
        """Send the next keys of the snapshot (about a millisecond's work), and schedule the next call.

        Waits instead while too much output is unsent. After the last key, the job gets a `SnapshotSent` event.
        """
        snapshot = self._snapshot
        if snapshot is None or self._closed:
            return
        if self._unsent() > CONGESTED_BYTES:
            self._node.io.call_later(_CONGESTED_RETRY_MS, self._send_slice)
            return
        try:
            snapshot.step(COST_PER_SLICE)
        except TypeError as error:
            self._migrations.step(self._job, migration.JobFailure(f"A key cannot be sent: {error}"))
            return
        self._output += snapshot.take_output()
        self._set_paused_slot(snapshot.paused_slot)
        self.flush()
        if self._closed:
            return
        if snapshot.finished:
            self._migrations.step(self._job, migration.SnapshotSent())
        else:
            self._node.io.call_later(0, self._send_slice)

    def _set_paused_slot(self, slot: int) -> None:
        """Pause writes to `slot` (-1 for none), and resume writes to the slot that was paused before."""
        if slot == self._paused_slot:
            return
        previous, self._paused_slot = self._paused_slot, slot
        if slot >= 0:
            self._migrations.set_writes_paused([slot], True)
        if previous >= 0:
            self._migrations.set_writes_paused([previous], False)

    # Handover ---------------------------------------------------------------------------------------------------------

    def wait_for_drain(self) -> None:
        """Send the job a `BacklogDrained` event once the target has nearly caught up. Polls without blocking.

        That is when the unsent output is within `slot-migration-max-failover-repl-bytes`, or at once if that is -1.
        """
        if self._closed:
            return
        limit = self._node.config.slot_migration_max_failover_repl_bytes
        self.flush()
        if limit < 0 or self.unsent_bytes <= limit:
            self._migrations.step(self._job, migration.BacklogDrained())
        else:
            self._node.io.call_later(_DRAIN_POLL_MS, self.wait_for_drain)

    def close(self) -> None:
        """Stop the snapshot, resume paused writes and close the connection."""
        self._closed = True
        self._set_paused_slot(-1)
        if self._snapshot is not None:
            self._snapshot.close()
        self._close()
