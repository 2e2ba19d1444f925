"""Which node has a key: Redis's slots, and the ways of others to say so. Pure functions of hashes.

Every scheme is given the same part of a key, what stands in its braces, so that keys that belong together stay together.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from bisect import bisect
from collections.abc import Callable, Sequence
from functools import cached_property
from hashlib import blake2b

from hashslot.cluster.admin import moves
from hashslot.cluster.slots import hash_tag, key_slot
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT

VIRTUAL_NODES = 160
"""Places of each node on the ring, as Ketama has them."""
_MASK = (1 << 64) - 1


def hash64(data: bytes) -> int:
    """64 bits that depend on every byte."""
    return int.from_bytes(blake2b(data, digest_size=8).digest(), "little")


def mix64(value: int) -> int:
    """Other 64 bits for every 64 bits (the finalizer of splitmix64)."""
    value = (value ^ value >> 30) * 0xBF58476D1CE4E5B9 & _MASK
    value = (value ^ value >> 27) * 0x94D049BB133111EB & _MASK
    return value ^ value >> 31


class HashedKeys:
    """Some keys, each hashed once for all schemes."""

    def __init__(self, names: Sequence[bytes]) -> None:
        self.names = names

    @cached_property
    def slots(self) -> list[int]:
        return list(map(key_slot, self.names))

    @cached_property
    def hashes(self) -> list[int]:
        return [hash64(hash_tag(name)) for name in self.names]


class PlacementScheme(ABC):
    """Says where keys are, while nodes come and go."""

    def __init__(self, nodes: Sequence[str]) -> None:
        self.nodes = list(nodes)

    @abstractmethod
    def place(self, keys: HashedKeys) -> list[str]:
        """The node of each key."""

    def add(self, node: str) -> None:
        """A node comes."""
        self.nodes.append(node)

    def remove(self, node: str) -> None:
        """A node goes. Where nodes are numbers, the last one takes its number."""
        at = self.nodes.index(node)
        last = self.nodes.pop()
        if last != node:
            self.nodes[at] = last


class HashSlotScheme(PlacementScheme):
    """16,384 slots, each on a node: who has which is written down, and changes by as few as can be."""

    def __init__(self, nodes: Sequence[str]) -> None:
        super().__init__(nodes)
        self._owner = [nodes[slot * len(nodes) // SLOT_COUNT] for slot in range(SLOT_COUNT)]

    def place(self, keys: HashedKeys) -> list[str]:
        return [self._owner[slot] for slot in keys.slots]

    def add(self, node: str) -> None:
        super().add(node)
        self._apply_moves(moves.plan_rebalance(self._group_slots_by_node(), {}, use_empty=True))

    def remove(self, node: str) -> None:
        self._apply_moves(moves.plan_evacuation(self._group_slots_by_node(), NodeId(node)))
        super().remove(node)

    def _group_slots_by_node(self) -> dict[NodeId, list[int]]:
        slots: dict[NodeId, list[int]] = {NodeId(node): [] for node in self.nodes}
        for slot, node in enumerate(self._owner):
            slots[NodeId(node)].append(slot)
        return slots

    def _apply_moves(self, planned: Sequence[moves.Move]) -> None:
        for move in planned:
            for slot in move.slots:
                self._owner[slot] = move.target


class RingScheme(PlacementScheme):
    """Consistent hashing: nodes stand on a ring at many places each, and a key belongs to the next one."""

    def place(self, keys: HashedKeys) -> list[str]:
        points = sorted((hash64(f"{node}-{at}".encode()), node) for node in self.nodes for at in range(VIRTUAL_NODES))
        hashes = [point for point, _ in points]
        return [points[bisect(hashes, own) % len(points)][1] for own in keys.hashes]


class RendezvousScheme(PlacementScheme):
    """Highest random weight: every node draws a number for the key, and the greatest has it."""

    def place(self, keys: HashedKeys) -> list[str]:
        seeds = [(hash64(node.encode()), node) for node in self.nodes]
        return [max([(mix64(own ^ seed), node) for seed, node in seeds])[1] for own in keys.hashes]


class JumpHashScheme(PlacementScheme):
    """Jump consistent hash (Lamping and Veach): nodes are numbers, and keys jump ahead only to new ones."""

    def place(self, keys: HashedKeys) -> list[str]:
        return [self.nodes[jump_hash(own, len(self.nodes))] for own in keys.hashes]


def jump_hash(key: int, count: int) -> int:
    """The number of the key's node."""
    at, ahead = -1, 0
    while ahead < count:
        at = ahead
        key = (key * 2862933555777941757 + 1) & _MASK
        ahead = int((at + 1) * ((1 << 31) / ((key >> 33) + 1)))
    return at


class ModuloScheme(PlacementScheme):
    """The hash modulo the number of nodes."""

    def place(self, keys: HashedKeys) -> list[str]:
        return [self.nodes[own % len(self.nodes)] for own in keys.hashes]


class CustomScheme(PlacementScheme):
    """A function of the user's: it is given the key and the names of all nodes, and returns one of them."""

    def __init__(self, nodes: Sequence[str], function: Callable[[bytes, list[str]], str]) -> None:
        super().__init__(nodes)
        self._function = function

    def place(self, keys: HashedKeys) -> list[str]:
        return [self._function(key, self.nodes) for key in keys.names]


SCHEMES: dict[str, type[PlacementScheme]] = {
    "slots": HashSlotScheme,
    "ring": RingScheme,
    "rendezvous": RendezvousScheme,
    "jump": JumpHashScheme,
    "modulo": ModuloScheme,
}
