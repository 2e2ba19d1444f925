"""Key placement schemes: Redis's hash slots and the alternatives that the `placement` scenario compares them with.

Every built-in scheme hashes only a key's hash tag, if it has one, so that tagged keys stay together.
"""

from abc import ABC, abstractmethod
from bisect import bisect
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property, lru_cache
from hashlib import blake2b
from math import sqrt
from random import Random

from hashslot.cluster.slots import hash_tag, key_slot
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.placement import moves
from hashslot.simulation.keys import load_function
from hashslot.simulation.values import ScenarioError, resolve_name

VIRTUAL_NODES = 160
"""The number of points that each node has on the ring, as in Ketama."""
MAX_RING_POINTS = 2_000_000
_CHANCE_TRIALS = 400
_CHANCE_TAGS = 200
"""This many of the heaviest tags are placed one by one. The sum of the others on a node is close to normal."""
_MASK = (1 << 64) - 1


def hash64(data: bytes, seed: int = 1) -> int:
    """Return a 64-bit hash of `data`. Each `seed` selects another hash function, and the first one is unsalted."""
    salt = ((seed - 1) & _MASK).to_bytes(8, "little")
    return int.from_bytes(blake2b(data, digest_size=8, salt=salt).digest(), "little")


def mix64(value: int) -> int:
    """Scramble a 64-bit integer with the finalizer of splitmix64."""
    value = (value ^ value >> 30) * 0xBF58476D1CE4E5B9 & _MASK
    value = (value ^ value >> 27) * 0x94D049BB133111EB & _MASK
    return value ^ value >> 31


class HashedKeys:
    """A list of keys whose slots and hashes are computed once and shared by all schemes."""

    def __init__(self, names: Sequence[bytes]) -> None:
        """Wrap the key `names`, so that their slots and hashes are computed once, on first use."""
        self.names = names

    @cached_property
    def slots(self) -> list[int]:
        """The Redis Cluster hash slot of each key, in the order of `names`."""
        return list(map(key_slot, self.names))

    @cached_property
    def hashes(self) -> list[int]:
        """A 64-bit hash of each key, or of its hash tag if it has one, in the order of `names`."""
        return [hash64(hash_tag(name)) for name in self.names]


class PlacementScheme(ABC):
    """A rule that assigns keys to a changing set of nodes."""

    def __init__(self, nodes: Sequence[str]) -> None:
        """Start a scheme that assigns keys to the nodes named in `nodes`. The list is copied."""
        self.nodes = list(nodes)

    @abstractmethod
    def place(self, keys: HashedKeys) -> list[str]:
        """Return the name of the node that owns each of `keys`."""

    def add(self, node: str) -> None:
        """Add the node named `node`, so that later calls of `place` assign keys to it too."""
        self.nodes.append(node)

    def remove(self, node: str) -> None:
        """Remove the node named `node`, so that later calls of `place` assign no keys to it.

        The last node in the list takes over its index, which matters for schemes that number their nodes.
        """
        index = self.nodes.index(node)
        last = self.nodes.pop()
        if last != node:
            self.nodes[index] = last


