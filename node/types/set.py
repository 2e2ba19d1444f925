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
from bisect import bisect_left
from collections.abc import Iterable
from itertools import islice
from typing import Any, Protocol, TypeAlias

from hashslot.gossip.ids import RandomSource
from hashslot.node.text.numbers import parse_int
from hashslot.node.types.tables.field_tables import AnyFieldTable, to_table
from hashslot.node.types.tables.random_members import RandomSampling, shuffle_front

_INTSET_ENTRIES_MAX = 1 << 30
_WIDER = {"h": "i", "i": "q"}
_EMPTY_PACK = b"\0"

Store: TypeAlias = "array[int] | bytes | AnyFieldTable"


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

    def __init__(self, store: Store, *, table: bool = False, loaded: bool = False) -> None:
        """Create a Redis set that takes ownership of `store`: a sorted integer array, zero-delimited bytes, or a mapping.

        `table` means that its encoding is hashtable. `loaded` means that it came from a file, so its encoding still has
        to be checked against the size limits.
        """
        self._sampling_index = None
        self.store = store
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
        result = Set(_EMPTY_PACK, loaded=loaded)
        result._pack(members)
        return result

    # Reading ----------------------------------------------------------------------------------------------------------

    def __len__(self) -> int:
        store = self.store
        return store.count(b"\0") - 1 if isinstance(store, bytes) else len(store)

    def __contains__(self, member: bytes) -> bool:
        store = self.store
        if isinstance(store, bytes):
            return b"\0" not in member and b"\0%b\0" % member in store
        if not isinstance(store, array):
            return member in store
        number = parse_int(member)
        return number is not None and self._find_integer(number) is not None

    @property
    def is_empty(self) -> bool:
        """Whether the set has no members. This is faster than `len`."""
        store = self.store
        return len(store) == 1 if isinstance(store, bytes) else not store

    def members(self) -> list[bytes]:
        """Return all members: in ascending order for an intset, otherwise in the order in which they are stored."""
        store = self.store
        if isinstance(store, bytes):
            return store[1:-1].split(b"\0") if len(store) > 1 else []
        return [b"%d" % number for number in store] if isinstance(store, array) else list(store)

    def as_mapping(self) -> AnyFieldTable:
        """Return a mapping whose keys are the members, for repeated membership tests. The caller must not modify it."""
        store = self.store
        return dict.fromkeys(self.members()) if isinstance(store, (bytes, array)) else store

    def copy(self) -> Set:
        """Return an independent copy."""
        store = self.store
        if isinstance(store, array):
            store = store[:]
        elif not isinstance(store, bytes):
            store = store.copy()
        return Set(store, table=self.table, loaded=self.loaded)

    # Encoding -----------------------------------------------------------------------------------------------------

    @property
    def current_encoding(self) -> str:
        """The set's encoding as it is stored now: "intset", "listpack" or "hashtable".

        Unlike `encoding`, this does not first apply the size limits to a set that was just loaded from a file.
        """
        if self.table:
            return "hashtable"
        return "intset" if isinstance(self.store, array) else "listpack"

    def encoding(self, limits: SetLimits) -> str:
        """Return the name that OBJECT ENCODING reports."""
        if self.loaded:
            self.normalize_encoding(limits)
        return self.current_encoding

    def normalize_encoding(self, limits: SetLimits) -> None:
        """Give a set that was loaded from a file the encoding that Redis would have chosen under `limits`."""
        self.loaded = False
        size = len(self)
        if isinstance(self.store, array):
            if size > limits.set_max_intset_entries:
                self._convert_to_table()
        elif not self.table:
            if size > limits.set_max_listpack_entries:
                self._convert_to_table()
        elif size <= min(limits.set_max_intset_entries, _INTSET_ENTRIES_MAX):
            members = self.members()
            self.store, self.table = array("h"), False
            self.update(members, limits)
        elif not isinstance(self.store, bytes):
            self.store = to_table(self.store)

    def prepare_to_add(self, count: int, limits: SetLimits) -> None:
        """Convert the set to a hashtable if `count` members are more than an intset or listpack may hold under `limits`.

        Call this before adding `count` members.
        """
        if self.loaded:
            self.normalize_encoding(limits)
        if not self.table:
            compact = isinstance(self.store, array)
            if count > (limits.set_max_intset_entries if compact else limits.set_max_listpack_entries):
                self._convert_to_table()

    def try_convert_to_intset(self, limits: SetLimits) -> None:
        """Convert the set to an intset, unless it exceeds `set-max-intset-entries`. All members must be integers."""
        if isinstance(self.store, array) or len(self) > min(limits.set_max_intset_entries, _INTSET_ENTRIES_MAX):
            return
        numbers = sorted(map(int, self.members()))
        self.store, self.table = make_narrowest_array(numbers), False

    def _convert_to_table(self) -> AnyFieldTable:
        """Convert to the hashtable encoding and return the table."""
        members = self.store = to_table(self.as_mapping())
        self.table = True
        return members

    def _pack(self, members: Iterable[bytes]) -> None:
        """Replace the contents with `members`, joined by zero bytes into one bytes object.

        A dict is used instead if a member contains a zero byte. Both forms count as the listpack encoding.
        """
        packed = b"\0".join((b"", *members, b""))
        members = list(members)
        fits = packed.count(b"\0") == len(members) + 1
        self.store = packed if fits else dict.fromkeys(members)

    # Writing ----------------------------------------------------------------------------------------------------------

    def update(self, members: list[bytes], limits: SetLimits) -> int:
        """Add `members` in order, and return how many were new."""
        if self.loaded:
            self.normalize_encoding(limits)
        added = 0
        for index, member in enumerate(members):
            if self.table:
                return added + self._add_to_table(members[index:] if index else members)
            added += self.add(member, limits)
        return added

    def _add_to_table(self, members: list[bytes]) -> int:
        """Add `members` to a set in the hashtable encoding, and return how many were new."""
        store = self.store
        assert not isinstance(store, (bytes, array))
        before = len(store)
        if self._sampling_index is None:
            store.update(dict.fromkeys(members))
        else:
            for member in members:
                if member not in store:
                    store[member] = None
                    self.on_added(member)
        return len(store) - before

    def add(self, member: bytes, limits: SetLimits) -> bool:
        """Add `member`, converting the encoding if `limits` require it. Return False if it was already present."""
        if self.loaded:
            self.normalize_encoding(limits)
        store = self.store
        if self.table:
            if member in store:
                return False
            store[member] = None  # type: ignore[index,call-overload]
            if self._sampling_index is not None:
                self.on_added(member)
            return True
        if isinstance(store, bytes):
            if b"\0%b\0" % member in store and b"\0" not in member:
                return False
        elif isinstance(store, array):
            return self._add_to_intset(member, limits)
        elif member in store:
            return False
        if len(self) >= limits.set_max_listpack_entries or len(member) > limits.set_max_listpack_value:
            self._convert_to_table()[member] = None
        else:
            self._add_to_listpack(member)
        return True

    def _add_to_listpack(self, member: bytes) -> None:
        """Add `member`, which must be new, to a set in the listpack encoding.

        If the member contains a zero byte, the set's storage changes from zero-delimited bytes to a dict.
        """
        store = self.store
        if isinstance(store, bytes):
            if b"\0" not in member:
                self.store = b"".join((store, member, b"\0"))
                return
            store = self.store = dict.fromkeys(self.members())
        assert not isinstance(store, (bytes, array))
        store[member] = None

    def _add_to_intset(self, member: bytes, limits: SetLimits) -> bool:
        """Add `member` to a set in the intset encoding, and return whether the member was new.

        The set becomes a listpack or a hashtable if the member is not an integer, or if the set outgrows `limits`.
        """
        number = parse_int(member)
        store = self.store
        assert isinstance(store, array)
        size = len(store)
        if number is not None:
            index = bisect_left(store, number)
            if index < size and store[index] == number:
                return False
            self._insert_integer(index, number)
            if size >= min(limits.set_max_intset_entries, _INTSET_ENTRIES_MAX):
                self._convert_to_table()
            return True
        length_max = limits.set_max_listpack_value
        digits = max(len(str(store[0])), len(str(store[-1]))) if size else 0
        if size < limits.set_max_listpack_entries and max(len(member), digits) <= length_max:
            self._pack([*self.members(), member])
        else:
            self._convert_to_table()[member] = None
        return True

    def _insert_integer(self, index: int, number: int) -> None:
        """Insert `number` at `index` in the intset, widening the array if necessary. As in Redis, it never narrows again."""
        store = self.store
        assert isinstance(store, array)
        while True:
            try:
                store.insert(index, number)
            except OverflowError:
                store = array(_WIDER[store.typecode], store)
            else:
                self.store = store
                return

    def _find_integer(self, number: int) -> int | None:
        """Return the index of `number` in the intset, or None if it is absent."""
        store = self.store
        assert isinstance(store, array)
        index = bisect_left(store, number)
        return index if index < len(store) and store[index] == number else None

    def remove(self, member: bytes, limits: SetLimits) -> bool:
        """Remove `member`. Return False if it was not present."""
        if self.loaded:
            self.normalize_encoding(limits)
        store = self.store
        if not isinstance(store, (bytes, array)):
            if member not in store:
                return False
            del store[member]
            if self._sampling_index is not None:
                self.on_removed(member)
            return True
        if isinstance(store, bytes):
            if member not in self:
                return False
            self.store = store.replace(b"\0%b\0" % member, b"\0", 1)
            return True
        number = parse_int(member)
        index = None if number is None else self._find_integer(number)
        if index is None:
            return False
        del store[index]
        return True

    # Random sampling --------------------------------------------------------------------------------------------------

    def sample_members(self, count: int, random: RandomSource) -> list[bytes]:
        """Return `count` random members, possibly with repeats. On a large set, each takes O(1) after the first call."""
        store = self.store
        if not isinstance(store, (bytes, array)):
            return self._sample(store, count, random)
        members = self.members()
        size = len(members)
        return [members[random.randrange(size)] for _ in range(count)]

    def sample_distinct_members(self, count: int, random: RandomSource) -> list[bytes]:
        """Return `count` distinct random members, or all members if there are no more than `count`."""
        store = self.store
        if not isinstance(store, (bytes, array)):
            return self._sample_distinct(store, count, random)
        members = self.members()
        if count < len(members):
            shuffle_front(members, count, random)
        return members[:count]

    def pop_random(self, random: RandomSource, limits: SetLimits) -> bytes:
        """Remove and return a uniformly random member (SPOP). On a large set, this takes O(1) after the first call."""
        if self.loaded:
            self.normalize_encoding(limits)
        store = self.store
        if not isinstance(store, (bytes, array)):
            sampling_index = self._sampling_index
            if sampling_index is None:
                return self._pop_random(store, random)
            name = sampling_index.pop_random(random)
            del store[name]
            return name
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
        if not isinstance(store, (bytes, array)) and count * 3 < len(store):
            return [self._pop_random(store, random) for _ in range(count)]
        members = self.members()
        if count * 2 <= len(members):
            shuffle_front(members, count, random)
            removed, remaining = members[:count], None
        else:
            remaining_count = len(members) - count
            shuffle_front(members, remaining_count, random)
            removed, remaining = members[remaining_count:], set(members[:remaining_count])
        self._remove_members(removed, remaining)
        return removed

    def _remove_members(self, removed: list[bytes], remaining: set[bytes] | None) -> None:
        """Remove the members in `removed` by rebuilding the set, preserving the order of the others.

        `remaining` is None, or the members to keep. Passing it speeds up the membership tests when most members are
        removed.
        """
        store = self.store
        removed_set = set(removed)
        rest = [
            member for member in self.members() if (member not in removed_set if remaining is None else member in remaining)
        ]
        if isinstance(store, array):
            self.store = array(store.typecode, map(int, rest))
        elif isinstance(store, bytes):
            self._pack(rest)
        else:
            self.store = to_table(dict.fromkeys(rest)) if self.table else dict.fromkeys(rest)
            self._sampling_index = None


