"""Arrays (Redis 8.8): texts at places from 0 to 2^64 - 2, most of which may be empty.

They lie in slices of 4096 places, in dicts by place, so that a place far away costs what any other does; which slices there
are is known in order. An array has a cursor, the place where ARINSERT and ARRING write next.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator, Sequence

SLICE_BITS = 12
INDEX_MAX = (1 << 64) - 2
"""The last place. The length of an array, and its cursor, can be one more."""
_BLOCK_BITS = 11
"""As many slices a directory of Redis has."""


class Array:
    """The value of an array key. cursor: 0 until something was inserted, too."""

    __slots__ = ("_is_wide", "_slice_numbers", "_slices", "count", "cursor", "length")

    def __init__(self) -> None:
        self._slices: dict[int, dict[int, bytes]] = {}
        self._slice_numbers: list[int] = []
        self._is_wide = False
        """Whether there ever were more slices than a directory of Redis has."""
        self.count = 0
        self.length = 0
        """One more than the last place with a text."""
        self.cursor = 0

    def __len__(self) -> int:
        return self.count

    def copy(self) -> Array:
        """An equal one that shares nothing that changes."""
        twin = Array()
        twin._slices = {number: dict(texts) for number, texts in self._slices.items()}
        twin._slice_numbers, twin._is_wide = list(self._slice_numbers), self._is_wide
        twin.count, twin.length, twin.cursor = self.count, self.length, self.cursor
        return twin

    # Single places ------------------------------------------------------------------------------------------------

    def get(self, place: int) -> bytes | None:
        """The text at a place."""
        texts = self._slices.get(place >> SLICE_BITS)
        return None if texts is None else texts.get(place)

    def set(self, place: int, text: bytes) -> None:
        """Write a text to a place."""
        number = place >> SLICE_BITS
        texts = self._slices.get(number)
        if texts is None:
            texts = self._slices[number] = {}
            self._is_wide = self._is_wide or number >> _BLOCK_BITS > 0
            if not self._slice_numbers or number > self._slice_numbers[-1]:
                self._slice_numbers.append(number)
            else:
                insort(self._slice_numbers, number)
        self.count += place not in texts
        texts[place] = text
        if place >= self.length:
            self.length = place + 1

    def delete(self, place: int) -> bool:
        """Empty a place. False when it was."""
        number = place >> SLICE_BITS
        texts = self._slices.get(number)
        if texts is None or texts.pop(place, None) is None:
            return False
        self.count -= 1
        if not texts:
            self._drop_slice(number)
        self._update_length(place)
        return True

    def _drop_slice(self, number: int) -> None:
        del self._slices[number]
        del self._slice_numbers[bisect_left(self._slice_numbers, number)]

    def _update_length(self, place: int) -> None:
        """A place was emptied: if it was the last, find the one that is now."""
        if place + 1 < self.length:
            return
        if not self._slice_numbers:
            self.length = 0
            return
        texts = self._slices[self._slice_numbers[-1]]
        last = min(place, (self._slice_numbers[-1] + 1 << SLICE_BITS) - 1)
        while last not in texts:
            last -= 1
        self.length = last + 1

    # Ranges -------------------------------------------------------------------------------------------------------

    def items(self, start: int, end: int) -> Iterator[tuple[int, bytes]]:
        """Places with their texts, from `start` to `end`, both included; backwards when that is the lower."""
        low, high = min(start, end), max(start, end)
        order = self._slice_numbers
        numbers = order[bisect_left(order, low >> SLICE_BITS) : bisect_right(order, high >> SLICE_BITS)]
        backwards = start > end
        for number in reversed(numbers) if backwards else numbers:
            texts = self._slices[number]
            for place in sorted(texts, reverse=backwards):
                if low <= place <= high:
                    yield place, texts[place]

    def delete_range(self, low: int, high: int) -> int:
        """Empty the places from `low` to `high`, both included. Returns how many were not."""
        order = self._slice_numbers
        numbers = order[bisect_left(order, low >> SLICE_BITS) : bisect_right(order, high >> SLICE_BITS)]
        before = self.count
        for number in numbers:
            texts = self._slices[number]
            if low <= number << SLICE_BITS and (number + 1 << SLICE_BITS) - 1 <= high:
                self.count -= len(texts)
                texts = {}
            else:
                doomed = [place for place in texts if low <= place <= high]
                self.count -= len(doomed)
                for place in doomed:
                    del texts[place]
            if not texts:
                del self._slices[number]
        if numbers:
            at = bisect_left(order, numbers[0])
            order[at : at + len(numbers)] = [number for number in numbers if number in self._slices]
        if self.count < before and high + 1 >= self.length:
            self._update_length(self.length - 1)
        return before - self.count

    # The cursor ---------------------------------------------------------------------------------------------------

    def insert(self, texts: Sequence[bytes]) -> int | None:
        """Write texts from the cursor on. Returns the last place; None when there are not so many places left."""
        last = self.cursor + len(texts) - 1
        if last > INDEX_MAX:
            return None
        for place, text in enumerate(texts, self.cursor):
            self.set(place, text)
        self.cursor = last + 1
        return last

    def insert_in_ring(self, size: int, texts: Sequence[bytes]) -> int:
        """Write texts from the cursor on, and on from the start behind `size` places. Returns the last place.

        When the ring had another size before, the latest texts are first put in order, as many as there is room for.
        """
        length = self.length
        if length and (size < length or (size > length and 0 < self.cursor < length)):
            self._unroll_ring(min(size, length))
        place = 0
        for text in texts:
            place = self.cursor % size
            self.set(place, text)
            self.cursor = place + 1
        return place

    def _unroll_ring(self, most: int) -> None:
        """Keep the latest texts without a gap between them, `most` at most, from the first place on."""
        kept: list[bytes] = []
        place = (self.cursor or self.length) - 1
        for _ in range(most):
            text = self.get(place % self.length)
            if text is None:
                break
            kept.append(text)
            place -= 1
        self._slices, self._slice_numbers, self._is_wide = {}, [], False
        self.count = self.length = self.cursor = 0
        self.insert(kept[::-1])

    def get_latest(self, count: int) -> list[bytes | None]:
        """What is at the places before the cursor, the latest first, and on from the end: as many as there are texts."""
        place = (self.cursor or self.length) - 1
        found: list[bytes | None] = []
        for _ in range(min(count, self.count)):
            found.append(self.get(place))
            place = place - 1 if place else self.length - 1
        return found

    # What it is made of -------------------------------------------------------------------------------------------

    def get_slice_sizes(self) -> list[int]:
        """How many texts there are in each slice."""
        return [len(self._slices[number]) for number in self._slice_numbers]

    def get_directory_size(self) -> tuple[int, int]:
        """How many places Redis has for slices, and in how many directories if one is not enough: 0 for one."""
        if not self._is_wide:
            return 1 << self._slice_numbers[-1].bit_length(), 0
        blocks = len({number >> _BLOCK_BITS for number in self._slice_numbers})
        return max(4, 1 << (blocks - 1).bit_length()), blocks
