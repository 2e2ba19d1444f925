"""Decide what the loss of an availability zone would cost a cluster, and where new nodes should go.

A shard is described by the zones of its nodes, the primary's first. "" is the zone of a node that reports none. Such a node
is assumed to survive the loss of any zone.
"""

from collections import Counter
from collections.abc import Collection, Sequence

from msgspec import Struct

from hashslot.health.observed import ObservedCluster, ObservedNode

ShardZones = Sequence[str]


class ZoneRisk(Struct, frozen=True):
    """What would be lost with `zone`. Shards are given by their index."""

    zone: str
    lost_shards: tuple[int, ...]
    """The shards that have no node elsewhere."""
    lost_primaries: tuple[int, ...]
    """The shards whose primary is in the zone, if the other primaries are not a majority. Otherwise empty."""


def list_shard_zones(observed: ObservedCluster, primary: ObservedNode) -> list[str]:
    """Return the zones of `primary` and of its reachable replicas."""
    return [primary.zone, *(replica.zone for replica in observed.replicas_of(primary.id) if replica.is_reachable)]


def find_zone_risks(shards: Sequence[ShardZones]) -> list[ZoneRisk]:
    """Return the zones whose loss would take a whole shard, or leave too few primaries to elect a replica."""
    risks = []
    for zone in sorted({shard[0] for shard in shards} - {""}):
        primaries = tuple(index for index, shard in enumerate(shards) if shard[0] == zone)
        lost_shards = tuple(index for index in primaries if set(shards[index]) == {zone})
        keeps_majority = 2 * len(primaries) < len(shards)
        if lost_shards or not keeps_majority:
            risks.append(ZoneRisk(zone, lost_shards, () if keeps_majority else primaries))
    return risks


def rank_shard_for_replica(shard: ShardZones, zone: str, all_zones: Collection[str]) -> tuple[int, ...]:
    """Return a sort key that is lowest for the shard that most needs a new replica in `zone`.

    A shard whose nodes are all in one other zone comes first. Then shards are ordered by their number of nodes, and then by
    their number of nodes in `zone`.

    On a tie, the shard wins whose primary's zone follows `zone` most closely in the sorted, circular list of `all_zones`.
    If all zones preferred the same primary, the last new replica could be left with a primary in its own zone.
    """
    if not zone:
        return (len(shard),)
    is_rescued = len(set(shard)) == 1 and shard[0] not in ("", zone)
    order = sorted({*all_zones, zone, shard[0]})
    return not is_rescued, len(shard), shard.count(zone), (order.index(shard[0]) - order.index(zone) - 1) % len(order)


def choose_zones_for_shard(shards: Sequence[ShardZones], size: int) -> list[str]:
    """Choose an availability zone for each of the `size` nodes of a new shard, starting with its primary.

    `shards` has the zones of the existing shards. If the cluster has no zones, each result is "".

    The primary goes to the zone with the fewest primaries, and each replica to a zone that the shard has used least.
    """
    nodes = _count_nodes(shards)
    primaries = Counter(shard[0] for shard in shards)
    first = min(sorted(nodes) or [""], key=lambda zone: (primaries[zone], nodes[zone]))
    return [first, *choose_zones_for_replicas(shards, [first], size - 1)]


def choose_zones_for_replicas(shards: Sequence[ShardZones], shard: ShardZones, count: int) -> list[str]:
    """Choose a zone for each of `count` further replicas of `shard`: the one that this shard, and then all, use least."""
    nodes = _count_nodes(shards)
    used = list(shard)
    for _ in range(count):
        used.append(min(sorted(nodes) or [""], key=lambda zone: (used.count(zone), nodes[zone])))
    return used[len(shard) :]


def _count_nodes(shards: Sequence[ShardZones]) -> Counter[str]:
    """Return the number of nodes in each zone."""
    return Counter(zone for shard in shards for zone in shard if zone)