def make_narrowest_array(numbers: list[int]) -> array[int]:
    """Return the ascending `numbers` as an array of the narrowest integer width that fits them."""
    for code in "hi":
        try:
            return array(code, numbers)
        except OverflowError:
            continue
    return array("q", numbers)


def intersection(sets: list[Set], limit: int = 0) -> list[bytes]:
    """Return the members common to all `sets`, in the order of the smallest set. A nonzero `limit` caps their number."""
    smallest, *others = sorted(sets, key=len)
    common = smallest.members()
    for other in others:
        if other is not smallest:
            mapping = other.as_mapping()
            if limit and other is others[-1]:
                return list(islice((member for member in common if member in mapping), limit))
            common = [member for member in common if member in mapping]
    return common[:limit] if limit else common


def union(sets: list[Set]) -> list[bytes]:
    """Return the members of any of `sets`: ascending if all are intsets, otherwise in order of first appearance."""
    if len(sets) == 1:
        return sets[0].members()
    members: dict[bytes, Any] = {}
    for source in sets:
        members.update(source.as_mapping())
    if all(isinstance(source.store, array) for source in sets):
        return [b"%d" % number for number in sorted(map(int, members))]
    return list(members)


def difference(first: Set, others: list[Set]) -> list[bytes]:
    """Return the members of `first` that are in none of `others`, in the order of `first`."""
    if any(other is first for other in others):
        return []
    members = first.members()
    for other in sorted(others, key=len, reverse=True):
        mapping = other.as_mapping()
        members = [member for member in members if member not in mapping]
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
    return store.typecode.encode() + store.tobytes() if isinstance(store, array) else None


def unpack_set(data: bytes) -> Set:
    """Rebuild a `Set` from `data`, the compact bytes in which the native engine stores a small set (see `pack_set`).

    The first byte of `data` is zero for a listpack, and the `array` typecode for an intset.
    """
    return Set(array(chr(data[0]), data[1:]) if data[0] else data)
