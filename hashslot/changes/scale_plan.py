"""Decides which nodes `hashslot scale` adds and removes. No I/O.

The plan depends only on the cluster as it is. Shards and replicas are kept in the order of their ports, which no step of a
plan changes. A plan that is computed again after an interruption therefore continues with the same nodes.
"""

from collections.abc import Sequence

from msgspec import Struct

from hashslot.formats.host_port import HostPort
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.health.zones import choose_zones_for_replicas, choose_zones_for_shard
from hashslot.placement.moves import Move, plan_rebalance

Shard = list[ObservedNode]
"""A primary, followed by its replicas."""


class ScalePlan(Struct, frozen=True):
    """The steps from a cluster to its requested size, in the order in which they run."""

    new_shards: list[list[str]]
    """The availability zones of the nodes of each new shard, the primary's first."""
    new_replicas: list[tuple[ObservedNode, str]]
    """The primary and the zone of each new replica of an existing shard."""
    promoted: ObservedNode | None
    """The replica that must stay, and so has to replace its primary because no replica may."""
    removed_shards: list[Shard]
    removed_replicas: list[ObservedNode]
    """The nodes that leave the remaining shards. One may be the primary that `promoted` replaces."""

    @property
    def new_node_count(self) -> int:
        """The number of nodes to start."""
        return sum(map(len, self.new_shards)) + len(self.new_replicas)

    @property
    def removed_nodes(self) -> list[ObservedNode]:
        """All nodes that leave."""
        return [*(node for shard in self.removed_shards for node in shard), *self.removed_replicas]


def plan_scale(observed: ObservedCluster, shard_count: int, replica_count: int, kept_address: HostPort) -> ScalePlan:
    """Plan how the healthy cluster `observed` gets `shard_count` shards with `replica_count` replicas each.

    The node at `kept_address` stays, because clients start with it.
    """
    shards = [[primary, *observed.replicas_of(primary.id)] for primary in observed.primaries]
    shards.sort(key=lambda shard: _rank_shard(shard, kept_address))
    promoted = None
    removed_replicas = []
    kept_shards = []
    for shard in shards[:shard_count]:
        kept = _choose_kept_nodes(shard, 1 + replica_count, kept_address)
        if kept[0] is not shard[0]:
            promoted = kept[0]
        removed_replicas += [node for node in shard if node not in kept]
        kept_shards.append(kept)

    zones = [[node.zone for node in shard] for shard in kept_shards]
    all_zones = [[node.zone for node in shard] for shard in shards[shard_count:]]
    new_replicas = []
    for shard, shard_zones in zip(kept_shards, zones, strict=True):
        added = choose_zones_for_replicas([*zones, *all_zones], shard_zones, 1 + replica_count - len(shard))
        new_replicas += [(shard[0], zone) for zone in added]
        shard_zones += added
    while len(zones) < shard_count:
        zones.append(choose_zones_for_shard(zones, 1 + replica_count))
    return ScalePlan(zones[len(kept_shards) :], new_replicas, promoted, shards[shard_count:], removed_replicas)


def _rank_shard(shard: Shard, kept_address: HostPort) -> tuple[bool, bool, int]:
    """Return a sort key that is lowest for the shard that should stay most."""
    has_kept_address = any(node.host == kept_address for node in shard)
    return not has_kept_address, not shard[0].entry.slots, min(node.host.port for node in shard)


def _choose_kept_nodes(shard: Shard, count: int, kept_address: HostPort) -> Shard:
    """Return at most `count` nodes of `shard`, in as many zones as possible. The first is its primary afterwards."""
    primary = shard[0]
    required = [node for node in shard if node is primary or node.host == kept_address]
    kept = required[-count:]
    while len(kept) < min(count, len(shard)):
        used_zones = [node.zone for node in kept]
        others = [node for node in shard if node not in kept]
        kept.append(min(others, key=lambda node: (used_zones.count(node.zone), node.host.port)))
    return kept


def plan_even_slots(observed: ObservedCluster, removed_shards: Sequence[Shard]) -> list[Move]:
    """Return the moves that empty the `removed_shards`, and spread the slots evenly over all other primaries."""
    leaving = {node.id for shard in removed_shards for node in shard}
    weights = {primary.id: 0.0 if primary.id in leaving else 1.0 for primary in observed.primaries}
    return plan_rebalance(observed.slots, weights)
