"""The reducers of GROUPBY. No I/O.

A reducer's state is a list that can be sent to another node. The result depends only on the rows, and not on the order in
which they or the states are combined: sums are exact, and samples are chosen by a hash of the row's rank.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from hashlib import blake2b
from itertools import islice
from typing import Any

from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.aggregation.ordering import Sorter, make_sort_columns, split_batches
from hashslot.node.queries.aggregation.plan import Reduction
from hashslot.node.search.values import Value, to_number


def flatten(values: list[Any]) -> Iterator[Any]:
    """Yield the elements of `values`, and those of nested lists in their place. NaN, which equals nothing, becomes text."""
    for value in values:
        if isinstance(value, list):
            yield from flatten(value)
        else:
            yield value if value == value else b"nan"


def _to_numbers(values: list[Any]) -> list[float]:
    """Return `values` as floats, converting numeric strings and leaving out anything else that is not a number."""
    if set(map(type, values)) == {float}:
        return values
    return [number for number in map(to_number, values) if number is not None]


def _sum_exactly(numbers: list[float]) -> list[float]:
    """Return a few numbers, largest first, whose exact sum is that of `numbers`."""
    terms, parts = list(numbers), []
    try:
        while part := math.fsum(terms):
            if not math.isfinite(part):
                return [part]
            parts.append(part)
            terms.append(-part)
    except OverflowError, ValueError:
        return [sum(numbers)]
    return parts


def _sort(items: Sequence[Any]) -> Steps[Sorter]:
    """Add `items` to a new `Sorter` in batches, and return it. Iterating over it gives the items in order."""
    sorter = Sorter()
    for batch in split_batches(items):
        yield from sorter.add(batch)
    return sorter


class Reducer(ABC):
    """Computes one property of each group. Unless a subclass says otherwise, its state is all of the group's inputs."""

    def __init__(self, reduction: Reduction, seed: int) -> None:
        """Create the object that computes one REDUCE clause, `reduction`. `seed` is the random seed for RANDOM_SAMPLE."""
        self._reduction, self._seed = reduction, seed

    def list_inputs(self, columns: Mapping[bytes, list[Any]], ranks: Sequence[Any]) -> Sequence[Any]:
        """Return the column of `columns` that this reducer aggregates, with one value per row.

        A reducer that reads no property, such as COUNT, gets `ranks`, the values that give the order of the rows.
        """
        return ranks if self._reduction.source is None else columns[self._reduction.source]

    def summarize(self, inputs: list[Any]) -> list[Any]:
        """Reduce the non-empty `inputs` of one group to a partial state, which `merge` and `compute` accept."""
        return [number for number in _to_numbers(inputs) if number == number]

    def merge(self, state: list[Any], other: list[Any]) -> None:
        """Merge `other`, a partial result of this reducer for the same group, into `state` in place."""
        state += other

    @abstractmethod
    def compute(self, state: list[Any]) -> Value | Steps[Value]:
        """Return the reducer's final value for a group's accumulated `state`, or a generator that computes it in steps."""


class _Count(Reducer):
    """COUNT. The state is [count]. It reads no column, so `grouping.py` builds that state without `summarize`."""

    def merge(self, state: list[Any], other: list[Any]) -> None:
        state[0] += other[0]

    def compute(self, state: list[Any]) -> Value:
        return float(state[0])


class _Sum(Reducer):
    """SUM and AVG. The state is the count of numbers, followed by the parts of their exact sum."""

    def summarize(self, inputs: list[Any]) -> list[Any]:
        numbers = _to_numbers(inputs)
        return [len(numbers), *_sum_exactly(numbers)]

    def merge(self, state: list[Any], other: list[Any]) -> None:
        state[:] = state[0] + other[0], *_sum_exactly(state[1:] + other[1:])

    def compute(self, state: list[Any]) -> Value:
        total: float = state[1] if len(state) > 1 else 0.0
        return total / max(1, state[0]) if self._reduction.function == "AVG" else total


class _Extreme(Reducer):
    """MIN and MAX. The state is [extreme], or empty."""

    def summarize(self, inputs: list[Any]) -> list[Any]:
        numbers = super().summarize(inputs)
        return [min(numbers) if self._reduction.function == "MIN" else max(numbers)] if numbers else []

    def merge(self, state: list[Any], other: list[Any]) -> None:
        state[:] = self.summarize(state + other)

    def compute(self, state: list[Any]) -> Value:
        return float(state[0]) if state else 0.0


