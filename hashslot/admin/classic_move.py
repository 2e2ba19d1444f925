"""Slots that move key by key, as between all servers: SETSLOT, GETKEYSINSLOT, MIGRATE, as redis-cli does it. I/O.

Several batches of slots are under way at once, each over connections of its own: while a node waits for its disk, for a
replica or for the other node, it works for the others. However a move ends, these batches are all that it leaves open, and
`fix` completes them.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Protocol

from hashslot.admin.connection import AdminConnection, AdminError, CommandArg, ErrorReply, raise_first_error
from hashslot.admin.interrupt import InterruptHandler
from hashslot.admin.key_mover import KeyMover, MigrateOptions
from hashslot.admin.remote_cluster import RemoteCluster, reply_to_text
from hashslot.cluster.admin.checks import format_slots
from hashslot.cluster.admin.moves import Move
from hashslot.cluster.admin.observed import parse_nodes_reply
from hashslot.gossip.ids import NodeId

BATCH_SLOTS = 16
"""Slots that are opened, emptied and handed over together."""
MAX_WORKERS = 8
"""Batches under way at once."""

_POLL_S = 0.2


class ProgressReporter(Protocol):
    """Hears from a move how far it is."""

    def advance(self, slots: int, keys: int) -> None:
        """More slots, or more keys, have arrived."""

    def print_line(self, text: str) -> None:
        """Something that the user should know."""


class ClassicMove:
    """One move. Its lanes take batches until there are none left, one has failed, or the user has asked to stop."""

    def __init__(
        self,
        cluster: RemoteCluster,
        move: Move,
        transfer: MigrateOptions,
        progress: ProgressReporter,
        interrupt: InterruptHandler,
    ) -> None:
        self.cluster = cluster
        self.move = move
        self.transfer = transfer
        self.errors: list[AdminError] = []
        self._progress = progress
        self._interrupt = interrupt
        self._lock = threading.Lock()
        slots = move.slots
        self._pending_batches = deque(slots[start : start + BATCH_SLOTS] for start in range(0, len(slots), BATCH_SLOTS))

    def run(self) -> bool:
        """Whether all slots are where they should be; else the user has asked to stop, and none is open. AdminError."""
        lanes = [_BatchWorker(self) for _ in range(min(MAX_WORKERS, len(self._pending_batches)))]
        how = ""
        with ThreadPoolExecutor(MAX_WORKERS) as pool:
            running = [pool.submit(lane.run) for lane in lanes]
            try:
                while wait(running, _POLL_S).not_done:
                    pass
            except KeyboardInterrupt:
                how = "interrupted"
                self._pending_batches.clear()
                for lane in lanes:
                    lane.abort()
        for one in running:
            one.result()  # An error of ours is not to be hidden.
        how = how or (str(self.errors[0]) if self.errors else "")
        if how:
            self._abort(how, sorted(slot for lane in lanes for slot in lane.batch))
        if self._pending_batches:
            return False
        announce_owner(self.cluster, self.move.slots, self.move.target, {self.move.source, self.move.target})
        return True

    def next_batch(self) -> Sequence[int]:
        """What a lane is to move next; nothing when it is to end."""
        with self._lock:
            go_on = self._pending_batches and not self.errors and not self._interrupt.stop_requested
            return self._pending_batches.popleft() if go_on else ()

    def report_progress(self, slots: int, keys: int) -> None:
        """A lane has got on."""
        with self._lock:
            self._progress.advance(slots, keys)

    def _abort(self, how: str, open_slots: Sequence[int]) -> None:
        left = self._close_untouched_slots(open_slots)
        if not left:
            raise AdminError(f"{how}. No slot is left open") from None
        next_step = f"`hashslot cluster fix {self.cluster.seed}` completes it"
        raise AdminError(f"{how}. Left open, at most: {format_slots(left)}; {next_step}") from None

    def _close_untouched_slots(self, slots: Sequence[int]) -> list[int]:
        """Close those slots again of which nothing has arrived at the target. Those that may still be open."""
        source, target = (self.cluster.connection_to(node) for node in (self.move.source, self.move.target))
        counting = [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots]
        try:
            empty = [slot for slot, count in zip(slots, target.execute_many(counting), strict=True) if count == 0]
            send_setslot(source, empty, "STABLE")
            # A client that the source sent to the target may have written there before that.
            filled = [slot for slot, count in zip(slots, target.execute_many(counting), strict=True) if count != 0]
            send_setslot(source, [slot for slot in filled if slot in empty], "MIGRATING", self.move.target)
            send_setslot(target, [slot for slot in empty if slot not in filled], "STABLE")
        except AdminError:
            return list(slots)
        return filled


class _BatchWorker:
    """Moves one batch after the other. batch: the one under way, which may be open."""

    def __init__(self, whole: ClassicMove) -> None:
        self.batch: Sequence[int] = ()
        self._parent = whole
        self._key_mover = KeyMover(whole.cluster, whole.transfer, lambda count: whole.report_progress(0, count))
        self._aborted = False

    def run(self) -> None:
        """Return when there is nothing more to do."""
        move = self._parent.move
        try:
            while batch := self._parent.next_batch():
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
        """End its connections: it is to wait for no answer any longer."""
        self._aborted = True
        self._key_mover.close()

    def _open_slots(self, move: Move, slots: Sequence[int]) -> None:
        # The target first: a source that sends clients there with ASK must not send them to a node that refuses them.
        self._setslot(move.target, slots, "IMPORTING", move.source)
        self._setslot(move.source, slots, "MIGRATING", move.target)

    def _assign_to_target(self, move: Move, slots: Sequence[int]) -> None:
        # The target first: from its new epoch on the slots are its own, whoever dies next.
        self._setslot(move.target, slots, "NODE", move.target)
        try:
            self._setslot(move.source, slots, "NODE", move.target)
        except ErrorReply as refusal:
            # Who gives its last slot away may become a replica of who got it, as soon as gossip tells.
            if "only with masters" not in refusal.text:
                raise

    def _setslot(self, node: NodeId, slots: Sequence[int], *words: CommandArg) -> None:
        send_setslot(self._key_mover.connection_to(node), slots, *words)


def send_setslot(link: AdminConnection, slots: Sequence[int], *words: CommandArg) -> None:
    """Give a node the same SETSLOT for each of these slots. Refusal when it refuses one."""
    raise_first_error(link.execute_many(_build_setslot_commands(slots, *words)))


def _build_setslot_commands(slots: Sequence[int], *words: CommandArg) -> list[Sequence[CommandArg]]:
    return [("CLUSTER", "SETSLOT", slot, *words) for slot in slots]


def announce_owner(cluster: RemoteCluster, slots: Sequence[int], owner: NodeId, informed: set[NodeId]) -> None:
    """Tell those other primaries who owns these slots that have not heard of it by gossip. Who does not answer will."""
    others = [one.id for one in cluster.observed.primaries if one.is_reachable and one.id not in informed]
    for node, (reply,) in cluster.execute_on_each(others, [("CLUSTER", "NODES")]).items():
        if not isinstance(reply, AdminError):
            owners = parse_nodes_reply(reply_to_text(reply)).slot_owners()
            cluster.execute_on_each(
                [node], _build_setslot_commands([slot for slot in slots if owners[slot] != owner], "NODE", owner)
            )
