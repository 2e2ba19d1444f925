"""The functions that gossip calls in the floor above: it carries claims about slots and understands none of them."""

from __future__ import annotations

from typing import Protocol

from hashslot.gossip.members import Link, Member
from hashslot.gossip.messages import Header, Message, Update


class Above(Protocol):
    """The floor above, as the gossip machine calls it while it takes a message apart."""

    def header(self) -> Header:
        """The header of every message of this node."""

    def voters(self) -> int:
        """How many primaries own slots."""

    def heard_epochs(self, sender: Member, header: Header, now_ms: int) -> None:
        """Any message of a known node came: its current epoch and replication offset."""

    def heard_state(self, sender: Member, header: Header, link: Link, now_ms: int) -> None:
        """A ping, pong or meet of a known node came: its role and its claims."""

    def claimed(self, sender: Member, header: Header, link: Link, now_ms: int) -> None:
        """A message in a member's name came over an accepted link. Change nothing, but answer wrong claims there."""

    def alleged(self, sender: Member, update: Update, now_ms: int) -> None:
        """A member is said to tell that another one owns slots, and gossip is asking that other one. Change nothing."""

    def heard(self, sender: Member, message: Message, link: Link, now_ms: int) -> None:
        """A message that is none of gossip's came from a known node."""

    def address_changed(self, member: Member) -> None:
        """A member has another address."""

    def removed(self, member: Member) -> None:
        """A member is about to leave the table."""
