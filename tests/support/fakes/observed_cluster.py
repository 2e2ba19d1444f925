"""A cluster as the tools would observe it, without any nodes."""

from hashslot.cluster.slots import slots_to_ranges
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.observed import (
    NodeEntry,
    NodesReply,
    ObservedCluster,
    ObservedNode,
)

NAMES = [NodeId(character * 40) for character in "abcdef012"]
A, B, C, D = NAMES[:4]


class FakeObservedCluster:
    """Builds an `ObservedCluster` whose nodes agree until a test changes them. Config epochs are 1, 2, ... in `NAMES`
    order.
    """

    def __init__(self, slots: dict[NodeId, list[int]], replicas: dict[NodeId, NodeId] | None = None) -> None:
        self.slots = slots
        self.replicas = replicas or {}
        self.views: dict[NodeId, dict[NodeId, list[int]]] = {}
        self.opened: dict[NodeId, tuple[dict[int, NodeId], dict[int, NodeId]]] = {}
        self.dead: set[NodeId] = set()
        self.mute: set[NodeId] = set()
        self.blind: set[tuple[NodeId, NodeId]] = set()
        self.link = "up"

    def observe(self) -> ObservedCluster:
        """Return the cluster as the admin tool would observe it."""
        all_nodes = [*self.slots, *self.replicas]
        members = {}
        for node in all_nodes:
            seen = self._node_entry(node, self.views.get(node, self.slots).get(node, []))
            migrating, importing = self.opened.get(node, ({}, {}))
            known = {
                other: self._node_entry(other, self.views.get(node, self.slots).get(other, []))
                for other in all_nodes
                if (node, other) not in self.blind
            }
            host = HostPort("127.0.0.1", seen.port)
            view = None if node in self.dead | self.mute else NodesReply(node, known, migrating, importing)
            link = self.link if node in self.replicas else ""
            error = "gone" if view is None else ""
            members[node] = ObservedNode(seen, host, view, error, "ok", 9, 0, link, nodename=f"n{node[0]}")
        return ObservedCluster(members)

    def _node_entry(self, node: NodeId, slots: list[int]) -> NodeEntry:
        index = NAMES.index(node)
        primary = self.replicas.get(node)
        flags = frozenset({"slave" if primary else "master", *(["fail"] if node in self.dead else [])})
        return NodeEntry(
            node, "127.0.0.1", 7000 + index, 17000 + index, flags, primary, index + 1, slots=tuple(slots_to_ranges(slots))
        )


def healthy_cluster() -> FakeObservedCluster:
    """Return three primaries that own a third of the slots each."""
    third = SLOT_COUNT // 3
    return FakeObservedCluster(
        {A: list(range(third)), B: list(range(third, 2 * third)), C: list(range(2 * third, SLOT_COUNT))}
    )
