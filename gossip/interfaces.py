"""The interface that the gossip layer needs from the cluster layer. Gossip does not interpret slot claims."""

from __future__ import annotations

from typing import Protocol

from hashslot.gossip.members import BusLink, Member
from hashslot.gossip.messages import BusHeader, Message, Update


class ClusterLayer(Protocol):
    """The callbacks through which the gossip state machine reaches the cluster layer."""

    def build_header(self) -> BusHeader:
        """Return the header for a message from this node."""

    def voter_count(self) -> int:
        """Return the number of primaries that own slots."""

    def on_verified_header(self, sender: Member, header: BusHeader, now_ms: int) -> None:
        """Process the current epoch and replication offset in the header of any verified message."""

    def on_verified_ping(self, sender: Member, header: BusHeader, link: BusLink, now_ms: int) -> None:
        """Process the role and slot claim in a verified PING, PONG or MEET."""

    def on_unverified_ping(self, sender: Member, header: BusHeader, link: BusLink, now_ms: int) -> None:
        """Answer a stale slot claim in an unverified PING or MEET on the same `link`. Must not apply the claim."""

    def on_unverified_update(self, sender: Member, update: Update, now_ms: int) -> None:
        """Note an unverified UPDATE, which gossip is checking with the owner that it names. Must not apply it."""

    def on_message(self, sender: Member, message: Message, link: BusLink, now_ms: int) -> None:
        """Process a message from a member that the gossip layer does not handle itself."""

    def on_address_changed(self, member: Member) -> None:
        """React to a change of the address of `member`."""

    def on_member_removed(self, member: Member) -> None:
        """Drop all references to `member`, which is about to be removed from the table."""
