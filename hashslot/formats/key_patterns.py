"""Find the pattern of a key, such as `user:*:cart` for user:7:cart. No I/O.

Numbers, hashes and UUIDs are recognized by their form. Other IDs, such as user names, are recognized by their variety:
the patterns seen so far form a tree of segments, and a node with many children gets a `*` in their place. A few
values are enough if the keys of one operation share them.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

_ID = re.compile(
    rb"(?<![^\W_])(?:[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|[0-9a-f]{12,}+(?![^\W_])"
    rb"|[A-Za-z]*+\d++[A-Za-z][^\W_]*+)|\d+"
)
_JOINED_IDS = re.compile(rb"\*(?:[-.]?\*)+")
_CONTROL_BEFORE_ID = re.compile(rb"\*?[\x00-\x1f]+\*")
"""Control characters that separate a name from a number count as part of the number, so that the name stays readable."""
_SEPARATORS = b":/|#{}"
_SEGMENT = re.compile(rb"([^%b]*)([%b]|\Z)" % (_SEPARATORS, _SEPARATORS))
_POSSIBLE_IDS = [re.compile(rb"[^%b%b]+" % (_SEPARATORS, more)) for more in (b"", b".", b"._", b"._-")]
"""A segment, and ever smaller parts of one."""
DIGITS_TO_ZERO = bytes.maketrans(b"123456789", b"0" * 9)
_MAX_PREFIXES = 200
_MAX_CHILDREN = 32
_MIN_ALIKE_CHILDREN = 3
_MAX_SEGMENTS = 10
_MAX_SEGMENT_BYTES = 64
_MAX_KEY_BYTES = 512
_MAX_NODES = 50_000
_MAX_CACHED = 20_000


@dataclass(slots=True)
class _PatternNode:
    """The segments, with their separators, that have followed one prefix. If it `has_ids`, they are all `*`."""

    children: dict[tuple[bytes, bytes], _PatternNode] = field(default_factory=dict)
    has_ids: bool = False


class KeyPatterns:
    """Learns the patterns of keys. A pattern may become more general later: `find` also brings one up to date."""

    def __init__(self) -> None:
        """Create an empty tree that learns patterns such as `user:*:cart` from the keys that it is given."""
        self._root = _PatternNode()
        self._node_count = 0
        self._cache: dict[bytes, bytes] = {}
        self._with_shared_id: set[bytes] = set()
        """The patterns that `learn_shared_ids` has found."""

    def find(self, key: bytes) -> bytes:
        """Return `key` with `*` in place of the parts that look like IDs: `user:7:cart` gives `user:*:cart`."""
        shape = key.translate(DIGITS_TO_ZERO) if len(key) <= _MAX_KEY_BYTES else key[:_MAX_KEY_BYTES] + b"*"
        pattern = self._cache.get(shape)
        if pattern is None:
            if len(self._cache) >= _MAX_CACHED:
                self._cache.clear()
            masked = _JOINED_IDS.sub(b"*", _ID.sub(b"*", shape))
            pattern = self._cache[shape] = self._cache.get(masked) or self._cache.setdefault(masked, self._learn(masked))
        return pattern

    def _learn(self, masked: bytes) -> bytes:
        """Add `masked`, a key with a `*` for each number, to the tree, and return its pattern."""
        node, pattern = self._root, b""
        for depth, (text, separator) in enumerate(_SEGMENT.findall(masked)):
            if depth == _MAX_SEGMENTS:
                return pattern + b"*"
            text = _CONTROL_BEFORE_ID.sub(b"*", text)
            if text and (node.has_ids or not _is_name(text)):
                text = b"*"
            if (text, separator) not in node.children:
                if not node.has_ids and len(node.children) >= (_MAX_CHILDREN if depth else _MAX_PREFIXES):
                    self._mark_as_ids(node)
                    return self._learn(masked)
                if self._node_count >= _MAX_NODES:
                    return pattern + b"*"
                self._node_count += 1
                node.children[text, separator] = _PatternNode()
            node, pattern = node.children[text, separator], pattern + text + separator
            if not separator:
                break
        masks = _mask_each_part(pattern) if self._with_shared_id else ()
        return next((general for _, general in masks if general in self._with_shared_id), pattern)

    def _mark_as_ids(self, node: _PatternNode) -> None:
        """Treat the key segment after `node` in the pattern tree as an ID (`*`), dropping the literal values seen there."""
        node.children, node.has_ids = {}, True
        self._cache.clear()

    def generalize(self) -> None:
        """Replace sibling segments by `*` if the same segments follow each of them, even if there are only a few.

        For example, keys like user:ann:cart and user:bob:cart get the pattern `user:*:cart`.
        """
        nodes = list(self._root.children.values())
        while nodes:
            node = nodes.pop()
            followers = [frozenset(child.children) for child in node.children.values()]
            are_alike = len(followers) >= _MIN_ALIKE_CHILDREN and len(set(followers)) == 1
            if are_alike and any(text.strip(b"*") for text, _ in followers[0]):
                self._mark_as_ids(node)
            nodes += node.children.values()

    def learn_shared_ids(self, operations: Iterable[Iterable[bytes]]) -> None:
        """Treat a part of keys as an ID if the keys of one operation share it, and it differs between `operations`.

        An example is stock:tea with reserved:tea, and stock:mug with reserved:mug.
        """
        values: dict[frozenset[bytes], set[bytes]] = {}
        for patterns in operations:
            sharing: dict[bytes, dict[bytes, bytes]] = {}
            for pattern in patterns:
                for part, general in _mask_each_part(pattern):
                    sharing.setdefault(part, {})[pattern] = general
            for part, found in sharing.items():
                if len(found) > 1:
                    values.setdefault(frozenset(found.values()), set()).add(part)
        for generals, parts in values.items():
            is_first = any(general.startswith(b"*") for general in generals)  # That is more often a name.
            if len(parts) >= (_MIN_ALIKE_CHILDREN if is_first else 2):
                self._with_shared_id |= generals
        self._cache.clear()


def _mask_each_part(pattern: bytes) -> Iterator[tuple[bytes, bytes]]:
    """For each part of the key `pattern` that may be an ID, yield (the part, `pattern` with `*` in its place).

    Larger parts come first.
    """
    for start, end in dict.fromkeys(match.span() for parts in _POSSIBLE_IDS for match in parts.finditer(pattern)):
        if (general := pattern[:start] + b"*" + pattern[end:]).strip(_SEPARATORS + b"*._-"):
            yield pattern[start:end], general


def _is_name(segment: bytes) -> bool:
    """Return whether `segment` may be a fixed part of keys: it is short, printable text and no email address."""
    text = segment.decode("utf-8", "surrogateescape")
    return len(segment) <= _MAX_SEGMENT_BYTES and text.isprintable() and "@" not in text
