"""The set type: bytes members, in one of three representations that correspond to Redis's encodings.

- `array`: an intset. Ascending integers, in the narrowest of 16, 32 and 64 bits that fits every member it has ever
  held.
- `bytes`: a listpack. Members in insertion order, with a zero byte before, between and after them.
- A table (`field_tables.py`): a hashtable. A listpack with a member that contains a zero byte is stored as a dict.

The packed form makes a small set as small as in Redis (a Python object per member would take three times as much), and
a membership test is a single substring search in C. Conversions follow Redis 7.2's `t_set.c`.
"""

from __future__ import annotations

from array import array
from typing import Any, Protocol, TypeAlias

from hashslot.gossip.ids import RandomSource
from hashslot.node.kernels.elements import (
    find_element,
    find_integer,
    insert_element,
    join_elements,
    locate_element,
    select_elements,
    split_elements,
)
from hashslot.node.kernels.packed import copy_range, count_byte, find_byte, splice
from hashslot.node.kernels.scalars import format_int, parse_int
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.types.tables.field_tables import AnyFieldTable, to_table
from hashslot.node.types.tables.random_members import RandomSampling, draw_index, shuffle_front

_INTSET_ENTRIES_MAX = 1 << 30
_WIDER = {"h": "i", "i": "q"}
_EMPTY_ARRAYS = {ord(code): array(code) for code in "hiq"}
"""An empty array for each type code. Copying one is much faster than calling `array`."""
_EMPTY_PACK = b"\0"
_HASHED_LOOKUPS_MIN = 16
"""From this many membership tests on, it pays to hash the members of a packed set."""

Store: TypeAlias = "array[int] | bytes | AnyFieldTable"  # noqa: UP040 - Cython has no `type` statement.


class SetLimits(Protocol):
    """The settings up to which (inclusive) a set is an intset or a listpack."""

    @property
    def set_max_intset_entries(self) -> int:
        """The most members that a set of integers may have in the intset encoding (`set-max-intset-entries`)."""

    @property
    def set_max_listpack_entries(self) -> int:
        """The most members that a set may have in the listpack encoding (`set-max-listpack-entries`)."""

    @property
    def set_max_listpack_value(self) -> int:
        """The longest member, in bytes, that a set may have in the listpack encoding (`set-max-listpack-value`)."""


