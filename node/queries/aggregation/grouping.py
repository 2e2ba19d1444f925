"""GROUPBY. No I/O.

Each row only appends its inputs to its group's lists, in loops that run in C. The reducers process those lists in bulk.
"""

import math
from collections import Counter, defaultdict, deque
from collections.abc import Generator, Iterator, Mapping, Sequence
from itertools import product
from typing import Any

from hashslot.node.keyspace.reachable import RowHolder
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.aggregation.ordering import Sorter, check_row_count, make_sort_columns, split_batches
from hashslot.node.queries.aggregation.plan import Group
from hashslot.node.queries.aggregation.reducers import REDUCERS, flatten

GROUPS_PER_ROW_MAX = 1024
"""A row whose properties are lists belongs to one group for each combination of their elements."""

_PENDING_ROWS_MAX = 32_768
_SUMMARIZED_INPUTS = 1024

Row = tuple[Any, ...]


class Grouper(RowHolder):
    """The groups of one GROUPBY. A group's key is the value of its property, or a tuple if there is not exactly one."""

    def __init__(self, step: Group, seed: int) -> None:
        """Create the accumulator of the groups of the GROUPBY `step`. `seed` is the random seed for RANDOM_SAMPLE."""
        self._step = step
        self._reducers = [REDUCERS[reduction.function](reduction, seed) for reduction in step.reductions]
        self._states: dict[Any, list[list[Any]]] = {}
        self._pending_counts: Counter[Any] = Counter()
        self._pending_inputs = [
            None if each.function == "COUNT" else defaultdict[Any, list[Any]](list) for each in step.reductions
        ]
        self._counted_inputs = next((lists for lists in self._pending_inputs if lists is not None), None)
        """Lists whose lengths are the pending counts, which saves counting each row."""
        self._pending_rows = 0

    def add(self, columns: Mapping[bytes, list[Any]], ranks: Sequence[Any]) -> Steps[None]:
        """Assign a batch of rows, given as `columns` by property name, to their GROUPBY groups.

        `ranks` gives the order of the rows. Raises CommandError if there are too many groups.
        """
        step = self._step
        inputs = [reducer.list_inputs(columns, ranks) for reducer in self._reducers]
        computed = [columns[name] for name in step.names if name not in step.loaded]
        keys = [columns[name] for name in step.names]
        if not any(type(value) is list or value != value for column in computed for value in column):
            yield from self._append(
                keys[0] if len(keys) == 1 else list(zip(*keys, strict=True)) or [()] * len(ranks), inputs
            )
            return
        for position, values in enumerate(zip(*keys, strict=True)):
            choices = [list(flatten([value])) or [None] for value in values]
            if math.prod(map(len, choices)) > GROUPS_PER_ROW_MAX:
                raise CommandError(f"A row cannot belong to more than {GROUPS_PER_ROW_MAX} groups")
            row_keys = choices[0] if len(keys) == 1 else list(product(*choices))
            yield from self._append(row_keys, [[column[position]] * len(row_keys) for column in inputs])
            yield None

    def add_group(self, key: Any, count: int, columns: Mapping[bytes, list[Any]]) -> None:
        """Feed `count` rows, given as `columns` by property name, to the reducers of the one group `key`.

        This is valid only if no reducer depends on the order of the rows.
        """
        pairs = zip(self._step.reductions, self._reducers, strict=True)
        self.merge(
            key, [[count] if each.source is None else reducer.summarize(columns[each.source]) for each, reducer in pairs]
        )

    def _append(self, keys: list[Any], inputs: Sequence[Sequence[Any]]) -> Steps[None]:
        """Buffer a batch of rows by group, and run the reducers once enough rows are buffered.

        `keys` holds the group key of each row, and `inputs` holds one column of values for each reducer.
        """
        if self._counted_inputs is None:
            self._pending_counts.update(keys)
        for lists, column in zip(self._pending_inputs, inputs, strict=True):
            if lists is not None:
                deque(map(list.append, map(lists.__getitem__, keys), column), maxlen=0)
                yield None
        self._pending_rows += len(keys)
        if self._pending_rows >= _PENDING_ROWS_MAX:
            yield from self._summarize_pending()

    def _summarize_pending(self) -> Steps[None]:
        """Run the reducers on the rows buffered for each group, merge the results into that group, and empty the buffers."""
        counted = self._counted_inputs
        for key in list(counted or self._pending_counts):
            count = self._pending_counts.pop(key) if counted is None else len(counted[key])
            inputs = [None if lists is None else lists.pop(key) for lists in self._pending_inputs]
            for start in range(0, count, _SUMMARIZED_INPUTS):
                states, stop = [], min(count, start + _SUMMARIZED_INPUTS)
                for reducer, values in zip(self._reducers, inputs, strict=True):
                    states.append([stop - start] if values is None else reducer.summarize(values[start:stop]))
                    if count > 16:
                        yield None
                self.merge(key, states)
            yield None
        self._pending_rows = 0

    def merge(self, key: Any, states: list[list[Any]]) -> None:
        """Merge the reducers' partial `states` into the group `key`. The caller must not use `states` afterwards.

        Raises CommandError if there are too many groups.
        """
        known = self._states.setdefault(key, states)
        if known is states:
            check_row_count(len(self._states))
            return
        for reducer, state, other in zip(self._reducers, known, states, strict=True):
            reducer.merge(state, other)

    def take_states(self) -> Steps[dict[Any, list[list[Any]]]]:
        """Return each group's partial reducer results, which the node that coordinates the query combines with `merge`."""
        yield from self._summarize_pending()
        return self._states

    def compute_rows(self) -> Steps[Iterator[Row]]:
        """Finish the GROUPBY: return one row per group, sorted by the group's key, and empty this object.

        Each row holds internal sort keys, then the grouped properties, then the results of the reducers.
        """
        yield from self._summarize_pending()
        sorter, width = Sorter(), len(self._step.names)
        for groups in split_batches(self._states.popitem() for _ in range(len(self._states))):
            rows = []
            for key, states in groups:
                row = [key] if width == 1 else list(key)
                for reducer, state in zip(self._reducers, states, strict=True):
                    result = reducer.compute(state)
                    row.append((yield from result) if isinstance(result, Generator) else result)
                rows.append(row)
            columns = [list(column) for column in zip(*rows, strict=True)]
            keys = [part for column in columns[:width] for part in make_sort_columns(column, False)]
            yield from sorter.add(zip(*keys, range(len(rows)), *columns, strict=True))
            yield None
        return iter(sorter)
