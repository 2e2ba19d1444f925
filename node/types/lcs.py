"""The longest common subsequence of two strings, computed bit-parallel with one Python integer per table row.

Each row of Redis's dynamic-programming table increases by 0 or 1 from one column to the next. The integer has a bit set
where it does not increase (Hyyro's bit vector). The table therefore takes N * M / 8 bytes and N additions of M bits. A
plain Python loop would block the node for minutes at the sizes that Redis accepts.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple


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
    for row in _iter_rows(first, second):
        flat = row
    return len(second) - flat.bit_count()


def find_subsequence(first: bytes, second: bytes) -> tuple[bytes, list[LcsMatch]]:
    """Return the longest common subsequence of `first` and `second`, and the substrings that it consists of (LCS).

    Each substring is given by its positions in both strings, last substring first. Ties are broken as in Redis.
    """
    rows = list(_iter_rows(first, second))
    width = len(second) // 8 + 1
    subsequence = bytearray()
    matches: list[LcsMatch] = []
    run: list[int] | None = None
    i, j = len(first), len(second)
    row = rows[i - 1].to_bytes(width, "little") if i and j else b""
    while i and j:
        if first[i - 1] == second[j - 1]:
            subsequence.append(first[i - 1])
            i -= 1
            j -= 1
            if run is None:
                run = [i, i, j, j]
            else:
                run[0], run[2] = i, j
            moved = True
        else:
            if run is not None:
                matches.append(LcsMatch(*run))
                run = None
            # Redis moves up if the cell above is greater than the cell to the left, which is where this row increases.
            moved = not row[(j - 1) >> 3] >> ((j - 1) & 7) & 1
            if moved:
                i -= 1
            else:
                j -= 1
        if moved and i:
            row = rows[i - 1].to_bytes(width, "little")
    if run is not None:
        matches.append(LcsMatch(*run))
    subsequence.reverse()
    return bytes(subsequence), matches


def _iter_rows(first: bytes, second: bytes) -> Iterator[int]:
    """Yield the rows of the dynamic-programming table for the longest common subsequence, one per byte of `first`.

    A row is a bit mask, in which bit j is 0 if the subsequence length increases at byte j of `second`.
    """
    backwards = second[::-1]
    mask = (1 << len(second)) - 1
    positions: dict[int, int] = {}
    for byte in set(first):
        digits = bytes(49 if other == byte else 48 for other in range(256))
        positions[byte] = int(backwards.translate(digits) or b"0", 2)
    row = mask
    for byte in first:
        both = row & positions[byte]
        row = ((row + both) | (row - both)) & mask
        yield row
