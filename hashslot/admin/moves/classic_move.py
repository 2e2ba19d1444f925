"""Move slots key by key with SETSLOT, GETKEYSINSLOT and MIGRATE, as redis-cli does. Performs I/O.

This works between any servers. Several batches of slots are moved at once, each over its own connections, so that a
node can work on one while another waits for the disk, a replica or the peer. However a move ends, only those batches
can be left open, and `fix` completes them.

A slot whose keys are split between two nodes cannot be rolled back while clients use it. So if the target is close to
its `maxmemory`, the batches go one at a time, and each is opened only if its keys fit.
"""

import threading
from collections import deque
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from itertools import islice

from hashslot.admin.interrupt import InterruptHandler
from hashslot.admin.moves.key_mover import KeyMover, MigrateOptions
from hashslot.admin.remote.connection import AdminConnection, AdminError, CommandArg, ErrorReply, raise_first_error
from hashslot.admin.remote.databases import count_slot_keys
from hashslot.admin.remote.memory_usage import MAKE_ROOM, estimate_total_bytes, predict_overflows, query_memory
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.reporter import Reporter
from hashslot.client.replies import reply_to_text
from hashslot.client.waiting import poll
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import format_slots
from hashslot.health.observed import parse_nodes_reply
from hashslot.placement.moves import Move

BATCH_SLOTS = 16
"""The number of slots that are opened, emptied and reassigned together."""
MAX_WORKERS = 8
"""The number of batches in progress at once."""

_POLL_S = 0.2
_TIGHT_MARGIN = 2.0
"""Memory is tight if the target has no room for this many times the estimated size of the keys."""
_SETSLOT_ATTEMPTS, _SETSLOT_RETRY_S = 10, 0.15
"""Attempts are counted, and not timed, because Valkey waits two seconds for its replicas before it refuses."""
_BATCH_SAMPLE_KEYS = 1000
_BUFFER_BYTES = 1 << 20
"""The most memory that is set aside for the target's input buffer, which holds the same keys once more."""


class OpenSlotsError(AdminError):
    """A move has failed for `reason`, and may have left slots open."""

    def __init__(self, reason: str, slots: Sequence[int], seed: HostPort) -> None:
        """Describe the open `slots`, with the command that repairs the cluster at `seed`."""
        next_step = f"run `hashslot cluster fix {seed}` to complete the move"
        super().__init__(f"{reason}. Possibly left open: {format_slots(slots)}; {next_step}")
        self.reason = reason


