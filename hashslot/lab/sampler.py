"""Names the keys of a load, and draws its requests. No I/O.

Encoding a request and hashing its key take longer than a node needs to serve it. So each request is prepared once, and all
its draws share it.
"""

import random
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import accumulate, count, islice
from typing import Any

from msgspec import Struct
from xxhash import xxh32_hexdigest

from hashslot.client.replies import encode_requests
from hashslot.client.retrying import RequestUnit
from hashslot.cluster.slots import hash_tag, key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.lab.load_spec import LoadSpec
from hashslot.lab.request_log import stamp_version

PREFIX = "lab:"
KEY_TTL_S = 3600
"""Generated keys expire, so that they do not stay forever in a cluster that the lab does not own."""
HOT_RANGE_SLOTS = 2048
_HOT_KEY_COUNT = 24
_TAG_COUNT = 10
_MAX_PREPARED_BYTES = 100_000_000
_PREPARED_OVERHEAD_BYTES = 500
"""The memory of a prepared request, apart from its encoding."""


class KeyNaming(Struct, frozen=True):
    """How the keys of a load are named.

    Attributes:
        prefix: The start of every generated key.
        seed: If set, it decides in which slots the popular keys and the hash tags land.
        is_confined: Whether the keys of a file get the prefix too.
    """

    prefix: str = PREFIX
    seed: int | None = None
    is_confined: bool = False

    def scatter(self, name: str) -> str:
        """Return `name` with a hash of itself and the seed.

        The seed itself would not do: CRC16 is linear, so keys that share a shard would tend to do so for every seed.
        """
        return name if self.seed is None else f"{name}:{xxh32_hexdigest(f'{self.seed} {name}'.encode())}"

    def confine(self, key: bytes) -> bytes:
        """Return the name for the user's `key`. With the prefix, it becomes its own hash tag, so that its slot stays."""
        if not self.is_confined:
            return key
        return self.prefix.encode() + (b"{%s}" % key if hash_tag(key) == key else key)


class FanOut(Struct, gc=False):
    """Requests that an application waits for together. They have one latency, which ends with the last of them."""

    pending_count: int
    is_whole: bool
    """False if it has fewer requests than the load's `fanout`, like the write after a cache miss."""


class GeneratedUnit(RequestUnit, kw_only=True, gc=False):
    """One generated request, with its encoding `data`. While `began_s` is 0, it is shared, and must not change."""

    data: bytes
    fan_out: FanOut | None = None

    @property
    def has_latency(self) -> bool:
        """Whether the request, which has just ended, completes a fan-out of the usual size, or belongs to none."""
        return self.fan_out is None or (self.fan_out.is_whole and not self.fan_out.pending_count)


def build_unit(request: Sequence[Any]) -> GeneratedUnit:
    """Return the unit that sends `request`, whose second argument is its key."""
    command, key = request[:2]
    slot = key_slot(key if isinstance(key, bytes) else key.encode())
    return GeneratedUnit(slot, [request], is_read=command == "GET", data=encode_requests([request]))


class _PreparedUnits(dict[int, GeneratedUnit]):
    """The requests of one command by the index of their key. They are built on first use, and kept while there is room."""

    def __init__(self, build_request: Callable[[int], Sequence[Any]]) -> None:
        """Begin without any. `build_request` returns the arguments for an index."""
        self._build_request = build_request
        self._free_bytes = _MAX_PREPARED_BYTES

    def __missing__(self, index: int) -> GeneratedUnit:
        """Build and return the request for the key at `index`."""
        unit = build_unit(self._build_request(index))
        if self._free_bytes > 0:
            self._free_bytes -= len(unit.data) + _PREPARED_OVERHEAD_BYTES
            self[index] = unit
        return unit


@lru_cache(maxsize=2)
def _sum_zipf_weights(keys: int, skew: float) -> list[float]:
    """Return the cumulative weights of `keys` ranks. They are kept, so that a change of the load does not stall it."""
    return list(accumulate((rank + 1) ** -skew for rank in range(keys)))