class HashSlotScheme(PlacementScheme):
    """Redis Cluster's scheme: 16,384 slots with explicit owners, of which as few as possible move when the nodes change."""

    def __init__(self, nodes: Sequence[str]) -> None:
        """Divide the 16,384 hash slots among `nodes` in equal, contiguous ranges."""
        super().__init__(nodes)
        self._owner = [nodes[slot * len(nodes) // SLOT_COUNT] for slot in range(SLOT_COUNT)]

    def place(self, keys: HashedKeys) -> list[str]:
        """Return, for each of `keys`, the name of the node that owns its hash slot."""
        return [self._owner[slot] for slot in keys.slots]

    def add(self, node: str) -> None:
        """Add `node` and rebalance the slots, as `hashslot cluster rebalance` does."""
        super().add(node)
        self._apply_moves(moves.plan_rebalance(self._group_slots_by_node(), {}, use_empty=True))

    def remove(self, node: str) -> None:
        """Move the slots of `node` to the other nodes and remove it."""
        self._apply_moves(moves.plan_evacuation(self._group_slots_by_node(), NodeId(node)))
        super().remove(node)

    def _group_slots_by_node(self) -> dict[NodeId, list[int]]:
        """Return the slots that each node owns, by node name. A node without slots gets an empty list."""
        slots: dict[NodeId, list[int]] = {NodeId(node): [] for node in self.nodes}
        for slot, node in enumerate(self._owner):
            slots[NodeId(node)].append(slot)
        return slots

    def _apply_moves(self, planned: Sequence[moves.Move]) -> None:
        """Update the table of slot owners: give the slots of each move in `planned` to that move's target node."""
        for move in planned:
            for slot in move.slots:
                self._owner[slot] = move.target


class RingScheme(PlacementScheme):
    """Consistent hashing: each node has many points on a ring, and a key belongs to the next point after its hash."""

    def __init__(self, nodes: Sequence[str], seed: int = 1, vnodes: int = VIRTUAL_NODES) -> None:
        """Give each of `nodes` `vnodes` points, whose positions depend on `seed`.

        Raises: ScenarioError if the ring would have no points, or more than `MAX_RING_POINTS`.
        """
        super().__init__(nodes)
        most = MAX_RING_POINTS // max(1, len(nodes))
        if not 1 <= vnodes <= most:
            raise ScenarioError(f"vnodes={vnodes} is out of range. With {len(nodes)} nodes, set it from 1 to {most}.")
        self._seed = seed
        self._vnodes = vnodes

    def place(self, keys: HashedKeys) -> list[str]:
        """Return the node name for each of `keys` by consistent hashing: the next point on the ring after its hash."""
        points = sorted(
            (hash64(f"{node}-{index}".encode(), self._seed), node) for node in self.nodes for index in range(self._vnodes)
        )
        hashes = [point for point, _ in points]
        return [points[bisect(hashes, key_hash) % len(points)][1] for key_hash in keys.hashes]


class RendezvousScheme(PlacementScheme):
    """Rendezvous hashing: each node computes a pseudo-random weight for the key, and the highest weight wins."""

    def __init__(self, nodes: Sequence[str], seed: int = 1) -> None:
        """Give each of `nodes` weights that depend on `seed`."""
        super().__init__(nodes)
        self._seed = seed

    def place(self, keys: HashedKeys) -> list[str]:
        """Return the node name for each of `keys` by rendezvous hashing: the node with the highest hash for that key."""
        seeds = [(hash64(node.encode(), self._seed), node) for node in self.nodes]
        return [max([(mix64(key_hash ^ seed), node) for seed, node in seeds])[1] for key_hash in keys.hashes]


class JumpHashScheme(PlacementScheme):
    """Jump consistent hashing (Lamping and Veach): nodes are numbered, and keys move only to newly added nodes."""

    def place(self, keys: HashedKeys) -> list[str]:
        """Return the node name for each of `keys`, chosen by jump consistent hashing over the list of nodes."""
        return [self.nodes[jump_hash(key_hash, len(self.nodes))] for key_hash in keys.hashes]


def jump_hash(key: int, count: int) -> int:
    """Return the bucket, from 0 to `count` - 1, that jump consistent hashing assigns to the 64-bit `key`."""
    bucket = -1
    next_bucket = 0
    while next_bucket < count:
        bucket = next_bucket
        key = (key * 2862933555777941757 + 1) & _MASK
        next_bucket = int((bucket + 1) * ((1 << 31) / ((key >> 33) + 1)))
    return bucket


class ModuloScheme(PlacementScheme):
    """Assigns each key by its hash modulo the number of nodes."""

    def place(self, keys: HashedKeys) -> list[str]:
        """Return the node name for each of `keys`, chosen by the key's hash modulo the number of nodes."""
        return [self.nodes[key_hash % len(self.nodes)] for key_hash in keys.hashes]


class CustomScheme(PlacementScheme):
    """A user's scheme: `function` receives a key and the names of all nodes, and returns one of the names."""

    def __init__(self, nodes: Sequence[str], function: Callable[[bytes, list[str]], str]) -> None:
        """Set up a user-defined placement on `nodes`: `function(key, node_names)` returns the name of the key's node."""
        super().__init__(nodes)
        self._function = function

    def place(self, keys: HashedKeys) -> list[str]:
        """Return the node name that the user's placement function chooses for each of `keys`.

        Raises: ScenarioError if the function returns anything else.
        """
        owners = [self._function(key, self.nodes) for key in keys.names]
        for owner in dict.fromkeys(owners):
            if owner not in self.nodes:
                raise ScenarioError(f"The scheme returned {owner!r}. It must return one of the names, as in nodes[0].")
        return owners


SCHEMES: dict[str, type[PlacementScheme]] = {
    "slots": HashSlotScheme,
    "ring": RingScheme,
    "rendezvous": RendezvousScheme,
    "jump": JumpHashScheme,
    "modulo": ModuloScheme,
}

_hash_keys = lru_cache(maxsize=1)(HashedKeys)  # A scenario places the same keys several times.


def place_keys(
    keys: Iterable[bytes],
    scheme: str | Callable[[bytes, list[str]], str],
    nodes: Sequence[str],
    *,
    add: Iterable[str] = (),
    remove: Iterable[str] = (),
    seed: int = 1,
    vnodes: int = VIRTUAL_NODES,
) -> list[str]:
    """Return the name of the node on which a placement scheme puts each of `keys`.

    Args:
        scheme: "slots", "ring", "rendezvous", "jump" or "modulo". Or a function, or its name as `FILE.py:FUNCTION`, that
            receives a key and the names of all nodes, and returns one of the names.
        nodes: The names of the nodes with which the scheme starts.
        add: The nodes that then join, one at a time.
        remove: The nodes that leave after that, one at a time.
        seed: Chooses the points of the ring, and the weights of rendezvous hashing.
        vnodes: The number of points that each node has on the ring.

    Raises: ScenarioError if there is no such scheme, or `vnodes` is out of range.
    """
    placement = _create_scheme(scheme, nodes, seed, vnodes)
    for node in add:
        placement.add(node)
    for node in remove:
        placement.remove(node)
    return placement.place(_hash_keys(tuple(keys)))


def measure_chance_imbalance(weights: Mapping[bytes, float], nodes: int) -> tuple[float, float]:
    """Return the 5th and 95th percentile of the busiest node's load over the mean, under random placement."""
    tags = defaultdict[bytes, float](float)
    for key, weight in weights.items():
        tags[hash_tag(key)] += weight
    ordered = sorted(tags.values(), reverse=True)
    heavy, light = ordered[:_CHANCE_TAGS], ordered[_CHANCE_TAGS:]
    light_total, total = sum(light), sum(ordered)
    deviation = sqrt(sum(weight * weight for weight in light) / nodes)
    random = Random(0)
    ratios = []
    for _ in range(_CHANCE_TRIALS):
        noise = [random.gauss(0, deviation) for _ in range(nodes)]
        base = (light_total - sum(noise)) / nodes
        loads = [base + each for each in noise]
        for node, weight in zip(random.choices(range(nodes), k=len(heavy)), heavy, strict=True):
            loads[node] += weight
        ratios.append(max(loads) * nodes / total)
    ratios.sort()
    return round(ratios[_CHANCE_TRIALS // 20], 3), round(ratios[-_CHANCE_TRIALS // 20], 3)


def _create_scheme(
    scheme: str | Callable[[bytes, list[str]], str], nodes: Sequence[str], seed: int, vnodes: int
) -> PlacementScheme:
    """Create the placement `scheme` (a built-in name, a function or `FILE.py:FUNCTION`) for `nodes`."""
    if callable(scheme):
        return CustomScheme(nodes, scheme)
    if ".py:" in scheme:
        return CustomScheme(nodes, load_function(scheme))
    name = resolve_name(scheme, list(SCHEMES), "scheme")
    if name == "ring":
        return RingScheme(nodes, seed, vnodes)
    if name == "rendezvous":
        return RendezvousScheme(nodes, seed)
    return SCHEMES[name](nodes)
