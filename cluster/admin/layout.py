"""Lay out a new cluster over running nodes so that losing one host takes down neither a whole shard nor most primaries.

The nodes of one host are spread over different shards as far as possible. Each shard's primary is then chosen to
minimize the number of primaries on the busiest host.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from msgspec import Struct

from hashslot.cluster.admin.observed import HostPort
from hashslot.cluster.slots import SlotRange
from hashslot.cluster.topology import TopologyError
from hashslot.gossip.messages import SLOT_COUNT

MIN_PRIMARIES_FOR_FAILOVER = 3
"""With fewer primaries, no majority is left when one dies, so no replica can be elected."""


class PlannedShard(Struct, frozen=True):
    """One shard of a layout: its primary, its inclusive slot range and its replicas."""

    primary: HostPort
    slots: SlotRange
    replicas: tuple[HostPort, ...]


def plan_layout(nodes: Sequence[HostPort], replicas: int, *, allow_few: bool = False) -> list[PlannedShard]:
    """Divide `nodes` into shards with `replicas` replicas each. Leftover nodes become additional replicas.

    If `allow_few` is true, fewer than three primaries are accepted.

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
    groups = _group_into_shards(nodes, primaries)
    chosen = _choose_primaries(groups)
    position = {node: index for index, node in enumerate(nodes)}
    shards = sorted(zip(chosen, groups, strict=True), key=lambda shard: position[shard[0]])
    return [
        PlannedShard(primary, _slot_range_for_shard(index, primaries), tuple(node for node in group if node != primary))
        for index, (primary, group) in enumerate(shards)
    ]


def _slot_range_for_shard(index: int, count: int) -> SlotRange:
    """Return the slot range of shard `index` when all slots are divided evenly among `count` shards."""
    return round(index * SLOT_COUNT / count), round((index + 1) * SLOT_COUNT / count) - 1


def _group_into_shards(nodes: Sequence[HostPort], count: int) -> list[list[HostPort]]:
    """Divide `nodes` into `count` shards, separating the nodes of one host where possible.

    Nodes are ordered by host and assigned round-robin, so a shard gets two nodes of one host only if that host has more
    nodes than there are shards.
    """
    hosts: dict[str, list[HostPort]] = {}
    for node in nodes:
        hosts.setdefault(node.name, []).append(node)
    by_host = [node for group in sorted(hosts.values(), key=len, reverse=True) for node in group]
    return [by_host[index::count] for index in range(count)]


def _choose_primaries(groups: list[list[HostPort]]) -> list[HostPort]:
    """Choose one primary from each group, minimizing the largest number of primaries on one host."""
    for max_per_host in range(1, len(groups) + 1):
        if chosen := _match_primaries_to_hosts(groups, max_per_host):
            return chosen
    raise AssertionError("a matching always exists when one host may have all primaries")


def _match_primaries_to_hosts(groups: list[list[HostPort]], max_per_host: int) -> list[HostPort] | None:
    """Choose one node from each group with at most `max_per_host` on any host, or return None if that is impossible.

    This is a bipartite matching, found with augmenting paths.
    """
    groups_by_host: dict[str, list[int]] = {}
    chosen: dict[int, HostPort] = {}

    def assign(index: int, visited: set[str]) -> bool:
        """Choose a primary from the shard `groups[index]`, without putting more than `max_per_host` primaries on any host.

        Returns whether that was possible, and stores the node in the enclosing function's result, `chosen`. Other
        shards' primaries are moved to other hosts if that makes room. `visited` collects the hosts already tried.
        """
        for node in groups[index]:
            if node.name in visited:
                continue
            visited.add(node.name)
            on_host = groups_by_host.setdefault(node.name, [])
            if len(on_host) < max_per_host:
                on_host.append(index)
                chosen[index] = node
                return True
            for other in list(on_host):
                if assign(other, visited):
                    on_host.remove(other)
                    on_host.append(index)
                    chosen[index] = node
                    return True
        return False

    if all(assign(index, set()) for index in range(len(groups))):
        return [chosen[index] for index in range(len(groups))]
    return None
