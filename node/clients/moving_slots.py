"""Which slots change hands, and when clients of a node are to hear of it. Pure.

A client that hears of a move asks any node for the whole topology. So it is told when all nodes know of the move, and many
moves in a row are told together, at most once a second.
`Leaving` and `Moved` take turns: who counts them is back where it was.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from hashslot.gossip.ids import NodeId

GATHER_MS: Final = 1000
SETTLE_MS: Final = 200
"""So long after a move it is told: the bus takes some milliseconds, on a busy machine more."""


class Leaving(NamedTuple):
    """These slots (bits of an integer) are about to have another owner."""

    slots: int


class Moved(NamedTuple):
    """What was told to be about to move has moved, or stays: from which node to which, and which slots."""

    moves: tuple[tuple[NodeId, NodeId, int], ...]


News = Leaving | Moved


class MovingSlots:
    """owners: the slots of each node when clients began to listen."""

    def __init__(self, owners: Mapping[NodeId, int]) -> None:
        self.told: Leaving | None = None
        """What clients wait to hear the end of."""
        self._owners = owners
        self._moved: list[tuple[int, NodeId, NodeId, int]] = []
        """What was not told yet: when, from which node to which, and which slots."""
        self._next_ms = 0

    def look(self, owners: Mapping[NodeId, int], leaving: int, concerned: Collection[NodeId], now_ms: int) -> list[News]:
        """What to tell now. leaving: slots that are about to leave this node. concerned: those whose slots clients of this
        node may still look for there."""
        if owners != self._owners:
            for source in concerned:
                lost = self._owners.get(source, 0) & ~owners.get(source, 0)
                for target, bits in owners.items():
                    if lost & bits:
                        self._moved.append((now_ms, source, target, lost & bits))
            self._owners = owners
        news: list[News] = []
        settled = self._moved[0][0] <= now_ms - SETTLE_MS if self._moved else self.told is not None and not leaving
        if settled and now_ms >= self._next_ms:
            news.append(Moved(self._take(now_ms)))
            self.told, self._next_ms = None, now_ms + GATHER_MS
        for _, _, _, bits in self._moved:
            leaving |= bits  # Who hears the end of it is to have heard its beginning.
        if leaving and self.told is None:
            self.told = Leaving(leaving)
            news.append(self.told)
        return news

    def _take(self, now_ms: int) -> tuple[tuple[NodeId, NodeId, int], ...]:
        """What has moved and is still there."""
        found: dict[tuple[NodeId, NodeId], int] = {}
        while self._moved and self._moved[0][0] <= now_ms - SETTLE_MS:
            _, source, target, bits = self._moved.pop(0)
            if bits & self._owners.get(target, 0):
                found[source, target] = found.get((source, target), 0) | bits & self._owners[target]
        return tuple([(source, target, bits) for (source, target), bits in found.items()])
