"""Cuckoo filters: each item has a one-byte fingerprint in one of two buckets, so items can be deleted.

If both buckets of a new item are full, it evicts a fingerprint to that fingerprint's other bucket, and so on (Fan et
al., "Cuckoo Filter: Practically Better Than Bloom", 2014). If that takes too many iterations, a new layer is added. The
choice of victim is deterministic, so a replica ends up with the same bytes. The bytes also match RedisBloom, so servers
with that module can read these filters. A `legacy` filter was created by a hashslot version that used a different hash
function.
"""

from struct import Struct, error

from hashslot.node.native.boundary import shared_constant
from hashslot.node.native.choice import prefer_native
from hashslot.node.types.probabilistic.bloom import CHUNK_BYTES, BadDump, FilterFull, FilterTooLarge
from hashslot.node.types.probabilistic.murmur import VALUE_BYTES_MAX, compute_legacy_hashes, murmur64

DEFAULT_BUCKET_SIZE = 2
DEFAULT_MAX_ITERATIONS = 20
DEFAULT_EXPANSION = 1
BUCKET_SIZE_MAX = 255
MAX_ITERATIONS_MAX = 65535
EXPANSION_MAX = 32768
LAYERS_MAX = 32
"""The maximum number of layers in a filter."""

_FILTER_BYTES = 56
"""The size of RedisBloom's structs, which CF.INFO includes in the size."""
_MIX = shared_constant("CUCKOO_MIX", 0x5BD1E995)
_COUNT_MAX = (1 << 63) - 1

_LEGACY_MAGIC = b"HSCF1"
_LEGACY_HEADER = Struct("<HIIQQI")
_LEGACY_LAYER = Struct("<Q")
"""The dump header formats of a legacy filter."""

_HEADER = Struct("<QQQQHHH")


def _round_up_to_power_of_two(number: int) -> int:
    """Return the smallest power of two that is at least `number`."""
    return 1 << max(number - 1, 0).bit_length()


