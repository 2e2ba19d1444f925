"""Decide up to which replication offset replies may be sent. No I/O.

A reply reveals the data at some offset of the replication stream. Each policy that is in force limits that offset, and
the lowest limit applies. `held_replies.py` queues the replies beyond it.
"""

from enum import IntEnum

from hashslot.node.native.boundary import shared_constant
from hashslot.node.native.shared_fields import ReplyTrackerFields

UNLIMITED = (1 << 63) - 1
"""The limit of a policy that holds no reply."""


class ReplyPolicy(IntEnum):
    """What must have happened to a write before a reply may reveal it."""

    SENT = shared_constant("POLICY_SENT", 0)
    """It has been handed to the replicas' sockets."""
    ON_DISK = shared_constant("POLICY_ON_DISK", 1)
    COMMITTED = shared_constant("POLICY_COMMITTED", 2)
    """The in-sync set has acknowledged it."""


class ReplyTracker(ReplyTrackerFields):
    """The limit of each policy, and the lowest of them."""

    __slots__ = ("limits", "spares_readers")

    def __init__(self) -> None:
        """Create the tracker of the replication offset up to which replies may be sent. At first, there is no limit."""
        self.limits = [UNLIMITED] * len(ReplyPolicy)
        self.offset = UNLIMITED
        """The offset up to which replies may be sent. Invariant: it is the lowest of `limits`."""
        self.spares_readers = False
        """The disk may stay behind for long, so a client waits only for its own writes. Synchronous mode ignores this."""

    def set_limit(self, policy: ReplyPolicy, offset: int) -> bool:
        """Record that the writes up to the replication `offset` meet `policy`, such as being on disk.

        Returns whether the offset that meets all policies has grown, so that more replies may be sent.
        """
        if self.limits[policy] == offset:
            return False
        self.limits[policy] = offset
        previous, self.offset = self.offset, min(self.limits)
        return self.offset > previous

    def is_limited_by(self, policy: ReplyPolicy, offset: int) -> bool:
        """Return whether the writes up to the replication `offset` do not yet meet `policy`, such as being on disk."""
        return self.limits[policy] < offset
