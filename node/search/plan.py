"""The operators that evaluate a query on the tables of an index. No I/O.

An operator finds its matches within a domain: a range of document numbers, or earlier matches. Scores are added in the
order of the query, whatever the order of evaluation, so that every shard rounds alike.
"""

import math
from abc import ABC, abstractmethod
from bisect import bisect_right
from collections.abc import Callable
from heapq import heapify, heapreplace
from operator import attrgetter

from hashslot.node.search.kernels import KERNEL_COST, DocumentTable, Matches, NumberTable, TermTable, VectorTable
from hashslot.node.search.tables import Domain, Scoring
from hashslot.node.types import geohash

PYTHON_COST = 300
"""The cost of examining one document in Python. The unit is 10 ns."""
_COUNT = attrgetter("count")


class Operator(ABC):
    """A step of a query.

    Attributes:
        count: About how many documents match, or more.
        cost: The cost of each document of a domain.
        total_cost: The cost of the whole index as the domain.
    """

    __slots__ = ("cost", "count", "total_cost")

    count: int
    cost: int
    total_cost: int

    @abstractmethod
    def match(self, within: Domain) -> Matches:
        """Return the matching documents among the candidates in `within`, with their scores."""

    def list_text_terms(self) -> list[bytes]:
        """Return the query's terms for TEXT fields that a document matched by this operator may contain."""
        return []

    def _set_cost(self, count: int, cost: int) -> None:
        """Store the planner's estimate that this operator examines `count` documents, at a time `cost` for each."""
        self.count, self.cost, self.total_cost = count, cost, count * cost


class TermOperator(Operator):
    """The documents that have a term. `scoring` is set once the statistics are known."""

    __slots__ = ("_documents", "field", "fields", "scoring", "table", "term", "weight")

    def __init__(
        self, documents: DocumentTable, table: TermTable, field: bytes | None, term: bytes, fields: bytes, weight: float
    ) -> None:
        """Create an operator that matches the documents that contain `term`, according to `table`.

        For a tag, `field` is the TAG field. For text, `field` is None, and `fields` holds the numbers of the TEXT fields to
        search, or b"" for all.
        """
        self._documents, self.table, self.field, self.term, self.fields, self.weight = (
            documents,
            table,
            field,
            term,
            fields,
            weight,
        )
        self.scoring: Scoring | None = None
        self._set_cost(table.count(term), KERNEL_COST)

    def match(self, within: Domain) -> Matches:
        return self.table.match(self.term, self.fields, within, self.scoring, self._documents)

    def list_text_terms(self) -> list[bytes]:
        return [self.term] if self.field is None else []


class AllOperator(Operator):
    """All documents."""

    __slots__ = ("_documents", "scoring", "weight")

    def __init__(self, documents: DocumentTable, weight: float) -> None:
        """Create a query plan operator that matches all `documents`, as the query `*` does."""
        self._documents, self.weight = documents, weight
        self.scoring: Scoring | None = None
        self._set_cost(documents.end, KERNEL_COST)

    def match(self, within: Domain) -> Matches:
        return self._documents.match_all(within, self.scoring)


class RangeOperator(Operator):
    """The documents that have a number in a range."""

    __slots__ = ("_high", "_low", "_score", "_table")

    def __init__(self, table: NumberTable, low: float, high: float, score: float) -> None:
        """Create a query plan operator that matches the documents with a value from `low` to `high`, inclusive.

        Each match gets the same `score`.
        """
        self._table, self._low, self._high, self._score = table, low, high, score
        self._set_cost(table.estimate(low, high), KERNEL_COST)
        self.total_cost = min(4 * self.count, len(table)) * KERNEL_COST

    def match(self, within: Domain) -> Matches:
        matches = self._table.match(self._low, self._high, within)
        if self._score:
            matches.fill_scores(self._score)
        return matches


class RadiusOperator(Operator):
    """The documents that have a vector near another."""

    __slots__ = ("_radius", "_table", "_vector")

    def __init__(self, table: VectorTable, vector: bytes, radius: float) -> None:
        """Create a query plan operator that matches the documents with a vector within `radius` of `vector`."""
        self._table, self._vector, self._radius = table, vector, radius
        self._set_cost(len(table), estimate_distance_cost(vector))

    def match(self, within: Domain) -> Matches:
        matches = self._table.measure(self._vector, within).keep_up_to(self._radius)
        matches.fill_scores(0.0)
        return matches


