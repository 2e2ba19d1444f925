"""Log and save keys that a node is about to drop, between requests. The file operations are in `discard_files.py`.

Redis deletes the keys of a slot as soon as another node's claim wins it, so one wrong claim destroys the only copy. Here
they first become a *discarded set*, which `hashslot cluster check` reports and `restore-discarded` brings back.

A save that fails or reaches its limit still ends, and its record says so. Keeping the keys instead would hold their memory,
and keep a demoted primary from replicating, until an operator steps in.
"""

from collections import deque
from collections.abc import Callable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from hashslot.cluster.discarded_keys import DiscardCause, DiscardedSet, DiscardState
from hashslot.cluster.slots import expand_ranges, format_range, slots_to_ranges
from hashslot.node.base.logs import log
from hashslot.node.memory.transfers import TransferMemory
from hashslot.node.migration.discard_files import DISK_IS_FULL, SETS_MAX, DiscardDirectory, DiscardWriter
from hashslot.node.migration.discard_snapshot import DiscardSnapshot
from hashslot.node.replication.state import Replication
from hashslot.node.state.core import NodeCore

_COST_PER_SLICE, _COST_PER_BLOCKING_STEP = 512, 1 << 14
_FLUSH_BYTES, _UNWRITTEN_MAX = 256 << 10, 2 << 20
"""A thread is given the data once this much is queued, and the snapshot pauses while the larger amount is."""
_DISK_POLL_MS = 2
_RANGES_LOGGED_MAX = 100


class _Save(Struct, eq=False):
    """One set that is being saved, or waits for its turn. `snapshot` is None if nothing of it fits."""

    record: DiscardedSet
    on_done: Callable[[], None]
    writer: DiscardWriter
    snapshot: DiscardSnapshot | None = None
    limit: str = ""
    """What limits the set's size. "" until the save has begun."""
    outcome: DiscardedSet | None = None
    """The final record, once the writer has been given it."""
    is_flushing: bool = False


