"""Find the keys that differ between two snapshots, in type, value or expiry time. Performs I/O: reads their files.

The digests of both sides are combined with XOR in a fixed number of buckets, so equal keys cancel out, and memory does not
grow with their number. The first pass takes the encoded bytes, which is fast. Servers may encode one value in several ways,
so a second pass decodes the values in the buckets that remain, and a third names the keys that still differ.
"""

from array import array
from collections import Counter
from collections.abc import Iterable, Iterator
from functools import reduce
from itertools import compress, repeat
from operator import xor
from typing import Any, cast

import xxhash

from hashslot.admin.backup.selection import KeyName
from hashslot.admin.backup.source import RestoreSource
from hashslot.admin.byte_progress import show_progress
from hashslot.admin.restoring.payloads import UnsupportedKeyError, decode_value
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, SaveOptions
from hashslot.node.persistence.payload import dump, wrap_encoded_value
from hashslot.node.persistence.raw_values import KeyBatch, RawValue, list_records
from hashslot.node.persistence.records import KeyRecord, RawKeyTable
from hashslot.node.types import get_type_name
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.zset import ZSet

_BUCKETS_MAX = 1 << 21
_LOSSLESS = SaveOptions(compress=False, version=RDB_VERSION_FIELD_EXPIRY)


def find_differences(first: RestoreSource, second: RestoreSource, now_ms: int) -> set[KeyName]:
    """Return the names of the selected keys that differ. Keys and hash fields that expire by `now_ms` count as absent.

    Raises: AdminError if a file is invalid.
    """

    def read_both(activity: str) -> Iterator[KeyBatch]:
        """Yield the batches of both sides."""
        with show_progress(activity, first.size + second.size) as advance:
            yield from first.read_batches(advance)
            yield from second.read_batches(advance)

    count = min(first.size + second.size, _BUCKETS_MAX)
    buckets = _combine_encoded_values(read_both("Comparing"), count)
    if any(buckets):
        suspects, buckets = buckets, array("q", bytes(8 * count))
        for (_, key), digest in iter_digests(_select_suspects(read_both("Comparing encodings"), suspects), now_ms):
            buckets[hash(key) % count] ^= digest
    if not any(buckets):
        return set()
    return find_unmatched(iter_digests(_select_suspects(read_both("Listing differences"), buckets), now_ms))


def find_unmatched(digests: Iterable[tuple[KeyName, int]]) -> set[KeyName]:
    """Return the names that do not occur twice among `digests` with the same digest."""
    return {name for (name, _), count in Counter(digests).items() if count != 2}


def _combine_encoded_values(batches: Iterable[KeyBatch], count: int) -> array[int]:
    """Return `count` buckets, which are 0 if each key in them occurs twice in `batches`, with the same bytes."""
    buckets = array("q", bytes(8 * count))
    for number, batch in enumerate(batches):
        for each in batch:
            if isinstance(each, RawKeyTable):
                digests = map(hash, zip(repeat(each.db), each.keys, each.expiry_times_ms, each.payloads))
                for key, digest in zip(each.keys, digests, strict=True):
                    buckets[hash(key) % count] ^= digest
                continue
            value = cast("RawValue", each.value)
            # The sides split a large value at different points, so its pieces must never cancel out.
            content = wrap_encoded_value(value.encoded) if value.is_first and value.is_last else number
            buckets[hash(each.key) % count] ^= hash((each.db, each.key, each.expire_ms or 0, content))
    return buckets


def _select_suspects(batches: Iterable[KeyBatch], buckets: array[int]) -> Iterator[KeyRecord]:
    """Yield the keys in `batches` whose bucket is not 0."""
    count = len(buckets)
    for batch in batches:
        yield from (each for each in batch if isinstance(each, KeyRecord) and buckets[hash(each.key) % count])
        for table in (each for each in batch if isinstance(each, RawKeyTable)):
            rows = compress(range(len(table.keys)), [buckets[hash(key) % count] for key in table.keys])
            yield from list_records(table.select(list(rows)))


def iter_digests(records: Iterable[KeyRecord], now_ms: int) -> Iterator[tuple[KeyName, int]]:
    """Yield the name of each key in `records` that exists at `now_ms`, with a digest that no encoding affects."""
    pieces: dict[KeyName, _ValueDigest] = {}
    for record in records:
        if record.expire_ms is not None and record.expire_ms <= now_ms:
            continue
        name, value = (record.db, record.key), cast("RawValue", record.value)
        digest = _ValueDigest() if value.is_first else pieces.pop(name)
        digest.add(value.encoded, now_ms)
        if not value.is_last:
            pieces[name] = digest
        elif digest.type_name:
            yield name, hash((name, record.expire_ms or 0, digest.type_name, digest.ordered.intdigest(), digest.unordered))


class _ValueDigest:
    """The digest of a value, however it is split into pieces. `type_name` stays empty if all its fields have expired."""

    def __init__(self) -> None:
        self.type_name = ""
        self.ordered = xxhash.xxh3_64()
        self.unordered = 0

    def add(self, encoded: bytes, now_ms: int) -> None:
        """Add the `encoded` value, or its next piece. A value that hashslot cannot read is taken as it is."""
        try:
            value: Any = decode_value(encoded)
        except UnsupportedKeyError:
            self.type_name = "unknown"
            self.ordered.update(encoded)
            return
        if isinstance(value, Hash):
            expiries = {} if value.expiries is None else value.expiries.by_field
            fields = [(field, text, expiries.get(field, 0)) for field, text in value.as_mapping().items()]
            if not (live := [each for each in fields if not 0 < each[2] <= now_ms]):
                return
            self._add_members(live)
        elif isinstance(value, Set):
            self._add_members(value.members())
        elif isinstance(value, ZSet):
            members, scores = value.list_ascending()
            self._add_members(zip(members, [(score + 0.0).hex() for score in scores], strict=True))  # -0.0 becomes 0.0.
        elif isinstance(value, List):
            self.ordered.update(array("q", map(hash, value.elements())).tobytes())
        elif isinstance(value, int):
            self.ordered.update(b"%d" % value)
        else:
            self.ordered.update(value if isinstance(value, bytes | bytearray) else dump(value, _LOSSLESS))
        self.type_name = get_type_name(value)

    def _add_members(self, members: Iterable[object]) -> None:
        """Add distinct `members`, whose order has no meaning."""
        self.unordered = reduce(xor, map(hash, zip(members)), self.unordered)  # In a tuple, because hash(b"") is 0.
