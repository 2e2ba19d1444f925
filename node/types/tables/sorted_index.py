"""The index of a large sorted set: members ordered by score, then bytewise, with O(log N) rank and range lookups.

Redis uses a skiplist. Here the members are divided into blocks of 64 to 256, each an array of scores and a parallel
list of members, so searches and shifts within a block run in C on a few kilobytes of memory. A binary search over the
last entry of each block finds the right block. A Fenwick tree over the block sizes gives the number of members before
it. The tree is built on demand, and is discarded when a block is split or joined, about once per hundred changes.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable
from itertools import compress, count, islice
from operator import add, eq, ge, le
from typing import Any

BLOCK_SIZE = 128
"""The number of members in a new block.

A block is split above twice this size, and joined with a neighbour below half of it.
"""

_SPLIT_ABOVE = BLOCK_SIZE * 2
_JOIN_BELOW = BLOCK_SIZE // 2

Bisect = Callable[[Any, Any], int]


class SortedIndex:
    """The members of a sorted set in order. Ranks start at 0. Callers must supply a member's score to find or remove it."""

    __slots__ = ("_last_members", "_last_scores", "_members", "_scores", "_tree", "size")

    def __init__(self, scores: dict[bytes, float]) -> None:
        """Build the index that orders a sorted set for rank and range lookups, from the member-to-score mapping `scores`.

        Takes O(n) if the members are in ascending or descending (RDB) order, otherwise O(n log n).
        """
        members, sorted_scores = _sort_members(scores)
        starts = range(0, len(members), BLOCK_SIZE) or (0,)
        self.replace_blocks(
            [members[start : start + BLOCK_SIZE] for start in starts],
            [sorted_scores[start : start + BLOCK_SIZE] for start in starts],
        )

    def replace_blocks(self, members: list[list[bytes]], scores: list[array[float]]) -> None:
        """Replace the index's contents with already sorted blocks: `members[i]` and `scores[i]` are the contents of
        block i.

        The lists are not copied. A block may be empty only if it is the only one.
        """
        self.size = sum(map(len, members))
        self._scores, self._members = scores, members
        self._last_scores = array("d", [block[-1] for block in scores if block])
        self._last_members = [block[-1] for block in members if block]
        self._tree: array[int] | None = None

    def copy(self) -> SortedIndex:
        """Return an independent copy."""
        clone = SortedIndex({})
        clone.size = self.size
        clone._scores = [block[:] for block in self._scores]
        clone._members = [block[:] for block in self._members]
        clone._last_scores, clone._last_members = self._last_scores[:], self._last_members[:]
        return clone

    # Writing ----------------------------------------------------------------------------------------------------------

    def add(self, score: float, member: bytes) -> None:
        """Insert `member`, which must not be present, with `score`."""
        self.size += 1
        last_scores = self._last_scores
        block_index = bisect_left(last_scores, score)
        if block_index == len(last_scores):
            if block_index == 0:
                self._scores, self._members = [array("d", (score,))], [[member]]
                self._last_scores, self._last_members = array("d", (score,)), [member]
                return
            block_index -= 1
            scores, members = self._scores[block_index], self._members[block_index]
            scores.append(score)
            members.append(member)
            last_scores[block_index] = score
            self._last_members[block_index] = member
        else:
            if last_scores[block_index] == score:
                block_index = self._find_block_among_ties(block_index, score, member)
            scores, members = self._scores[block_index], self._members[block_index]
            offset = bisect_left(scores, score)
            size = len(scores)
            if offset < size and scores[offset] == score:
                offset = bisect_left(members, member, offset, bisect_right(scores, score, offset))
            scores.insert(offset, score)
            members.insert(offset, member)
            if offset == size:
                last_scores[block_index] = score
                self._last_members[block_index] = member
        if len(scores) > _SPLIT_ABOVE:
            self._split(block_index)
        elif self._tree is not None:
            self._update_tree(block_index, 1)

    def remove(self, score: float, member: bytes) -> None:
        """Remove `member`, which must be present with this `score`."""
        block_index, offset = self._find(score, member)
        scores, members = self._scores[block_index], self._members[block_index]
        del scores[offset], members[offset]
        self.size -= 1
        size = len(scores)
        if size < _JOIN_BELOW and len(self._scores) > 1:
            self._join(block_index)
            return
        if self._tree is not None:
            self._update_tree(block_index, -1)
        if offset == size:
            if size:
                self._last_scores[block_index] = scores[-1]
                self._last_members[block_index] = members[-1]
            else:
                self._last_scores, self._last_members, self._tree = array("d"), [], None

    def remove_range(self, start: int, stop: int) -> list[bytes]:
        """Remove the members from rank `start` up to but not including `stop`, and return them in order."""
        if start >= stop:
            return []
        first, offset = self._locate_rank(start)
        last, end = self._locate_rank(stop - 1)
        end += 1
        if first == last:
            removed = self._members[first][offset:end]
            del self._scores[first][offset:end], self._members[first][offset:end]
        else:
            removed = self._members[first][offset:]
            for block_index in range(first + 1, last):
                removed += self._members[block_index]
            removed += self._members[last][:end]
            del self._scores[first][offset:], self._members[first][offset:]
            del self._scores[last][:end], self._members[last][:end]
            del self._scores[first + 1 : last], self._members[first + 1 : last]
            del self._last_scores[first + 1 : last], self._last_members[first + 1 : last]
        self.size -= len(removed)
        self._tree = None
        for block_index in (first + 1, first) if first != last else (first,):
            self._rebalance_block(block_index)
        return removed

    def _rebalance_block(self, block_index: int) -> None:
        """Tidy up the block (a run of consecutive members) at `block_index` after members were removed from it.

        The block is dropped if it is empty, or merged with a neighbour if it has become small. Its last member and
        score, which are cached for binary search, are updated.
        """
        scores = self._scores[block_index]
        if scores:
            self._last_scores[block_index] = scores[-1]
            self._last_members[block_index] = self._members[block_index][-1]
            if len(scores) < _JOIN_BELOW and len(self._scores) > 1:
                self._join(block_index)
        elif len(self._scores) > 1:
            del (
                self._scores[block_index],
                self._members[block_index],
                self._last_scores[block_index],
                self._last_members[block_index],
            )
        else:
            self._last_scores, self._last_members = array("d"), []

    def _split(self, block_index: int) -> None:
        """Split the block (a run of consecutive members) at `block_index` into two blocks of half the size."""
        scores, members = self._scores[block_index], self._members[block_index]
        half = len(scores) // 2
        self._scores.insert(block_index + 1, scores[half:])
        self._members.insert(block_index + 1, members[half:])
        del scores[half:], members[half:]
        self._last_scores.insert(block_index, scores[-1])
        self._last_members.insert(block_index, members[-1])
        self._tree = None

    def _join(self, block_index: int) -> None:
        """Merge the block (a run of consecutive members) at `block_index` into the previous block.

        Block 0 is merged with block 1 instead. The merged block is split in two if it is too large.
        """
        block_index = block_index or 1
        scores, members = self._scores[block_index - 1], self._members[block_index - 1]
        scores += self._scores.pop(block_index)
        members += self._members.pop(block_index)
        del self._last_scores[block_index], self._last_members[block_index]
        self._last_scores[block_index - 1] = scores[-1]
        self._last_members[block_index - 1] = members[-1]
        self._tree = None
        if len(scores) > _SPLIT_ABOVE:
            self._split(block_index - 1)

    # Searching ----------------------------------------------------------------------------------------------------

    def rank(self, score: float, member: bytes) -> int:
        """Return the 0-based rank of `member`, which must be present with this `score`."""
        block_index, offset = self._find(score, member)
        return self._count_before_block(block_index) + offset

    def count_below_score(self, score: float, or_equal: bool) -> int:
        """Return the number of members whose score is below `score`, or also equal to it if `or_equal`."""
        bisect: Bisect = bisect_right if or_equal else bisect_left
        return self._count_below(bisect, self._last_scores, self._scores, score)

    def count_below_member(self, member: bytes, or_equal: bool) -> int:
        """Return the number of members that sort bytewise before `member`, or also equal to it if `or_equal`.

        The result is only meaningful if all scores are equal. Otherwise it is that of a binary search by rank, which does
        not depend on the blocks, so both engines agree.
        """
        bisect = bisect_right if or_equal else bisect_left
        if self.size and self._scores[0][0] != self._last_scores[-1]:
            return bisect(range(self.size), member, key=lambda rank: self.members(rank, rank + 1)[0])
        return self._count_below(bisect, self._last_members, self._members, member)

    def _count_below(self, bisect: Bisect, lasts: Any, blocks: list[Any], bound: Any) -> int:
        """Return how many values in `blocks`, the index's sorted chunks of scores or of members, come before `bound`.

        Pass `bisect_left` as `bisect` to exclude values equal to `bound`, or `bisect_right` to include them. `lasts`
        holds the last value of each block.
        """
        block_index = bisect(lasts, bound)
        if block_index == len(lasts):
            return self.size
        return self._count_before_block(block_index) + bisect(blocks[block_index], bound)

    def members(self, start: int, stop: int) -> list[bytes]:
        """Return the members from rank `start` up to but not including `stop`. Requires 0 <= start <= stop <= size."""
        if start >= stop:
            return []
        block_index, offset = self._locate_rank(start)
        wanted = stop - start
        members = self._members[block_index][offset : offset + wanted]
        while len(members) < wanted:
            block_index += 1
            members += self._members[block_index][: wanted - len(members)]
        return members

    def slice(self, start: int, stop: int) -> tuple[list[bytes], list[float]]:
        """Return the members from rank `start` up to but not including `stop`, and their scores."""
        members = self.members(start, stop)
        if not members:
            return members, []
        block_index, offset = self._locate_rank(start)
        wanted = stop - start
        scores: list[float] = self._scores[block_index][offset : offset + wanted].tolist()
        while len(scores) < wanted:
            block_index += 1
            scores += self._scores[block_index][: wanted - len(scores)]
        return members, scores

    def copy_blocks(self, stop: int) -> list[tuple[list[bytes], array[float]]]:
        """Return copies of the `stop` lowest-ranked members and their scores, as one (members, scores) pair per storage
        block.
        """
        copies: list[tuple[list[bytes], array[float]]] = []
        for members, scores in zip(self._members, self._scores, strict=True):
            if stop <= 0:
                break
            copies.append((members[:stop], scores[:stop]))
            stop -= len(members)
        return copies

    def _find_block_among_ties(self, block_index: int, score: float, member: bytes) -> int:
        """Return the index of the block in which (`score`, `member`) belongs, when that score may span several blocks.

        `block_index` is the first block whose last score equals `score`. Members with equal scores are ordered
        bytewise.
        """
        last_scores = self._last_scores
        end = bisect_right(last_scores, score, block_index)
        block_index = bisect_left(self._last_members, member, block_index, end)
        return block_index if block_index < len(last_scores) else block_index - 1

    def _find(self, score: float, member: bytes) -> tuple[int, int]:
        """Return the block index of `member` and its offset in that block.

        Raises: KeyError if it is not present with this `score`.
        """
        block_index = bisect_left(self._last_scores, score)
        if block_index < len(self._last_scores):
            if self._last_scores[block_index] == score:
                block_index = self._find_block_among_ties(block_index, score, member)
            scores, members = self._scores[block_index], self._members[block_index]
            offset = bisect_left(scores, score)
            if offset < len(scores) and members[offset] != member:
                offset = bisect_left(members, member, offset, bisect_right(scores, score, offset))
            if offset < len(scores) and members[offset] == member:
                return block_index, offset
        raise KeyError(member)

    # The Fenwick tree of block sizes ----------------------------------------------------------------------------------

    def _ensure_tree(self) -> array[int]:
        """Return the Fenwick tree (prefix sums) of the block sizes, which converts between ranks and blocks.

        The tree is built first if it does not exist.
        """
        if self._tree is None:
            sums = list(map(len, self._scores))
            width = 2
            while width <= len(sums):
                sums[width - 1 :: width] = map(add, sums[width - 1 :: width], sums[width // 2 - 1 :: width])
                width *= 2
            self._tree = array("q", sums)
        return self._tree

    def _update_tree(self, block_index: int, change: int) -> None:
        """Record in the Fenwick tree (prefix sums of the block sizes) that block `block_index` grew by `change` members.

        `change` is negative if the block shrank.
        """
        tree = self._tree
        assert tree is not None
        size = len(tree)
        while block_index < size:
            tree[block_index] += change
            block_index |= block_index + 1

    def _count_before_block(self, block_index: int) -> int:
        """Return the number of members in all blocks before `block_index`."""
        if block_index == 0:
            return 0
        tree = self._ensure_tree()
        total = 0
        while block_index:
            total += tree[block_index - 1]
            block_index &= block_index - 1
        return total

    def _locate_rank(self, rank: int) -> tuple[int, int]:
        """Return the block index and offset of the member with the given `rank`, which must be less than `size`."""
        blocks = self._scores
        if rank < len(blocks[0]):
            return 0, rank
        from_end = self.size - rank
        if from_end <= len(blocks[-1]):
            return len(blocks) - 1, len(blocks[-1]) - from_end
        tree = self._ensure_tree()
        size = len(tree)
        block_index = 0
        step = 1 << (size.bit_length() - 1)
        while step:
            further = block_index + step
            if further <= size and tree[further - 1] <= rank:
                block_index = further
                rank -= tree[further - 1]
            step >>= 1
        return block_index, rank


class SortedIndexBuilder:
    """Builds a `SortedIndex` incrementally while a sorted set is loaded, so that no large sort remains at the end.

    Members are expected in descending order, as RDB files store them, and each batch becomes a block. From the first
    batch that is out of order, members are inserted one by one.
    """

    __slots__ = ("_index", "_members", "_scores", "member_count")

    def __init__(self) -> None:
        """Create an empty builder, which indexes a sorted set batch by batch while it is loaded from an RDB file."""
        self.member_count = 0
        """The number of members added so far."""
        self._members: list[list[bytes]] = []
        self._scores: list[array[float]] = []
        self._index: SortedIndex | None = None

    def add_new_members(self, scores: dict[bytes, float]) -> None:
        """Add to the index the members that have been inserted in the dict `scores` since the previous call.

        `scores` maps all members that were loaded so far to their scores.
        """
        count = len(scores) - self.member_count
        if not count:
            return
        self.member_count = len(scores)
        members = list(islice(reversed(scores), count))
        block_scores = array("d", islice(reversed(scores.values()), count))
        if self._index is None and not self._can_prepend(members, block_scores, scores):
            self._index = self._build_index()
        if self._index is None:
            self._members.append(members)
            self._scores.append(block_scores)
        else:
            for score, member in zip(block_scores, members, strict=True):
                self._index.add(score, member)

    def _can_prepend(self, members: list[bytes], block_scores: array[float], scores: dict[bytes, float]) -> bool:
        """Return whether a new batch of `members` is in ascending order and sorts before all batches collected so far.

        If so, the batch can become the index's first block without further sorting. `block_scores` are the batch's
        scores, and `scores` maps every member to its score. As a side effect, members with equal scores are sorted in
        place.
        """
        if not all(map(le, block_scores, islice(block_scores, 1, None))):
            return False
        _sort_ties(members, block_scores, scores.__getitem__)
        return not self._members or (block_scores[-1], members[-1]) < (self._scores[-1][0], self._members[-1][0])

    def _build_index(self) -> SortedIndex:
        """Return a `SortedIndex` of the sorted batches of members collected so far, each of which becomes one of its
        blocks.
        """
        order = SortedIndex({})
        if self._members:
            order.replace_blocks(self._members[::-1], self._scores[::-1])
        return order

    def finish(self) -> SortedIndex:
        """Return the complete index. Call this after the last `add_new_members`."""
        return self._index or self._build_index()


def _sort_members(scores: dict[bytes, float]) -> tuple[list[bytes], array[float]]:
    """Return the members of `scores` sorted by score and then bytewise, and their scores in the same order."""
    score_of = scores.__getitem__
    members, sorted_scores = list(scores), array("d", scores.values())
    if all(map(ge, sorted_scores, islice(sorted_scores, 1, None))):
        members.reverse()
        sorted_scores.reverse()
    elif not all(map(le, sorted_scores, islice(sorted_scores, 1, None))):
        members.sort(key=score_of)
        sorted_scores = array("d", map(score_of, members))
    _sort_ties(members, sorted_scores, score_of)
    return members, sorted_scores


def _sort_ties(members: list[bytes], scores: array[float], score_of: Callable[[bytes], float]) -> None:
    """Sort the `members` that have equal scores bytewise, in place. The list is already sorted by score.

    `scores` is the parallel array of their scores, and is rewritten to match using `score_of(member)`. This is faster
    than sorting by both keys at once.
    """
    equal = list(compress(count(1), map(eq, scores, islice(scores, 1, None))))
    index = 0
    while index < len(equal):
        first, last = equal[index] - 1, equal[index]
        while index + 1 < len(equal) and equal[index + 1] == last + 1:
            index += 1
            last += 1
        run = sorted(members[first : last + 1])
        members[first : last + 1] = run
        scores[first : last + 1] = array("d", map(score_of, run))
        index += 1
