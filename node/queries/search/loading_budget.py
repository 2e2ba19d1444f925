"""Bound the bytes that one step of a query loads from documents. No I/O.

The index does not know how large a document is, because measuring it would slow every write. So a batch that turns out to
be too large is abandoned, and repeated in smaller ones.
"""

STEP_BYTES = 256 << 10


class BatchTooLarge(Exception):
    """A batch has exceeded its budget. The code that consumes a batch must load all it needs before it keeps anything."""


class LoadingBudget:
    """Chooses the size of a query's batches."""

    __slots__ = ("_count", "_count_max", "_left")

    def __init__(self) -> None:
        """Create the budget that limits how many bytes a query loads from one batch of documents.

        Batches are made smaller only after a batch has exceeded the budget.
        """
        self._count, self._count_max, self._left = 0, 1 << 30, 0

    def begin_batch(self, wanted: int) -> int:
        """Renew the budget, and return how many of the `wanted` documents the next batch may have."""
        if self._count == self._count_max and self._left > STEP_BYTES // 2:
            self._count_max *= 2
        self._count, self._left = min(wanted, self._count_max), STEP_BYTES
        return self._count

    def spend(self, size: int) -> None:
        """Deduct `size` loaded bytes from the budget of the current batch of documents.

        Raises: BatchTooLarge if they exceed the budget, and the batch has several documents.
        """
        self._left -= size
        if self._left < 0 and self._count > 1:
            self._count_max = max(1, self._count // 4)
            raise BatchTooLarge
