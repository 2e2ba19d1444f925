"""ACL LOG: recent permission denials and authentication failures. No I/O."""

from collections import deque

from msgspec import Struct

from hashslot.node.protocol.resp import Reply

_GROUPING_WINDOW_MS = 60_000
_GROUPING_DEPTH = 10
"""How many of the newest entries are searched for a duplicate of a new one."""


class AclLogEntry(Struct):
    """One ACL LOG entry.

    Attributes:
        reason: The kind of denial, such as "command", "key" or "auth".
        context: "toplevel", "multi" or "lua".
        object_name: The command, key or channel that was denied.
        client: The CLIENT LIST line of the client that was denied most recently.
    """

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
        """Return whether `other` has the same reason, context, object and user, and is within 60 seconds of this entry."""
        own_key = (self.reason, self.context, self.object_name, self.user)
        other_key = (other.reason, other.context, other.object_name, other.user)
        return own_key == other_key and abs(self.updated_ms - other.updated_ms) <= _GROUPING_WINDOW_MS

    def to_reply(self, now_ms: int) -> Reply:
        """Return the entry as the map that ACL LOG replies with."""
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
    """The most recent ACL LOG entries, newest first."""

    def __init__(self) -> None:
        """Create an empty ACL LOG, whose entry IDs start at 0."""
        self.entries: deque[AclLogEntry] = deque()
        self._next_id = 0

    def add(self, entry: AclLogEntry, length_max: int) -> None:
        """Add an entry, or merge it into a recent duplicate. Keep at most `length_max` entries."""
        for index in range(min(_GROUPING_DEPTH, len(self.entries))):
            existing = self.entries[index]
            if existing.is_duplicate_of(entry):
                existing.count += 1
                existing.client, existing.updated_ms = entry.client, entry.updated_ms
                del self.entries[index]
                self.entries.appendleft(existing)
                return
        entry.entry_id, entry.created_ms = self._next_id, entry.updated_ms
        self._next_id += 1
        self.entries.appendleft(entry)
        while len(self.entries) > length_max:
            self.entries.pop()
