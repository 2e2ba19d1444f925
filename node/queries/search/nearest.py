"""Find the matches of one shard that are nearest to the vector of a KNN clause, in slices. No I/O."""

from collections.abc import Callable, Iterator
from typing import Protocol

from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.search.rows import BATCH_SIZE, BestRows, Row
from hashslot.node.search import plan, syntax
from hashslot.node.search.graph_search import COMPARISONS_MAX, count_per_step, search_graph
from hashslot.node.search.index import SearchIndex
from hashslot.node.search.kernels import Matches
from hashslot.node.search.tables import Domain, RankOrder

_COMPARISONS_MIN, _COMPARISONS_PER_EFFORT = 200, 5
"""A search of the graph compares at least about this many vectors, and this many more for each one that it returns."""
_SCANNED_PER_CANDIDATE = 25
"""Up to this many matches for each candidate that the graph would have to yield, an exact scan is preferred."""
_ATTEMPTS = 3


class NearestFilter(Protocol):
    """The part of a query that comes before its KNN clause. `Selection` implements it."""

    index: SearchIndex

    def pause(self) -> Steps[None]:
        """Give the event loop a chance to suspend this query and serve other clients."""

    def split_windows(self, total_cost: int, cost: int) -> Iterator[range]:
        """Split the document numbers into ranges that are each small enough to evaluate without a pause."""

    def evaluate(self, within: Domain) -> Matches:
        """Return the documents in `within` that match the KNN query's filter."""

    def visit(self, consume: Callable[[Matches], Steps[None] | None], size: int, extra_cost: int = 0) -> Steps[int]:
        """Pass the documents that match the KNN query's filter to `consume` in batches of `size`. Return their number."""


class NearestSearch:
    """One KNN clause on one shard."""

    def __init__(
        self, query_filter: NearestFilter, clause: syntax.VectorClause, root: plan.Operator, ties_by_key: bool
    ) -> None:
        """Prepare to find the nearest neighbours for the KNN `clause` among the documents that match `query_filter`.

        `root` is the filter's top operator, which estimates the number of matches and the cost of finding them.
        """
        self._filter, self._clause, self._root, self._ties_by_key = query_filter, clause, root, ties_by_key
        self._table, self._cost = query_filter.index.vectors[clause.field], plan.estimate_distance_cost(clause.vector)
        self._best = BestRows(clause.count)
        self._seen: set[bytes] = set()

    def find_keys(self) -> Steps[list[bytes]]:
        """Return the keys of the matches that are nearest to the vector of the clause.

        If one of up to `BATCH_SIZE` results has changed meanwhile, the search is repeated, at most `_ATTEMPTS` times in all.
        """
        index = self._filter.index
        for _ in range(_ATTEMPTS):
            version = index.version
            rows = yield from self._find_rows()
            if version == index.version or len(rows) > BATCH_SIZE:
                break
            yield from self._filter.pause()
            if self._are_current(rows):
                break
            self._best, self._seen = BestRows(self._clause.count), set()
        return [row[2] for row in rows]

    def _are_current(self, rows: list[Row]) -> bool:
        """Return whether the documents of `rows` still match, at the same distances."""
        matches = self._filter.evaluate(plan.find_documents(self._filter.index.documents, [row[2] for row in rows]))
        return sorted(self._table.measure(self._clause.vector, matches).list_scores()) == [row[0] for row in rows]

    def _find_rows(self) -> Steps[list[Row]]:
        """Return the distance, rank and key of each of the nearest matches, nearest first."""
        count = self._clause.count
        if count and not (yield from self._search_graph()):
            yield from self._filter.visit(self._keep_nearest, 1 << 30 if count <= BATCH_SIZE else 4 * BATCH_SIZE, self._cost)
        return (yield from self._best.reduce())

    def _keep_nearest(self, matches: Matches) -> Steps[None]:
        """Add those of `matches` that are nearest to the query vector to the KNN candidates, skipping any added before."""
        documents, clause, by_key, seen = self._filter.index.documents, self._clause, self._ties_by_key, self._seen
        distances = self._table.measure(clause.vector, matches)
        nearest = documents.select_best(distances, clause.count, RankOrder.LOWEST_FIRST, by_key)
        keys = documents.list_keys(nearest)
        rows = zip(nearest.list_scores(), keys if by_key else documents.list_sequences(nearest), keys, strict=True)
        self._best.add([row for row in rows if row[2] not in seen])
        seen.update(keys)
        if self._best.is_crowded:
            yield from self._best.reduce()

    def _keep_matching(self, candidates: Matches) -> Steps[int]:
        """Apply the KNN query's filter to `candidates`, record the nearest documents that pass, and return how many pass."""
        step, total = count_per_step(self._cost + self._root.cost), 0
        for start in range(0, len(candidates), step):
            if start:
                yield from self._filter.pause()
            matches = self._filter.evaluate(candidates.slice(start, start + step))
            total += len(matches)
            yield from self._keep_nearest(matches)
        return total

    def _search_graph(self) -> Steps[bool]:
        """Collect the nearest neighbours from the HNSW graph, and from the vectors that are not in the graph yet.

        Returns True on success. Returns False if the caller should compare all vectors instead, as when that is cheaper or
        the graph has yielded too few matches.
        """
        index, table, clause, pause = self._filter.index, self._table, self._clause, self._filter.pause
        layout, attributes = index.schema.fields[clause.field].vector, clause.attributes or {}
        assert layout is not None
        if (
            not table.linked_count
            or table.linkable_count > table.linked_count
            or attributes.get(b"hybrid_policy", b"").upper() == b"ADHOC_BF"
        ):
            return False
        matching = max(1, min(self._root.count, len(table)))
        needed = clause.count * len(table) // matching
        effort = max(int(attributes.get(b"ef_runtime", layout.search_effort)), needed)
        if not _prefers_graph(effort, needed, matching):
            return False
        for window in (
            self._filter.split_windows(table.linkable_count * self._cost, self._cost) if table.linkable_count else ()
        ):
            yield from self._keep_matching(table.match_unlinked(window))
            yield from pause()
        while (near := (yield from search_graph(index, clause, effort, matching, pause))) is not None:
            if (yield from self._keep_matching(near)) >= clause.count:
                return True
            yield from pause()
            effort *= 3
            if not _prefers_graph(effort, effort, matching):
                break
        return False


def _prefers_graph(effort: int, needed: int, matching: int) -> bool:
    """Return whether searching the HNSW graph is cheaper than comparing the vectors of all `matching` documents.

    `needed` is the number of candidates that the graph must yield, and `effort` the search's width (EF_RUNTIME).
    """
    comparisons = _COMPARISONS_MIN + _COMPARISONS_PER_EFFORT * effort
    return comparisons <= min(matching, COMPARISONS_MAX) and needed * _SCANNED_PER_CANDIDATE <= matching
