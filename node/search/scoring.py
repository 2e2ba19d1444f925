"""The scorers, and the statistics that they need. In a cluster those are the sums over all shards. Pure functions."""

import math
from collections.abc import Iterable

from msgspec import Struct

from hashslot.node.search.tables import Scoring
from hashslot.node.types.vector_graph import round_to_float32

_K1, _B, _LEGACY_B = 1.2, 0.75, 0.5
DIVISORS = {"TFIDF": 1, "TFIDF.DOCNORM": 2, "BM25": 0, "BM25STD": 0, "DOCSCORE": 0}
"""The scorers that multiply by a document's own score, each with its argument for `DocumentTable.weigh_scores`."""
PENALIZES_SPREAD = frozenset(("TFIDF", "TFIDF.DOCNORM", "BM25"))

TermKey = tuple[bytes | None, bytes]
"""The name of a TAG field, or None for text, and a term."""


class TermStatistics(Struct):
    """The number of documents, their total length, and how many of them have each term of a query."""

    document_count: int
    total_length: int
    counts: dict[TermKey, int]


def add_statistics(parts: Iterable[TermStatistics]) -> TermStatistics:
    """Add up the document counts, total lengths and per-term document counts of `parts`, and return the totals."""
    total = TermStatistics(0, 0, {})
    for part in parts:
        total.document_count += part.document_count
        total.total_length += part.total_length
        for term, count in part.counts.items():
            total.counts[term] = total.counts.get(term, 0) + count
    return total


def choose_scoring(scorer: str, weight: float, count: int | None, statistics: TermStatistics) -> Scoring:
    """Return the coefficients with which `scorer`, such as BM25STD, scores a term that occurs in `count` documents.

    `count` is None for the query `*`.
    """
    documents = statistics.document_count
    mean_length = statistics.total_length / documents if documents else 0.0
    if scorer == "BM25STD":
        rarity = 1.0 if count is None else math.log(1 + (max(0, documents - count) + 0.5) / (count + 0.5))
        saturation = (_K1 * (1 - _B), _K1 * _B / mean_length) if mean_length else (_K1, 0.0)
        return weight * rarity * (_K1 + 1), 1.0, *saturation
    rarity = 1.0 if count is None or scorer == "DISMAX" else float(math.frexp(1 + (documents + 1) / (count or 1))[1] - 1)
    if scorer == "BM25":
        return weight * rarity, 1.0, round_to_float32(_K1) * (1 - _LEGACY_B + _LEGACY_B * mean_length), 0.0
    return weight * rarity, 0.0, 1.0, 0.0