class Set(RandomSampling):
    """The value of a set key.

    Attributes:
        store: the array, packed bytes or table; never empty while the key exists.
        table: whether Redis would use the hashtable encoding.
        loaded: whether it was loaded from a file and needs `normalize_encoding` before it is modified.
    """

    __slots__ = ("loaded", "store", "table")

    def __init__(self, store: Store, table: bool = False, loaded: bool = False) -> None:
        """Create a Redis set that takes ownership of `store`: a sorted integer array, zero-delimited bytes, or a mapping.

        `table` means that its encoding is hashtable. `loaded` means that it came from a file, so its encoding still has
        to be checked against the size limits.
        """
        self._sampling_index = None
        self.store: Any = store
        self.table = table
        self.loaded = loaded

    @staticmethod
    def create_for(member: bytes, count: int, limits: SetLimits) -> Set:
        """Return an empty set in the right encoding for a request that adds `count` members, the first of which is
        `member`.
        """
        if count <= limits.set_max_intset_entries and parse_int(member) is not None:
            return Set(array("h"))
        if count <= limits.set_max_listpack_entries:
            return Set(_EMPTY_PACK)
        return Set(to_table({}), table=True)

    @staticmethod
    def empty(*, integers: bool) -> Set:
        """Return an empty set: an intset if `integers` is true, otherwise a listpack."""
        return Set(array("h") if integers else _EMPTY_PACK)

    @staticmethod
    def from_listpack(members: list[bytes], *, loaded: bool = False) -> Set:
        """Return a set in the listpack encoding with these distinct `members`.

        `loaded` means that they came from a file, so the encoding still has to be checked against the size limits.
        """
        return Set(_pack_members(members), loaded=loaded)

    # Reading ----------------------------------------------------------------------------------------------------------

    def __len__(self) -> int:
        return count_byte(self.store, 0) - 1 if type(self.store) is bytes else len(self.store)

    def __contains__(self, member: bytes) -> bool:
        return self.contains(member)

    def contains(self, member: bytes) -> bool:
        """Return whether the set has `member`."""
        store = self.store
        if type(store) is bytes:
            return find_element(store, member, 0) >= 0
        if type(store) is not array:
            return member in store
        number = parse_int(member)
        return number is not None and find_integer(store, number) >= 0

    def _has_mapping(self) -> bool:
        """Return whether `store` is a table or a dict."""
        return type(self.store) is not bytes and type(self.store) is not array

    @property
    def is_empty(self) -> bool:
        """Whether the set has no members. This is faster than `len`."""
        return len(self.store) == (1 if type(self.store) is bytes else 0)

    def members(self) -> list[bytes]:
        """Return all members: in ascending order for an intset, otherwise in the order in which they are stored."""
        store = self.store
        if type(store) is bytes:
            return split_elements(store, 0, len(self))
        if type(store) is array:
            return [format_int(number) for number in store]
        return list(store) if type(store) is dict else store.list_names()

    def as_mapping(self) -> AnyFieldTable:
        """Return a mapping whose keys are the members, for repeated membership tests. The caller must not modify it."""
        mapping: AnyFieldTable = self.store if self._has_mapping() else dict.fromkeys(self.members())
        return mapping

    def copy(self) -> Set:
        """Return an independent copy."""
        return Set(self.store.copy() if self._has_mapping() else self.store[:], self.table, self.loaded)

    # Encoding -----------------------------------------------------------------------------------------------------

    @property
    def current_encoding(self) -> str:
        """The set's encoding as it is stored now: "intset", "listpack" or "hashtable".

        Unlike `encoding`, this does not first apply the size limits to a set that was just loaded from a file.
        """
        if self.table:
            return "hashtable"
        return "intset" if type(self.store) is array else "listpack"

    def encoding(self, limits: SetLimits) -> str:
        """Return the name that OBJECT ENCODING reports."""
        if self.loaded:
            self.normalize_encoding(limits)
        return self.current_encoding

    def normalize_encoding(self, limits: SetLimits) -> None:
        """Give a set that was loaded from a file the encoding that Redis would have chosen under `limits`."""
        self.loaded = False
        size = len(self)
        if type(self.store) is array:
            if size > limits.set_max_intset_entries:
                self._convert_to_table()
        elif not self.table:
            if size > limits.set_max_listpack_entries:
                self._convert_to_table()
        elif size <= min(limits.set_max_intset_entries, _INTSET_ENTRIES_MAX):
            members = self.members()
            self.store, self.table = array("h"), False
            self.update(members, limits)
        else:
            self.store = to_table(self.store)

    def prepare_to_add(self, count: int, limits: SetLimits) -> None:
        """Convert the set to a hashtable if `count` members are more than an intset or listpack may hold under `limits`.

        Call this before adding `count` members.
        """
        if self.loaded:
            self.normalize_encoding(limits)
        if self.table:
            return
        if count > (limits.set_max_intset_entries if type(self.store) is array else limits.set_max_listpack_entries):
            self._convert_to_table()

    def try_convert_to_intset(self, limits: SetLimits) -> None:
        """Convert the set to an intset, unless it exceeds `set-max-intset-entries`. All members must be integers."""
        if type(self.store) is array or len(self) > min(limits.set_max_intset_entries, _INTSET_ENTRIES_MAX):
            return
        numbers = sorted(map(int, self.members()))
        self.store, self.table = make_narrowest_array(numbers), False

    def _convert_to_table(self) -> AnyFieldTable:
        """Convert to the hashtable encoding and return the table."""
        members = self.store = to_table(self.as_mapping())
        self.table = True
        return members

    # Writing ----------------------------------------------------------------------------------------------------------

    def update(self, members: list[bytes], limits: SetLimits) -> int:
        """Add `members` in order, and return how many were new."""
        if self.loaded:
            self.normalize_encoding(limits)
        added: Int64 = 0
        for member in members:
            added += self.add(member, limits)
        return added

    def add(self, member: bytes, limits: SetLimits) -> bool:
        """Add `member`, converting the encoding if `limits` require it. Return False if it was already present."""
        if self.loaded:
            self.normalize_encoding(limits)
        if type(self.store) is array:
            return self._add_to_intset(member, limits)
        if self.contains(member):
            return False
        if self.table:
            self.store[member] = None
            if self._sampling_index is not None:
                self.on_added(member)
        elif len(self) >= limits.set_max_listpack_entries or len(member) > limits.set_max_listpack_value:
            self._convert_to_table()[member] = None
        else:
            self._add_to_listpack(member)
        return True

    def _add_to_listpack(self, member: bytes) -> None:
        """Add `member`, which must be new, to a set in the listpack encoding.

        If the member contains a zero byte, the set's storage changes from zero-delimited bytes to a dict.
        """
        if type(self.store) is not bytes:
            self.store[member] = None
        elif find_byte(member, 0, 0) < 0:
            self.store = insert_element(self.store, len(self.store) - 1, member)
        else:
            self.store = dict.fromkeys([*self.members(), member])

    def _add_to_intset(self, member: bytes, limits: SetLimits) -> bool:
        """Add `member` to a set in the intset encoding, and return whether the member was new.

        The set becomes a listpack or a hashtable if the member is not an integer, or if the set outgrows `limits`.
        """
        number = parse_int(member)
        store = self.store
        size = len(store)
        if number is not None:
            index = find_integer(store, number)
            if index >= 0:
                return False
            self._insert_integer(~index, number)
            if size >= limits.set_max_intset_entries or size >= _INTSET_ENTRIES_MAX:
                self._convert_to_table()
            return True
        length_max = limits.set_max_listpack_value
        digits = max(len(str(store[0])), len(str(store[-1]))) if size else 0
        if size < limits.set_max_listpack_entries and max(len(member), digits) <= length_max:
            self.store = _pack_members([*self.members(), member])
        else:
            self._convert_to_table()[member] = None
        return True

    def _insert_integer(self, index: int, number: int) -> None:
        """Insert `number` at `index` in the intset, widening the array if necessary. As in Redis, it never narrows again."""
        store = self.store
        while True:
            try:
                store.insert(index, number)
            except OverflowError:
                store = array(_WIDER[store.typecode], store)
            else:
                self.store = store
                return

    def remove(self, member: bytes, limits: SetLimits) -> bool:
        """Remove `member`. Return False if it was not present."""
        if self.loaded:
            self.normalize_encoding(limits)
        store = self.store
        if type(store) is bytes:
            position: Int64 = find_element(store, member, 0)
            if position >= 0:
                self.store = splice(store, position, position + len(member) + 1, b"")
            return position >= 0
        if type(store) is array:
            number = parse_int(member)
            index = -1 if number is None else find_integer(store, number)
            if index >= 0:
                del store[index]
            return index >= 0
        if member not in store:
            return False
        del store[member]
        if self._sampling_index is not None:
            self.on_removed(member)
        return True

    # Random sampling --------------------------------------------------------------------------------------------------

    def sample_members(self, count: int, random: RandomSource) -> list[bytes]:
        """Return `count` random members, possibly with repeats. On a large set, each takes O(1) after the first call."""
        if self._has_mapping():
            return self._sample(self.store, count, random)
        size = len(self)
        if count == 1:
            return [self._get_member_at(draw_index(size, random), size)]
        members = self.members()
        return [members[draw_index(size, random)] for _ in range(count)]

    def _get_member_at(self, index: int, size: int) -> bytes:
        """Return the member at `index` of an intset or a packed set, which has `size` members."""
        if type(self.store) is array:
            return format_int(self.store[index])
        return split_elements(self.store, locate_element(self.store, size, index), 1)[0]

    def sample_distinct_members(self, count: int, random: RandomSource) -> list[bytes]:
        """Return `count` distinct random members, or all members if there are no more than `count`."""
        if self._has_mapping():
            return self._sample_distinct(self.store, count, random)
        members = self.members()
        if count < len(members):
            shuffle_front(members, count, random)
        return members[:count]

    def pop_random(self, random: RandomSource, limits: SetLimits) -> bytes:
        """Remove and return a uniformly random member (SPOP). On a large set, this takes O(1) after the first call."""
        if self.loaded:
            self.normalize_encoding(limits)
        if self._has_mapping():
            return self._pop_random(self.store, random)
        member = self.sample_members(1, random)[0]
        self.remove(member, limits)
        return member

    def pop_random_many(self, count: int, random: RandomSource, limits: SetLimits) -> list[bytes]:
        """Remove and return `count` random members (SPOP). `count` must be less than the size of the set.

        Takes O(count), or O(N) if few members remain.
        """
        if self.loaded:
            self.normalize_encoding(limits)
        store = self.store
        if self._has_mapping() and count * 3 < len(store):
            return [self._pop_random(store, random) for _ in range(count)]
        members = self.members()
        shuffled = members[:]
        shuffle_front(shuffled, count, random)
        removed = set(shuffled[:count])
        self._replace_members([member for member in members if member not in removed])
        return shuffled[:count]

    def _replace_members(self, members: list[bytes]) -> None:
        """Replace the contents with some of the present `members`, in their order. The encoding stays."""
        if type(self.store) is array:
            self.store = array(self.store.typecode, map(int, members))
        elif self.table:
            self.store, self._sampling_index = to_table(dict.fromkeys(members)), None
        else:
            self.store, self._sampling_index = _pack_members(members), None


