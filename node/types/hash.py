"""The hash type: a mapping from bytes to bytes, in one of two representations.

A small hash, which Redis would store as a listpack, is packed into one `bytes` object, in insertion order. This is as
small as in Redis (a Python object per string would take five times as much), and a field lookup is one substring search.
One marker byte precedes each field, another precedes each value, and a final field marker ends it. The markers never occur
in UTF-8, and are escaped in strings that contain them.

A larger hash is a table (`field_tables.py`).
"""

from collections.abc import Iterable
from itertools import chain
from typing import Protocol, TypeAlias

from hashslot.gossip.ids import RandomSource
from hashslot.node.kernels.buffers import LIST, MAP, PAIRS, ElementBuffer, create_buffer
from hashslot.node.kernels.packed import (
    append_pair,
    copy_range,
    count_byte,
    find_byte,
    find_delimited,
    is_ascii,
    splice,
)
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.types.field_expiries import FieldExpiries
from hashslot.node.types.tables.field_tables import AnyFieldTable, build_table, to_table
from hashslot.node.types.tables.random_members import RandomSampling, is_small_sample, sample_elements

_FIELD_BYTE, _VALUE_BYTE, _ESCAPE_BYTE = 0xC1, 0xC0, 0xFF
_EMPTY_PACK = b"\xc1"
_UNCHECKED_FIELDS_MAX, _UNCHECKED_BYTES_MAX = 512, 32 * 1024
"""A loaded hash up to this size is packed before its encoding is known. A larger one would be slow to search."""
_INCREMENTAL_PUT_MAX = 128
"""Up to this many pairs of one request are inserted into a packed hash one by one; with more, it is repacked."""

