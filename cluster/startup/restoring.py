"""Load the content of nodes.conf into a new state machine."""

from hashslot.cluster import epochs, roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover import lease_lengths, restarts, voting
from hashslot.cluster.startup.saved_state import SavedNode, SavedState
from hashslot.cluster.synchronous import sync_queries
from hashslot.cluster.synchronous.sync_state import (
    INCOMPLETE_STORAGE,
    PARTIAL_STORAGE,
    UNKNOWN_STORAGE,
)
from hashslot.cluster.voters import voter_list
from hashslot.gossip.members import FAIL, PRIMARY, Member
from hashslot.gossip.messages import NodeFlag
from hashslot.gossip.sync_status import SyncStage

_INQUIRY_TOKENS = 2**52


def restore_state(core: ClusterCore, saved: SavedState, own: SavedNode, now_ms: int) -> None:
    """Load members, slots, epochs and votes from `saved`, in which `own` is this node's entry."""
    core.myself.address = own.address
    core.refresh_myself()
    for node in saved.nodes:
        if not node.flags & NodeFlag.HANDSHAKE:
            restore_node(core, node, now_ms)
    for node in saved.nodes:
        if node.primary is not None and node.id in core.members:
            core.gossip.members.set_primary(core.members[node.id], core.members.get(node.primary))
    shard_primary = core.shard_primary(core.myself)
    if own.shard_id is None and shard_primary.shard_id is not None:
        core.myself.shard_id = shard_primary.shard_id
    core.slotmap.migrating.update(saved.migrating)
    core.slotmap.importing.update(saved.importing)
    roles.retarget_open_slots(core)
    core.slotmap.unclaimed = saved.unclaimed
    core.slotmap.hinted = saved.hinted
    core.slotmap.imports.update((each.job, each) for each in saved.imports)
    for record in saved.handovers:
        core.handovers.store(record)
    core.handovers.pending = dict.fromkeys(saved.pending_handovers, now_ms)
    for primary, vote in saved.votes.items():
        if primary in core.members:
            voting.restore_vote(core, core.members[primary], vote, now_ms)
    core.current_epoch = saved.current_epoch
    core.current_epoch = core.restored_epoch = epochs.max_known_epoch(core)
    core.last_vote_epoch = saved.last_vote_epoch
    core.catalog_stamp = saved.catalog_stamp
    core.custody = saved.custody
    core.bus_login = saved.bus_login
    core.rejoining = core.gossip.had_contact = any(node.pong_received_ms for node in saved.nodes)
    if core.rejoining:
        core.lease.granted_ms = 0  # This node may have been replaced, so a majority must answer first.
        core.recovery.is_pending = core.myself.is_primary
    restore_sync(core, saved, now_ms)
    core.is_confirmed = restarts.is_confirmed(core)
    core.must_announce_role = core.myself.is_replica
    core.gossip.own_ip_is_restored = True
    core.outbox.needs_persist = core.outbox.needs_fsync = False
    core.outbox.needs_state_update = True
    if saved.sync is not None:
        lease_lengths.honour(core, saved.sync.honoured_lease_ms, now_ms)
        if saved.sync.honoured_lease_ms < core.honoured_lease_ms:
            core.outbox.mark_changed()


def restore_sync(core: ClusterCore, saved: SavedState, now_ms: int) -> None:
    """Restore the state of synchronous replication from `saved`, the parsed nodes.conf.

    Also restores the record of which files held this node's data.
    """
    sync = core.sync
    sync.storage = saved.storage
    if saved.storage == INCOMPLETE_STORAGE and core.myself.owns_slots:
        restarts.on_files_incomplete(core)
    if saved.storage == PARTIAL_STORAGE:
        restarts.on_data_lost(core)
    if saved.storage == UNKNOWN_STORAGE:
        draw_inquiry_token(core)
    if saved.sync is not None:
        sync.held = saved.sync.held
        sync.won = saved.sync.won
        sync.is_established = saved.sync.is_established
        sync.heir = saved.sync.heir
        sync.records = {record.shard: record for record in saved.sync.records}
        others = [member.id for member in core.gossip.members.others()]
        sync.positions = {node: saved.sync.positions[node] for node in others if node in saved.sync.positions}
        sync.is_in_use = True
        sync.is_loaded = False
        core.voters.current = saved.sync.voters
        core.voters.ballot = saved.sync.ballot
        core.voters.taken_ms = now_ms if saved.sync.may_overlap_lease else 0
        voter_list.refresh(core)
        if core.myself.is_primary and sync_queries.needs_confirmation(core):
            sync.stage = SyncStage.PENDING  # No replica may copy from it before it has passed the fence.


def draw_inquiry_token(core: ClusterCore) -> None:
    """Make this node only ask the members for its role (`inquiry.py`)."""
    core.gossip.inquiry_token = 1 + int(core.random.random() * _INQUIRY_TOKENS)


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
