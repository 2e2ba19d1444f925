"""Find the nodes that a synchronous shard waits for. Nothing here ends a wait."""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.synchronous import in_sync_set, sync_epochs, sync_queries
from hashslot.cluster.synchronous.sync_state import RoundPhase
from hashslot.gossip.cron import TICK_MS
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import SyncStage


def get_state_name(core: ClusterCore) -> str:
    """Return this node's `sync_state` for INFO replication."""
    if core.myself.is_primary:
        return core.sync.stage.name.lower()
    members = in_sync_set.list_in_sync_replicas(core, core.shard_primary(core.myself))
    if members is None and not in_sync_set.is_synchronous(core):
        return "off"
    is_named = members is None or core.myself.id in members
    return "in-sync" if is_named and sync_queries.is_in_sync(core, core.myself) else "catching-up"


def list_awaited_nodes(core: ClusterCore) -> list[Member]:
    """Return the nodes that keep this node or its synchronous shard from serving until they answer.

    A fenced primary waits for the nodes of its shard that may have all acknowledged writes. So does a replica outside the
    in-sync set whose primary has failed. A primary whose round is overdue waits for the nodes that have not answered.
    """
    sync = core.sync
    primary = core.myself.primary
    others = [member for member in core.gossip.members.others() if core.get_shard_name(member) == core.shard_name]
    with_data = [
        member for member in others if member.sync is None or member.is_failed or sync_queries.is_in_sync(core, member)
    ]
    if primary is not None:
        needs_successor = primary.is_failed and primary.is_owner_or_voter
        return with_data if needs_successor and not sync_queries.is_in_sync(core, core.myself) else []
    if sync.stage is SyncStage.FENCED:
        return with_data
    return sync_epochs.list_missing_answers(core) if is_round_overdue(core) else []


def is_round_overdue(core: ClusterCore) -> bool:
    """Return whether this primary's request for a sync epoch has gone without a majority for a whole node timeout."""
    return core.sync.phase is not RoundPhase.IDLE and core.sync.waited_ms >= core.settings.node_timeout_ms


def tick(core: ClusterCore) -> None:
    """Track how long this synchronous primary has been fenced or waiting for votes. Called on every tick."""
    sync = core.sync
    is_waiting = sync.phase is not RoundPhase.IDLE or sync.stage is SyncStage.FENCED
    sync.waited_ms = sync.waited_ms + TICK_MS if is_waiting else 0
