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

from hashslot.admin.connection import AdminError, Link, Refusal, Word, raise_first
from hashslot.admin.interrupt import Interrupt
from hashslot.admin.key_mover import KeyMover, Transfer
from hashslot.admin.remote_cluster import Cluster, text_of
from hashslot.cluster.admin.checks import shown_slots
from hashslot.cluster.admin.moves import Move
from hashslot.cluster.admin.observed import parse_view
from hashslot.gossip.ids import NodeId

BATCH = 16
"""Slots that are opened, emptied and handed over together."""
LANES = 8
"""Batches under way at once."""

_LOOK_S = 0.2


class Progress(Protocol):
    """Hears from a move how far it is."""

    def moved(self, slots: int, keys: int) -> None:
        """More slots, or more keys, have arrived."""

    def say(self, text: str) -> None:
        """Something that the user should know."""


class ClassicMove:
    """One move. Its lanes take batches until there are none left, one has failed, or the user has asked to stop."""

    def __init__(self, cluster: Cluster, move: Move, transfer: Transfer, progress: Progress, interrupt: Interrupt) -> None:
        self.cluster = cluster
        self.move = move
        self.transfer = transfer
        self.errors: list[AdminError] = []
        self._progress = progress
        self._interrupt = interrupt
        self._lock = threading.Lock()
        slots = move.slots
        self._waiting = deque(slots[start : start + BATCH] for start in range(0, len(slots), BATCH))

    def run(self) -> bool:
        """Whether all slots are where they should be; else the user has asked to stop, and none is open. AdminError."""
        lanes = [_Lane(self) for _ in range(min(LANES, len(self._waiting)))]
        how = ""
        with ThreadPoolExecutor(LANES) as pool:
            running = [pool.submit(lane.run) for lane in lanes]
            try:
                while wait(running, _LOOK_S).not_done:
                    pass
            except KeyboardInterrupt:
                how = "interrupted"
                self._waiting.clear()
                for lane in lanes:
                    lane.cut()
        for one in running:
            one.result()  # An error of ours is not to be hidden.
        how = how or (str(self.errors[0]) if self.errors else "")
        if how:
            self._give_up(how, sorted(slot for lane in lanes for slot in lane.batch))
        if self._waiting:
            return False
        tell_owner(self.cluster, self.move.slots, self.move.target, {self.move.source, self.move.target})
        return True

    def next_batch(self) -> Sequence[int]:
        """What a lane is to move next; nothing when it is to end."""
        with self._lock:
            go_on = self._waiting and not self.errors and not self._interrupt.asked
            return self._waiting.popleft() if go_on else ()

    def moved(self, slots: int, keys: int) -> None:
        """A lane has got on."""
        with self._lock:
            self._progress.moved(slots, keys)

    def _give_up(self, how: str, open_slots: Sequence[int]) -> None:
        left = self._undo(open_slots)
        if not left:
            raise AdminError(f"{how}. No slot is left open") from None
        next_step = f"`hashslot cluster fix {self.cluster.entry}` completes it"
        raise AdminError(f"{how}. Left open, at most: {shown_slots(left)}; {next_step}") from None

    def _undo(self, slots: Sequence[int]) -> list[int]:
        """Close those slots again of which nothing has arrived at the target. Those that may still be open."""
        source, target = (self.cluster.link(node) for node in (self.move.source, self.move.target))
        counting = [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots]
        try:
            empty = [slot for slot, count in zip(slots, target.ask_many(counting), strict=True) if count == 0]
            set_slots(source, empty, "STABLE")
            # A client that the source sent to the target may have written there before that.
            filled = [slot for slot, count in zip(slots, target.ask_many(counting), strict=True) if count != 0]
            set_slots(source, [slot for slot in filled if slot in empty], "MIGRATING", self.move.target)
            set_slots(target, [slot for slot in empty if slot not in filled], "STABLE")
        except AdminError:
            return list(slots)
        return filled


class _Lane:
    """Moves one batch after the other. batch: the one under way, which may be open."""

    def __init__(self, whole: ClassicMove) -> None:
        self.batch: Sequence[int] = ()
        self._whole = whole
        self._keys = KeyMover(whole.cluster, whole.transfer, lambda count: whole.moved(0, count))
        self._is_cut = False

    def run(self) -> None:
        """Return when there is nothing more to do."""
        move = self._whole.move
        try:
            while batch := self._whole.next_batch():
                self.batch = batch
                self._open(move, batch)
                self._keys.move(move.source, move.target, batch)
                self._hand_over(move, batch)
                self.batch = ()
                self._whole.moved(len(batch), 0)
        except AdminError as error:
            self._whole.errors.append(error)
        except Exception:
            if not self._is_cut:
                raise
        finally:
            self._keys.close()

    def cut(self) -> None:
        """End its connections: it is to wait for no answer any longer."""
        self._is_cut = True
        self._keys.close()

    def _open(self, move: Move, slots: Sequence[int]) -> None:
        # The target first: a source that sends clients there with ASK must not send them to a node that refuses them.
        self._set(move.target, slots, "IMPORTING", move.source)
        self._set(move.source, slots, "MIGRATING", move.target)

    def _hand_over(self, move: Move, slots: Sequence[int]) -> None:
        # The target first: from its new epoch on the slots are its own, whoever dies next.
        self._set(move.target, slots, "NODE", move.target)
        try:
            self._set(move.source, slots, "NODE", move.target)
        except Refusal as refusal:
            # Who gives its last slot away may become a replica of who got it, as soon as gossip tells.
            if "only with masters" not in refusal.text:
                raise

    def _set(self, node: NodeId, slots: Sequence[int], *words: Word) -> None:
        set_slots(self._keys.link(node), slots, *words)


def set_slots(link: Link, slots: Sequence[int], *words: Word) -> None:
    """Give a node the same SETSLOT for each of these slots. Refusal when it refuses one."""
    raise_first(link.ask_many(_orders(slots, *words)))


def _orders(slots: Sequence[int], *words: Word) -> list[Sequence[Word]]:
    return [("CLUSTER", "SETSLOT", slot, *words) for slot in slots]


def tell_owner(cluster: Cluster, slots: Sequence[int], owner: NodeId, informed: set[NodeId]) -> None:
    """Tell those other primaries who owns these slots that have not heard of it by gossip. Who does not answer will."""
    others = [one.id for one in cluster.picture.primaries if one.reachable and one.id not in informed]
    for node, (reply,) in cluster.ask_each(others, [("CLUSTER", "NODES")]).items():
        if not isinstance(reply, AdminError):
            owners = parse_view(text_of(reply)).owners()
            cluster.ask_each([node], _orders([slot for slot in slots if owners[slot] != owner], "NODE", owner))
