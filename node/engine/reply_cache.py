"""Replies of small collections that are read again and again (HGETALL, ZRANGE).

A packed collection is one `bytes` object, and another one as soon as it changes. So a reply that was made of it stays
right for as long as it is that very object: nobody has to be told of changes, and nothing has to be taken back.
"""

from __future__ import annotations

from hashslot.node.engine.resp import CachedReply, Reply

_CACHE_SIZE = 256
_BYTES_MAX = 8192
"""What a collection may take whose reply is kept: so all of them stay below some megabytes."""


class ReplyCache:
    """Replies by the object that they were made of, and by what of it was asked for. Each has one place, by its address:
    where two have the same, the later one stays."""

    __slots__ = ("_entries",)

    def __init__(self) -> None:
        self._entries: list[tuple[bytes, object, CachedReply] | None] = [None] * _CACHE_SIZE

    def find(self, packed: bytes, asked: object) -> CachedReply | None:
        """The reply, if it is kept."""
        kept = self._entries[(id(packed) >> 4) % _CACHE_SIZE]
        return kept[2] if kept is not None and kept[0] is packed and kept[1] == asked else None

    def store(self, packed: bytes, asked: object, reply: Reply) -> CachedReply:
        """Keep this reply, and return what to answer. The object is kept too, so that none can come to be at its address."""
        kept = CachedReply(reply)
        if len(packed) <= _BYTES_MAX:
            self._entries[(id(packed) >> 4) % _CACHE_SIZE] = (packed, asked, kept)
        return kept
