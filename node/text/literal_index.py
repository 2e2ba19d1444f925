"""Find the prefixes and glob patterns that concern a key or channel, without trying each of them."""

from typing import Any

from hashslot.node.text.glob import split_literals

_FEW_PATTERNS = 4
"""Trying this many patterns is faster than looking them up."""


class LiteralIndex:
    """Items filed under literal texts. A search takes one lookup for each distinct length of these.

    Attributes:
        items: For each literal, its items in the order in which they were added.
        lengths: The number of literals of each length.
    """

    def __init__(self) -> None:
        """Create an empty index."""
        self.items: dict[bytes, dict[Any, None]] = {}
        self.lengths: dict[int, int] = {}

    def add(self, literal: bytes, item: Any) -> bool:
        """File `item` under `literal`, and return whether that literal is new."""
        if literal in self.items:
            self.items[literal][item] = None
            return False
        self.items[literal] = {item: None}
        self.lengths[len(literal)] = self.lengths.get(len(literal), 0) + 1
        return True

    def remove(self, literal: bytes, item: Any) -> bool:
        """Remove `item`, which is filed under `literal`, and return whether it was the last one there."""
        del self.items[literal][item]
        if self.items[literal]:
            return False
        del self.items[literal]
        self.lengths[len(literal)] -= 1
        if not self.lengths[len(literal)]:
            del self.lengths[len(literal)]
        return True

    def list_prefixes(self, text: bytes) -> list[bytes]:
        """Return the literals with which `text` starts."""
        found = []
        for length in self.lengths:
            if length <= len(text) and text[:length] in self.items:
                found.append(text[:length])
        return found

    def list_suffixes(self, text: bytes) -> list[bytes]:
        """Return the literals with which `text` ends."""
        found = []
        for length in self.lengths:
            if length <= len(text) and text[len(text) - length :] in self.items:
                found.append(text[len(text) - length :])
        return found

    def list_substrings(self, text: bytes) -> list[bytes]:
        """Return the literals that occur anywhere in `text`."""
        if len(self.items) <= len(text) * len(self.lengths):
            return [literal for literal in self.items if literal in text]
        found = {}
        for length in self.lengths:
            for start in range(len(text) - length + 1):
                if text[start : start + length] in self.items:
                    found[text[start : start + length]] = True
        return list(found)


class PatternIndex:
    """Glob patterns, each filed under one literal that every matching text has at its start, at its end or anywhere.

    A pattern takes the literal that the fewest others have taken. So `news:*:1` and `news:*:2` are told apart too.
    """

    def __init__(self) -> None:
        """Create an empty index."""
        self._prefixes = LiteralIndex()
        self._suffixes = LiteralIndex()
        self._substrings = LiteralIndex()
        self._places: dict[bytes, tuple[LiteralIndex, bytes, int]] = {}
        """For each pattern, where it is filed, and its position in the order of addition."""
        self._added_count = 0

    def add(self, pattern: bytes) -> None:
        """Add `pattern`, which is not in the index."""
        literals = split_literals(pattern)
        choices = [(self._prefixes, literals[0]), (self._suffixes, literals[-1])]
        choices += [(self._substrings, literal) for literal in sorted(literals[1:-1], key=len, reverse=True)]
        index, literal = min([choice for choice in choices if choice[1]] or choices, key=_count_filed)
        self._added_count += 1
        self._places[pattern] = index, literal, self._added_count
        index.add(literal, (self._added_count, pattern))

    def remove(self, pattern: bytes) -> None:
        """Remove `pattern`, which is in the index."""
        index, literal, number = self._places.pop(pattern)
        index.remove(literal, (number, pattern))

    def list_candidates(self, text: bytes) -> list[bytes]:
        """Return all patterns that match `text`, and possibly others, in the order in which they were added."""
        if len(self._places) <= _FEW_PATTERNS:
            return list(self._places)
        found: list[tuple[int, bytes]] = []
        for literal in self._prefixes.list_prefixes(text):
            found.extend(self._prefixes.items[literal])
        for literal in self._suffixes.list_suffixes(text):
            found.extend(self._suffixes.items[literal])
        for literal in self._substrings.list_substrings(text):
            found.extend(self._substrings.items[literal])
        found.sort()
        return [pattern for _, pattern in found]


def _count_filed(place: tuple[LiteralIndex, bytes]) -> int:
    """Return how many items an index has under a literal."""
    index, literal = place
    return len(index.items.get(literal, ()))
