"""Cache the replies for small collections that are read repeatedly (HGETALL, ZRANGE).

A packed collection is one immutable `bytes` object, which is replaced on every change. A reply built from it is valid
for as long as the collection is that same object, so the cache needs no invalidation.
"""

from __future__ import annotations

from hashslot.node.engine.resp import CachedReply, Reply

_CACHE_SIZE = 256
_BYTES_MAX = 8192
"""The largest packed collection whose reply is cached. This bounds the cache to a few megabytes."""


class ReplyCache:
    """A direct-mapped cache of replies, keyed by the packed object's identity and a query.

    On a collision the newer entry wins.
    """

    __slots__ = ("_entries",)

    def __init__(self) -> None:
        """Create an empty fixed-size cache of replies to reads of small collections, such as HGETALL and ZRANGE."""
        self._entries: list[tuple[bytes, object, CachedReply] | None] = [None] * _CACHE_SIZE

    def find(self, packed: bytes, query: object) -> CachedReply | None:
        """Return the reply that `store` cached for this very `packed` object and an equal `query`, or None.

        `packed` is the immutable encoding of a small collection, and `query` identifies the read, such as a range.
        """
        entry = self._entries[(id(packed) >> 4) % _CACHE_SIZE]
        return entry[2] if entry is not None and entry[0] is packed and entry[1] == query else None

    def store(self, packed: bytes, query: object, reply: Reply) -> CachedReply:
        """Wrap `reply` in a `CachedReply` and return it, caching it for `find` unless `packed` is too large.

        `packed` is the immutable encoding of the collection that was read, and `query` identifies the read. The entry
        references `packed`, so that no other object can reuse its address.
        """
        cached = CachedReply(reply)
        if len(packed) <= _BYTES_MAX:
            self._entries[(id(packed) >> 4) % _CACHE_SIZE] = (packed, query, cached)
        return cached
