"""ACL LOG: what was refused to whom. Pure."""

from __future__ import annotations

from collections import deque

from msgspec import Struct

from hashslot.node.engine.resp import Reply

_SAME_WITHIN_MS = 60_000
_LOOKED_THROUGH = 10
"""Among so many of the newest entries one is looked for that says the same."""


class Entry(Struct):
    """reason: what was missing, in one word. context: "toplevel", "multi" or "lua". what: the command, key or channel.
    client: as CLIENT LIST describes the one that asked last."""

    reason: str
    context: str
    what: bytes
    user: str
    client: str
    changed_ms: int
    created_ms: int = 0
    number: int = 0
    count: int = 1

    def says_the_same(self, other: Entry) -> bool:
        """Whether the other is this again."""
        mine = (self.reason, self.context, self.what, self.user)
        theirs = (other.reason, other.context, other.what, other.user)
        return mine == theirs and abs(self.changed_ms - other.changed_ms) <= _SAME_WITHIN_MS

    def described(self, now_ms: int) -> Reply:
        """As ACL LOG tells it."""
        return {
            b"count": self.count,
            b"reason": self.reason.encode(),
            b"context": self.context.encode(),
            b"object": self.what,
            b"username": self.user.encode("utf-8", "surrogateescape"),
            b"age-seconds": (now_ms - self.changed_ms) / 1000,
            b"client-info": self.client.encode("utf-8", "surrogateescape"),
            b"entry-id": self.number,
            b"timestamp-created": self.created_ms,
            b"timestamp-last-updated": self.changed_ms,
        }


class AccessLog:
    """The newest entries, the newest first."""

    def __init__(self) -> None:
        self.entries: deque[Entry] = deque()
        self._next_number = 0

    def add(self, new: Entry, length_max: int) -> None:
        """Note what was refused; again what was refused just before."""
        for at in range(min(_LOOKED_THROUGH, len(self.entries))):
            known = self.entries[at]
            if known.says_the_same(new):
                known.count += 1
                known.client, known.changed_ms = new.client, new.changed_ms
                del self.entries[at]
                self.entries.appendleft(known)
                return
        new.number, new.created_ms = self._next_number, new.changed_ms
        self._next_number += 1
        self.entries.appendleft(new)
        while len(self.entries) > length_max:
            self.entries.pop()
