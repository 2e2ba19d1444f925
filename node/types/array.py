"""Sparse arrays (Redis 8.8): strings at indexes from 0 to 2^64 - 2, most of which may be empty.

Elements are stored in slices of 4096 indexes, each a dict keyed by index, so a distant index costs no more than any
other. The slice numbers are kept sorted. An array also has a cursor: the index that ARINSERT and ARRING write next.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator, Sequence

SLICE_BITS = 12
INDEX_MAX = (1 << 64) - 2
"""The highest index. An array's length and cursor can be one more than this."""
_BLOCK_BITS = 11
"""One directory block in Redis holds 2**11 slices."""
_SHORT_RANGE = 16
_PROBES_PER_VALUE = 4
"""Trying each index of a range is faster than sorting a slice, unless the range is this many times as large as the slice."""


class Array:
    """The value of an array key. `cursor` is 0 until something is inserted."""

    __slots__ = ("_is_wide", "_shared_slices", "_slice_numbers", "_slices", "count", "cursor", "length")

    def __init__(self) -> None:
        """Create an empty sparse array (the value type of the AR* commands), whose next ARINSERT writes at index 0."""
        self._slices: dict[int, dict[int, bytes]] = {}
        self._slice_numbers: list[int] = []
        self._shared_slices: dict[int, None] | None = None
        """The slices that a snapshot may be reading (`freeze`). Each is copied before it changes."""
        self._is_wide = False
        """Whether a slice beyond Redis's first directory block was ever used."""
        self.count = 0
        self.length = 0
        """One more than the highest index that has a value."""
        self.cursor = 0

    def __len__(self) -> int:
        """Return the number of indexes that hold a value, not counting the gaps between them."""
        return self.count

    def copy(self) -> Array:
        """Return an independent copy."""
        clone = Array()
        clone._slices = {slice_number: dict(values) for slice_number, values in self._slices.items()}
        clone._slice_numbers, clone._is_wide = list(self._slice_numbers), self._is_wide
        clone.count, clone.length, clone.cursor = self.count, self.length, self.cursor
        return clone

    def freeze(self) -> Array:
        """Return a read-only, copy-on-write snapshot of the array, which later changes do not affect."""
        frozen = Array()
        frozen._slices, frozen._slice_numbers = dict(self._slices), list(self._slice_numbers)
        frozen.count, frozen.length = self.count, self.length
        self._shared_slices = dict.fromkeys(self._slice_numbers)
        return frozen

    def _get_slice_for_write(self, slice_number: int) -> dict[int, bytes] | None:
        """Return the values of one slice (a group of 4096 indexes) as a dict to modify, or None if the slice is empty.

        A slice that is shared with a snapshot is copied first.
        """
        values = self._slices.get(slice_number)
        if values is not None and self._shared_slices and slice_number in self._shared_slices:
            del self._shared_slices[slice_number]
            values = self._slices[slice_number] = dict(values)
        return values

    # Single elements --------------------------------------------------------------------------------------------------

    def get(self, index: int) -> bytes | None:
        """Return the value at `index`, or None if it is empty."""
        values = self._slices.get(index >> SLICE_BITS)
        return None if values is None else values.get(index)

    def set(self, index: int, value: bytes) -> None:
        """Store `value` at `index`."""
        slice_number = index >> SLICE_BITS
        values = self._get_slice_for_write(slice_number) if self._shared_slices else self._slices.get(slice_number)
        count = self.count + (values is None or index not in values)  # Computed first, in case memory runs out.
        length = max(self.length, index + 1)
        if values is None:
            self._add_slice(slice_number, {index: value})
        else:
            values[index] = value
        self.count, self.length = count, length

    def _add_slice(self, slice_number: int, values: dict[int, bytes]) -> None:
        """Add the slice `slice_number`, which holds `values`, or change nothing if memory runs out."""
        is_wide = self._is_wide or slice_number >> _BLOCK_BITS > 0
        self._slices[slice_number] = values
        try:
            insort(self._slice_numbers, slice_number)
        except MemoryError:
            del self._slices[slice_number]
            raise
        self._is_wide = is_wide

    def delete(self, index: int) -> bool:
        """Remove the value at `index`. Return False if there was none."""
        slice_number = index >> SLICE_BITS
        values = self._get_slice_for_write(slice_number) if self._shared_slices else self._slices.get(slice_number)
        if values is None or values.pop(index, None) is None:
            return False
        self.count -= 1
        if not values:
            self._drop_slice(slice_number)
        if index + 1 == self.length:
            self._update_length(index)
        return True

    def _drop_slice(self, slice_number: int) -> None:
        """Remove the storage of slice `slice_number`, a group of 4096 consecutive indexes that no longer holds any value."""
        del self._slices[slice_number]
        del self._slice_numbers[bisect_left(self._slice_numbers, slice_number)]

    def _update_length(self, index: int) -> None:
        """Lower the array's `length` (highest used index plus one) after `index`, the highest, has been emptied."""
        if not self._slice_numbers:
            self.length = 0
            return
        values = self._slices[self._slice_numbers[-1]]
        last = min(index, (self._slice_numbers[-1] + 1 << SLICE_BITS) - 1)
        while last not in values:
            last -= 1
        self.length = last + 1

    # Ranges -------------------------------------------------------------------------------------------------------

    def iter_slices(self, start: int, end: int) -> Iterator[tuple[Iterable[int], dict[int, bytes]]]:
        """Yield the used indexes from `start` to `end` inclusive slice by slice, each time with the slice's values by index.

        The order is reversed if `start` is greater than `end`. The caller must not modify the values.
        """
        backwards = start > end
        low, high = (end, start) if backwards else (start, end)
        if high >= self.length:
            high = self.length - 1
        sorted_numbers = self._slice_numbers
        positions = range(bisect_left(sorted_numbers, low >> SLICE_BITS), bisect_right(sorted_numbers, high >> SLICE_BITS))
        for position in reversed(positions) if backwards else positions:
            slice_number = sorted_numbers[position]
            values, first = self._slices[slice_number], slice_number << SLICE_BITS
            last = first + (1 << SLICE_BITS) - 1
            indexes = range(low if low > first else first, (high if high < last else last) + 1)
            if len(values) == 1 << SLICE_BITS:
                yield reversed(indexes) if backwards else indexes, values
            elif len(indexes) > _PROBES_PER_VALUE * len(values):
                yield sorted(filter(indexes.__contains__, values), reverse=backwards), values
            else:
                yield filter(values.__contains__, reversed(indexes) if backwards else indexes), values

    def items(self, start: int, end: int) -> Iterator[tuple[int, bytes]]:
        """Yield (index, value) from `start` to `end` inclusive, in reverse if `start` is greater than `end`."""
        for indexes, values in self.iter_slices(start, end):
            for index in indexes:
                yield index, values[index]

    def list_values(self, start: int, end: int) -> list[bytes]:
        """Return the values at the non-empty indexes from `start` to `end` inclusive, in reverse if `start` is greater."""
        found: list[bytes] = []
        for indexes, values in self.iter_slices(start, end):
            found += map(values.__getitem__, indexes)
        return found

    def get_range(self, start: int, end: int) -> list[bytes | None]:
        """Return the value or None for each index from `start` to `end` inclusive, in reverse if `start` is greater."""
        if start >> SLICE_BITS == end >> SLICE_BITS:
            indexes = range(start, end + 1) if start <= end else range(start, end - 1, -1)
            return list(map(self._slices.get(start >> SLICE_BITS, {}).get, indexes))
        if start > end:
            return self.get_range(end, start)[::-1]
        found: list[bytes | None] = []
        for first in range(start >> SLICE_BITS << SLICE_BITS, end + 1, 1 << SLICE_BITS):
            found += self.get_range(max(start, first), min(end, first + (1 << SLICE_BITS) - 1))
        return found

    def delete_range(self, low: int, high: int) -> int:
        """Remove the values at indexes `low` to `high` inclusive, and return how many there were."""
        if high - low < _SHORT_RANGE:
            return sum(map(self.delete, range(low, high + 1)))
        sorted_numbers = self._slice_numbers
        slice_numbers = sorted_numbers[
            bisect_left(sorted_numbers, low >> SLICE_BITS) : bisect_right(sorted_numbers, high >> SLICE_BITS)
        ]
        before = self.count
        for slice_number in slice_numbers:
            values = self._slices[slice_number]
            if low <= slice_number << SLICE_BITS and (slice_number + 1 << SLICE_BITS) - 1 <= high:
                self.count -= len(values)
                values = {}
            else:
                values = self._delete_from_slice(slice_number, low, high)
            if not values:
                del self._slices[slice_number]
        if slice_numbers:
            pos = bisect_left(sorted_numbers, slice_numbers[0])
            sorted_numbers[pos : pos + len(slice_numbers)] = [
                slice_number for slice_number in slice_numbers if slice_number in self._slices
            ]
        if self.count < before and high + 1 >= self.length:
            self._update_length(self.length - 1)
        return before - self.count

    def _delete_from_slice(self, slice_number: int, low: int, high: int) -> dict[int, bytes]:
        """Remove the values at indexes `low` to `high` inclusive from one slice, and return the slice."""
        values = self._get_slice_for_write(slice_number) or {}
        count, first = len(values), slice_number << SLICE_BITS
        start, stop = max(low, first), min(high + 1, first + (1 << SLICE_BITS))
        if stop - start < count // 2:
            for index in list(filter(values.__contains__, range(start, stop))):
                del values[index]
        else:
            values = {index: value for index, value in values.items() if not start <= index < stop}
            self._slices[slice_number] = values
        self.count -= count - len(values)
        return values

    # The cursor ---------------------------------------------------------------------------------------------------

    def insert(self, values: Sequence[bytes]) -> int | None:
        """Write `values` at consecutive indexes from the array's insert position, and advance that position.

        This is ARINSERT. Return the last index written. If that index would exceed `INDEX_MAX`, write nothing and
        return None.
        """
        last = self.cursor + len(values) - 1
        if last > INDEX_MAX:
            return None
        for value in values:
            self.set(self.cursor, value)
            self.cursor += 1
        return last

    def insert_in_ring(self, size: int, values: Sequence[bytes]) -> int:
        """Write `values` to the array as to a ring buffer of `size` indexes, and return the last index written (ARRING).

        Writing continues where the previous insertion ended, and wraps around to index 0. If the ring had a different
        size before, the most recent values that fit are first moved to the start, in order.
        """
        length = self.length
        if length and (size < length or (size > length and 0 < self.cursor < length)):
            self._unroll_ring(min(size, length))
        index = 0
        for value in values:
            index = self.cursor % size
            self.set(index, value)
            self.cursor = index + 1
        return index

    def _unroll_ring(self, limit: int) -> None:
        """Keep only the `limit` most recently inserted values, and move them to the start of the array, oldest first.

        This prepares a ring buffer (ARRING) for a new size. Fewer values are kept if an empty index comes between them.
        """
        recent: list[bytes] = []
        index = (self.cursor or self.length) - 1
        for _ in range(limit):
            value = self.get(index % self.length)
            if value is None:
                break
            recent.append(value)
            index -= 1
        self._slices, self._slice_numbers, self._is_wide = {}, [], False
        self.count = self.length = self.cursor = 0
        self.insert(recent[::-1])

    def get_latest(self, count: int) -> list[bytes | None]:
        """Return the `count` most recently inserted values, newest first. `count` must not exceed the length.

        They are read backwards from the array's insert position, wrapping from index 0 to the end of the array. An
        empty index gives None.
        """
        index = (self.cursor or self.length) - 1
        latest = self.get_range(index, max(0, index - count + 1))
        return (
            latest if len(latest) == count else latest + self.get_range(self.length - 1, self.length - count + len(latest))
        )

    # Structure, for ARINFO --------------------------------------------------------------------------------------------

    def count_slices(self) -> int:
        """Return the number of non-empty slices (groups of 4096 indexes), for ARINFO."""
        return len(self._slices)

    def get_directory_size(self) -> tuple[int, int]:
        """Return the (capacity, block count) that ARINFO reports for the array's directory.

        The directory is Redis's table of pointers to slices (groups of 4096 indexes). The block count is 0 if Redis
        would use a flat, single-level table.
        """
        if not self._is_wide:
            return 1 << self._slice_numbers[-1].bit_length(), 0
        blocks = len({slice_number >> _BLOCK_BITS for slice_number in self._slice_numbers})
        return max(4, 1 << (blocks - 1).bit_length()), blocks