class DiscardSaver:
    """Saves one set at a time. `directory` lists them."""

    def __init__(self, core: NodeCore, replication: Replication, memory: TransferMemory) -> None:
        """Create the object that saves keys to files before the node drops them. Nothing is read from disk yet.

        Its output is exempt from `maxmemory` through `memory`.
        """
        self._core, self._replication, self._memory = core, replication, memory
        self.directory = DiscardDirectory(core.config)
        self._saves: deque[_Save] = deque()

    def __bool__(self) -> bool:
        """Return whether any discarded keys are being saved."""
        return bool(self._saves)

    def save(self, slots: Sequence[int], cause: DiscardCause, shard: str, on_done: Callable[[], None]) -> None:
        """Log that the keys of `slots`, which belonged to `shard`, will be dropped, and start saving them to a file.

        `on_done` is called once they are durable or cannot be saved, which may be before this returns.
        """
        core, cluster = self._core, self._core.cluster
        assert cluster is not None
        owners = {cluster.slotmap.owner_of(slot) for slot in slots} - {cluster.myself.id}
        claimants = [cluster.members[owner] for owner in sorted(filter(None, owners))]
        record = DiscardedSet(
            name=self._choose_name(cluster.myself.id),
            time_ms=core.now_ms,
            cause=cause,
            slots=tuple(slots_to_ranges(slots)),
            claimants=tuple(claimant.id for claimant in claimants),
            shard=shard,
            offset=self._replication.offset,
            key_count=sum([len(core.databases[0].slots[slot]) for slot in slots]),
        )
        log.warning(
            "Discarding %d keys that this node has not handed over (cause: %s). Their slots %s are claimed by %s.",
            record.key_count,
            cause,
            " ".join(map(format_range, record.slots[:_RANGES_LOGGED_MAX]))
            + (" ..." if len(record.slots) > _RANGES_LOGGED_MAX else ""),
            ", ".join(claimant.display_name for claimant in claimants) or "no other node",
        )
        if len(self.directory.sets) >= SETS_MAX:
            log.warning("They are not saved: this node has %d discarded sets. Run `hashslot cluster check`.", SETS_MAX)
            on_done()
            return
        self.directory.add(record)
        self._saves.append(_Save(record, on_done, DiscardWriter(self.directory.path, record.name)))
        core.io.scheduler.start(self._save_slice)

    def finish(self) -> None:
        """Finish saving the keys that this node is about to drop, blocking until their files are durable."""
        while self._saves:
            save = self._saves[0]
            self._encode(save, _COST_PER_BLOCKING_STEP)
            save.writer.flush()
            self._end_if_written(save)

    def delete_all(self) -> None:
        """Delete all files of discarded keys, so that a test does not see those of an earlier test. Raises: OSError."""
        self.finish()
        for name in list(self.directory.sets):
            self.directory.delete(name)

    def _choose_name(self, node_id: str) -> str:
        """Return an unused file name for discarded keys: the start of `node_id`, and about the current Unix time in ms."""
        time_ms = self._core.now_ms
        while (name := f"{node_id[:8]}-{time_ms}") in self.directory.sets:
            time_ms += 1
        return name

    def _save_slice(self) -> int | None:
        """Encode more keys for the oldest unfinished save of discarded keys, and have a thread write them.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        if not self._saves:
            return None
        save = self._saves[0]
        writer = save.writer
        is_waiting = save.outcome is not None or writer.queued_bytes - writer.written_bytes > _UNWRITTEN_MAX
        if not is_waiting:
            self._encode(save, _COST_PER_SLICE)
        if self._end_if_written(save):
            return 0
        if not save.is_flushing and (save.outcome is not None or writer.queued_bytes - writer.written_bytes >= _FLUSH_BYTES):

            def on_flushed() -> None:
                """Record that the background write of the discarded keys has ended, so that the next one may start."""
                save.is_flushing = False

            save.is_flushing = True
            self._core.io.run_in_thread(writer.flush, on_flushed)
        return _DISK_POLL_MS if is_waiting else 0

    def _encode(self, save: _Save, cost_max: int) -> None:
        """Encode the next discarded keys of `save`, within the work budget `cost_max`, and queue them for writing.

        After the last key, or on an error, also queue the metadata record that completes the save.
        """
        core = self._core
        if not save.limit:
            room, save.limit = self.directory.measure_room(core.config.cluster_discarded_max_size)
            if room > 0:
                slots, compress = expand_ranges(save.record.slots), core.config.rdbcompression
                save.snapshot = DiscardSnapshot(core.databases[0], slots, room, compress, core.io.free_later)
                return
        if save.outcome is not None:
            return
        snapshot = save.snapshot
        if snapshot is not None and not snapshot.is_truncated and save.writer.disk_room < snapshot.size_max:
            snapshot.lower_size_max(save.writer.disk_room)
            save.limit = DISK_IS_FULL
        try:
            if snapshot is not None:
                save.writer.queue_data(self._memory.exempt_output(snapshot.step(cost_max)))
        except Exception as error:  # Any error must end the save, because deletions and syncs wait for it.
            log.exception("Internal error while saving discarded keys")
            self._queue_outcome(save, 0, f"encoding a value raised {type(error).__name__}")
            return
        if snapshot is None:
            self._queue_outcome(save, 0, save.limit)
        elif snapshot.finished:
            self._queue_outcome(save, snapshot.keys_written, save.limit if snapshot.is_truncated else "")

    def _queue_outcome(self, save: _Save, saved_count: int, error: str) -> None:
        """Queue the metadata record that completes `save`, a save of discarded keys, for writing.

        `saved_count` keys were saved, and `error` says why any others were not.
        """
        if not error and saved_count < save.record.key_count:
            error = "the keys were deleted before their turn"
        state = DiscardState.UNSAVED if not saved_count else DiscardState.PARTIAL if error else DiscardState.SAVED
        size = save.writer.queued_bytes if saved_count else 0
        save.outcome = replace(save.record, saved_count=saved_count, size=size, state=state, error=error)
        save.writer.queue_record(save.outcome)

    def _end_if_written(self, save: _Save) -> bool:
        """Finish `save`, a save of discarded keys, if its files have been written. Return whether it is finished.

        Finishing adds it to the list of saved sets, logs the outcome and calls its `on_done`.
        """
        writer = save.writer
        if not writer.is_done:
            return False
        if save.snapshot is not None:
            save.snapshot.close()
        if writer.error and (save.outcome is None or save.outcome.size):  # The record alone may still fit.
            save.writer = DiscardWriter(self.directory.path, save.record.name)
            self._queue_outcome(save, 0, writer.error)
            return False
        record = save.outcome
        assert record is not None
        self._saves.popleft()
        self.directory.add(record)
        if record.error:
            lost = record.key_count - record.saved_count
            log.warning("%d of %d discarded keys are not saved, because %s.", lost, record.key_count, record.error)
        if record.saved_count:
            log.warning(
                "Saved %d discarded keys in %s. To bring them back, run `hashslot cluster restore-discarded`.",
                record.saved_count,
                self.directory.get_file(record.name),
            )
        save.on_done()
        return True
