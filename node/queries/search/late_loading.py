"""Decide when a cluster ranks the matches of a query first, and then loads only the documents that it returns. No I/O.

The second phase is the same query with INKEYS, so it follows slots that have moved, and every release can answer it. If a
document has left its place between the phases, both are repeated. After `ATTEMPTS`, the query runs in one phase.
"""

from msgspec.structs import replace

from hashslot.node.queries.search.selection import PreparedQuery

ATTEMPTS = 3
KEYS_PER_REQUEST = 1024
_EAGER_ROWS_MAX = 32


def is_worth_a_phase(candidates: int) -> bool:
    """Return whether `candidates` matches per shard are so many that their fields should be loaded afterwards.

    That costs a second round trip, but loads only the documents that are in the reply.
    """
    return candidates > _EAGER_ROWS_MAX


def restrict_to_keys(query: PreparedQuery, keys: list[bytes]) -> PreparedQuery:
    """Return a copy of `query` that is restricted to `keys`, as by INKEYS, and computes no scores."""
    return replace(query, options=replace(query.options, in_keys=keys), needs_scores=False, statistics=None)
