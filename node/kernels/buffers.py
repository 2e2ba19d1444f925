"""`ElementBuffer`: elements on their way from a value to a reply or to another value.

The native form keeps all elements in one block of memory, so an element that only passes through never becomes a Python
object. A buffer is a copy: later changes of the value do not affect it.
"""

from array import array
from math import nan
from sys import float_info
from typing import Any

from hashslot.node.kernels.elements import locate_element, split_elements
from hashslot.node.kernels.scalars import parse_double
from hashslot.node.native.boundary import shared_constant
from hashslot.node.text.glob import compile_glob

LIST = shared_constant("LAYOUT_LIST", 0)
"""The layout of a plain sequence."""
SET = shared_constant("LAYOUT_SET", 1)
"""The layout of distinct members."""
MAP = shared_constant("LAYOUT_MAP", 2)
"""The layout of distinct names that alternate with their values."""
PAIRS = shared_constant("LAYOUT_PAIRS", 3)
"""The same, but names may repeat."""
SCORED = shared_constant("LAYOUT_SCORED", 4)
"""The layout of members that each have a score. In any other layout, every score is 1."""


class ElementBuffer:
    """A sequence of strings that can only grow. Each index that is passed to a method must exist.

    Attributes:
        layout: what the elements mean. It may be changed, but to `SCORED` only with `add_scores`.
        longest: the length of the longest element.
    """

    __slots__ = ("_elements", "_indexes", "_scores", "layout", "longest")

    _elements: list[bytes]
    _indexes: dict[bytes, int]
    _scores: list[float]
    layout: int
    longest: int

    def __len__(self) -> int:
        return len(self._elements)

    def get(self, index: int) -> bytes:
        """Return the element at `index`."""
        return self._elements[index]

    def get_score(self, index: int) -> float:
        """Return the score of the element at `index`."""
        return self._scores[index] if self.layout == SCORED else 1.0

    def set_score(self, index: int, score: float) -> None:
        """Replace the score of the element at `index`, if the layout has scores."""
        if self.layout == SCORED:
            self._scores[index] = score

    def add_scores(self) -> None:
        """Change the layout to `SCORED`, with the score 1 for each element."""
        self._scores, self.layout = [1.0] * len(self._elements), SCORED

    def to_list(self) -> list[bytes]:
        """Return a new list of the elements."""
        return self._elements[:]

    # Adding -----------------------------------------------------------------------------------------------------------

    def append(self, element: bytes, score: float) -> None:
        """Add `element` with `score`."""
        self._elements.append(element)
        self.longest = max(self.longest, len(element))
        if self.layout == SCORED:
            self._scores.append(score)

    def extend(self, elements: list[bytes]) -> None:
        """Add `elements`. Here and below, an element that has no score gets 1."""
        self._elements += elements
        self.longest = max(self.longest, max(map(len, elements), default=0))
        if self.layout == SCORED:
            self._scores += [1.0] * len(elements)

    def copy_from(self, source: ElementBuffer, index: int, score: float) -> None:
        """Add the element at `index` of another buffer, with `score`."""
        self.append(source.get(index), score)

    def add_packed(self, packed: bytes, count: int, start: int, stop: int) -> None:
        """Add those from index `start` up to `stop` of the `count` elements in `packed` (`elements.py`)."""
        self.extend(split_elements(packed, locate_element(packed, count, start), stop - start))

    def add_ranks(self, packed: bytes, count: int, start: int, stop: int, reverse: bool) -> None:
        """Add those from rank `start` up to `stop` of the `count` members in `packed` (`scores.py`), with their scores."""
        step = -1 if reverse else 1
        members = packed[8 * count :]
        self.extend(split_elements(members, locate_element(members, count, start), stop - start)[::step])
        if self.layout == SCORED and start < stop:
            self._scores[start - stop :] = array("d", packed[8 * start : 8 * stop])[::step]

    def add_pairs(self, data: bytes, first: int, second: int, with_names: bool, with_values: bool) -> None:
        """Add names, values or both. In `data`, the byte `second` ends each name, and `first` surrounds each pair."""
        items = data.replace(b"%c" % second, b"%c" % first).split(b"%c" % first)[1:-1]
        self.extend(items if with_names and with_values else items[with_values::2])

    def add_integers(self, numbers: array[int], start: int, stop: int) -> None:
        """Add the decimal forms of `numbers[start:stop]`."""
        self.extend([b"%d" % number for number in numbers[start:stop]])

    # Examining --------------------------------------------------------------------------------------------------------

    def find(self, source: ElementBuffer, index: int) -> int:
        """Return where this buffer, whose elements are distinct, has the element at `index` of `source`, or -1.

        The first call builds a hash table, which later calls extend.
        """
        for position in range(len(self._indexes), len(self._elements)):
            self._indexes[self._elements[position]] = position
        return self._indexes.get(source.get(index), -1)

    def look_up(self, index: int, table: Any) -> float:
        """Return the score that the element at `index` has in the table of a set or sorted set, or NaN if it is absent."""
        score = table.get(self._elements[index], nan)
        return score if isinstance(score, float) else 1.0

    def matches(self, index: int, pattern: bytes) -> bool:
        """Return whether the element at `index` matches the glob `pattern`."""
        return bool(compile_glob(pattern)(self._elements[index]))

    def parse_number(self, index: int) -> float:
        """Return `parse_double` of the element at `index`, or NaN if it is not a number, or is subnormal."""
        number = parse_double(self._elements[index])
        return nan if number is None or 0 < abs(number) < float_info.min else number

    def sort(self, descending: bool, limit: int) -> ElementBuffer:
        """Return a new buffer with the first `limit` elements in the order of their scores, and then bytewise."""
        result = create_buffer(self.layout)
        if self.layout != SCORED:
            result.extend(sorted(self._elements, reverse=descending)[:limit])
            return result
        entries = sorted(zip(self._scores, self._elements, strict=True), reverse=descending)[:limit]
        result.extend([element for _, element in entries])
        result._scores = [score for score, _ in entries]
        return result


def create_buffer(layout: int) -> ElementBuffer:
    """Return an empty buffer."""
    buffer = ElementBuffer()
    buffer.layout, buffer.longest = layout, 0
    buffer._elements, buffer._scores, buffer._indexes = [], [], {}
    return buffer
