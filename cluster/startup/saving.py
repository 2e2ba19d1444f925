"""Collect the part of a state machine's state that nodes.conf holds. `restoring.py` does the reverse."""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover import voting
from hashslot.cluster.startup.saved_state import SavedNode, SavedState, SavedSync
from hashslot.cluster.synchronous.sync_state import INCOMPLETE_STORAGE, NO_STORAGE, PARTIAL_STORAGE, UNKNOWN_STORAGE
from hashslot.gossip.members import HANDSHAKE, Member
from hashslot.gossip.messages import node_flags


def collect_state(core: ClusterCore) -> SavedState:
    """Return the state that nodes.conf must currently hold."""
    callers = core.inquiry.callers  # After a restart, they would be waited for like planned members.
    members = [entry for entry in core.members.values() if not entry.flags & HANDSHAKE and entry.id not in callers]
    return SavedState(
        nodes=tuple([_build_saved_node(core, entry) for entry in members]),
        current_epoch=max(core.current_epoch, core.reserved_epoch),
        last_vote_epoch=core.last_vote_epoch,
        migrating=dict(core.slotmap.migrating),
        importing=dict(core.slotmap.importing),
        handovers=tuple(core.handovers.table.records),
        pending_handovers=tuple(sorted(core.handovers.pending)),
        imports=tuple(core.slotmap.imports.values()),
        unclaimed=core.slotmap.unclaimed,
        hinted=core.slotmap.hinted,
        votes=voting.votes_to_save(core),
        sync=_build_saved_sync(core) if core.sync.records else None,
        storage=get_storage_to_save(core),
        catalog_stamp=core.catalog_stamp,
        custody=core.custody,
        bus_login=core.bus_login,
    )


def _build_saved_sync(core: ClusterCore) -> SavedSync:
    """Return the part of nodes.conf about synchronous replication."""
    sync = core.sync
    voters = core.voters
    return SavedSync(
        held=sync.held,
        won=sync.won,
        is_established=sync.is_established,
        records=tuple(sync.records.values()),
        heir=sync.heir,
        honoured_lease_ms=core.honoured_lease_ms,
        voters=voters.current,
        ballot=voters.ballot,
        may_overlap_lease=bool(voters.taken_ms or core.succession.former_primary),
        positions=dict(sync.positions),
    )


def _build_saved_node(core: ClusterCore, member: Member) -> SavedNode:
    """Return the nodes.conf entry for `member`."""
    return SavedNode(
        id=member.id,
        address=member.address,
        flags=node_flags(member.flags),
        primary=None if member.primary is None or member.primary.in_handshake else member.primary.id,
        config_epoch=member.config_epoch,
        shard_id=member.shard_id,
        slots=core.slotmap.bitmap(member.id),
        hostname=member.hostname,
        human_nodename=member.human_nodename,
        client_address=member.client_address,
        ping_sent_ms=core.to_wall_clock_ms(member.ping_sent_ms),
        pong_received_ms=core.to_wall_clock_ms(member.pong_received_ms),
        connected=member is core.myself or member.link is not None,
    )


def get_storage_to_save(core: ClusterCore) -> str:
    """Return the name that nodes.conf should record for the files with this node's data (`SyncState.storage`).

    A node that cannot vouch for its data records why, so that another restart does not end the doubt. Any other node records
    the current name if it holds a sync epoch.
    """
    if core.is_inquiring:
        return UNKNOWN_STORAGE
    if core.history.is_partial:
        return PARTIAL_STORAGE
    if core.recovery.lacks_data:
        return INCOMPLETE_STORAGE
    sync = core.sync
    return sync.storage if sync.held or (sync.storage == INCOMPLETE_STORAGE and core.myself.is_primary) else NO_STORAGE
