"""Decide what a node may assume if it has no nodes.conf of its own. `hashslot up` and all kinds of container use this.

An empty directory proves nothing: the node may be new, or it may have lost a shard's data. **A cluster is new only if no
member has state.** In any other case the node takes the role that the others know, and vouches for no data.
"""

from collections.abc import Collection, Iterable
from enum import Enum

from msgspec.structs import replace

from hashslot.cluster.startup.saved_state import SavedNode, SavedState, SavedSync
from hashslot.cluster.synchronous.sync_state import PARTIAL_STORAGE
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import NodeFlag
from hashslot.gossip.sync_status import ShardRecord


class MemberReport(Enum):
    """What one intended member knows, from the point of view of a node without a nodes.conf."""

    SILENT = "It has not answered."
    BLANK = "It belongs to no cluster."
    LISTS_NODE = "Its cluster has the node as a member."
    LACKS_NODE = "It belongs to a cluster without the node."


class NodeOrigin(Enum):
    """How a node without a nodes.conf relates to its cluster."""

    UNKNOWN = "A silent member may have state."
    FOUNDER = "The cluster is new."
    MEMBER = "The node is a member that has lost its files."
    OUTSIDER = "The cluster exists without the node."


def judge_origin(reports: Collection[MemberReport]) -> NodeOrigin:
    """Return what a node without a nodes.conf is, given the `reports` about all the other intended members."""
    if MemberReport.LISTS_NODE in reports:
        return NodeOrigin.MEMBER
    if MemberReport.LACKS_NODE in reports:
        return NodeOrigin.OUTSIDER
    return NodeOrigin.UNKNOWN if MemberReport.SILENT in reports else NodeOrigin.FOUNDER


def rank_state(state: SavedState) -> tuple[int, int, int]:
    """Return a sort key that is higher for a more recent nodes.conf.

    It compares the current epoch, the number of nodes, and then the handover numbers, which may be all that a slot move
    raises.
    """
    moves = sum(record.number * (record.last - record.first + 1) for record in state.handovers)
    return state.current_epoch, len(state.nodes), moves


def rebuild_state(node: NodeId, newest: SavedState, others: Iterable[SavedState] = ()) -> SavedState:
    """Return a nodes.conf for the member `node`, which has lost its own, from the `newest` one of another member.

    The node counts as restarted, with files that may lack data. Its votes and promises are lost, so it is recorded as having
    voted in the current epoch, and as having made every promise that `newest` and the `others` have saved.
    """
    states = [newest, *others]
    epoch = max(state.current_epoch for state in states)
    return SavedState(
        nodes=tuple(_rebuild_entry(entry, node) for entry in newest.nodes),
        current_epoch=epoch,
        last_vote_epoch=epoch,
        handovers=newest.handovers,
        sync=_merge_sync([state.sync for state in states if state.sync is not None]),
        storage=PARTIAL_STORAGE,
        bus_login=newest.bus_login,
    )


def _rebuild_entry(entry: SavedNode, node: NodeId) -> SavedNode:
    """Return another member's nodes.conf `entry` as `node` must save it."""
    if entry.id == node:
        return replace(entry, flags=entry.flags & ~(NodeFlag.FAIL | NodeFlag.PFAIL) | NodeFlag.MYSELF)
    # A recorded PONG is what makes a node start as after a restart.
    return replace(entry, flags=entry.flags & ~NodeFlag.MYSELF, pong_received_ms=entry.pong_received_ms or 1)


def _merge_sync(saved: list[SavedSync]) -> SavedSync | None:
    """Return the synchronous state of a node that holds no sync epoch, and knows all that the other nodes have `saved`."""
    if not saved:
        return None
    records: dict[str, ShardRecord] = {}
    for sync in saved:
        for record in sync.records:
            records[record.shard] = records.get(record.shard, record).merge(record)
    latest = max(saved, key=lambda sync: (sync.voters.generation, sync.voters.number, sync.ballot.accepted))
    return SavedSync(
        held=0,
        won=0,
        is_established=False,
        records=tuple(records.values()),
        honoured_lease_ms=max(sync.honoured_lease_ms for sync in saved),
        voters=latest.voters,
        ballot=latest.ballot,
        may_overlap_lease=any(sync.may_overlap_lease for sync in saved),
        positions=dict(sorted(entry for sync in saved for entry in sync.positions.items())),  # The highest comes last.
    )
