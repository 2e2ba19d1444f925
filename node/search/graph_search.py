"""Search the HNSW graph of a vector field in slices, and use it for VECTOR_RANGE. No I/O.

The graph only proposes documents. Their distances are then computed as in a scan, so it can miss a match, but never adds
one or changes a distance.
"""

import math
from collections.abc import Callable

from hashslot.node.protocol.steps import Steps
from hashslot.node.search import plan, syntax
from hashslot.node.search.index import SearchIndex
from hashslot.node.search.kernels import Matches
from hashslot.node.search.tables import Domain
from hashslot.node.text.numbers import parse_double

COMPARISONS_MAX = 120_000
"""A search of the graph gives up after this many, so that its tables can grow, and its result be sorted, in one step."""
_STEP_COST, _VISIT_COST = 70_000, 60
_RANGE_EFFORT = 10
"""How many vectors the search for a range keeps on its way there."""
_RANGE_SCAN_MAX = 512
"""Up to this many vectors, comparing all costs little more than searching the graph."""
_ROUNDING = 1e-5
"""More than the error of the graph's distances, relative to a squared L2 distance or to the product of unit vectors."""

Pause = Callable[[], Steps[None]]


def count_per_step(cost: int) -> int:
    """Return how many documents a graph search may examine between two pauses, if comparing one vector costs `cost`."""
    return max(1, _STEP_COST // (cost + _VISIT_COST))


def search_graph(
    index: SearchIndex, clause: syntax.VectorClause, effort: int, affordable: int, pause: Pause
) -> Steps[Matches | None]:
    """Search the HNSW graph for about `effort` documents that are nearest to the vector of `clause`.

    If `clause` has a radius, the documents found within it are returned too. Returns None if the search needs more than
    `affordable` comparisons.
    """
    walk = index.vectors[clause.field].walk_graph(clause.vector, effort, _compute_reach(index, clause))
    step = count_per_step(plan.estimate_distance_cost(clause.vector))
    for left in range(min(affordable, COMPARISONS_MAX), 0, -step):
        if (found := walk.advance(min(step, left))) is not None:
            return found
        yield from pause()
    return None


def _compute_reach(index: SearchIndex, clause: syntax.VectorClause) -> float:
    """Return the distance up to which the search for `clause` follows all links: the radius, widened by EPSILON."""
    if clause.filter is not None:
        return -math.inf
    layout, given = index.schema.fields[clause.field].vector, (clause.attributes or {}).get(b"epsilon")
    assert layout is not None
    epsilon = layout.epsilon if given is None else parse_double(given) or 0.0
    return clause.radius * (1 + epsilon + _ROUNDING) + (0 if layout.metric == "L2" else _ROUNDING)


class FoundRangeOperator(plan.Operator):
    """The documents of a vector range that the graph has led to."""

    __slots__ = ("_exact", "_found", "_index", "_version")

    def __init__(self, index: SearchIndex, exact: plan.Operator, found: Matches, version: int) -> None:
        """Create an operator that matches the documents that a graph search has `found` in a vector range.

        `version` is the version of `index` during the search. If the index changes, the operator `exact` checks the
        documents again.
        """
        self._index, self._exact, self._found, self._version = index, exact, found, version
        self._set_cost(len(found), exact.cost)

    def match(self, within: Domain) -> Matches:
        found = self._found.keep_within(within)
        return found if self._version == self._index.version else self._exact.match(found)


def _list_ranges(clause: syntax.Clause) -> list[syntax.VectorClause]:
    """Return the VECTOR_RANGE clauses in `clause` that may be evaluated on the HNSW graph: those not under a negation.

    The graph may miss a document, which a negation would turn into a wrong match.
    """
    if isinstance(clause, syntax.Combination) and clause.operator != "NOT":
        return [found for operand in clause.operands for found in _list_ranges(operand)]
    return [clause] if isinstance(clause, syntax.VectorClause) else []


def find_ranges(index: SearchIndex, tree: syntax.Clause, scan_cost: int, pause: Pause) -> Steps[dict[int, plan.Operator]]:
    """Evaluate the vector range clauses of the query `tree` on the HNSW graph, where that is cheaper than a scan.

    `tree` must be valid. Returns an operator with the results of each such clause, keyed by `id(clause)`.

    `scan_cost` is the cost of the query without the graph, which is low if it has a selective filter.
    """
    operators: dict[int, plan.Operator] = {}
    clauses = _list_ranges(tree)
    for position, clause in enumerate(clauses):
        if position:
            yield from pause()
        if (table := index.vectors.get(clause.field)) is None:
            continue
        exact = plan.RadiusOperator(table, clause.vector, clause.radius)
        scanned = min(table.linked_count, scan_cost // exact.cost)
        affordable = min(scanned // 2, COMPARISONS_MAX // len(clauses)) - table.linkable_count
        if scanned <= _RANGE_SCAN_MAX or affordable <= 0:
            continue
        # Before the search, which can miss a vector that is linked meanwhile.
        unlinked = table.match_unlinked(range(index.documents.end))
        if (near := (yield from search_graph(index, clause, _RANGE_EFFORT, affordable, pause))) is None:
            continue
        near = near.unite([unlinked], False) if unlinked else near
        version, step, parts = index.version, count_per_step(exact.cost), []
        for start in range(0, len(near), step):
            if start:
                yield from pause()
            parts.append(exact.match(near.slice(start, start + step)))
        operators[id(clause)] = FoundRangeOperator(index, exact, Matches().unite(parts, False), version)
    return operators
