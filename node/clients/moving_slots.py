"""Track slot ownership changes, and decide when to notify clients of them. No I/O.

A notified client asks an arbitrary node for the whole topology. The notification is therefore delayed until all nodes
know of the move, and consecutive moves are batched into at most one notification per second.

`SlotsMigrating` and `SlotsMigrated` strictly alternate, so a client that counts them ends at zero.
"""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from hashslot.cluster.ownership import pacing
from hashslot.gossip.ids import NodeId

BATCH_INTERVAL_MS: Final = 1000
SETTLE_MS: Final = pacing.PERIOD_MS + 300
"""Delay between a move and its notification. Its announcement may wait for that period and a tick, and the bus needs a few
milliseconds, more on a busy machine."""


class SlotsMigrating(NamedTuple):
    """Notification that `slots` (a bitmap in an int) are about to get a new owner."""

    slots: int


class SlotsMigrated(NamedTuple):
    """Notification that the announced migration is over.

    `moves` holds (source, target, slot bitmap); it is empty if nothing moved.
    """

    moves: tuple[tuple[NodeId, NodeId, int], ...]


SlotNotification = SlotsMigrating | SlotsMigrated


class SlotMoveTracker:
    """Compares successive slot maps and produces notifications. `owners` is each node's slot bitmap when tracking starts."""

    def __init__(self, owners: Mapping[NodeId, int]) -> None:
        """Start tracking slot ownership changes from `owners`, which maps each node to the bitmap of its slots."""
        self.announced: SlotsMigrating | None = None
        """The announcement that has not yet been followed by `SlotsMigrated`."""
        self._owners = owners
        self._pending_moves: list[tuple[int, NodeId, NodeId, int]] = []
        """Moves not yet reported, as (time, source, target, slot bitmap)."""
        self._next_batch_ms = 0

    def poll(
        self, owners: Mapping[NodeId, int], leaving: int, concerned: Collection[NodeId], now_ms: int
    ) -> list[SlotNotification]:
        """Detect slots that have changed owner, and return the SMIGRATING and SMIGRATED notifications that are now due.

        `owners` maps each node to its slot bitmap, and is compared with the previous call's. `leaving` is the bitmap of
        slots about to leave this node. A move is reported only if its source is in `concerned`, the nodes at which this
        node's clients may still look for the slots.
        """
        if owners != self._owners:
            for source in concerned:
                lost = self._owners.get(source, 0) & ~owners.get(source, 0)
                for target, bits in owners.items():
                    if lost & bits:
                        self._pending_moves.append((now_ms, source, target, lost & bits))
            self._owners = owners
        notifications: list[SlotNotification] = []
        settled = (
            self._pending_moves[0][0] <= now_ms - SETTLE_MS
            if self._pending_moves
            else self.announced is not None and not leaving
        )
        if settled and now_ms >= self._next_batch_ms:
            notifications.append(SlotsMigrated(self._pop_settled_moves(now_ms)))
            self.announced, self._next_batch_ms = None, now_ms + BATCH_INTERVAL_MS
        for _, _, _, bits in self._pending_moves:
            leaving |= bits  # Every SlotsMigrated must be preceded by a SlotsMigrating.
        if leaving and self.announced is None:
            self.announced = SlotsMigrating(leaving)
            notifications.append(self.announced)
        return notifications

    def _pop_settled_moves(self, now_ms: int) -> tuple[tuple[NodeId, NodeId, int], ...]:
        """Remove and return the unreported slot moves that are at least `SETTLE_MS` old, as (source, target, slot bitmap).

        The delay lets the other nodes learn of a move before clients do. Moves between the same two nodes are merged.
        Slots that the target no longer owns are left out.
        """
        merged: dict[tuple[NodeId, NodeId], int] = {}
        while self._pending_moves and self._pending_moves[0][0] <= now_ms - SETTLE_MS:
            _, source, target, bits = self._pending_moves.pop(0)
            if bits & self._owners.get(target, 0):
                merged[source, target] = merged.get((source, target), 0) | bits & self._owners[target]
        return tuple([(source, target, bits) for (source, target), bits in merged.items()])