def _pack_members(members: list[bytes]) -> Store:
    """Return the store of a listpack with `members`: packed bytes, or a dict if one contains a zero byte."""
    return join_elements(members) or dict.fromkeys(members)


def make_narrowest_array(numbers: list[int]) -> array[int]:
    """Return the ascending `numbers` as an array of the narrowest integer width that fits them."""
    for code in "hi":
        try:
            return array(code, numbers)
        except OverflowError:
            continue
    return array("q", numbers)


def _select_members(members: list[bytes], other: Set, is_member: bool, limit: int) -> list[bytes]:
    """Return those of `members` for which `member in other` equals `is_member`. A nonzero `limit` caps their number."""
    if type(other.store) is bytes and len(members) >= _HASHED_LOOKUPS_MIN:
        selected = select_elements(members, other.store, is_member)
        return selected[:limit] if limit else selected
    selected = []
    for member in members:
        if other.contains(member) == is_member:
            selected.append(member)
            if len(selected) == limit:
                break
    return selected


def intersection(sets: list[Set], limit: int = 0) -> list[bytes]:
    """Return the members common to all `sets`, in the order of the smallest set. A nonzero `limit` caps their number."""
    by_size = sorted(sets, key=len)
    smallest: Set = by_size[0]
    common = smallest.members()
    index: Int64
    for index in range(1, len(by_size)):
        common = _select_members(common, by_size[index], True, limit if index == len(by_size) - 1 else 0)
    return common[:limit] if limit else common


