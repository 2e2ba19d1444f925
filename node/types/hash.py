"""The hash type: a mapping from bytes to bytes, in one of two representations.

A small hash, which Redis would store as a listpack, is packed in insertion order into one `bytes` object. One marker
byte precedes each field, another precedes each value, and a final field marker ends it. This is as small as in Redis (a
Python object per string would take five times as much), and a field lookup is a single substring search in C. The
markers never occur in UTF-8, and are escaped in strings that contain them. A larger hash is a table
(`field_tables.py`).
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from heapq import heapify, heappop, heappush
from itertools import groupby, islice
from operator import itemgetter
from typing import Any, Protocol, TypeAlias, cast

from hashslot.gossip.ids import RandomSource
from hashslot.node.native.boundary import shared_constant
from hashslot.node.types.tables.field_tables import AnyFieldTable, to_table
from hashslot.node.types.tables.random_members import RandomSampling, shuffle_front

_FIELD, _VALUE, _ESCAPE = b"\xc1", b"\xc0", b"\xff"
_FIELD_BYTE = ord(_FIELD)  # Searching for an int is faster than searching for bytes.
_ESCAPED = ((_ESCAPE, b"\xff\3"), (_FIELD, b"\xff\2"), (_VALUE, b"\xff\1"))
_EMPTY_PACK = _FIELD
_UNCHECKED_FIELDS_MAX, _UNCHECKED_BYTES_MAX = 512, 32 * 1024
"""A loaded hash up to this size is packed before its encoding is known. A larger one would be slow to search."""
_PACKED_TIMES_BYTES_MAX = shared_constant("PACKED_TIMES_BYTES_MAX", 2048)
_TIME_DIGITS = shared_constant("PACKED_TIME_DIGITS", 12)
_PACKED_TIME_LIMIT_MS = 16**_TIME_DIGITS
_STALE_ITEMS_MAX = 64
_INCREMENTAL_PUT_MAX = 8
"""Up to this many pairs of one request are inserted into a packed hash one by one; with more, it is repacked."""

Store: TypeAlias = "bytes | AnyFieldTable"


class HashLimits(Protocol):
    """The settings up to which (inclusive) a hash is a listpack."""

    @property
    def hash_max_listpack_entries(self) -> int:
        """The most fields that a hash may have in the listpack encoding (`hash-max-listpack-entries`)."""

    @property
    def hash_max_listpack_value(self) -> int:
        """The longest field or value, in bytes, that a hash may have in the listpack encoding
        (`hash-max-listpack-value`).
        """


class ExpiryTable(Protocol):
    """What a large `FieldExpiries.by_field` offers beyond a mapping. It iterates in order of time."""

    def find_earliest(self) -> tuple[bytes, int] | None:
        """Return the field that expires first and its expiry time, or None if the table is empty."""

    def snapshot(self) -> Mapping[bytes, int]:
        """Return a mapping for lookups that later changes do not affect, without copying the table."""


_expiry_table_class: Callable[[dict[bytes, int]], Any] | None = None


def set_expiry_table_class(table_class: Callable[[dict[bytes, int]], Any]) -> None:
    """Make `table_class`, an `ExpiryTable` that is used like a dict, store the expiry times of large hashes."""
    global _expiry_table_class
    _expiry_table_class = table_class


def snapshot_expiry_times(by_field: Mapping[bytes, int]) -> Mapping[bytes, int]:
    """Return the times in a `FieldExpiries.by_field` as a mapping that later changes do not affect."""
    return dict(by_field) if isinstance(by_field, dict) else cast(ExpiryTable, by_field).snapshot()


def unpack_to_large_form(packed: bytes) -> Any:
    """Return packed expiry times as an `ExpiryTable` if the engine has one, and otherwise as a dict."""
    by_field = _unpack_times(packed)
    return by_field if _expiry_table_class is None else _expiry_table_class(by_field)


def _unpack_times(packed: bytes) -> dict[bytes, int]:
    """Return the time of each field in packed expiry times."""
    return {_unescape(item[_TIME_DIGITS + 1 :]): int(item[:_TIME_DIGITS], 16) for item in packed.split(_FIELD)[:-1]}


class FieldExpiries:
    """The expiry times of the fields of one hash, in Unix milliseconds.

    A few times are packed into one `bytes` object, in sorted order. Each item there is a time in hexadecimal digits, the
    value marker, the escaped field and the field marker. More times are in the native engine's `ExpiryTable`, or else in
    a dict beside a heap.
    """

    __slots__ = ("_queue", "_times")

    def __init__(self, by_field: Mapping[bytes, int]) -> None:
        """Start tracking the expiry times in `by_field`."""
        self._times: Any = b""
        self._queue: list[tuple[int, bytes]] | None = None
        """The heap of (expiry time, field) pairs, some of which may be outdated. None unless the times are in a dict."""
        for field, expiry_ms in by_field.items():
            self.set(field, expiry_ms)

    @property
    def by_field(self) -> Mapping[bytes, int]:
        """The expiry time of each field that has one. Later changes may or may not show in it."""
        return _unpack_times(self._times) if type(self._times) is bytes else self._times

    def copy(self) -> FieldExpiries:
        """Return an independent copy."""
        clone = FieldExpiries({})
        clone._times = self._times if type(self._times) is bytes else self._times.copy()
        clone._rebuild_queue()
        return clone

    def _rebuild_queue(self) -> None:
        """Rebuild the heap without its outdated entries, if the times are in a dict."""
        if type(self._times) is dict:
            self._queue = [(ms, field) for field, ms in self._times.items()]
            heapify(self._queue)

    def _unpack(self) -> None:
        """Convert packed times to the form for many."""
        self._times = unpack_to_large_form(self._times)
        self._rebuild_queue()

    def get(self, field: bytes) -> int | None:
        """Return the expiry time of `field`, or None if it has none."""
        times = self._times
        if type(times) is not bytes:
            return cast("int | None", times.get(field))
        pos = times.find(b"\xc0%b\xc1" % (field if field.isascii() else _escape(field)))
        return None if pos < 0 else int(times[pos - _TIME_DIGITS : pos], 16)

    def discard(self, field: bytes) -> None:
        """Remove the expiry time of `field`, if it has one."""
        times = self._times
        if type(times) is not bytes:
            times.pop(field, None)
            return
        needle = b"\xc0%b\xc1" % (field if field.isascii() else _escape(field))
        if (pos := times.find(needle)) >= 0:
            self._times = times[: pos - _TIME_DIGITS] + times[pos + len(needle) :]

    def set(self, field: bytes, expiry_ms: int) -> None:
        """Set the expiry time of `field`. Takes amortized O(log n)."""
        if type(self._times) is bytes:
            if 0 <= expiry_ms < _PACKED_TIME_LIMIT_MS:
                self._set_packed(field, expiry_ms)
                return
            self._unpack()
        self._times[field] = expiry_ms
        if self._queue is not None:
            heappush(self._queue, (expiry_ms, field))
            if len(self._queue) > 2 * len(self._times) + _STALE_ITEMS_MAX:
                self._rebuild_queue()

    def _set_packed(self, field: bytes, expiry_ms: int) -> None:
        """Set the expiry time of `field` in the packed times, and unpack them if they have become too long."""
        self.discard(field)
        items = self._times.split(_FIELD)
        item = b"%0*x\xc0%b" % (_TIME_DIGITS, expiry_ms, field if field.isascii() else _escape(field))
        insort(items, item, hi=len(items) - 1)  # The last one is empty.
        self._times = _FIELD.join(items)
        if len(self._times) > _PACKED_TIMES_BYTES_MAX:
            self._unpack()

    def _find_earliest(self) -> tuple[bytes, int] | None:
        """Return the field that expires first and its expiry time, or None if no field has one."""
        queue, times = self._queue, self._times
        if type(times) is bytes:
            if not times:
                return None
            return _unescape(times[_TIME_DIGITS + 1 : times.index(_FIELD_BYTE)]), int(times[:_TIME_DIGITS], 16)
        if queue is None:
            return cast(ExpiryTable, times).find_earliest()
        while queue and times.get(queue[0][1]) != queue[0][0]:
            heappop(queue)
        return (queue[0][1], queue[0][0]) if queue else None

    def find_next_expiry_ms(self) -> int | None:
        """Return the earliest expiry time, or None if no field has one."""
        earliest = self._find_earliest()
        return None if earliest is None else earliest[1]

    def group_by_time(self, count: int) -> Iterator[tuple[int, list[bytes]]]:
        """Yield each expiry time with the fields that have it, in batches of at most `count` fields."""
        items, get_time = self.by_field.items(), itemgetter(1)
        for expiry_ms, group in groupby(sorted(items, key=get_time) if type(self._times) is dict else items, get_time):
            while fields := [field for field, _ in islice(group, count)]:
                yield expiry_ms, fields

    def pop_expired(self, now_ms: int, count: int) -> list[bytes]:
        """Return up to `count` fields that have expired by `now_ms`, earliest first, and stop tracking them."""
        expired: list[bytes] = []
        while len(expired) < count and (earliest := self._find_earliest()) is not None and earliest[1] <= now_ms:
            self.discard(earliest[0])
            expired.append(earliest[0])
        return expired


class Hash(RandomSampling):
    """The value of a hash key.

    Attributes:
        store: the packed bytes or the table; never empty while the key exists. A listpack is always packed.
        expiries: None until a field is given an expiry time.
        table: whether Redis would use the hashtable encoding, which never reverts to a listpack. None for a hash that
            was just loaded, until `is_hashtable` decides.
    """

    __slots__ = ("expiries", "store", "table")

    def __init__(self, fields: AnyFieldTable, *, was_listpack: bool = False) -> None:
        """Create a hash of `fields`, such as one loaded from a file. It takes ownership of the mapping.

        If it `was_listpack`, the fields keep their order until the encoding is chosen, whatever their size.
        """
        self._sampling_index = None
        self.expiries: FieldExpiries | None = None
        self.table: bool | None = None if fields else False
        self.store: Store = _EMPTY_PACK
        if fields:
            self.store = _pack_if_small(fields) or (fields if was_listpack else to_table(fields))

    def __len__(self) -> int:
        """Return the number of fields, including expired ones that have not been removed yet."""
        store = self.store
        return store.count(_VALUE) if isinstance(store, bytes) else len(store)

    def __contains__(self, field: bytes) -> bool:
        """Return whether the hash has `field`. Its expiry time is not checked."""
        store = self.store
        if not isinstance(store, bytes):
            return field in store
        return store.rfind(b"\xc1%b\xc0" % (field if field.isascii() else _escape(field))) >= 0

    @property
    def is_empty(self) -> bool:
        """Whether the hash has no fields. This is faster than `len`."""
        store = self.store
        return len(store) == 1 if isinstance(store, bytes) else not store

    def copy(self) -> Hash:
        """Return an independent copy."""
        clone = Hash({})
        store = self.store
        clone.store = store.copy() if not isinstance(store, bytes) else store
        clone.table = self.table
        if self.expiries is not None:
            clone.expiries = self.expiries.copy()
        return clone

    # Reading ------------------------------------------------------------------------------------------------------

    def get(self, field: bytes) -> bytes | None:
        """Return the value of `field`, or None if it does not exist."""
        store = self.store
        if not isinstance(store, bytes):
            return store.get(field)
        needle = b"\xc1%b\xc0" % (field if field.isascii() else _escape(field))
        pos = store.rfind(needle)
        if pos < 0:
            return None
        pos += len(needle)
        value: bytes = store[pos : store.index(_FIELD_BYTE, pos)]
        return value if value.isascii() else _unescape(value)

    def flatten(self) -> list[bytes]:
        """Return all fields and values as one list: field, value, field, value, and so on."""
        store = self.store
        if isinstance(store, bytes):
            items = store.replace(_VALUE, _FIELD).split(_FIELD)[1:-1]
            return items if _ESCAPE not in store else [_unescape(item) for item in items]
        if not isinstance(store, dict):
            return store.flatten()
        items = [b""] * (2 * len(store))
        items[::2] = store
        items[1::2] = store.values()
        return items

    def list_fields(self) -> list[bytes]:
        """Return all field names."""
        store = self.store
        return list(store) if not isinstance(store, bytes) else self.flatten()[::2]

    def values(self) -> list[bytes]:
        """Return all values, in the same order as `list_fields`."""
        store = self.store
        return list(store.values()) if not isinstance(store, bytes) else self.flatten()[1::2]

    def as_mapping(self) -> AnyFieldTable:
        """Return a mapping from fields to values. The caller must not modify it."""
        store = self.store
        if not isinstance(store, bytes):
            return store
        items = self.flatten()
        return dict(zip(items[::2], items[1::2], strict=True))

    # Encoding -----------------------------------------------------------------------------------------------------

    def is_hashtable(self, limits: HashLimits) -> bool:
        """Return whether OBJECT ENCODING is hashtable rather than listpack.

        A hash that was just loaded has no encoding yet: this chooses one from the size `limits`, and converts the hash
        if needed.
        """
        if self.table is None:
            self.table = not fits_listpack(self.as_mapping(), limits)
            if self.table:
                self._convert_to_table()
            elif not isinstance(self.store, bytes):
                self.store, self._sampling_index = _pack_fields(self.store), None
        return self.table

    def encoding(self, limits: HashLimits) -> str:
        """Return the name that OBJECT ENCODING reports."""
        if self.is_hashtable(limits):
            return "hashtable"
        return "listpack" if self.expiries is None else "listpackex"

    def _convert_to_table(self) -> AnyFieldTable:
        """Switch the hash's storage from a single bytes object to a hash table, and return that table."""
        store = self.store = to_table(self.as_mapping())
        return store

    # Writing ----------------------------------------------------------------------------------------------------------

    def put(self, field: bytes, value: bytes, limits: HashLimits) -> bool:
        """Set `field` to `value`, converting the encoding if `limits` require it. Return True if the field is new."""
        length_max = limits.hash_max_listpack_value
        if self.table is None:
            self.is_hashtable(limits)
        store = self.store
        if isinstance(store, bytes):
            if len(field) <= length_max and len(value) <= length_max:
                return self._put_packed(store, field, value, limits)
            self.table = True
            store = self._convert_to_table()
        before = len(store)
        store[field] = value
        if len(store) == before:
            return False
        if self._sampling_index is not None:
            self.on_added(field)
        return True

    def _put_packed(self, store: bytes, field: bytes, value: bytes, limits: HashLimits) -> bool:
        """Set `field` to `value` in a small hash that is packed into bytes, and return whether the field is new.

        `store` is the hash's current packed contents. The hash switches to a hash table if it outgrows `limits`.
        """
        needle = b"\xc1%b\xc0" % (field if field.isascii() else _escape(field))
        escaped = value if value.isascii() else _escape(value)
        pos = store.rfind(needle)
        if pos < 0:
            store = b"%b%b%b\xc1" % (store[:-1], needle, escaped)
        else:
            start = pos + len(needle)
            store = store[:start] + escaped + store[store.index(_FIELD_BYTE, start) :]
        self.store = store
        entries_max = limits.hash_max_listpack_entries
        # Each field takes at least two bytes, so a shorter store cannot exceed the limit.
        if len(store) > 2 * entries_max and store.count(_VALUE) > entries_max:
            self.table = True
            self._convert_to_table()
        return pos < 0

    def put_all(self, items: Sequence[bytes], limits: HashLimits) -> int:
        """Set several fields from `items`, which alternates fields and values. Return the number of new fields.

        As in Redis 7.2, a request with more pairs than a listpack holds converts the hash to a table, even if fields
        repeat.
        """
        self.is_hashtable(limits)
        count = len(items) // 2
        if not self.table and (
            count > limits.hash_max_listpack_entries or max(map(len, items), default=0) > limits.hash_max_listpack_value
        ):
            self.table = True
            self._convert_to_table()
        if self._sampling_index is not None or (count <= _INCREMENTAL_PUT_MAX and not self.table):
            return sum([self.put(items[pos], items[pos + 1], limits) for pos in range(0, len(items), 2)])
        fields = self.as_mapping()
        before = len(fields)
        fields.update(zip(items[::2], items[1::2], strict=True))
        if not self.table:
            self.table = len(fields) > limits.hash_max_listpack_entries
            self.store = to_table(fields) if self.table else _pack_fields(fields)
        return len(fields) - before

    def remove(self, field: bytes) -> bool:
        """Remove `field` and its expiry time. Return False if it does not exist."""
        store = self.store
        if not isinstance(store, bytes):
            if field not in store:
                return False
            del store[field]
            if self._sampling_index is not None:
                self.on_removed(field)
        else:
            needle = b"\xc1%b\xc0" % (field if field.isascii() else _escape(field))
            pos = store.rfind(needle)
            if pos < 0:
                return False
            self.store = store[:pos] + store[store.index(_FIELD, pos + 1) :]
        if self.expiries is not None:
            self.expiries.discard(field)
        return True

    # Field expiry -----------------------------------------------------------------------------------------------------

    def get_expiry_ms(self, field: bytes) -> int | None:
        """Return the expiry time of `field` in Unix milliseconds, or None if it has none."""
        return None if self.expiries is None else self.expiries.get(field)

    def expire_at(self, field: bytes, expiry_ms: int) -> None:
        """Set the expiry time of the existing `field` to `expiry_ms`, in Unix milliseconds.

        This does not schedule its removal: the caller must then register the hash with its database for active expiry.
        """
        if self.expiries is None:
            self.expiries = FieldExpiries({})
        self.expiries.set(field, expiry_ms)

    def persist(self, fields: Iterable[bytes]) -> None:
        """Remove the expiry times of `fields`."""
        if self.expiries is not None:
            for field in fields:
                self.expiries.discard(field)

    def is_expired(self, field: bytes, now_ms: int) -> bool:
        """Return whether `field` has an expiry time that is at or before `now_ms`."""
        expiry_ms = self.get_expiry_ms(field)
        return expiry_ms is not None and expiry_ms <= now_ms

    def without_expired(self, now_ms: int) -> Hash:
        """Return the hash as clients see it at `now_ms`: itself if no field has expired, otherwise a copy without those
        fields.
        """
        next_ms = None if self.expiries is None else self.expiries.find_next_expiry_ms()
        if next_ms is None or next_ms > now_ms:
            return self
        clone = self.copy()
        clone.remove_expired(now_ms, len(clone))
        return clone

    def remove_expired(self, now_ms: int, count: int) -> list[bytes]:
        """Remove up to `count` fields that have expired at `now_ms`, and return them."""
        if self.expiries is None:
            return []
        expired = self.expiries.pop_expired(now_ms, count)
        for field in expired:
            self.remove(field)
        return expired

    # Random sampling --------------------------------------------------------------------------------------------------

    def sample_fields(self, count: int, random: RandomSource) -> list[bytes]:
        """Return `count` random field names, possibly with repeats. On a large hash, each takes O(1)
        after the first call.
        """
        store = self.store
        if not isinstance(store, bytes):
            return self._sample(store, count, random)
        names = self.list_fields()
        size = len(names)
        return [names[random.randrange(size)] for _ in range(count)]

    def sample_distinct_fields(self, count: int, random: RandomSource) -> list[bytes]:
        """Return `count` distinct random fields, or all fields in order if there are no more than `count`."""
        store = self.store
        if not isinstance(store, bytes):
            return self._sample_distinct(store, count, random)
        names = self.list_fields()
        if count < len(names):
            shuffle_front(names, count, random)
        return names[:count]


