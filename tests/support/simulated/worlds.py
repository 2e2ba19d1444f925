"""Steps and queries on a simulated `World` that only tests need."""

from collections.abc import Iterable

from hashslot.gossip.members import FAIL, HANDSHAKE, PFAIL
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.nodes import SimNode
from hashslot.simulation.world import World


def start_new_nodes(world: World, count: int) -> list[SimNode]:
    """Add and start `count` nodes that do not know each other."""
    nodes = [world.add_node() for _ in range(count)]
    for node in nodes:
        node.start()
    return nodes


def create_cluster_by_meet(world: World, primaries: int) -> list[SimNode]:
    """Start `primaries` nodes and form a cluster as redis-cli does: assign slots and config epochs, then send MEETs."""
    nodes = start_new_nodes(world, primaries)
    for index, node in enumerate(nodes):
        first, end = (round(position * SLOT_COUNT / primaries) for position in (index, index + 1))
        node.apply_effects(node.cluster.operations.add_slots(range(first, end), world.now_ms))
        node.apply_effects(node.cluster.operations.set_config_epoch(index + 1, world.now_ms))
    world.meet(nodes)
    return nodes


def revive_nodes(world: World, nodes: Iterable[SimNode], chance: float = 1.0) -> None:
    """Restart those of `nodes` that are down and resume those that are paused, each with the probability `chance`."""
    for node in nodes:
        if node.running and node.paused_events is None:
            continue
        if chance < 1 and world.random.random() >= chance:
            continue
        if node.running:
            node.resume()
        else:
            node.start()


def are_fully_meshed(nodes: Iterable[SimNode]) -> bool:
    """Return whether each of `nodes` knows exactly these nodes, with no handshake pending."""
    nodes = list(nodes)
    ids = {node.id for node in nodes}
    return all(
        node.cluster.members.keys() == ids and not any(member.flags & HANDSHAKE for member in node.cluster.members.values())
        for node in nodes
    )


def get_perceived_state(node: SimNode, of: SimNode) -> str:
    """Return the state in which `node` sees the node `of`: "ok", "pfail", "fail" or "unknown"."""
    member = node.cluster.members.get(of.id)
    if member is None:
        return "unknown"
    return "fail" if member.flags & FAIL else "pfail" if member.flags & PFAIL else "ok"


def is_seen_by_all_as(world: World, of: SimNode, as_what: str) -> bool:
    """Return whether every other running node sees the node `of` in the state `as_what`, such as "fail"."""
    return all(get_perceived_state(node, of) == as_what for node in world.list_running_nodes() if node is not of)
