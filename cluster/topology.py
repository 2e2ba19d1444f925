"""Plan a cluster before its nodes start: the primaries, their slots and their replicas.

Nodes that start from such a plan know each other at once, with no wait for handshakes, elections or resharding.
"""

from collections.abc import Sequence

from msgspec import Struct

from hashslot.cluster.slots import ranges_to_bitmap
from hashslot.cluster.startup.saved_state import SavedNode, SavedState
from hashslot.gossip.ids import NO_CLIENT_ADDRESS, Address, ClientAddress, NodeId, RandomSource, ShardId, random_id
from hashslot.gossip.login import LoginLevel
from hashslot.gossip.messages import NO_SLOTS, SLOT_COUNT, NodeFlag


class TopologyError(Exception):
    """The requested cluster cannot be built from the given nodes. The message says what to change."""


class PlannedNode(Struct, frozen=True):
    """One node of a planned cluster."""

    id: NodeId
    address: Address
    shard: ShardId
    slots: tuple[int, int] | None
    """The first and last slot. None for a replica."""
    primary: NodeId | None
    """The node that it replicates. None for a primary."""
    config_epoch: int


def plan_topology(addresses: Sequence[Address], replicas: int, random: RandomSource) -> list[PlannedNode]:
    """Plan a cluster with one node per address and `replicas` replicas per primary.

    The first addresses become primaries and share the slots evenly. All others become replicas, assigned round-robin.

    Raises: TopologyError if `replicas` is negative or there are too few addresses.
    """
    if replicas < 0:
        raise TopologyError("the number of replicas cannot be negative")
    primaries = len(addresses) // (replicas + 1)
    if not primaries:
        raise TopologyError(
            f"{len(addresses)} nodes are too few for {replicas} replicas of each primary: "
            f"ask for at least {replicas + 1} nodes, or fewer replicas"
        )
    ids = [random_id(random) for _ in addresses]
    shards = [ShardId(random_id(random)) for _ in range(primaries)]
    planned = []
    for index, address in enumerate(addresses):
        shard = index % primaries
        is_primary = index < primaries
        first = round(shard * SLOT_COUNT / primaries)
        last = round((shard + 1) * SLOT_COUNT / primaries) - 1
        planned.append(
            PlannedNode(
                id=ids[index],
                address=address,
                shard=shards[shard],
                slots=(first, last) if is_primary else None,
                primary=None if is_primary else ids[shard],
                config_epoch=shard + 1,
            )
        )
    return planned


def plan_zones(nodes: int, replicas: int, zones: int) -> list[str]:
    """Return the availability zone of each node that `plan_topology` plans: "zone-1" to "zone-`zones`".

    The primaries take the zones in turn, and each replica takes the zone after that of the previous node of its shard.

    Raises: TopologyError if `zones` is less than 1.
    """
    if zones < 1:
        raise TopologyError("the number of zones must be at least 1")
    primaries = max(1, nodes // (replicas + 1))
    return [f"zone-{sum(divmod(index, primaries)) % zones + 1}" for index in range(nodes)]


def build_saved_state(
    planned: Sequence[PlannedNode], myself: NodeId, client_address: ClientAddress = NO_CLIENT_ADDRESS
) -> SavedState:
    """Return the nodes.conf state with which the node `myself` starts in the `planned` cluster.

    `client_address` is the one that all nodes announce. Without it here, a client that connects before the nodes have
    exchanged pings would be given their bus addresses.
    """
    nodes = tuple(_build_saved_node(node, myself, client_address) for node in planned)
    epoch = max(node.config_epoch for node in planned)
    return SavedState(current_epoch=epoch, last_vote_epoch=0, nodes=nodes, bus_login=LoginLevel.DIGEST)


def _build_saved_node(node: PlannedNode, myself: NodeId, client_address: ClientAddress) -> SavedNode:
    """Return the entry for `node` in the nodes.conf of the node `myself`."""
    flags = NodeFlag.PRIMARY if node.primary is None else NodeFlag.REPLICA
    if node.id == myself:
        flags |= NodeFlag.MYSELF
    return SavedNode(
        id=node.id,
        address=node.address,
        client_address=client_address,
        flags=flags,
        primary=node.primary,
        config_epoch=node.config_epoch,
        shard_id=node.shard,
        slots=NO_SLOTS if node.slots is None else ranges_to_bitmap([node.slots]),
    )
