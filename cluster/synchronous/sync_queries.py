"""The questions that other rules ask about synchronous replication: is it wanted, and which nodes have all writes?"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.synchronous.sync_state import Membership, was_taken_by
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import is_synchronous_epoch


def is_wanted(core: ClusterCore) -> bool:
    """Return whether this node's settings make it replicate synchronously when it is a primary."""
    return core.settings.sync_eligible and core.settings.target_sync_replicas != 0


def may_have_keys(core: ClusterCore) -> bool:
    """Return whether this primary owns slots or is receiving some."""
    return bool(core.myself.slot_count or core.slotmap.importing or core.slotmap.imports)


def is_moving_slots(core: ClusterCore) -> bool:
    """Return whether this primary is giving or receiving slots. Such a move waits for every node that could be elected."""
    slotmap = core.slotmap
    return bool(slotmap.migrating or slotmap.importing or slotmap.imports or slotmap.grants or core.handovers.pending)


def needs_confirmation(core: ClusterCore) -> bool:
    """Return whether a majority must confirm this node's in-sync replica set before it may serve as a primary.

    That is so if its settings ask for synchronous replication, or if its shard's last sync epoch was synchronous.
    """
    return is_wanted(core) or is_synchronous_epoch(core.sync.get_record(core.shard_name).accepted)


def is_foreign(member: Member) -> bool:
    """Return whether `member` is known to lack synchronous replication: it runs Redis or Valkey."""
    return member.verified_header is not None and not member.is_hashslot


def get_required_epoch(core: ClusterCore, member: Member) -> int:
    """Return the sync epoch that `member` must hold to lead its shard, or 0 if the shard is not known to be synchronous.

    A sync epoch is a version of a shard's set of in-sync replicas, which its primary wins by a majority vote.
    """
    if not core.sync.records or is_foreign(core.shard_primary(member)):
        return 0
    return core.sync.get_record(core.get_shard_name(member)).required


def is_in_sync(core: ClusterCore, member: Member) -> bool:
    """Return whether `member` is known to have all acknowledged writes of its shard. Always true in asynchronous mode."""
    required = get_required_epoch(core, member)
    if member is core.myself:
        return not required or (core.sync.is_loaded and core.sync.held >= required)
    status = member.sync
    return not required or (status is not None and status.held >= required and status.shard == core.get_shard_name(member))


def is_deposed(core: ClusterCore, member: Member) -> bool:
    """Return whether the primary `member` is outside its shard's in-sync set, so that its claims to slots do not count."""
    required = get_required_epoch(core, member)
    status = member.sync
    latest = core.sync.get_record(core.get_shard_name(member)).accepted
    if status is None or status.is_forced or _was_named_in(core, member, latest):
        return False
    return status.held < required and not was_taken_by(latest, member.id)


def _was_named_in(core: ClusterCore, member: Member, epoch: int) -> bool:
    """Return whether `epoch` is this primary's confirmed sync epoch, and it has admitted `member` to the in-sync set.

    The last status from `member` may not show that yet.
    """
    replica = core.sync.counted.get(member.id)
    return replica is not None and replica.membership is not Membership.JOINING and core.sync.confirmed == epoch


def list_foreign_voters(core: ClusterCore) -> list[Member]:
    """Return the slot owners that run Redis or Valkey, and so lack synchronous replication.

    Their votes may elect a replica that lacks acknowledged writes.
    """
    return [core.members[node] for node in core.slotmap.owners() if is_foreign(core.members[node])]


def may_have_missed_end(core: ClusterCore, replica: Member) -> bool:
    """Return whether `replica` may stand for its failed primary as a member of an in-sync set, although the mode is off."""
    if replica.primary is None or not replica.primary.is_down or replica.sync is None:
        return False
    return is_synchronous_epoch(replica.sync.held) and not get_required_epoch(core, replica)
