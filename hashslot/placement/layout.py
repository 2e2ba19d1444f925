"""Lay out a new cluster so that losing one availability zone or host takes down neither a whole shard nor most primaries.

The nodes of one zone, and of one host, are spread over different shards as far as possible. Each shard's primary is then
chosen to minimize the number of primaries in the busiest zone, and after that on the busiest host.
"""

from collections import Counter
from collections.abc import Mapping, Sequence

from msgspec import Struct

from hashslot.cluster.slots import SlotRange
from hashslot.cluster.topology import TopologyError
from hashslot.formats.host_port import HostPort
from hashslot.gossip.messages import SLOT_COUNT

MIN_PRIMARIES_FOR_FAILOVER = 3
"""With fewer primaries, no majority is left when one dies, so no replica can be elected."""


class PlannedShard(Struct, frozen=True):
    """One shard of a layout: its primary, its inclusive slot range and its replicas."""

    primary: HostPort
    slots: SlotRange
    replicas: tuple[HostPort, ...]


class _Place(Struct, frozen=True):
    """A host in an availability zone."""

    zone: str
    host: str


def plan_layout(
    nodes: Sequence[HostPort], replicas: int, *, allow_few: bool = False, zones: Mapping[HostPort, str] | None = None
) -> list[PlannedShard]:
    """Divide `nodes` into shards with `replicas` replicas each. Leftover nodes become additional replicas.

    If `allow_few` is true, fewer than three primaries are accepted. `zones` has the nodes' availability zones. The nodes
    without one are treated as one more zone.

    Raises: TopologyError if there are too few nodes, a node is listed twice, or `replicas` is negative.
    """
    if replicas < 0:
        raise TopologyError("the number of replicas cannot be negative")
    duplicates = [str(node) for node, count in Counter(nodes).items() if count > 1]
    if duplicates:
        raise TopologyError(f"{duplicates[0]} is listed twice")
    primaries = len(nodes) // (replicas + 1)
    minimum = 1 if allow_few else MIN_PRIMARIES_FOR_FAILOVER
    if primaries < minimum:
        reason = "" if allow_few else ", too few to elect a replica when one dies"
        hint = "" if allow_few else ", or pass --allow-few"
        raise TopologyError(
            f"{len(nodes)} nodes with {replicas} replicas each make {primaries} primaries{reason}: "
            f"give at least {minimum * (replicas + 1)} nodes{hint}"
        )
    places = {node: _Place((zones or {}).get(node, ""), node.name) for node in nodes}
    groups = _group_into_shards(places, primaries)
    chosen = _choose_primaries(groups, places)
    position = {node: index for index, node in enumerate(nodes)}
    shards = sorted(zip(chosen, groups, strict=True), key=lambda shard: position[shard[0]])
    return [
        PlannedShard(primary, _slot_range_for_shard(index, primaries), tuple(node for node in group if node != primary))
        for index, (primary, group) in enumerate(shards)
    ]


def _slot_range_for_shard(index: int, count: int) -> SlotRange:
    """Return the slot range of shard `index` when all slots are divided evenly among `count` shards."""
    return round(index * SLOT_COUNT / count), round((index + 1) * SLOT_COUNT / count) - 1


def _group_into_shards(places: Mapping[HostPort, _Place], count: int) -> list[list[HostPort]]:
    """Divide the nodes in `places` into `count` shards, separating the nodes of one zone or host where possible.

    Nodes are ordered by zone and host and assigned round-robin, so a shard gets two nodes of one zone or host only if that
    has more nodes than there are shards.
    """
    zones: dict[str, dict[str, list[HostPort]]] = {}
    for node, place in places.items():
        zones.setdefault(place.zone, {}).setdefault(place.host, []).append(node)
    by_zone = [[node for host in sorted(zone.values(), key=len, reverse=True) for node in host] for zone in zones.values()]
    ordered = [node for zone in sorted(by_zone, key=len, reverse=True) for node in zone]
    return [ordered[index::count] for index in range(count)]


def _choose_primaries(groups: list[list[HostPort]], places: Mapping[HostPort, _Place]) -> list[HostPort]:
    """Choose one primary from each group, minimizing the largest number in one zone, and then on one host."""
    count = len(groups)
    even_share = -(-count // len({place.zone for place in places.values()}))
    max_per_zone = next(
        limit for limit in range(even_share, count + 1) if _PrimaryMatcher(groups, places, limit, count).match()
    )
    matches = (_PrimaryMatcher(groups, places, max_per_zone, limit).match() for limit in range(1, count + 1))
    return next(filter(None, matches))


class _PrimaryMatcher:
    """Chooses one node from each group, with limits per zone and per host.

    This is a maximum flow from the groups through the hosts to the zones, found with augmenting paths.
    """

    def __init__(
        self, groups: list[list[HostPort]], places: Mapping[HostPort, _Place], max_per_zone: int, max_per_host: int
    ) -> None:
        """Prepare to pick one primary from each of `groups`, with limits on the primaries per zone and per host.

        `places` has the zone and host of each node.
        """
        self._groups, self._places = groups, places
        self._max_per_zone, self._max_per_host = max_per_zone, max_per_host
        self._chosen: dict[int, HostPort] = {}
        self._groups_by_host: dict[_Place, list[int]] = {place: [] for place in places.values()}
        """The indexes of the groups whose chosen node is on each host."""
        self._visited: set[_Place | str] = set()
        """The hosts and zones that the current search has tried."""

    def match(self) -> list[HostPort] | None:
        """Choose a primary from each group of nodes, or return None if the limits per zone and host cannot be met."""
        for index in range(len(self._groups)):
            self._visited.clear()
            if not self._assign(index):
                return None
        return [self._chosen[index] for index in range(len(self._groups))]

    def _assign(self, index: int) -> bool:
        """Pick a primary from the nodes of group `index`, within the limits per host and zone. Return False if none fits.

        The primaries already picked for other groups may be changed to make room.
        """
        for node in self._groups[index]:
            place = self._places[node]
            if place in self._visited:
                continue
            self._visited.add(place)
            on_host = self._groups_by_host[place]
            if (len(on_host) < self._max_per_host and self._make_room_in_zone(place.zone)) or self._move_one_away(place):
                on_host.append(index)
                self._chosen[index] = node
                return True
        return False

    def _make_room_in_zone(self, zone: str) -> bool:
        """Return whether `zone` can take one more primary, after moving another one out of it if necessary."""
        if zone in self._visited:
            return False
        self._visited.add(zone)
        hosts = [place for place in self._groups_by_host if place.zone == zone]
        if sum(len(self._groups_by_host[place]) for place in hosts) < self._max_per_zone:
            return True
        for place in hosts:
            if place not in self._visited and self._groups_by_host[place]:
                self._visited.add(place)
                if self._move_one_away(place):
                    return True
        return False

    def _move_one_away(self, place: _Place) -> bool:
        """Make room on the host `place` by picking a different primary for one of the groups that have theirs there.

        Returns whether that was possible.
        """
        on_host = self._groups_by_host[place]
        for index in list(on_host):
            if self._assign(index):
                on_host.remove(index)
                return True
        return False
