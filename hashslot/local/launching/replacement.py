"""Decides how to bring back the nodes of a local cluster whose files are gone. No I/O.

A primary that starts empty with its slots can end up serving them, and its replicas then copy the empty dataset. So **a lost
node starts only once it owns no slots**, as a replica: if it was a primary, the best surviving node of its shard takes over
first. The only exception is a shard of which no node is left.

**A step that can lose acknowledged writes needs the user's consent.** Only a member of the in-sync set is known to have them
all. An asynchronous replica that has kept running is left to the ordinary failover, which comes with that mode.

The node keeps its ID and address. No member has to forget or meet it, so an interruption leaves nothing to clean up.
"""

from collections.abc import Collection, Mapping, Sequence
from enum import Enum
from functools import reduce

from msgspec import Struct
from msgspec.structs import replace

from hashslot.cluster.outage_advice import Reason
from hashslot.cluster.startup.saved_state import SavedNode, SavedState
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import NO_SLOTS, NodeFlag
from hashslot.gossip.sync_status import ShardRecord
from hashslot.health.checks import format_slots
from hashslot.health.observed import ObservedCluster, ObservedNode, choose_best_copy


class ReplacementAction(Enum):
    """What to do next for a lost node. The last two are the options of CLUSTER FAILOVER."""

    START = "START"
    WAIT = "WAIT"
    FORCE = "FORCE"
    TAKEOVER = "TAKEOVER"


class ReplacementStep(Struct, frozen=True):
    """The next step for the lost `node`."""

    node: NodeId
    action: ReplacementAction
    text: str
    """For the user: the role in which the node starts, or what it waits for."""
    state: SavedState | None = None
    """For START: the cluster as the node's nodes.conf must describe it."""
    successor: HostPort | None = None
    """For a failover: the node that takes over."""
    loss: str = ""
    """What the step gives up, if it needs the user's consent."""


def plan_replacement(
    lost: Collection[NodeId],
    left_running: Collection[str],
    complete: Collection[NodeId],
    observed: ObservedCluster,
    state: SavedState,
) -> ReplacementStep:
    """Decide the next step in replacing one of the `lost` nodes, whose files are gone. Slot owners are replaced first.

    `left_running` has the IDs of the nodes that ran before this start, and `complete` is from `list_complete_copies`.
    `observed` is what the running members report, and `state` the most recent nodes.conf.
    """
    node = next((each for each in lost if observed.slots.get(each)), next(iter(lost)))
    saved = next((each for each in state.nodes if each.id == node), None)
    if saved is None or node not in observed.members:
        return ReplacementStep(node, ReplacementAction.WAIT, f"the running nodes do not know {node[:8]}")
    peers = _list_shard_peers(saved, observed, state)
    if observed.slots.get(node):
        survivors = [peer for peer in peers if peer.id not in lost]
        if survivors:
            return _plan_succession(node, survivors, lost, left_running, complete, observed)
        slots = format_slots(observed.slots[node])
        loss = f"no copy of {slots} is left"
        return ReplacementStep(node, ReplacementAction.START, f"and the keys of {slots} are lost", state, loss=loss)
    if saved.slots != NO_SLOTS:
        return ReplacementStep(node, ReplacementAction.WAIT, "the nodes have not saved the result of the failover yet")
    return _plan_start(saved, peers, observed, state)


def list_complete_copies(own_states: Mapping[NodeId, SavedState], state: SavedState) -> set[NodeId]:
    """Return the surviving nodes that have all acknowledged writes, according to the sync epochs in their `own_states`.

    `state` is the most recent nodes.conf. A majority of the shards has recorded each epoch that excludes a node. So this
    needs the records of half of the shards, whereas an election needs more than half.
    """
    saved = {node: own.sync for node, own in own_states.items() if own.sync is not None}
    shards = {node.id: node.shard_id or node.id for node in state.nodes}
    owners = [node.id for node in state.nodes if node.slots != NO_SLOTS]
    voters = set(state.sync.voters.shards if state.sync else ()) or {shards[owner] for owner in owners}
    witnesses = {shards[owner] for owner in owners if owner in saved and saved[owner].is_established}
    if 2 * len(witnesses & voters) < len(voters):
        return set()
    complete = set()
    for node in saved.keys() & shards.keys():
        records = [record for sync in saved.values() for record in sync.records if record.shard == shards[node]]
        if 0 < reduce(ShardRecord.merge, records, ShardRecord(shards[node])).required <= saved[node].held:
            complete.add(node)
    return complete


