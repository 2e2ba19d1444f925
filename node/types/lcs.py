"""The longest common subsequence of two strings, computed bit-parallel with one Python integer per table row.

Each row of Redis's dynamic-programming table increases by 0 or 1 from one column to the next. The integer has a bit set
where it does not increase (Hyyro's bit vector). The table therefore takes N * M / 8 bytes and N additions of M bits. A
plain Python loop would block the node for minutes at the sizes that Redis accepts.
"""

from collections.abc import Iterator
from typing import NamedTuple

_ONE_HOT = b"0" * 255 + b"1" + b"0" * 255
"""Each slice of 256 bytes is a table that translates one byte to "1" and all others to "0"."""


class LcsMatch(NamedTuple):
    """One run of matching bytes: its first and last positions in each string."""

    first_start: int
    first_end: int
    second_start: int
    second_end: int

    @property
    def length(self) -> int:
        """The length in bytes of this match, a substring that both strings have in common."""
        return self.first_end - self.first_start + 1


def compute_length(first: bytes, second: bytes) -> int:
    """Return the length of the longest common subsequence of `first` and `second`."""
    if len(first) > len(second):
        first, second = second, first
    flat = (1 << len(second)) - 1
    for row in _iter_rows(first, second, _find_positions(first, second)):
        flat = row
    return len(second) - flat.bit_count()


def find_subsequence(first: bytes, second: bytes) -> tuple[bytes, list[LcsMatch]]:
    """Return the longest common subsequence of `first` and `second`, and the substrings that it consists of (LCS).

    Each substring is given by its positions in both strings, last substring first. Ties are broken as in Redis.
    """
    positions = _find_positions(first, second)
    rows = list(_iter_rows(first, second, positions))
    matches: list[LcsMatch] = []
    i, j = len(first), len(second)
    while i and j:
        first_end, second_end = i, j
        while i and j and first[i - 1] == second[j - 1]:
            i -= 1
            j -= 1
        if i < first_end:
            matches.append(LcsMatch(i, first_end - 1, j, second_end - 1))
            continue
        # Redis moves left until the bytes match or this row increases. In the second case it then moves up.
        j = ((positions[first[i - 1]] | ~rows[i - 1]) & ((1 << j) - 1)).bit_length()
        if j and first[i - 1] != second[j - 1]:
            i -= 1
    return b"".join([first[match.first_start : match.first_end + 1] for match in reversed(matches)]), matches


def _find_positions(first: bytes, second: bytes) -> dict[int, int]:
    """Return for each byte of `first` the bit mask of its positions in `second`."""
    backwards = second[::-1]
    return {byte: int(backwards.translate(_ONE_HOT[255 - byte : 511 - byte]) or b"0", 2) for byte in set(first)}


def _iter_rows(first: bytes, second: bytes, positions: dict[int, int]) -> Iterator[int]:
    """Yield the rows of the dynamic-programming table for the longest common subsequence, one per byte of `first`.

    A row is a bit mask, in which bit j is 0 if the subsequence length increases at byte j of `second`.
    """
    row = mask = (1 << len(second)) - 1
    for byte in first:
        both = row & positions[byte]
        row = ((row + both) | (row - both)) & mask
        yield row
