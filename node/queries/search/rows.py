"""Keep the first rows of a query in their order, in slices. No I/O."""

from collections.abc import Iterable
from heapq import merge
from itertools import islice
from typing import Any

from hashslot.node.keyspace.reachable import RowHolder
from hashslot.node.protocol.steps import Steps

BATCH_SIZE = 256
_MERGED_PER_STEP = 512

Row = tuple[Any, ...]


def merge_rows(runs: list[list[Row]], count: int, is_descending: bool = False) -> Steps[list[Row]]:
    """Return the first `count` rows of `runs`, each of which is sorted."""
    if len(runs) == 1 or sum(map(len, runs)) <= _MERGED_PER_STEP:
        return (runs[0] if len(runs) == 1 else sorted([row for run in runs for row in run], reverse=is_descending))[:count]
    merged, rows = islice(merge(*runs, reverse=is_descending), count), []
    while step := list(islice(merged, _MERGED_PER_STEP)):
        rows += step
        yield None
    return rows


class BestRows(RowHolder):
    """Collects rows, and keeps the first `count` in their order."""

    def __init__(self, count: int, is_descending: bool = False) -> None:
        """Create a collector that keeps the `count` lowest rows added to it, or the highest if `is_descending`."""
        self._count, self._is_descending, self._size = count, is_descending, 0
        self._runs: list[list[Row]] = []

    def add(self, rows: Iterable[Row]) -> None:
        """Add a batch of `rows`, in any order."""
        self._runs.append(sorted(rows, reverse=self._is_descending)[: self._count])
        self._size += len(self._runs[-1])

    @property
    def is_crowded(self) -> bool:
        """Whether the collector holds far more rows than it must keep, so that it is time to call `reduce`."""
        return self._size > 3 * self._count + _MERGED_PER_STEP

    def reduce(self) -> Steps[list[Row]]:
        """Merge the rows added so far, keep only the requested number of best ones, and return those in order."""
        rows = yield from merge_rows(self._runs, self._count, self._is_descending)
        self._runs, self._size = [rows], len(rows)
        return rows
