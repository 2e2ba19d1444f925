"""Find the matches of one shard that are nearest to the vector of a KNN clause, in slices. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Protocol

from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.search.rows import BATCH_SIZE, BestRows
from hashslot.node.search import plan, syntax
from hashslot.node.search.index import SearchIndex
from hashslot.node.search.kernels import Matches
from hashslot.node.search.tables import Domain

_GRAPH_COST_MAX = 400_000
_COMPARISONS_PER_EFFORT = 25
"""About how many vectors a search of the graph compares for each one that it returns."""


class NearestFilter(Protocol):
    """The part of a query that comes before its KNN clause. `Selection` implements it."""

    index: SearchIndex

    def pause(self) -> Steps[None]:
        """Let the query be suspended."""

    def split_windows(self, total_cost: int, cost: int) -> Iterator[range]:
        """Divide the document numbers into ranges that take one step each."""

    def evaluate(self, within: Domain) -> Matches:
        """Return the documents `within` a domain that match."""

    def visit(self, consume: Callable[[Matches], Steps[None] | None], size: int, extra_cost: int = 0) -> Steps[int]:
        """Pass all matches to `consume`."""


class NearestSearch:
    """One KNN clause on one shard."""

    def __init__(self, query_filter: NearestFilter, clause: syntax.VectorClause, matching: int, ties_by_key: bool) -> None:
        """Prepare to search among the matches of `query_filter`, which are estimated to number `matching`."""
        self._filter, self._clause, self._matching, self._ties_by_key = query_filter, clause, matching, ties_by_key

    def find_keys(self) -> Steps[list[bytes]]:
        """Return the keys of the matches that are nearest to the vector of the clause."""
        clause = self._clause
        documents, table, count = self._filter.index.documents, self._filter.index.vectors[clause.field], clause.count
        best, cost, by_key = BestRows(count), plan.estimate_distance_cost(clause.vector), self._ties_by_key

        seen: set[bytes] = set()

        def consume(matches: Matches) -> Steps[None]:
            """Keep the nearest of `matches`."""
            nearest = documents.select_best(table.measure(clause.vector, matches), count, 0, by_key)
            keys = documents.list_keys(nearest)
            rows = zip(nearest.list_scores(), keys if by_key else documents.list_sequences(nearest), keys, strict=True)
            best.add([row for row in rows if row[2] not in seen])  # A vector may be linked, and so found again, meanwhile.
            seen.update(keys)
            if best.is_crowded:
                yield from best.reduce()

        if count and not (yield from self._search_graph(clause, consume)):
            best, seen = BestRows(count), set()
            yield from self._filter.visit(consume, 1 << 30 if count <= BATCH_SIZE else 4 * BATCH_SIZE, cost)
        return [row[2] for row in (yield from best.reduce())]

    def _search_graph(self, clause: syntax.VectorClause, consume: Callable[[Matches], Steps[None]]) -> Steps[bool]:
        """Pass matches from the HNSW graph, and those that are not linked yet, to `consume`. Return False if comparing
        the vectors of all matches is cheaper, or the graph has not yielded enough.
        """
        table, layout = self._filter.index.vectors[clause.field], self._filter.index.schema.fields[clause.field].vector
        attributes, cost = clause.attributes or {}, plan.estimate_distance_cost(clause.vector)
        assert layout is not None
        if (
            not table.linked_count
            or table.linkable_count > table.linked_count
            or attributes.get(b"hybrid_policy", b"").upper() == b"ADHOC_BF"
        ):
            return False
        matching = max(1, min(self._matching, len(table)))
        effort = max(int(attributes.get(b"ef_runtime", layout.search_effort)), clause.count * len(table) // matching)
        affordable = min(matching, _GRAPH_COST_MAX // cost) // _COMPARISONS_PER_EFFORT
        if effort > affordable:
            return False
        for window in self._filter.split_windows(table.linkable_count * cost, cost) if table.linkable_count else ():
            yield from consume(self._filter.evaluate(table.match_unlinked(window)))
            yield from self._filter.pause()
        while len(matches := self._filter.evaluate(table.search_graph(clause.vector, effort))) < clause.count:
            effort *= 3
            if effort > affordable:
                return False
            yield from self._filter.pause()
        yield from consume(matches)
        return True