class RequestSampler:
    """Generates random GET and SET requests with the key distribution of a `LoadSpec`.

    Each key has an index. The ranks of popularity come first, then the parts of a split key, and then the hot spot.
    """

    def __init__(
        self, load: LoadSpec, source: random.Random, key_weights: Mapping[bytes, float] | None = None,
        naming: KeyNaming | None = None,
    ) -> None:  # fmt: skip
        """Prepare to generate the requests of `load`, using `source` for randomness and `naming` for the keys.

        `key_weights` replaces the generated keys, and has the relative frequency of each key.
        """
        self._load = load
        self._source = source
        self._naming = naming or KeyNaming()
        self._own_keys = list(map(self._naming.confine, key_weights or ()))
        self._cumulative_weights: list[float] | None = None
        if key_weights:
            self._cumulative_weights = list(accumulate(key_weights.values()))
        elif load.skew:
            self._cumulative_weights = _sum_zipf_weights(load.keys, load.skew)
        self._ranks = range(len(self._own_keys) or load.keys)
        self._parts = range(self._ranks.stop, self._ranks.stop + load.split)
        self._hot_indexes = range(self._parts.stop, self._parts.stop + _HOT_KEY_COUNT)
        self._value = stamp_version(b"x" * load.size, 0)
        # A load that fills on a miss has keys of its own. It would never replace the values that another load has left.
        self._prefix = self._naming.prefix + ("cache:" if load.fill else "")
        names = (self._prefix + self._naming.scatter(f"hot:{number}") for number in count())
        first_slot = min(load.hotslot, SLOT_COUNT - HOT_RANGE_SLOTS)
        hot_keys = (name for name in names if 0 <= key_slot(name.encode()) - first_slot < HOT_RANGE_SLOTS)
        self._hot_keys = list(islice(hot_keys, _HOT_KEY_COUNT))
        self._reads = _PreparedUnits(lambda index: ("GET", self.make_key(index)))
        self._writes = _PreparedUnits(lambda index: self.build_write(self.make_key(index)))

    def make_key(self, index: int) -> str | bytes:
        """Return the name of the key at `index`, where 0 is the hottest key."""
        scatter = self._naming.scatter
        if index in self._hot_indexes:
            return self._hot_keys[index - self._hot_indexes.start]
        if index in self._parts:
            return self._prefix + scatter(f"0#{index - self._parts.start}")
        if self._own_keys:
            return self._own_keys[index]
        # Spread the tagged keys evenly over the ranks, whatever their fraction is.
        tagged_count = int(index * self._load.tags)
        if int((index + 1) * self._load.tags) > tagged_count:
            tag = scatter(f"tag {tagged_count % _TAG_COUNT}")
            return f"{self._prefix}{{{tag}}}:{index}"
        return self._prefix + scatter(str(index))

    def list_keys(self) -> Iterator[str | bytes]:
        """Yield every key of the load. The most popular generated keys come last, so that a full cache keeps them."""
        if self._own_keys:
            yield from self._own_keys
        else:
            yield from map(self.make_key, reversed(self._ranks[1:]))
            yield from map(self.make_key, self._parts if self._load.split > 1 else [0])
        if self._load.hot:
            yield from self._hot_keys

    def draw(self, unit_count: int) -> list[GeneratedUnit]:
        """Return `unit_count` random GETs and SETs, following the load's key popularity and share of reads."""
        load = self._load
        choose = self._source.choice
        draw_fraction = self._source.random
        indexes = self._source.choices(self._ranks, cum_weights=self._cumulative_weights, k=unit_count)
        if load.split > 1:
            indexes = [index or choose(self._parts) for index in indexes]
        if load.hot:
            indexes = [choose(self._hot_indexes) if draw_fraction() < load.hot else index for index in indexes]
        reads = self._reads
        writes = self._writes
        read_share = load.reads
        return [(reads if draw_fraction() < read_share else writes)[index] for index in indexes]

    def build_write(self, key: str | bytes) -> tuple[str | bytes | int, ...]:
        """Return the arguments of the SET that writes `key`."""
        return ("SET", key, self._value, "EX", KEY_TTL_S)