def _escape(value: bytes) -> bytes:
    """Escape the delimiter bytes in `value`, so that it can be stored in the one bytes object that holds a small hash."""
    for plain, escape in _ESCAPED:
        value = value.replace(plain, escape)
    return value


def _unescape(value: bytes) -> bytes:
    """Return `value`, read from a small hash's compact form, with its escaped delimiter bytes restored. Undoes `_escape`."""
    if _ESCAPE in value:
        for plain, escape in reversed(_ESCAPED):
            value = value.replace(escape, plain)
    return value


def _pack_if_small(fields: AnyFieldTable) -> bytes | None:
    """Pack the `fields` of a newly loaded hash into one bytes object, or return None if they are too large.

    The size limits are fixed, because the hash's encoding has not been chosen yet.
    """
    if len(fields) > _UNCHECKED_FIELDS_MAX:
        return None
    packed = _pack_fields(fields)
    return packed if len(packed) <= _UNCHECKED_BYTES_MAX else None


def _pack_fields(fields: AnyFieldTable) -> bytes:
    """Return `fields` joined into one delimited bytes object, the compact form of a small hash."""
    items = [b"%b\xc0%b" % pair for pair in fields.items()]
    packed = b"\xc1".join((b"", *items, b""))
    if packed.count(_FIELD) == packed.count(_VALUE) + 1 == len(fields) + 1 and _ESCAPE not in packed:
        return packed
    items = [b"%b\xc0%b" % (_escape(field), _escape(value)) for field, value in fields.items()]
    return b"\xc1".join((b"", *items, b""))


def fits_listpack(fields: AnyFieldTable, limits: HashLimits) -> bool:
    """Return whether Redis would store a hash of these `fields` as a listpack."""
    if len(fields) > limits.hash_max_listpack_entries:
        return False
    length_max = limits.hash_max_listpack_value
    return max(map(len, fields), default=0) <= length_max and max(map(len, fields.values()), default=0) <= length_max


# The form in an entry of the native keyspace (`native_entries.py`) --------------------------------------------------------


def pack_hash(value: Hash, limits: HashLimits) -> bytes | None:
    """Serialize a small hash to the bytes that the native engine stores directly in its key table.

    Return None if it must stay a Python object, because it is too large or has had field expiry times.
    """
    if type(value.store) not in (bytes, dict) or value.is_hashtable(limits) or value.expiries is not None:
        return None
    return cast(bytes, value.store)


def unpack_hash(data: bytes) -> Hash:
    """Rebuild a `Hash` from `data`, the compact bytes in which the native engine stores a small hash (see `pack_hash`)."""
    value = Hash({})
    value.store = data
    return value