Store: TypeAlias = "bytes | AnyFieldTable"  # noqa: UP040 - Cython has no `type` statement.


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
        return count_byte(store, _VALUE_BYTE) if isinstance(store, bytes) else len(store)

    def __contains__(self, field: bytes) -> bool:
        """Return whether the hash has `field`. Its expiry time is not checked."""
        store = self.store
        return _find_field(store, _escape(field)) >= 0 if isinstance(store, bytes) else field in store

    @property
    def is_empty(self) -> bool:
        """Whether the hash has no fields. This is faster than `len`."""
        store = self.store
        return len(store) == 1 if isinstance(store, bytes) else not store

    def copy(self) -> Hash:
        """Return an independent copy."""
        clone = create_hash()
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
        name = _escape(field)
        position = _find_field(store, name)
        if position < 0:
            return None
        start: Int64 = position + len(name) + 2
        return _unescape(copy_range(store, start, find_byte(store, _FIELD_BYTE, start)))

    def read_fields(self, layout: int, with_names: bool, with_values: bool) -> ElementBuffer:
        """Return the name of each field, its value, or both."""
        store = self.store
        items = create_buffer(layout)
        if isinstance(store, dict):
            both = with_names and with_values
            items.extend(list(chain.from_iterable(store.items()) if both else store if with_names else store.values()))
        elif not isinstance(store, bytes):
            store.read_into(items, 0, len(store), with_names, with_values)
        else:
            items.add_pairs(store, _FIELD_BYTE, _VALUE_BYTE, with_names, with_values)
            if find_byte(store, _ESCAPE_BYTE, 0) >= 0:
                escaped, items = items, create_buffer(layout)
                items.extend([_unescape(item) for item in escaped.to_list()])
        return items

    def flatten(self) -> list[bytes]:
        """Return all fields and values as one list: field, value, field, value, and so on."""
        return self.read_fields(MAP, True, True).to_list()

    def as_mapping(self) -> AnyFieldTable:
        """Return a mapping from fields to values. The caller must not modify it."""
        store = self.store
        if not isinstance(store, bytes):
            return store
        items = self.flatten()
        return {items[index]: items[index + 1] for index in range(0, len(items), 2)}

    # Encoding -----------------------------------------------------------------------------------------------------

    def is_hashtable(self, limits: HashLimits) -> bool:
        """Return whether OBJECT ENCODING is hashtable rather than listpack.

        A hash that was just loaded has no encoding yet: this chooses one from the size `limits`, and converts the hash
        if needed.
        """
        if self.table is None:
            self.table = not self.fits_listpack(limits)
            if self.table:
                self._convert_to_table()
            elif not isinstance(self.store, bytes):
                self.store, self._sampling_index = _pack_fields(self.store), None
        return self.table

    def fits_listpack(self, limits: HashLimits) -> bool:
        """Return whether Redis would store a new hash with these fields as a listpack."""
        if len(self) > limits.hash_max_listpack_entries:
            return False
        return self.read_fields(MAP, True, True).longest <= limits.hash_max_listpack_value

    def encoding(self, limits: HashLimits) -> str:
        """Return the name that OBJECT ENCODING reports."""
        if self.is_hashtable(limits):
            return "hashtable"
        return "listpack" if self.expiries is None else "listpackex"

    def _convert_to_table(self) -> AnyFieldTable:
        """Switch the hash's storage from a single bytes object to a hash table, and return that table."""
        store = self.store
        store = self.store = build_table(self.read_fields(MAP, True, True)) if isinstance(store, bytes) else to_table(store)
        self.table = True
        return store

    # Writing ----------------------------------------------------------------------------------------------------------

    def put(self, field: bytes, value: bytes, limits: HashLimits) -> bool:
        """Set `field` to `value`, converting the encoding if `limits` require it. Return True if the field is new."""
        if self.table is None:
            self.is_hashtable(limits)
        store = self.store
        if isinstance(store, bytes):
            length_max: Int64 = limits.hash_max_listpack_value
            if len(field) <= length_max and len(value) <= length_max:
                return self._put_packed(store, field, value, limits)
            store = self._convert_to_table()
        before = len(store)
        store[field] = value
        if len(store) == before:
            return False
        self.on_added(field)
        return True

    def _put_packed(self, store: bytes, field: bytes, value: bytes, limits: HashLimits) -> bool:
        """Set `field` to `value` in a small hash that is packed into bytes, and return whether the field is new.

        `store` is the hash's current packed contents. The hash switches to a hash table if it outgrows `limits`.
        """
        name = _escape(field)
        position = _find_field(store, name)
        if position < 0:
            self.store = store = append_pair(store, name, _VALUE_BYTE, _escape(value), _FIELD_BYTE)
        else:
            start: Int64 = position + len(name) + 2
            self.store = store = splice(store, start, find_byte(store, _FIELD_BYTE, start), _escape(value))
        entries_max: Int64 = limits.hash_max_listpack_entries
        # Each field takes at least two bytes, so a shorter store cannot exceed the limit.
        if len(store) // 2 > entries_max and count_byte(store, _VALUE_BYTE) > entries_max:
            self._convert_to_table()
        return position < 0

    def put_all(self, items: list[bytes], limits: HashLimits) -> int:
        """Set several fields from `items`, which alternates fields and values. Return the number of new fields.

        As in Redis 7.2, a request with more pairs than a listpack holds converts the hash to a table, even if fields
        repeat.
        """
        count: Int64 = len(items) // 2
        if not self.is_hashtable(limits) and not _fit_listpack(items, limits):
            self._convert_to_table()
        if self.table or count <= _INCREMENTAL_PUT_MAX:
            created: Int64 = 0
            for index in range(count):
                created += self.put(items[2 * index], items[2 * index + 1], limits)
            return created
        fields = self.as_mapping()
        before = len(fields)
        fields.update(zip(items[::2], items[1::2], strict=True))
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
            self.on_removed(field)
        else:
            position = _find_field(store, _escape(field))
            if position < 0:
                return False
            self.store = splice(store, position, find_byte(store, _FIELD_BYTE, position + 1), b"")
        if self.expiries is not None:
            self.expiries.discard(field)
        return True

    # Field expiry -----------------------------------------------------------------------------------------------------

    def get_expiry_ms(self, field: bytes) -> int | None:
        """Return the expiry time of `field` in Unix milliseconds, or None if it has none."""
        return None if self.expiries is None else self.expiries.get(field)

    def expire_at(self, field: bytes, expiry_ms: int) -> bool:
        """Set the expiry time of the existing `field` to `expiry_ms`, in Unix milliseconds.

        Return whether it may now be the first to expire. The caller must then schedule the hash for active expiry.
        """
        if self.expiries is None:
            self.expiries = FieldExpiries({})
        is_first = expiry_ms < self.expiries.none_before_ms
        self.expiries.set(field, expiry_ms)
        return is_first

    def persist(self, fields: Iterable[bytes]) -> None:
        """Remove the expiry times of `fields`."""
        if self.expiries is not None:
            for field in fields:
                self.expiries.discard(field)

    def is_expired(self, field: bytes, now_ms: int) -> bool:
        """Return whether `field` has an expiry time that is at or before `now_ms`."""
        expiry_ms = self.get_expiry_ms(field)
        return expiry_ms is not None and expiry_ms <= now_ms

    def has_expired_fields(self, now_ms: int) -> bool:
        """Return whether `is_expired` holds for any field."""
        if self.expiries is None or now_ms < self.expiries.none_before_ms:
            return False
        next_ms = self.expiries.find_next_expiry_ms()
        return next_ms is not None and next_ms <= now_ms

    def without_expired(self, now_ms: int) -> Hash:
        """Return the hash as clients see it at `now_ms`: itself if no field has expired, otherwise a copy without those
        fields.
        """
        if not self.has_expired_fields(now_ms):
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

    def sample(self, count: int, with_values: bool, random: RandomSource) -> ElementBuffer:
        """Return `count` distinct random fields, or all if there are no more. A negative `count` allows repeats."""
        layout = PAIRS if with_values else LIST
        store = self.store
        if isinstance(store, bytes) or not is_small_sample(count, len(store)):
            return sample_elements(self.read_fields(layout, True, with_values), count, random)
        sample = create_buffer(layout)
        for name in self._sample(store, count, random):
            sample.append(name, 1.0)
            if with_values:
                sample.append(store[name], 1.0)
        return sample


