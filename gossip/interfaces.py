"""The interface that the gossip layer needs from the cluster layer. Gossip does not interpret slot claims."""

from typing import Protocol

from hashslot.gossip.copy_status import CopyStatus
from hashslot.gossip.handover_status import HandoverStatus
from hashslot.gossip.ids import Address, NodeId, ShardId
from hashslot.gossip.inquiry_status import InquiryStatus
from hashslot.gossip.members import BusLink, Member
from hashslot.gossip.messages import BusHeader, Message, MessageFlag, Update
from hashslot.gossip.sync_status import SyncStatus


class ClusterLayer(Protocol):
    """The callbacks through which the gossip state machine reaches the cluster layer."""

    def build_header(self, extra_flags: MessageFlag = MessageFlag.NONE) -> BusHeader:
        """Return the bus message header that advertises this node's ID, address, role, epochs, offset and slots."""

    def get_successor(self) -> NodeId | None:
        """Return the hashslot node that this restarted primary asks to take over, or None."""

    def build_copy_status(self, receiver: Member | None) -> CopyStatus | None:
        """Return the description of this node's copy of its shard's data, or None if its pings have none."""

    def build_sync_status(self, receiver: Member, *, with_reminder: bool) -> SyncStatus | None:
        """Return this node's synchronous replication status for a ping to `receiver`, or None if the ping needs none."""

    def on_verified_shard(self, primary: Member, header: BusHeader, shard_id: ShardId, now_ms: int) -> None:
        """Handle the `shard_id` in a trusted ping of `primary`, before it is recorded for that node and its replicas."""

    def on_verified_sync_status(self, sender: Member, header: BusHeader, status: SyncStatus, now_ms: int) -> None:
        """Process the synchronous replication `status` that `sender` reports in a trusted ping.

        Called before `on_verified_ping`.
        """

    def get_handover_digest(self) -> int:
        """Return a checksum with which two nodes can check that they know of the same slot handovers."""

    def build_handover_status(self, receiver: Member | None, known_digest: int | None, *, is_notice: bool) -> HandoverStatus:
        """Return the part of a ping to `receiver` that reports which slots have been handed over between shards.

        `known_digest` is the checksum of the receiver's handover numbers, if known. If it differs from this node's, the
        status includes all handover records.
        """

    @property
    def voter_count(self) -> int:
        """The number of shards over which majorities are counted."""

    def on_verified_header(self, sender: Member, header: BusHeader, now_ms: int) -> None:
        """Record the current epoch and the replication offset of `sender` from `header`.

        Called for every trusted message, that is, one on a link that this node opened.
        """

    def on_verified_ping(self, sender: Member, header: BusHeader, status: HandoverStatus, now_ms: int) -> None:
        """Update the role and slots of `sender` from a trusted PING, PONG or MEET (one on a link that this node opened)."""

    def on_unverified_ping(self, sender: Member, header: BusHeader, link: BusLink, now_ms: int) -> None:
        """Send UPDATEs on `link` if the `header` of a PING or MEET claims slots that have a newer owner.

        `link` is inbound, so the identity of `sender` is unproven, and the claim must not be applied.
        """

    def on_unverified_update(self, sender: Member, update: Update, now_ms: int) -> None:
        """Record that an UPDATE from an unproven `sender` names a new slot owner, without changing the slot map.

        The gossip layer pings that owner to find out whether it is true.
        """

    def on_message(self, sender: Member, message: Message, link: BusLink, now_ms: int) -> None:
        """Act on a bus `message` from `sender` that is neither a ping nor a FAIL.

        An UPDATE reassigns slots, failover messages advance an election, and pub/sub messages are delivered to local
        subscribers.
        """

    def build_inquiry_answer(self, asker: NodeId) -> InquiryStatus:
        """Return this node's answer to the node `asker`, which has no nodes.conf of its own."""

    def on_pinged_during_inquiry(self, node: NodeId, address: Address, now_ms: int) -> None:
        """Record that the unknown `node` has pinged this node from `address`, and may know its configuration."""

    def on_inquiry_answered(self, sender: Member, header: BusHeader, status: InquiryStatus | None, now_ms: int) -> None:
        """Record the trusted answer of `sender` to this node's inquiry. `status` is None if it knows no inquiries."""

    def on_address_changed(self, member: Member) -> None:
        """Reconnect replication if `member`, whose address has just changed, is this node's primary."""

    def on_member_removed(self, member: Member) -> None:
        """Unassign the slots of `member`, which is about to be removed, and drop the migrations and votes that name it."""
