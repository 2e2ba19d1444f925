"""Make a replica that has replaced a running primary wait until that primary cannot serve.

Such a primary may hold a lease (`lease.py`). So the replica sets RECOVERING in its vote request, and each voter stops
answering the old primary from its vote on. The winner serves no client until the old primary has stepped down, which
normally takes one round trip, or until one node timeout has passed and the old lease has expired.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover import lease_lengths, restarts
from hashslot.cluster.failover.failover_state import Succession
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip import verification
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import SyncStage


def ping_awaited_node(core: ClusterCore, now_ms: int) -> None:
    """Ping the node that may have been this shard's previous primary, if its answer could end this new primary's wait.

    Called on every tick.
    """
    node = core.succession.former_primary
    member = None if node is None else core.members.get(node)
    if member is not None and _may_have_missed_promotion(core, member):
        verification.request_verification(core.gossip, member, now_ms)


def on_election_won(core: ClusterCore, former: Member, now_ms: int) -> None:
    """Make this newly elected node wait before serving, because the primary `former` may still be serving.

    `former` does not know yet that it has been replaced. The wait ends when `former` steps down, or after one node
    timeout.
    """
    core.succession = Succession(former.id, now_ms + lease_lengths.find_longest_ms(core))
    has_agreed = core.manual_failover.primary_offset is not None  # A primary does not agree while it waits itself.
    has_served = core.sync.served_epoch >= max(core.sync.held, core.sync.get_record(core.shard_name).accepted)
    core.succession.may_inherit_wait = not has_agreed and not has_served


def is_waiting_for_former_primary(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this newly elected primary must not serve yet, because its predecessor may still acknowledge writes."""
    succession = core.succession
    if succession.former_primary is None:
        return False
    former = core.members.get(succession.former_primary)
    has_no_lease = now_ms > succession.lease_end_ms and core.sync.stage is not SyncStage.PENDING
    if has_no_lease:
        succession.former_primary = None
    elif former is not None and not _may_still_serve(core, former):
        succession.former_primary = find_earlier_primary(core) if succession.may_inherit_wait else None
    return succession.former_primary is not None


def find_earlier_primary(core: ClusterCore) -> NodeId | None:
    """Return the ID of a former primary of this newly promoted node's shard that may still be serving, or None."""
    shard = [member for member in core.gossip.members.others() if core.get_shard_name(member) == core.shard_name]
    return next((member.id for member in shard if _may_still_serve(core, member)), None)


def _may_still_serve(core: ClusterCore, former: Member) -> bool:
    """Return whether `former` may have been this shard's primary, and is not known to have stepped down or to be fenced."""
    return _may_have_missed_promotion(core, former) or not (_has_stepped_down(core, former) or restarts.is_fenced(former))


def _may_have_missed_promotion(core: ClusterCore, member: Member) -> bool:
    """Return whether `member` may have been promoted earlier without this new primary learning of it.

    The doubt ends when `member` answers a ping sent after this node's own promotion and start.
    """
    succession = core.succession
    has_answered = member.acked_ping_ms >= max(succession.promoted_ms, core.started_ms)
    return succession.may_inherit_wait and member.id != succession.predecessor and not has_answered


def _has_stepped_down(core: ClusterCore, former: Member) -> bool:
    """Return whether the `former` primary has become a replica or stopped claiming this node's slots.

    In a synchronous shard its last claim proves nothing, because it may have received those slots since.
    """
    if former.is_replica:
        return True
    if sync_queries.get_required_epoch(core, core.myself) and core.get_shard_name(former) == core.shard_name:
        return False
    own_slots = core.slotmap.bits(core.myself.id)
    return former.verified_header is not None and not int.from_bytes(former.verified_header.slots, "little") & own_slots
