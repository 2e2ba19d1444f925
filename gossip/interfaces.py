"""The functions that gossip calls in the floor above: it carries claims about slots and understands none of them."""

from __future__ import annotations

from typing import Protocol

from hashslot.gossip.members import BusLink, Member
from hashslot.gossip.messages import BusHeader, Message, Update


class ClusterLayer(Protocol):
    """The floor above, as the gossip machine calls it while it takes a message apart."""

    def build_header(self) -> BusHeader:
        """The header of every message of this node."""

    def voter_count(self) -> int:
        """How many primaries own slots."""

    def on_verified_header(self, sender: Member, header: BusHeader, now_ms: int) -> None:
        """Any message of a known node came: its current epoch and replication offset."""

    def on_verified_ping(self, sender: Member, header: BusHeader, link: BusLink, now_ms: int) -> None:
        """A ping, pong or meet of a known node came: its role and its claims."""

    def on_unverified_ping(self, sender: Member, header: BusHeader, link: BusLink, now_ms: int) -> None:
        """A message in a member's name came over an accepted link. Change nothing, but answer wrong claims there."""

    def on_unverified_update(self, sender: Member, update: Update, now_ms: int) -> None:
        """A member is said to tell that another one owns slots, and gossip is asking that other one. Change nothing."""

    def on_message(self, sender: Member, message: Message, link: BusLink, now_ms: int) -> None:
        """A message that is none of gossip's came from a known node."""

    def on_address_changed(self, member: Member) -> None:
        """A member has another address."""

    def on_member_removed(self, member: Member) -> None:
        """A member is about to leave the table."""
