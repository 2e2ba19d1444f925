"""Sort any number of rows in short steps. No I/O.

The order is total, so that it cannot depend on how rows are divided among shards: numbers, strings, lists, and NaN.
As in Redis, SORTBY takes NULL for the least value, and puts missing values last in either direction.
"""

import heapq
from collections.abc import Iterable, Iterator
from itertools import islice
from operator import neg
from typing import Any

from hashslot.node.keyspace.reachable import RowHolder
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.aggregation.plan import ROWS_MAX
from hashslot.node.search.values import Value

BATCH_ROWS = 256
TOO_MANY_ROWS = f"An aggregation is limited to {ROWS_MAX} rows or groups. Narrow the query, or add LIMIT"

_RUN_ROWS = 512
_FIRST, _NUMBER, _STRING, _LIST, _NAN, _LAST = range(6)
_INVERTED = bytes(range(255, -1, -1))


def make_sort_columns(
    values: list[Any], is_descending: bool, is_none_last: bool = True
) -> tuple[Iterable[int], Iterable[Any]]:
    """Return sort keys for `values` as two parallel lists: the rank of each value's type, and its key within that type.

    Sorting the pairs in ascending order puts `values` in the requested order.
    """
    if set(map(type, values)) == {float} and (total := sum(values)) == total:
        return [_NUMBER] * len(values), list(map(neg, values)) if is_descending else values
    none_key = _LAST if is_none_last or is_descending else _FIRST, 0.0
    keys = [none_key if value is None else _make_sort_key(value, is_descending) for value in values]
    return [kind for kind, _ in keys], [key for _, key in keys]


def _make_sort_key(value: Value, is_descending: bool) -> tuple[int, float | bytes]:
    """Return the sort key of `value`: the rank of its type, and a key that is inverted if `is_descending`."""
    if isinstance(value, float):
        return (_NUMBER, -value if is_descending else value) if value == value else (_NAN, 0.0)
    kind, text = (_STRING, value) if isinstance(value, bytes) else (_LIST, repr(value).encode())
    # With a terminator that is less than any byte, a string's inverse sorts after those of its extensions.
    return kind, (text.replace(b"\0", b"\0\1") + b"\0\0").translate(_INVERTED) if is_descending else text


def split_batches(rows: Iterable[Any]) -> Iterator[list[Any]]:
    """Yield `rows` in lists of `BATCH_ROWS`."""
    remaining = iter(rows)
    while batch := list(islice(remaining, BATCH_ROWS)):
        yield batch


def drain(items: list[Any]) -> Iterator[Any]:
    """Yield `items` in order and remove them, so that they are not all freed at once in the end."""
    items.reverse()
    while items:
        yield items.pop()


class Sorter(RowHolder):
    """Collects comparable items in sorted runs, and merges those. With a `count`, only that many of the least are kept."""

    def __init__(self, count: int | None = None) -> None:
        """Create an empty incremental sorter. With `count`, only that many of the lowest items are needed."""
        self._count = count
        self._runs: list[list[Any]] = []
        self._unsorted: list[Any] = []
        self._bound: Any = None
        """An item that at least `count` items do not exceed, once one is known."""
        self.size = 0

    def add(self, items: Iterable[Any]) -> Steps[None]:
        """Add a batch of `items` to be sorted. If only the lowest items are needed, the others may be dropped."""
        bound, count, size_before = self._bound, self._count, len(self._unsorted)
        if count == 0:
            return
        self._unsorted += items if bound is None else [item for item in items if item < bound]
        self.size += len(self._unsorted) - size_before
        if len(self._unsorted) >= _RUN_ROWS:
            self._runs.append(sorted(self._unsorted))
            self._unsorted = []
            yield None
            if count is not None and self.size >= 2 * count:
                kept = yield from self.to_list()
                self._runs, self._bound, self.size = [kept], kept[-1], len(kept)

    def __iter__(self) -> Iterator[Any]:
        """Remove the items and return them in ascending order."""
        runs, self._runs, self._unsorted = [*self._runs, sorted(self._unsorted)], [], []
        return islice(heapq.merge(*map(drain, runs)), self._count)

    def to_list(self) -> Steps[list[Any]]:
        """Remove the items and return them in ascending order."""
        items: list[Any] = []
        for batch in split_batches(self):
            items += batch
            yield None
        return items


def check_row_count(count: int) -> None:
    """Raise CommandError if `count` exceeds the number of rows that one FT.AGGREGATE step may hold."""
    if count > ROWS_MAX:
        raise CommandError(TOO_MANY_ROWS)
