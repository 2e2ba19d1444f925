"""Dictionaries of auto-complete suggestions: strings with a score and a payload, found by a prefix in any case.

The entries are sorted, in blocks that never change. A copy therefore shares them, and serves as a snapshot for saving or
for a search that runs in slices.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import chain
from operator import itemgetter

Suggestion = tuple[str, bytes, float, bytes]
"""(the string in lower case, the string, its score, its payload or b"")"""

BLOCK_ENTRIES_MAX = 128

_get_first = itemgetter(0)


def fold_case(text: bytes) -> str:
    """Return `text` in lower case. Bytes that are not UTF-8 are kept."""
    return "".join(map(str.lower, text.decode("utf-8", "surrogateescape")))  # By letter, because of the final sigma.


class Suggestions:
    """The value of a key that FT.SUGADD has created. Strings that differ only in case are separate entries."""

    __slots__ = ("_blocks", "_count")

    def __init__(self) -> None:
        self._blocks: list[list[Suggestion]] = []
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Suggestion]:
        return chain.from_iterable(self._blocks)

    def copy(self) -> Suggestions:
        """Return a dictionary with the same entries, which later changes do not affect."""
        copy = Suggestions()
        copy._blocks, copy._count = self._blocks.copy(), self._count
        return copy

    def _locate(self, start: tuple[object, ...]) -> tuple[int, int]:
        """Return (block index, position in the block) of the first suggestion that sorts at or after `start`.

        If there is none, the result is the end of the last block.
        """
        blocks = self._blocks
        number = max(0, bisect_right(blocks, start, key=_get_first) - 1)
        position = bisect_left(blocks[number], start)
        return (number + 1, 0) if position == len(blocks[number]) and number + 1 < len(blocks) else (number, position)

    def _find_first(self, start: tuple[object, ...]) -> Suggestion | None:
        """Return the first suggestion that sorts at or after the tuple `start`, or None if there is none."""
        if not self._blocks:
            return None
        number, position = self._locate(start)
        return self._blocks[number][position] if position < len(self._blocks[number]) else None

    def get(self, text: bytes) -> Suggestion | None:
        """Return the entry for exactly `text`, if there is one."""
        entry = self._find_first((fold_case(text), text))
        return entry if entry is not None and entry[1] == text else None

    def put(self, text: bytes, score: float, payload: bytes) -> None:
        """Add an entry for `text`, or replace it."""
        self._replace(text, [(fold_case(text), text, score, payload)])

    def load_entry(self, text: bytes, score: float, payload: bytes) -> None:
        """Add an entry as `put` does, but faster if it is the last in order. The dictionary must never have been copied."""
        entry, blocks = (fold_case(text), text, score, payload), self._blocks
        if blocks and entry[:2] <= blocks[-1][-1][:2]:
            self._replace(text, [entry])
            return
        if not blocks or len(blocks[-1]) >= BLOCK_ENTRIES_MAX:
            blocks.append([])
        blocks[-1].append(entry)
        self._count += 1

    def remove(self, text: bytes) -> None:
        """Remove the entry for `text`, if there is one."""
        self._replace(text, [])

    def _replace(self, text: bytes, entries: list[Suggestion]) -> None:
        """Replace the suggestion for `text` with `entries`, or insert them in sort order if there is no such suggestion."""
        number, position = self._locate((fold_case(text), text)) if self._blocks else (0, 0)
        old = self._blocks[number] if self._blocks else []
        exists = position < len(old) and old[position][1] == text
        block = old[:position] + entries + old[position + exists :]
        middle = len(block) // 2 if len(block) > BLOCK_ENTRIES_MAX else 0
        self._blocks[number : number + 1] = [part for part in (block[:middle], block[middle:]) if part]
        self._count += len(entries) - exists

    def iter_matches(self, prefix: str) -> Iterator[list[Suggestion]]:
        """Yield the entries that start with the lower-case `prefix`, a block at a time."""
        first, position = self._locate((prefix,)) if self._blocks else (0, 0)
        for number in range(first, len(self._blocks)):
            block = self._blocks[number]
            if position < len(block) and not block[position][0].startswith(prefix):
                return
            yield [entry for entry in block[position:] if entry[0].startswith(prefix)]
            position = 0

    def iter_similar_prefixes(self, prefix: str) -> Iterator[str]:
        """Yield the prefixes to look up for a fuzzy match: `prefix`, and its variants that are one edit away.

        A letter is inserted or substituted only where some entry continues with that letter. The results still cover every
        entry that has a prefix at most one insertion, deletion or substitution away.
        """
        yield prefix
        for length in range(len(prefix)):
            head, rest = prefix[:length], prefix[length:]
            yield head + rest[1:]
            start = head + "\0"
            while (entry := self._find_first((start,))) is not None and entry[0].startswith(head):
                letter = entry[0][length]
                yield head + letter + rest[1:]
                yield head + letter + rest
                if letter == "\U0010ffff":
                    break
                start = head + chr(ord(letter) + 1)