def _list_shard_peers(saved: SavedNode, observed: ObservedCluster, state: SavedState) -> list[ObservedNode]:
    """Return the other members of the shard of `saved`, according to either `state` or the running nodes."""
    shard = {each.id for each in state.nodes if saved.shard_id and each.shard_id == saved.shard_id}
    shard |= {saved.primary or saved.id, *(each.id for each in observed.replicas_of(saved.id))}
    return [member for member in observed.members.values() if member.id in shard and member.id != saved.id]


def _plan_start(
    saved: SavedNode, peers: Sequence[ObservedNode], observed: ObservedCluster, state: SavedState
) -> ReplacementStep:
    """Decide the role in which the lost node `saved`, which owns no slots, starts. `peers` are the rest of its shard."""
    node = saved.id
    primaries = [peer for peer in peers if peer.is_primary and (observed.slots.get(peer.id) or peer.id == saved.primary)]
    if not primaries:
        return ReplacementStep(node, ReplacementAction.START, "and without slots", state)
    primary = max(primaries, key=lambda peer: len(observed.slots.get(peer.id, ())))
    replica = replace(saved, flags=saved.flags & ~NodeFlag.PRIMARY | NodeFlag.REPLICA, primary=primary.id)
    nodes = tuple(replica if each.id == node else each for each in state.nodes)
    return ReplacementStep(node, ReplacementAction.START, f"as a replica of {primary.name}", replace(state, nodes=nodes))


def _plan_succession(
    node: NodeId,
    survivors: Sequence[ObservedNode],
    lost: Collection[NodeId],
    left_running: Collection[str],
    complete: Collection[NodeId],
    observed: ObservedCluster,
) -> ReplacementStep:
    """Decide how to replace the primary `node`, which has lost its files but still owns slots.

    The result is to promote one of `survivors` (the rest of its shard), or to wait for them.
    """
    name, slots = observed.display_name(node), format_slots(observed.slots[node])
    for survivor in survivors:
        if not survivor.is_reachable or survivor.is_loading:
            cause = "is loading its data" if survivor.is_loading else "does not answer"
            return ReplacementStep(node, ReplacementAction.WAIT, f"{survivor.name} may have a copy of {slots}, and {cause}")
    proven = [survivor for survivor in survivors if survivor.id in complete and survivor.sync_state == "in-sync"]
    best = choose_best_copy(proven or survivors)
    owners = [owner for owner, owned in observed.slots.items() if owned]
    can_be_elected = 2 * sum(owner not in lost for owner in owners) > len(owners)
    text = f"{best.name} takes over {slots} from {name}"
    if best.sync_state == "in-sync" and can_be_elected:  # The voters elect it only if it has all acknowledged writes.
        return ReplacementStep(node, ReplacementAction.FORCE, text, successor=best.host)
    if proven:
        return ReplacementStep(node, ReplacementAction.TAKEOVER, text, successor=best.host)
    may_stand = "nofailover" not in best.entry.flags and best.down_reason is not Reason.LACKS_DATA
    if not best.sync_state and best.id in left_running and can_be_elected and may_stand:
        return ReplacementStep(node, ReplacementAction.WAIT, f"the cluster has yet to elect a successor of {name}")
    if best.sync_state or best.offset:
        loss = f"its replica {best.name} is not known to have all acknowledged writes of {slots}"
    else:
        loss = f"no copy of {slots} is left, because its replica {best.name} has no data"
    text += ", and may lack the latest writes"
    return ReplacementStep(node, ReplacementAction.TAKEOVER, text, successor=best.host, loss=loss)