class _Deviation(Reducer):
    """STDDEV, of a sample."""

    def compute(self, state: list[Any]) -> Steps[Value]:
        if len(state) < 2:
            return 0.0
        mean = (yield from self._add_up(state, float)) / len(state)
        return math.sqrt(
            (yield from self._add_up(state, lambda number: (number - mean) * (number - mean))) / (len(state) - 1)
        )

    def _add_up(self, numbers: list[float], term: Callable[[float], float]) -> Steps[float]:
        """Return the sum of `term(number)` over all `numbers`. The query may be suspended between batches."""
        parts: list[float] = []
        for batch in split_batches(numbers):
            parts = _sum_exactly([*parts, *map(term, batch)])
            yield None
        return parts[0] if parts else 0.0


class _Quantile(Reducer):
    """QUANTILE: the least number that at least this fraction of the numbers do not exceed."""

    def compute(self, state: list[Any]) -> Steps[Value]:
        rank, result = max(1, math.ceil(self._reduction.parameter * len(state))), 0.0
        for batch in split_batches(islice((yield from _sort(state)), rank)):
            result = batch[-1]
            yield None
        return result


class _Distinct(Reducer):
    """COUNT_DISTINCT and COUNT_DISTINCTISH, which is exact too. The state is [a dict whose keys are the values]."""

    def summarize(self, inputs: list[Any]) -> list[Any]:
        return [
            {repr(value) if type(value) is list or value != value else value: None for value in inputs if value is not None}
        ]

    def merge(self, state: list[Any], other: list[Any]) -> None:
        state[0].update(other[0])

    def compute(self, state: list[Any]) -> Value | Steps[Value]:
        return float(len(state[0]))


class _ToList(_Distinct):
    """TOLIST: the distinct values, sorted."""

    def summarize(self, inputs: list[Any]) -> list[Any]:
        return [{value: None for value in flatten(inputs) if value is not None}]

    def compute(self, state: list[Any]) -> Steps[Value]:
        sorter, values = Sorter(), []
        for batch in split_batches(state[0]):
            yield from sorter.add(zip(*make_sort_columns(batch, False), strict=True))
        for batch in split_batches(sorter):
            values += [value for _, value in batch]
            yield None
        return values


class _FirstValue(Reducer):
    """FIRST_VALUE. An input and the state are the row's sort key, rank and value."""

    def list_inputs(self, columns: Mapping[bytes, list[Any]], ranks: Sequence[Any]) -> Sequence[Any]:
        order = self._reduction.order
        keys = () if order is None else make_sort_columns(columns[order.name], order.is_descending)
        return list(zip(*keys, ranks, super().list_inputs(columns, ranks), strict=True))

    def summarize(self, inputs: list[Any]) -> list[Any]:
        return list(min(inputs))

    def merge(self, state: list[Any], other: list[Any]) -> None:
        state[:] = min(state, other)

    def compute(self, state: list[Any]) -> Value:
        value: Value = state[-1]
        return value


class _RandomSample(Reducer):
    """RANDOM_SAMPLE. An input is [a hash of the row's rank, its value], and the state has those with the least hashes."""

    def list_inputs(self, columns: Mapping[bytes, list[Any]], ranks: Sequence[Any]) -> Sequence[Any]:
        hashes = [blake2b(b"%d %r" % (self._seed, rank), digest_size=16).digest() for rank in ranks]
        return list(map(list, zip(hashes, super().list_inputs(columns, ranks), strict=True)))

    def summarize(self, inputs: list[Any]) -> list[Any]:
        return sorted(pair for pair in inputs if pair[1] is not None)[: int(self._reduction.parameter)]

    def merge(self, state: list[Any], other: list[Any]) -> None:
        state[:] = self.summarize(state + other)

    def compute(self, state: list[Any]) -> Value:
        return [value for _, value in state]


REDUCERS: dict[str, type[Reducer]] = {
    "COUNT": _Count,
    "SUM": _Sum,
    "AVG": _Sum,
    "MIN": _Extreme,
    "MAX": _Extreme,
    "STDDEV": _Deviation,
    "QUANTILE": _Quantile,
    "COUNT_DISTINCT": _Distinct,
    "COUNT_DISTINCTISH": _Distinct,
    "TOLIST": _ToList,
    "FIRST_VALUE": _FirstValue,
    "RANDOM_SAMPLE": _RandomSample,
}
RANKED_REDUCERS = ("FIRST_VALUE", "RANDOM_SAMPLE")
"""The reducers that need the ranks of the rows."""
