"""ACL LOG: what was refused to whom. Pure."""

from __future__ import annotations

from collections import deque

from msgspec import Struct

from hashslot.node.engine.resp import Reply

_GROUPING_WINDOW_MS = 60_000
_GROUPING_DEPTH = 10
"""Among so many of the newest entries one is looked for that says the same."""


class AclLogEntry(Struct):
    """reason: what was missing, in one word. context: "toplevel", "multi" or "lua". what: the command, key or channel.
    client: as CLIENT LIST describes the one that asked last."""

    reason: str
    context: str
    object_name: bytes
    user: str
    client: str
    updated_ms: int
    created_ms: int = 0
    entry_id: int = 0
    count: int = 1

    def is_duplicate_of(self, other: AclLogEntry) -> bool:
        """Whether the other is this again."""
        mine = (self.reason, self.context, self.object_name, self.user)
        theirs = (other.reason, other.context, other.object_name, other.user)
        return mine == theirs and abs(self.updated_ms - other.updated_ms) <= _GROUPING_WINDOW_MS

    def to_reply(self, now_ms: int) -> Reply:
        """As ACL LOG tells it."""
        return {
            b"count": self.count,
            b"reason": self.reason.encode(),
            b"context": self.context.encode(),
            b"object": self.object_name,
            b"username": self.user.encode("utf-8", "surrogateescape"),
            b"age-seconds": (now_ms - self.updated_ms) / 1000,
            b"client-info": self.client.encode("utf-8", "surrogateescape"),
            b"entry-id": self.entry_id,
            b"timestamp-created": self.created_ms,
            b"timestamp-last-updated": self.updated_ms,
        }


class AclLog:
    """The newest entries, the newest first."""

    def __init__(self) -> None:
        self.entries: deque[AclLogEntry] = deque()
        self._next_id = 0

    def add(self, new: AclLogEntry, length_max: int) -> None:
        """Note what was refused; again what was refused just before."""
        for at in range(min(_GROUPING_DEPTH, len(self.entries))):
            known = self.entries[at]
            if known.is_duplicate_of(new):
                known.count += 1
                known.client, known.updated_ms = new.client, new.updated_ms
                del self.entries[at]
                self.entries.appendleft(known)
                return
        new.entry_id, new.created_ms = self._next_id, new.updated_ms
        self._next_id += 1
        self.entries.appendleft(new)
        while len(self.entries) > length_max:
            self.entries.pop()