def estimate_distance_cost(vector: bytes) -> int:
    """Estimate the time to compute the distance from `vector` to one document's vector, in units of about 10 ns."""
    return (2 + len(vector) // 64) * KERNEL_COST * (1 if KERNEL_COST == 1 else 3)


class KeysOperator(Operator):
    """The documents with certain keys."""

    __slots__ = ("_documents", "_keys", "_matches", "_read_version", "_version")

    def __init__(self, documents: DocumentTable, keys: list[bytes], read_version: Callable[[], int]) -> None:
        """Create a query plan operator that matches the documents with the given `keys`.

        The keys are looked up again whenever the index's version, `read_version()`, has changed.
        """
        self._documents, self._keys, self._read_version = documents, keys, read_version
        self._matches, self._version = Matches(), -1
        self._set_cost(len(keys), KERNEL_COST)

    def match(self, within: Domain) -> Matches:
        if self._version != self._read_version():
            self._matches, self._version = find_documents(self._documents, self._keys), self._read_version()
        if isinstance(within, range):
            return Matches([number for number in self._matches.list_numbers() if number in within])
        return self._matches.subtract(self._matches.subtract(within))


def find_documents(documents: DocumentTable, keys: list[bytes]) -> Matches:
    """Return the documents that have these `keys`."""
    return Matches([number for number in map(documents.find, keys) if number >= 0])


class UnionOperator(Operator):
    """The documents that match any operand. Without operands, none does."""

    __slots__ = ("_takes_highest", "operands")

    def __init__(self, operands: list[Operator], takes_highest: bool = False) -> None:
        """Create the union of `operands`. A document gets the sum of its scores, or the highest if `takes_highest`."""
        self.operands, self._takes_highest = operands, takes_highest
        self.count = self.cost = self.total_cost = 0
        for operand in operands:
            self.count += operand.count
            self.cost += operand.cost
            self.total_cost += 2 * operand.total_cost

    def match(self, within: Domain) -> Matches:
        found = [matches for operand in self.operands if (matches := operand.match(within))]
        return Matches() if not found else found[0] if len(found) == 1 else found[0].unite(found[1:], self._takes_highest)

    def list_text_terms(self) -> list[bytes]:
        return [term for operand in self.operands for term in operand.list_text_terms()]


class IntersectOperator(Operator):
    """The documents that match all operands. The most selective one is evaluated first."""

    __slots__ = ("_by_count", "operands")

    def __init__(self, operands: list[Operator]) -> None:
        """Create a query plan operator that matches the documents that all `operands` match. There must be at least one."""
        self.operands, self._by_count = operands, sorted(operands, key=_COUNT)
        first = self._by_count[0]
        self.count, self.cost, self.total_cost = first.count, first.cost, first.total_cost
        for operand in self._by_count[1:]:
            self.cost += operand.cost
            self.total_cost += min(3 * first.count * operand.cost, first.count + operand.total_cost)

    def match(self, within: Domain) -> Matches:
        found = {}
        for operand in self._by_count:
            within = matches = found[operand] = operand.match(within)
            if not matches:
                return matches
        if len(found) == 2:  # Two scores add up alike in either order.
            matches.add_scores(found[self._by_count[0]])
            return matches
        matches = matches.slice(0, len(matches))
        matches.fill_scores(0.0)
        for operand in self.operands:
            matches.add_scores(found[operand])
        return matches

    def list_text_terms(self) -> list[bytes]:
        return [term for operand in self.operands for term in operand.list_text_terms()]


class NotOperator(Operator):
    """The documents that do not match an operand."""

    __slots__ = ("_documents", "_operand")

    def __init__(self, documents: DocumentTable, operand: Operator) -> None:
        """Create a query plan operator that matches those of `documents` that `operand` does not match."""
        self._documents, self._operand = documents, operand
        self.count, self.cost = documents.end, operand.cost + KERNEL_COST
        self.total_cost = operand.total_cost + documents.end * KERNEL_COST

    def match(self, within: Domain) -> Matches:
        return self._documents.match_all(within, None).subtract(self._operand.match(within))


class OptionalOperator(NotOperator):
    """All documents, with the scores of those that match an operand."""

    __slots__ = ()

    def match(self, within: Domain) -> Matches:
        matches = self._documents.match_all(within, None)
        matches.add_scores(self._operand.match(within))
        return matches

    def list_text_terms(self) -> list[bytes]:
        return self._operand.list_text_terms()


class FilterOperator(Operator):
    """The matches of an operand that pass a further test."""

    __slots__ = ("_keep", "operand")

    def __init__(self, operand: Operator, keep: Callable[[Matches], Matches], cost: int) -> None:
        """Create an operator that filters the matches of `operand` through `keep`, which costs `cost` per document."""
        self.operand, self._keep = operand, keep
        self.count, self.cost, self.total_cost = (
            operand.count,
            operand.cost + cost,
            operand.total_cost + operand.count * cost,
        )

    def match(self, within: Domain) -> Matches:
        return self._keep(self.operand.match(within))

    def list_text_terms(self) -> list[bytes]:
        return self.operand.list_text_terms()


def filter_in_python(operand: Operator, accepts: Callable[[int], bool], cost: int = PYTHON_COST) -> FilterOperator:
    """Return an operator that keeps a match of `operand` only if `accepts(document_number)` is true."""

    def keep(matches: Matches) -> Matches:
        """Return those of `matches` for which the filter's predicate, `accepts(document_number)`, is true."""
        return matches.subtract(Matches([number for number in matches.list_numbers() if not accepts(number)]))

    return FilterOperator(operand, keep, cost)


def match_circle(table: NumberTable, circle: geohash.Circle, score: float) -> Operator:
    """Return a query plan operator that matches the documents with a GEO position inside `circle`."""
    ranges = [RangeOperator(table, low, high - 1, score) for low, high in geohash.iter_score_ranges(circle)]

    def is_inside(number: int) -> bool:
        """Return whether one of a document's positions is in the circle."""
        return any(circle.distance_m(geohash.decode(value)) is not None for value in table.get(number))

    return filter_in_python(UnionOperator([*ranges], takes_highest=True), is_inside, 2 * PYTHON_COST)


def are_near(positions: list[list[int]], slop: int, is_in_order: bool) -> bool:
    """Return whether a query's words occur in a document with at most `slop` other words between them (-1: no limit).

    `positions` has a list of positions for each word. An empty list, as for an absent optional word, is ignored. With
    `is_in_order`, the words must also occur in the order of their lists.
    """
    positions = [each for each in positions if each]
    if len(positions) < 2:
        return True
    span_max = math.inf if slop < 0 else slop + len(positions) - 1
    if is_in_order:
        for start in positions[0]:
            last = start
            for each in positions[1:]:
                if (index := bisect_right(each, last)) == len(each):
                    return False
                last = each[index]
            if last - start <= span_max:
                return True
        return False
    heads = [(each[0], which, 0) for which, each in enumerate(positions)]
    last = max(heads)[0]
    heapify(heads)
    while last - heads[0][0] > span_max:
        _, which, index = heads[0]
        if index + 1 == len(positions[which]):
            return False
        last = max(last, positions[which][index + 1])
        heapreplace(heads, (positions[which][index + 1], which, index + 1))
    return True


def measure_spread(positions: list[list[int]]) -> int:
    """Return the divisor with which TFIDF and BM25 penalize a document whose matching words are far apart.

    `positions` has a list of positions for each word. The non-empty lists are paired (first with second, third with
    fourth), and the divisor is the Euclidean norm of the pairs' smallest distances, rounded down. If that is 0, the divisor
    is one less than the number of lists, but at least 1.
    """
    present, squares = [each for each in positions if each], 0
    for first, second in zip(present[::2], present[1::2], strict=False):
        after = [bisect_right(second, position) for position in first]
        squares += min(abs(a - b) for a, at in zip(first, after, strict=True) for b in second[max(0, at - 1) : at + 1]) ** 2
    return math.isqrt(squares) or max(1, len(positions) - 1)
