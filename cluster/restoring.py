"""Load the members and the state of synchronous replication from nodes.conf into a new state machine."""

from __future__ import annotations

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.saved_state import SavedNode, SavedState
from hashslot.cluster.synchronous import sync_queries
from hashslot.cluster.synchronous.sync_state import INCOMPLETE_STORAGE, is_synchronous_epoch
from hashslot.cluster.voters import voter_list
from hashslot.gossip.members import FAIL, PRIMARY, Member
from hashslot.gossip.messages import NodeFlag
from hashslot.gossip.sync_status import SyncStage


def restore_sync(core: ClusterCore, saved: SavedState, now_ms: int) -> None:
    """Restore the state of synchronous replication from `saved`, the parsed nodes.conf.

    Also restores the record of which files held this node's data.
    """
    sync = core.sync
    sync.storage = saved.storage
    core.recovery.lacks_data = saved.storage == INCOMPLETE_STORAGE and core.myself.owns_slots
    if saved.sync is not None:
        sync.held, sync.won, sync.is_established = saved.sync.held, saved.sync.won, saved.sync.is_established
        sync.heir = saved.sync.heir
        sync.records = {record.shard: record for record in saved.sync.records}
        sync.is_in_use = sync.is_in_use or any(is_synchronous_epoch(record.accepted) for record in saved.sync.records)
        sync.is_in_use = sync.is_in_use or bool(saved.sync.voters.shards)
        sync.is_loaded = False
        core.voters.current, core.voters.ballot = saved.sync.voters, saved.sync.ballot
        core.voters.taken_ms = now_ms if saved.sync.may_overlap_lease else 0
        voter_list.refresh(core)
        if core.myself.is_primary and sync_queries.needs_confirmation(core):
            sync.stage = SyncStage.PENDING  # No replica may copy from it before it has passed the fence.


def restore_node(core: ClusterCore, node: SavedNode, now_ms: int) -> None:
    """Add one saved node to the member table and assign its slots."""
    flags = int(node.flags)
    if node.flags & NodeFlag.MYSELF:
        member = core.myself
        member.flags = flags & ~FAIL | (0 if node.flags & NodeFlag.REPLICA else PRIMARY)  # The file may name no role.
        core.refresh_myself()
    else:
        member = Member(
            node.id,
            node.address,
            flags,
            now_ms,
            shard_id=node.shard_id,
            hostname=node.hostname,
            human_nodename=node.human_nodename,
            client_address=node.client_address,
            # Saved times come from another run of the clock. Only whether they are set is meaningful.
            ping_sent_ms=now_ms if node.ping_sent_ms else 0,
            pong_received_ms=now_ms if node.pong_received_ms else 0,
            fail_since_ms=now_ms if flags & FAIL else 0,
            last_pong_sent_ms=now_ms,  # This node may have renewed the member's lease just before it stopped.
        )
        core.gossip.members.add(member)
    member.config_epoch = node.config_epoch
    core.assign_slots(int.from_bytes(node.slots, "little"), member)