class ClassicMove:
    """Executes one `Move` key by key. Workers take batches until none is left, one fails, or the user interrupts."""

    def __init__(
        self,
        cluster: RemoteCluster,
        move: Move,
        migrate_options: MigrateOptions,
        progress: Reporter,
        interrupt: InterruptHandler,
        *,
        allows_eviction: bool,
    ) -> None:
        """Prepare to move the slots of `move` key by key, with SETSLOT and MIGRATE. Nothing is sent until `run`.

        `progress` is notified of the slots and keys moved. A Ctrl-C seen by `interrupt` stops the move after the
        current batches. With `allows_eviction`, a target that can evict keys needs no room.
        """
        self.cluster = cluster
        self.move = move
        self.transfer = migrate_options
        self.errors: list[AdminError] = []
        self.is_memory_tight = False
        self._allows_eviction = allows_eviction
        self._progress = progress
        self._interrupt = interrupt
        self._lock = threading.Lock()
        slots = move.slots
        self._pending_batches = deque(slots[start : start + BATCH_SLOTS] for start in range(0, len(slots), BATCH_SLOTS))

    def run(self) -> bool:
        """Move the slots with SETSLOT and MIGRATE, several batches at a time, and return True when all have moved.

        Returns False if the user stopped the move with Ctrl-C, which leaves no slot migrating or importing.

        Raises: AdminError if the move fails or is aborted by a second Ctrl-C.
        """
        overflows = predict_overflows(self.cluster, [self.move], _TIGHT_MARGIN)
        self.is_memory_tight = any(overflow.stops_move(allows_eviction=self._allows_eviction) for overflow in overflows)
        worker_count = 1 if self.is_memory_tight else MAX_WORKERS
        workers = [_BatchWorker(self) for _ in range(min(worker_count, len(self._pending_batches)))]
        failure = ""
        with ThreadPoolExecutor(MAX_WORKERS) as pool:
            futures = [pool.submit(worker.run) for worker in workers]
            try:
                while wait(futures, _POLL_S).not_done:
                    pass
            except KeyboardInterrupt:
                failure = "interrupted"
                self._pending_batches.clear()
                for worker in workers:
                    worker.abort()
        for future in futures:
            future.result()  # Re-raise any unexpected exception from the worker.
        failure = failure or (str(self.errors[0]) if self.errors else "")
        if failure:
            self._abort(failure, sorted(slot for worker in workers for slot in worker.batch))
        if self._pending_batches:
            return False
        announce_owner(self.cluster, self.move.slots, self.move.target, {self.move.source, self.move.target})
        return True

    def next_batch(self) -> Sequence[int]:
        """Remove and return the next batch of slots for a worker thread to move.

        Returns an empty one if none is left, a worker has failed, or the user has pressed Ctrl-C.
        """
        with self._lock:
            should_continue = self._pending_batches and not self.errors and not self._interrupt.stop_requested
            return self._pending_batches.popleft() if should_continue else ()

    def report_progress(self, slots: int, keys: int) -> None:
        """Add `slots` moved slots and `keys` moved keys to the progress display. Safe to call from worker threads."""
        with self._lock:
            self._progress.advance(slots, keys)

    def _abort(self, reason: str, open_slots: Sequence[int]) -> None:
        """Abort the slot move: roll back what can be rolled back, then raise an AdminError that gives `reason`.

        `open_slots` are the slots marked as migrating or importing. The marks are cleared for slots that have no keys
        on the target yet, and the error lists the others.
        """
        still_open = self._close_untouched_slots(open_slots)
        if not still_open:
            raise AdminError(f"{reason}. No slot is left open") from None
        raise OpenSlotsError(reason, still_open, self.cluster.seed) from None

    def _close_untouched_slots(self, slots: Sequence[int]) -> list[int]:
        """Run SETSLOT STABLE on the source and the target for those `slots` that have no keys on the target yet.

        Return the slots that may still be marked as migrating or importing: all of them if a command fails.
        """
        source, target = (self.cluster.connection_to(node) for node in (self.move.source, self.move.target))
        try:
            empty = [slot for slot, count in zip(slots, count_slot_keys(target, slots), strict=True) if count == 0]
            closed = close_empty_imports(target, empty, self.move.source)
            send_setslot(source, closed, "STABLE")
        except AdminError:
            return list(slots)
        return [slot for slot in slots if slot not in closed]


class _BatchWorker:
    """Moves one batch of slots after another. `batch` is the batch in progress, whose slots may be open."""

    def __init__(self, parent: ClassicMove) -> None:
        """Create a worker that takes batches of slots from `parent` and moves them over its own connections."""
        self.batch: Sequence[int] = ()
        self._parent = parent
        self._key_mover = KeyMover(parent.cluster, parent.transfer, lambda count: parent.report_progress(0, count))
        self._aborted = False

    def run(self) -> None:
        """Take batches of slots from the parent move and migrate each to the target, until there are no more.

        An AdminError ends the loop, and is added to the parent's `errors` instead of being raised.
        """
        move = self._parent.move
        try:
            while batch := self._parent.next_batch():
                if self._parent.is_memory_tight:
                    self._require_room(move, batch)
                self.batch = batch
                self._open_slots(move, batch)
                self._key_mover.move_keys(move.source, move.target, batch)
                self._assign_to_target(move, batch)
                self.batch = ()
                self._parent.report_progress(len(batch), 0)
        except AdminError as error:
            self._parent.errors.append(error)
        except Exception:
            if not self._aborted:
                raise
        finally:
            self._key_mover.close()

    def abort(self) -> None:
        """Close this worker's connections, so that it stops waiting for replies."""
        self._aborted = True
        self._key_mover.close()

    def _require_room(self, move: Move, slots: Sequence[int]) -> None:
        """Check that the keys of `slots` fit on the move's target now.

        Raises: AdminError if they do not.
        """
        size = estimate_total_bytes(self._key_mover.connection_to(move.source), slots, _BATCH_SAMPLE_KEYS)
        if size and not query_memory(self._key_mover.connection_to(move.target)).has_room(size + min(size, _BUFFER_BYTES)):
            name = self._parent.cluster.observed.display_name(move.target)
            raise AdminError(f"the keys of {format_slots(slots)} will not fit on {name}. {MAKE_ROOM}")

    def _open_slots(self, move: Move, slots: Sequence[int]) -> None:
        """Mark `slots` as importing on the move's target and as migrating on its source."""
        # The target goes first, so that it accepts the clients that the source redirects with ASK.
        self._setslot(move.target, slots, "IMPORTING", move.source)
        self._setslot(move.source, slots, "MIGRATING", move.target)

    def _assign_to_target(self, move: Move, slots: Sequence[int]) -> None:
        """Run SETSLOT NODE for `slots` on the move's target and then on its source."""
        # The target goes first. Once it has answered, it owns the slots, whichever node dies next.
        self._setslot(move.target, slots, "NODE", move.target)
        try:
            self._setslot(move.source, slots, "NODE", move.target)
        except ErrorReply as error:
            # A source that loses its last slot may already have become the target's replica.
            if "only with masters" not in error.text:
                raise

    def _setslot(self, node: NodeId, slots: Sequence[int], *args: CommandArg) -> None:
        """Run `CLUSTER SETSLOT <slot> <args>` on `node` for each of `slots`, over this worker's connection."""
        send_setslot(self._key_mover.connection_to(node), slots, *args)


