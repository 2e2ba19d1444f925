"""Nodes find each other by hostname after all their addresses have changed, and trust no DNS answer."""

import pytest
from msgspec.structs import replace

from hashslot.gossip.hostnames import list_hostnames_to_resolve
from hashslot.simulation.nodes import SimNode
from tests.support.checked_world import CheckedWorld


def start_named_cluster(seed: int) -> tuple[CheckedWorld, list[SimNode]]:
    world = CheckedWorld(seed)
    nodes = world.start_planned_cluster(6, 1)
    for node in nodes:
        node.settings = replace(node.settings, announce_hostname=node.name)
        node.apply_effects(node.cluster.reconfigure(node.settings, node.now_ms))
    world.run_until(world.has_converged, 3000)
    world.run(2000)
    return world, nodes


def run_with_dns(world: CheckedWorld, records: dict[str, list[str]], seconds: int) -> None:
    """Run `world`, and answer the lookups of its running nodes from `records` once a second."""
    for _ in range(seconds):
        for node in world.list_running_nodes():
            for hostname in list_hostnames_to_resolve(node.cluster.gossip, node.now_ms):
                node.apply_effects(node.cluster.on_hostname_resolved(hostname, records[hostname], node.now_ms))
        world.run(1000)


@pytest.mark.parametrize("reused", [0, 2, 6])
@pytest.mark.parametrize("seed", range(2))
def test_cluster_recovers_once_dns_has_the_new_addresses(seed: int, reused: int) -> None:
    """Liveness rule: Unreachable members are looked up by hostname, and an address is adopted if the member answers there
    (`gossip/hostnames.py`). Otherwise the cluster stays split after all nodes have moved.

    `reused` nodes get the old address of another node.
    """
    world, nodes = start_named_cluster(seed)
    old_ips = [node.ip for node in nodes]
    for index, node in enumerate(nodes):
        node.kill()
        node.ip = old_ips[(index + 1) % 6] if index < reused else f"10.0.8.{index}"
    world.run(300)
    for node in nodes:
        node.start()
    run_with_dns(world, {node.name: [ip] for node, ip in zip(nodes, old_ips, strict=True)}, 5)
    assert reused or not any(node.cluster.ok for node in nodes)
    run_with_dns(world, {node.name: ["fd00::1", node.ip] for node in nodes}, 5)
    assert all(node.cluster.members[other.id].address.ip == other.ip for node in nodes for other in nodes)
    world.run_until(lambda: world.has_converged() and all(node.cluster.ok for node in nodes), 20_000)
    assert not any(list_hostnames_to_resolve(node.cluster.gossip, node.now_ms) for node in nodes)


@pytest.mark.parametrize("late_count", [1, 6])
@pytest.mark.parametrize("seed", range(2))
def test_replaced_primary_rejoins_as_a_replica_although_it_knows_no_current_address(seed: int, late_count: int) -> None:
    """Liveness rule: An UPDATE before the PONG does not end the test of a member's new address
    (`gossip/verification.py`). Otherwise a replaced primary that knows no current address never rejoins.

    Every member answers its test connections with an UPDATE first, because it still claims its slots.

    It restarts together with all others, or alone after them (`late_count`).
    """
    world, nodes = start_named_cluster(seed)
    replaced, others = nodes[0], nodes[1:]
    (successor,) = [node for node in others if node.cluster.myself.primary is node.cluster.members[replaced.id]]
    replaced.kill()
    world.run_until(lambda: successor.cluster.myself.is_primary and all(node.cluster.ok for node in others), 60_000)
    for node in others:
        node.kill()
    for index, node in enumerate(nodes):
        node.ip = f"10.0.8.{index}"
    records = {node.name: [node.ip] for node in nodes}
    for starting in (nodes[late_count:], nodes[:late_count]):
        for node in starting:
            node.start()
        run_with_dns(world, records, 10)
    world.run_until(lambda: world.has_converged() and all(node.cluster.ok for node in nodes), 20_000)
    assert replaced.cluster.myself.primary is replaced.cluster.members[successor.id]


def test_dns_answer_that_leads_to_another_node_changes_nothing() -> None:
    world, (*others, gone) = start_named_cluster(3)
    stranger = world.add_node()
    stranger.start()
    gone.kill()
    run_with_dns(world, {gone.name: [stranger.ip]}, 5)
    for node in others:
        assert list_hostnames_to_resolve(node.cluster.gossip, node.now_ms) == [gone.name]
        assert node.cluster.members[gone.id].address.ip == gone.ip
        assert stranger.id not in node.cluster.members
    assert list(stranger.cluster.members) == [stranger.id]