def union(sets: list[Set]) -> list[bytes]:
    """Return the members of any of `sets`: ascending if all are intsets, otherwise in order of first appearance."""
    members: dict[bytes, None] = {}
    has_only_intsets = True
    source: Set
    for source in sets:
        members.update(dict.fromkeys(source.members()))
        has_only_intsets = has_only_intsets and type(source.store) is array
    return sorted(members, key=int) if has_only_intsets else list(members)


def difference(first: Set, others: list[Set]) -> list[bytes]:
    """Return the members of `first` that are in none of `others`, in the order of `first`."""
    if first in others:
        return []
    members = first.members()
    for other in sorted(others, key=len, reverse=True):
        members = _select_members(members, other, False, 0)
    return members


# The form in an entry of the native keyspace (`native_entries.py`) --------------------------------------------------------


def pack_set(value: Set, limits: SetLimits) -> bytes | None:
    """Serialize a small set to the bytes that the native engine stores directly in its key table.

    Return None if it must stay a Python object, because it is a hashtable or a member contains a zero byte.
    """
    if value.loaded:
        value.normalize_encoding(limits)
    store = value.store
    if type(store) is bytes:
        return store
    return store.typecode.encode() + store.tobytes() if type(store) is array else None


def unpack_set(data: bytes) -> Set:
    """Rebuild a `Set` from `data`, the compact bytes in which the native engine stores a small set (see `pack_set`).

    The first byte of `data` is zero for a listpack, and the `array` typecode for an intset.
    """
    if not data[0]:
        return Set(data)
    numbers = _EMPTY_ARRAYS[data[0]].__copy__()
    numbers.frombytes(copy_range(data, 1, len(data)))
    return Set(numbers)