def send_setslot(connection: AdminConnection, slots: Sequence[int], *args: CommandArg) -> None:
    """Run `CLUSTER SETSLOT <slot> <args>` for each of `slots` in one pipeline.

    A node whose refusal is temporary is asked again for a while.

    Raises: ErrorReply if the node refuses one.
    """
    for _ in islice(poll(interval_s=_SETSLOT_RETRY_S), _SETSLOT_ATTEMPTS):
        replies = connection.execute_many(_build_setslot_commands(slots, *args))
        refused = {slot: reply for slot, reply in zip(slots, replies, strict=True) if isinstance(reply, ErrorReply)}
        raise_first_error(reply for reply in refused.values() if not _is_temporary(reply))
        if not refused:
            return
        slots = list(refused)
    raise_first_error(refused.values())


def _is_temporary(refusal: ErrorReply) -> bool:
    """Return whether a node may accept the same SETSLOT soon after this `refusal`.

    It may be checking whether it still owns its slots, as after a jump of the clock. Or a replica has not confirmed the
    command in time, for which Valkey allows 2 s.
    """
    return "may be in progress" in refusal.text or refusal.text.startswith("NOREPLICAS")


def close_empty_imports(target: AdminConnection, slots: Sequence[int], source: NodeId) -> list[int]:
    """Clear the importing mark on `target` for each of `slots` that has no keys there, and return those slots.

    Only then may `source` clear its migrating marks. The keys are counted after SETSLOT STABLE, because until then a client
    that was sent ASK may add one. A slot that turns out to have keys is marked as importing again.
    """
    send_setslot(target, slots, "STABLE")
    filled = [slot for slot, count in zip(slots, count_slot_keys(target, slots), strict=True) if count]
    send_setslot(target, filled, "IMPORTING", source)
    return [slot for slot in slots if slot not in filled]


def _build_setslot_commands(slots: Sequence[int], *args: CommandArg) -> list[Sequence[CommandArg]]:
    """Return the command `CLUSTER SETSLOT <slot> <args>` for each of `slots`."""
    return [("CLUSTER", "SETSLOT", slot, *args) for slot in slots]


def announce_owner(cluster: RemoteCluster, slots: Sequence[int], owner: NodeId, informed: set[NodeId]) -> None:
    """Notify the reachable primaries that `owner` owns `slots`, with CLUSTER SETSLOT NODE.

    Skips the nodes in `informed` and those that already know. Errors are ignored, since gossip will spread the new
    owner anyway.
    """
    others = [primary.id for primary in cluster.observed.primaries if primary.is_reachable and primary.id not in informed]
    for node, (reply,) in cluster.execute_on_each(others, [("CLUSTER", "NODES")]).items():
        if not isinstance(reply, AdminError):
            owners = parse_nodes_reply(reply_to_text(reply)).slot_owners()
            cluster.execute_on_each(
                [node], _build_setslot_commands([slot for slot in slots if owners[slot] != owner], "NODE", owner)
            )