class Cuckoo:
    """A cuckoo filter. The parameters are those of CF.RESERVE; with an `expansion` of 0 it never grows.

    Raises: FilterTooLarge, before allocating anything, if the filter would take too much memory.
    """

    __slots__ = ("bucket_size", "deleted", "expansion", "items", "layers", "legacy", "max_iterations")

    def __init__(
        self,
        capacity: int,
        bucket_size: int = DEFAULT_BUCKET_SIZE,
        max_iterations: int = DEFAULT_MAX_ITERATIONS,
        expansion: int = DEFAULT_EXPANSION,
    ) -> None:
        """Create an empty cuckoo filter for about `capacity` items, with `bucket_size` entries per bucket (CF.RESERVE).

        If an insertion fails after `max_iterations` relocations, a sub-filter `expansion` times larger is added; with 0
        it never grows.

        Raises: FilterTooLarge if it would exceed the size limit for a value.
        """
        buckets = _round_up_to_power_of_two(capacity // bucket_size)
        if buckets * bucket_size > VALUE_BYTES_MAX:
            raise FilterTooLarge
        self.bucket_size = bucket_size
        self.max_iterations = max_iterations
        self.expansion = _round_up_to_power_of_two(expansion) if expansion else 0
        self.items = 0
        self.deleted = 0
        self.legacy = False
        self.layers = [bytearray(buckets * bucket_size)]
        """The buckets of each layer, concatenated. A zero byte is an empty entry."""

    def _find_buckets(self, layer: bytearray, item: bytes) -> tuple[int, int, int]:
        """Return (fingerprint, first offset, second offset) for `item`.

        The fingerprint is the one-byte hash that is stored for the item. The offsets locate the two buckets of the
        sub-filter `layer` that may hold it.
        """
        if self.legacy:
            first, second = compute_legacy_hashes(item)
        else:
            first = second = murmur64(item, 0)
        fingerprint = second % 255 + 1
        mask = len(layer) // self.bucket_size - 1
        return fingerprint, (first & mask) * self.bucket_size, ((first ^ fingerprint * _MIX) & mask) * self.bucket_size

    def count(self, item: bytes) -> int:
        """Return the estimated number of times that `item` is in the filter."""
        size = self.bucket_size
        total = 0
        for layer in self.layers:
            fingerprint, first_bucket, second_bucket = self._find_buckets(layer, item)
            total += layer.count(fingerprint, first_bucket, first_bucket + size)
            if second_bucket != first_bucket:
                total += layer.count(fingerprint, second_bucket, second_bucket + size)
        return total

    def __contains__(self, item: bytes) -> bool:
        """Return whether `item` may be in the filter. True can be a false positive."""
        return (Cuckoo._find_entry if self.legacy else _find_entry)(self, item, False) is not None

    def _find_entry(self, item: bytes, is_free: bool) -> tuple[bytearray, int, int] | None:
        """Find an entry in the buckets of `item` that has its fingerprint, or that is empty if `is_free`.

        Return the newest sub-filter with one, the entry's offset in it and the fingerprint, or None if there is none.
        """
        size = self.bucket_size
        for layer in reversed(self.layers):
            fingerprint, first_bucket, second_bucket = self._find_buckets(layer, item)
            for start in (first_bucket, second_bucket):
                index = layer.find(0 if is_free else fingerprint, start, start + size)
                if index >= 0:
                    return layer, index, fingerprint
        return None

    def add(self, item: bytes) -> None:
        """Add `item`, even if it is already present.

        Raises: FilterFull or FilterTooLarge if there is no space for it and the filter cannot grow.
        """
        if not self._insert_if_free(item) and not self._insert_by_relocation(item):
            self._grow()
            self._insert_if_free(item)
        self.items += 1

    def delete(self, item: bytes) -> bool:
        """Delete one occurrence of `item`. Return False if it was not found."""
        location = (Cuckoo._find_entry if self.legacy else _find_entry)(self, item, False)
        if location is None:
            return False
        layer, index, _ = location
        layer[index] = 0
        self.items = max(self.items - 1, 0)  # A loaded header may understate the number of items.
        self.deleted = min(self.deleted + 1, _COUNT_MAX)
        return True

    def _insert_if_free(self, item: bytes) -> bool:
        """Add `item` if one of its buckets has a free entry, and return whether it was added."""
        location = (Cuckoo._find_entry if self.legacy else _find_entry)(self, item, True)
        if location is None:
            return False
        layer, index, fingerprint = location
        layer[index] = fingerprint
        return True

    def _insert_by_relocation(self, item: bytes) -> bool:
        """Insert `item` in the newest sub-filter, making space by moving stored items to their alternate buckets.

        Return True on success. If there is still no space after `max_iterations` moves, undo the moves and return
        False.
        """
        layer, size = self.layers[-1], self.bucket_size
        mask = len(layer) // size - 1
        fingerprint, start, _ = self._find_buckets(layer, item)
        moves: list[tuple[int, int]] = []
        for iteration in range(self.max_iterations):
            index = start + iteration % size
            moves.append((index, layer[index]))
            layer[index], fingerprint = fingerprint, layer[index]
            start = ((start // size ^ fingerprint * _MIX) & mask) * size
            free = layer.find(0, start, start + size)
            if free >= 0:
                layer[free] = fingerprint
                return True
        for index, before in reversed(moves):
            layer[index] = before
        return False

    def _grow(self) -> None:
        """Append an empty sub-filter that is `expansion` times as large as the last one.

        Raises: FilterFull if the filter does not scale, FilterTooLarge if it would exceed the limits.
        """
        if not self.expansion:
            raise FilterFull
        size = len(self.layers[-1]) * self.expansion
        if len(self.layers) >= LAYERS_MAX or self.bucket_bytes + size > VALUE_BYTES_MAX:
            raise FilterTooLarge
        self.layers.append(bytearray(size))

    @property
    def bucket_bytes(self) -> int:
        """The total size of the buckets of all sub-filters, in bytes."""
        return sum(map(len, self.layers))

    @property
    def buckets(self) -> int:
        """The number of buckets in the first sub-filter, which is the one that the filter was created with."""
        return len(self.layers[0]) // self.bucket_size

    @property
    def memory(self) -> int:
        """The filter's memory usage in bytes, as CF.INFO reports it: its buckets plus RedisBloom's overhead."""
        return _FILTER_BYTES + self.bucket_bytes

    def copy(self) -> Cuckoo:
        """Return an independent copy."""
        clone = Cuckoo.__new__(Cuckoo)
        clone.bucket_size, clone.max_iterations, clone.expansion = self.bucket_size, self.max_iterations, self.expansion
        clone.items, clone.deleted, clone.legacy = self.items, self.deleted, self.legacy
        clone.layers = [layer[:] for layer in self.layers]
        return clone

    # CF.SCANDUMP and CF.LOADCHUNK -------------------------------------------------------------------------------------

    def dump_header(self) -> bytes:
        """Return the first CF.SCANDUMP chunk, which holds everything except the buckets."""
        if not self.legacy:
            parameters = (self.bucket_size, self.max_iterations, self.expansion)
            return _HEADER.pack(self.items, self.buckets, self.deleted, len(self.layers), *parameters)
        numbers = (self.bucket_size, self.max_iterations, self.expansion, self.items, self.deleted, len(self.layers))
        sizes = b"".join([_LEGACY_LAYER.pack(len(layer)) for layer in self.layers])
        return _LEGACY_MAGIC + _LEGACY_HEADER.pack(*numbers) + sizes

    @classmethod
    def from_header(cls, text: bytes) -> tuple[Cuckoo, list[int]]:
        """Parse `text`, the first chunk of CF.SCANDUMP, and return the filter and the size in bytes of each sub-filter.

        The caller must allocate the sub-filters (`layers`).

        Raises: BadDump if the header is invalid, FilterTooLarge if the filter exceeds the size limit.
        """
        if not text.startswith(_LEGACY_MAGIC):
            if len(text) not in (_HEADER.size, _HEADER.size + 8):  # Some RedisBloom versions append a pointer.
                raise BadDump
            items, buckets, deleted, count, bucket_size, max_iterations, expansion = _HEADER.unpack_from(text)
            if not 1 <= count <= LAYERS_MAX:
                raise BadDump
            sizes = [buckets * bucket_size * expansion**index for index in range(count)]
            return cls.from_parameters(bucket_size, max_iterations, expansion, items, deleted, sizes), sizes
        start = len(_LEGACY_MAGIC) + _LEGACY_HEADER.size
        try:
            bucket_size, max_iterations, expansion, items, deleted, count = _LEGACY_HEADER.unpack_from(
                text, len(_LEGACY_MAGIC)
            )
            sizes = [row[0] for row in _LEGACY_LAYER.iter_unpack(text[start:])]
        except error:
            raise BadDump from None
        if count != len(sizes):
            raise BadDump
        cuckoo = cls.from_parameters(bucket_size, max_iterations, expansion, items, deleted, sizes)
        cuckoo.legacy = True
        return cuckoo, sizes

    @classmethod
    def from_parameters(
        cls, bucket_size: int, max_iterations: int, expansion: int, items: int, deleted: int, sizes: list[int]
    ) -> Cuckoo:
        """Validate the dumped parameters of a cuckoo filter and build it, leaving its sub-filters for the caller to
        allocate.

        `items` and `deleted` are its counts of stored and deleted items, and `sizes` the sub-filter sizes in bytes.

        Raises: BadDump if a field is invalid, FilterTooLarge if the sub-filters exceed the size limit.
        """
        if not 1 <= len(sizes) <= LAYERS_MAX or not expansion <= EXPANSION_MAX:
            raise BadDump
        if not 1 <= bucket_size <= BUCKET_SIZE_MAX or not 1 <= max_iterations <= MAX_ITERATIONS_MAX:
            raise BadDump
        if any(not size or size % bucket_size or size // bucket_size & size // bucket_size - 1 for size in sizes):
            raise BadDump
        if sum(sizes) > VALUE_BYTES_MAX:
            raise FilterTooLarge
        if items > sum(sizes) or deleted > _COUNT_MAX or expansion & (expansion - 1):
            raise BadDump
        cuckoo = cls.__new__(cls)
        cuckoo.legacy = False
        cuckoo.bucket_size, cuckoo.max_iterations, cuckoo.expansion = bucket_size, max_iterations, expansion
        cuckoo.items, cuckoo.deleted, cuckoo.layers = items, deleted, []
        return cuckoo

    def dump_chunk(self, cursor: int) -> tuple[int, bytes]:
        """Return (next cursor, chunk of the filter's buckets) for CF.SCANDUMP, or (0, b"") if no buckets remain.

        `cursor` is 1 for the first chunk of buckets, and after that the cursor from the previous call (a byte offset
        plus 1).
        """
        offset = cursor - 1
        for layer in self.layers:
            if 0 <= offset < len(layer):
                data = bytes(layer[offset : offset + CHUNK_BYTES])
                return cursor + len(data), data
            offset -= len(layer)
        return 0, b""

    def load_chunk(self, cursor: int, data: bytes) -> None:
        """Restore one chunk of the filter's buckets (CF.LOADCHUNK).

        `cursor` and `data` are a pair that CF.SCANDUMP returned.

        Raises: BadDump if the chunk does not fit inside one sub-filter.
        """
        offset = cursor - 1 - len(data)
        for layer in self.layers:
            if offset >= 0 and data and offset + len(data) <= len(layer):
                layer[offset : offset + len(data)] = data
                return
            offset -= len(layer)
        raise BadDump


# The kernel. Its native form does not support a legacy filter.
_find_entry = prefer_native("find_cuckoo_entry", Cuckoo._find_entry)
