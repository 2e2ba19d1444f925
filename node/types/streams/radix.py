"""Incrementally counts the nodes of the radix tree that Redis would build over a stream's node IDs, for XINFO STREAM.

A key is 16 bytes. Below its last branch, a key has one node of its own and another for its compressed suffix. Two
adjacent keys branch at the first byte in which they differ. Each branch is one node, with a compressed node above it
unless it directly follows another branch. The count therefore depends only on adjacent keys, and a change at either end
takes O(1).
"""

from collections.abc import Sequence
from itertools import pairwise

_BITS = 128
_LAST_DEPTH = 15

Branch = tuple[int, int]
"""A position in the tree: its depth in bytes, and the key prefix of that length as an integer."""


class RadixNodeCounter:
    """Counts the nodes of a radix tree over the sorted `keys`. `len` returns the count."""

    __slots__ = ("_branches", "_child_branches", "_count")

    def __init__(self, keys: Sequence[int]) -> None:
        """Count the nodes that Redis's radix tree would have for the sorted 128-bit stream IDs `keys`,
        without building it.
        """
        self._branches: dict[Branch, int] = {}
        """For each branch, the number of adjacent key pairs that diverge there."""
        self._child_branches: dict[Branch, int] = {}
        """For each position, the number of branches exactly one byte below it."""
        self._count = 0
        self.replace_keys([None, None], [None, *keys, None])

    def __len__(self) -> int:
        """Return the number of nodes in the radix tree, which is 1 (the root) if it has no keys."""
        return self._count or 1

    def copy(self) -> RadixNodeCounter:
        """Return an independent copy."""
        clone = RadixNodeCounter(())
        clone._branches = self._branches.copy()
        clone._child_branches = self._child_branches.copy()
        clone._count = self._count
        return clone

    def replace_keys(self, before: Sequence[int | None], after: Sequence[int | None]) -> None:
        """Update the radix tree's node count for a change in its keys (stream IDs).

        `before` and `after` list the affected stretch of sorted keys as it was and as it is now. Both start and end
        with an unchanged neighbour, which is not counted. None stands for a missing key.
        """
        self._count_keys(before, -1)
        self._count_keys(after, 1)

    def _count_keys(self, keys: Sequence[int | None], sign: int) -> None:
        """Add (`sign` 1) or subtract (`sign` -1) the radix tree nodes for the consecutive `keys` in the running node count.

        The first and last of `keys` are not counted: they are neighbours that determine the shared prefixes. None
        stands for a missing key.
        """
        depths = [
            -1 if key is None or after is None else (_BITS - (key ^ after).bit_length()) >> 3
            for key, after in pairwise(keys)
        ]
        own_nodes = 0
        last = len(keys) - 2
        for index in range(1, last + 1):
            key = keys[index]
            if key is None:
                continue
            depth = depths[index]  # The number of leading bytes that it shares with the next key.
            own_nodes += 2 if depths[index - 1] < _LAST_DEPTH and depth < _LAST_DEPTH else 1
            if depth >= 0 and index < last:
                self._count_branch((depth, key >> _BITS - 8 * depth), sign)
        self._count += sign * own_nodes

    def _count_branch(self, branch: Branch, sign: int) -> None:
        """Update the radix tree's node count when a pair of adjacent keys is added (`sign` 1) or removed (`sign` -1).

        `branch` is the (length, value) of the prefix that the two keys share. The tree forks there as long as any pair
        has that prefix, so only adding the first pair or removing the last changes the count.
        """
        pairs = self._branches.get(branch, 0)
        self._branches[branch] = pairs + sign
        if pairs + sign and pairs:
            return
        if not pairs + sign:
            del self._branches[branch]
        depth, prefix = branch
        parent = depth - 1, prefix >> 8
        self._count += sign * (1 - self._child_branches.get(branch, 0))
        if depth:
            if parent not in self._branches:
                self._count += sign
            self._child_branches[parent] = self._child_branches.get(parent, 0) + sign
            if not self._child_branches[parent]:
                del self._child_branches[parent]
