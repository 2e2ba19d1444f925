"""Kernels on the packed form of a small sorted set.

`packed` holds `count` 8-byte scores, then the members in the same order, in the packed form of `elements.py`.
The order is by score and then bytewise. A range of ranks excludes `stop`, and `0 <= start <= stop <= count` must hold.
"""

from array import array
from bisect import bisect_left, bisect_right
from struct import Struct

from hashslot.node.kernels.elements import escape_element

_SCORE = Struct("=d")
_HEAD = Struct("=I")
"""The number of members, with `_FLOAT32_FLAG` set if the scores are stored as 32-bit floats."""
_FLOAT32_FLAG = 1 << 31


def _read_scores(packed: bytes, count: int) -> array[float]:
    """Return all scores."""
    return array("d", packed[: count * _SCORE.size])


def _skip_members(packed: bytes, count: int, rank: int) -> int:
    """Return the position of the member at `rank`, or the length of `packed` if `rank` is `count`."""
    if rank * 2 < count:
        return len(packed) - len(packed[count * _SCORE.size :].split(b"\0", rank + 1)[-1])
    return len(packed.rsplit(b"\0", count - rank + 1)[0]) + 1


def find_rank(packed: bytes, count: int, member: bytes) -> int:
    """Return the rank of `member`, or -1."""
    start = count * _SCORE.size
    position = packed.find(b"\0%b\0" % escape_element(member), start)
    return -1 if position < 0 else packed.count(b"\0", start, position)


def get_score(packed: bytes, rank: int) -> float:
    """Return the score at `rank`."""
    score: float = _SCORE.unpack_from(packed, rank * _SCORE.size)[0]
    return score


def count_below_score(packed: bytes, count: int, score: float, or_equal: bool) -> int:
    """Return the number of scores that are below `score`, or also equal to it if `or_equal`."""
    return (bisect_right if or_equal else bisect_left)(_read_scores(packed, count), score)


def insert_member(packed: bytes, count: int, member: bytes, score: float) -> bytes:
    """Return `packed` with the new `member` in its place."""
    member = escape_element(member)
    scores = _read_scores(packed, count)
    rank = bisect_left(scores, score)
    position = _skip_members(packed, count, rank)
    while rank < count and scores[rank] == score and packed[position : (end := packed.index(0, position))] < member:
        rank, position = rank + 1, end + 1
    scores.insert(rank, score)
    return b"".join((scores.tobytes(), packed[count * _SCORE.size : position], member, b"\0", packed[position:]))


def delete_ranks(packed: bytes, count: int, start: int, stop: int) -> bytes:
    """Return `packed` without the members from rank `start` up to `stop`."""
    first, end = _skip_members(packed, count, start), _skip_members(packed, count, stop)
    return packed[: start * _SCORE.size] + packed[stop * _SCORE.size : first] + packed[end:]


def narrow_scores(packed: bytes, count: int) -> bytes:
    """Return `packed` behind a head with `count`, and with 32-bit scores if that loses nothing."""
    scores = _read_scores(packed, count)
    narrow = array("f", scores)
    if array("d", narrow) != scores:
        return _HEAD.pack(count) + packed
    return _HEAD.pack(count | _FLOAT32_FLAG) + narrow.tobytes() + packed[count * _SCORE.size :]


def widen_scores(data: bytes) -> tuple[bytes, int]:
    """Return the arguments for which `narrow_scores` has returned `data`."""
    (count,) = _HEAD.unpack_from(data)
    packed = data[_HEAD.size :]
    if count & _FLOAT32_FLAG:
        count ^= _FLOAT32_FLAG
        size = count * _SCORE.size // 2
        packed = array("d", array("f", packed[:size])).tobytes() + packed[size:]
    return packed, count
