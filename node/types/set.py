"""The set type: bytes members, in one of three representations that correspond to Redis's encodings.

- `array`: an intset. Ascending integers, in the narrowest of 16, 32 and 64 bits that fits every member it has ever
  held.
- `bytes`: a listpack. Members in insertion order, in the packed form of `kernels/elements.py`.
- A table (`field_tables.py`): a hashtable.

The packed form makes a small set as small as in Redis (a Python object per member would take three times as much), and
a membership test is a single substring search in C. Conversions follow Redis 7.2's `t_set.c`.
"""

from array import array
from itertools import islice
from typing import Any, Protocol, TypeAlias

from hashslot.gossip.ids import RandomSource
from hashslot.node.kernels.buffers import LIST, SET, ElementBuffer, create_buffer
from hashslot.node.kernels.elements import (
    delete_element,
    find_element,
    find_integer,
    insert_element,
    join_elements,
    locate_element,
    read_element,
)
from hashslot.node.kernels.packed import copy_range, count_byte
from hashslot.node.kernels.scalars import format_int, parse_int
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.types.tables.field_tables import AnyFieldTable, build_table, to_table
from hashslot.node.types.tables.random_members import (
    IndexDrawer,
    RandomSampling,
    draw_index,
    is_small_sample,
    sample_elements,
)

_INTSET_ENTRIES_MAX = 1 << 30
_WIDER = {"h": "i", "i": "q"}
_EMPTY_ARRAYS = {ord(code): array(code) for code in "hiq"}
"""An empty array for each type code. Copying one is much faster than calling `array`."""
_EMPTY_PACK = b"\0"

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
        return Set(join_elements(members), loaded=loaded)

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

    @property
    def is_empty(self) -> bool:
        """Whether the set has no members. This is faster than `len`."""
        return len(self.store) == (1 if type(self.store) is bytes else 0)

    def members(self) -> list[bytes]:
        """Return all members: in ascending order for an intset, otherwise in the order in which they are stored."""
        return self.read_members().to_list()

    def read_members(self) -> ElementBuffer:
        """Return all members, in the same order."""
        members = create_buffer(SET)
        self.read_page(members, None, len(self))
        return members

    def read_page(self, page: ElementBuffer, cursor: Any, count: int) -> Any:
        """Add about `count` members to `page`, from `cursor` on. Return the next cursor.

        The cursor is None at the beginning and at the end. The set must not change in between.
        """
        store = self.store
        if type(store) is dict:
            remaining = cursor or iter(store)
            members = list(islice(remaining, count))
            page.extend(members)
            return remaining if members else None
        if self.table:
            return store.read_into(page, cursor or 0, count, True, False) or None
        size: Int64 = len(self)
        start: Int64 = cursor or 0
        stop: Int64 = min(start + count, size)
        if type(store) is bytes:
            page.add_packed(store, size, start, stop)
        else:
            page.add_integers(store, start, stop)
        return None if stop == size else stop

    def as_mapping(self) -> AnyFieldTable:
        """Return a mapping whose keys are the members, for repeated membership tests. The caller must not modify it."""
        mapping: AnyFieldTable = self.store if self.table else dict.fromkeys(self.members())
        return mapping

    def copy(self) -> Set:
        """Return an independent copy."""
        return Set(self.store.copy() if self.table else self.store[:], self.table, self.loaded)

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
            members = self.read_members()
            self.store, self.table, self._sampling_index = array("h"), False, None
            self.fill(members, limits)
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
        """Convert the set to an intset if all members are integers, and there are at most `set-max-intset-entries`."""
        if type(self.store) is array or len(self) > min(limits.set_max_intset_entries, _INTSET_ENTRIES_MAX):
            return
        members = self.read_members()
        numbers = []
        for index in range(len(members)):
            number = parse_int(members.get(index))
            if number is None:
                return
            numbers.append(number)
        self.store, self.table = make_narrowest_array(sorted(numbers)), False

    def _convert_to_table(self) -> AnyFieldTable:
        """Convert an intset or a listpack to the hashtable encoding, and return the table."""
        members = self.store = build_table(self.read_members())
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

    def fill(self, members: ElementBuffer, limits: SetLimits) -> None:
        """Give an empty intset or listpack the distinct `members`, with the same result as adding them one by one."""
        count: Int64 = len(members)
        added: Int64 = 0
        if count <= max(limits.set_max_intset_entries, limits.set_max_listpack_entries):
            while added < count and type(self.store) is array:
                self._add_to_intset(members.get(added), limits)
                added += 1
        if added == count:
            return
        if self.table or count > limits.set_max_listpack_entries or members.longest > limits.set_max_listpack_value:
            self.store, self.table = build_table(members), True
        else:
            self.store = self.store[:-1] + join_elements(members.to_list()[added:])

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
            self.store = insert_element(self.store, len(self.store) - 1, member)
        return True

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
            self.store = join_elements([*self.members(), member])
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
                self.store = delete_element(store, position)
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

    def sample(self, count: int, random: RandomSource) -> ElementBuffer:
        """Return `count` distinct random members, or all if there are no more. A negative `count` allows repeats."""
        size: Int64 = len(self)
        if not is_small_sample(count, size):
            members = self.read_members()
            members.layout = LIST
            return sample_elements(members, count, random)
        sample = create_buffer(LIST)
        if self.table:
            sample.extend(self._sample(self.store, count, random))
            return sample
        indexes = IndexDrawer(size, count, random)
        for _ in range(abs(count)):
            sample.append(self._get_member_at(indexes.draw(), size), 1.0)
        return sample

    def _get_member_at(self, index: int, size: int) -> bytes:
        """Return the member at `index` of an intset or a packed set, which has `size` members."""
        if type(self.store) is array:
            return format_int(self.store[index])
        return read_element(self.store, locate_element(self.store, size, index))

    def pop_random(self, random: RandomSource, limits: SetLimits) -> bytes:
        """Remove and return a uniformly random member (SPOP). On a large set, this takes O(1) after the first call."""
        if self.loaded:
            self.normalize_encoding(limits)
        if self.table:
            return self._pop_random(self.store, random)
        size: Int64 = len(self)
        member = self._get_member_at(draw_index(size, random), size)
        self.remove(member, limits)
        return member

    def pop_random_many(self, count: int, random: RandomSource, limits: SetLimits) -> ElementBuffer:
        """Remove and return `count` random members (SPOP). `count` must be less than the size of the set."""
        popped = create_buffer(SET)
        for _ in range(count):
            popped.append(self.pop_random(random, limits), 1.0)
        return popped


def make_narrowest_array(numbers: list[int]) -> array[int]:
    """Return the ascending `numbers` as an array of the narrowest integer width that fits them."""
    for code in "hi":
        try:
            return array(code, numbers)
        except OverflowError:
            continue
    return array("q", numbers)


# The form in an entry of the native keyspace (`native_entries.py`) --------------------------------------------------------


def pack_set(value: Set, limits: SetLimits) -> bytes | None:
    """Serialize a small set to the bytes that the native engine stores directly in its key table.

    Return None if it must stay a Python object, because it is a hashtable.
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
