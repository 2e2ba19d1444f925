"""Which slots change hands, and when clients of a node are to hear of it. Pure.

A client that hears of a move asks any node for the whole topology. So it is told when all nodes know of the move, and many
moves in a row are told together, at most once a second.
`Leaving` and `Moved` take turns: who counts them is back where it was.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from hashslot.gossip.ids import NodeId

BATCH_INTERVAL_MS: Final = 1000
SETTLE_MS: Final = 200
"""So long after a move it is told: the bus takes some milliseconds, on a busy machine more."""


class SlotsMigrating(NamedTuple):
    """These slots (bits of an integer) are about to have another owner."""

    slots: int


class SlotsMigrated(NamedTuple):
    """What was told to be about to move has moved, or stays: from which node to which, and which slots."""

    moves: tuple[tuple[NodeId, NodeId, int], ...]


SlotNotification = SlotsMigrating | SlotsMigrated


class SlotMoveTracker:
    """owners: the slots of each node when clients began to listen."""

    def __init__(self, owners: Mapping[NodeId, int]) -> None:
        self.announced: SlotsMigrating | None = None
        """What clients wait to hear the end of."""
        self._owners = owners
        self._pending_moves: list[tuple[int, NodeId, NodeId, int]] = []
        """What was not told yet: when, from which node to which, and which slots."""
        self._next_batch_ms = 0

    def poll(
        self, owners: Mapping[NodeId, int], leaving: int, concerned: Collection[NodeId], now_ms: int
    ) -> list[SlotNotification]:
        """What to tell now. leaving: slots that are about to leave this node. concerned: those whose slots clients of this
        node may still look for there."""
        if owners != self._owners:
            for source in concerned:
                lost = self._owners.get(source, 0) & ~owners.get(source, 0)
                for target, bits in owners.items():
                    if lost & bits:
                        self._pending_moves.append((now_ms, source, target, lost & bits))
            self._owners = owners
        news: list[SlotNotification] = []
        settled = (
            self._pending_moves[0][0] <= now_ms - SETTLE_MS
            if self._pending_moves
            else self.announced is not None and not leaving
        )
        if settled and now_ms >= self._next_batch_ms:
            news.append(SlotsMigrated(self._pop_settled_moves(now_ms)))
            self.announced, self._next_batch_ms = None, now_ms + BATCH_INTERVAL_MS
        for _, _, _, bits in self._pending_moves:
            leaving |= bits  # Who hears the end of it is to have heard its beginning.
        if leaving and self.announced is None:
            self.announced = SlotsMigrating(leaving)
            news.append(self.announced)
        return news

    def _pop_settled_moves(self, now_ms: int) -> tuple[tuple[NodeId, NodeId, int], ...]:
        """What has moved and is still there."""
        found: dict[tuple[NodeId, NodeId], int] = {}
        while self._pending_moves and self._pending_moves[0][0] <= now_ms - SETTLE_MS:
            _, source, target, bits = self._pending_moves.pop(0)
            if bits & self._owners.get(target, 0):
                found[source, target] = found.get((source, target), 0) | bits & self._owners[target]
        return tuple([(source, target, bits) for (source, target), bits in found.items()])