def _escape(text: bytes) -> bytes:
    """Return a field or a value as it is stored in a packed hash."""
    if is_ascii(text):
        return text
    if find_byte(text, _ESCAPE_BYTE, 0) >= 0:  # A search is many times faster than a call of `replace`.
        text = text.replace(b"\xff", b"\xff\3")
    if find_byte(text, _FIELD_BYTE, 0) >= 0:
        text = text.replace(b"\xc1", b"\xff\2")
    if find_byte(text, _VALUE_BYTE, 0) >= 0:
        text = text.replace(b"\xc0", b"\xff\1")
    return text


def _unescape(stored: bytes) -> bytes:
    """Undo `_escape`."""
    if find_byte(stored, _ESCAPE_BYTE, 0) < 0:
        return stored
    return stored.replace(b"\xff\1", b"\xc0").replace(b"\xff\2", b"\xc1").replace(b"\xff\3", b"\xff")


def _find_field(packed: bytes, name: bytes) -> int:
    """Return the position of the marker before the escaped field `name` in a packed hash, or -1."""
    return find_delimited(packed, 0, _FIELD_BYTE, name, _VALUE_BYTE)


def _fit_listpack(items: list[bytes], limits: HashLimits) -> bool:
    """Return whether the alternating fields and values `items` are few and short enough for a listpack."""
    length_max: Int64 = limits.hash_max_listpack_value
    for item in items:
        if len(item) > length_max:
            return False
    return len(items) // 2 <= limits.hash_max_listpack_entries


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
    if packed.count(_FIELD_BYTE) == packed.count(_VALUE_BYTE) + 1 == len(fields) + 1 and _ESCAPE_BYTE not in packed:
        return packed
    items = [b"%b\xc0%b" % (_escape(field), _escape(value)) for field, value in fields.items()]
    return b"\xc1".join((b"", *items, b""))


# The form in an entry of the native keyspace (`native_entries.py`) --------------------------------------------------------


def pack_hash(value: Hash, limits: HashLimits) -> bytes | None:
    """Serialize a small hash to the bytes that the native engine stores directly in its key table.

    Return None if it must stay a Python object, because it is too large or has had field expiry times.
    """
    if value.table or value.is_hashtable(limits) or value.expiries is not None:
        return None
    return value.store if isinstance(value.store, bytes) else None


def create_hash() -> Hash:
    """Return an empty hash."""
    return unpack_hash(_EMPTY_PACK)


def unpack_hash(data: bytes) -> Hash:
    """Rebuild a `Hash` from `data`, the compact bytes in which the native engine stores a small hash (see `pack_hash`)."""
    value: Hash = Hash.__new__(Hash)
    value.store, value.table, value.expiries, value._sampling_index = data, False, None, None
    return value
