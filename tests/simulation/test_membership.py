"""Nodes get to know each other, agree on who owns what, forget, move and come back."""

from __future__ import annotations

from itertools import pairwise

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import ClusterError
from hashslot.gossip import cron, handshake
from hashslot.gossip.ids import ClientAddress
from hashslot.gossip.members import EXTENSIONS, LIGHT_HEADER, NOADDR
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.network import NetworkFaults
from hashslot.simulation.world import BUS_PORT, PORT
from tests.simulation.world import CheckedWorld


@pytest.mark.parametrize(("count", "seed"), [(3, 1), (3, 2), (6, 3), (20, 4), (50, 5)])
def test_a_mesh_out_of_one_meet_each(count: int, seed: int) -> None:
    world = CheckedWorld(seed, on_the_wire=count <= 6)
    nodes = world.create_cluster_by_meet(count)
    world.run_until(lambda: world.are_fully_meshed(nodes), 8000, "everyone knows everyone")
    world.run_until(world.has_converged, 3000, "agreement")
    for node in nodes:
        assert sum(member.slot_count for member in node.cluster.members.values()) == SLOT_COUNT
        assert bytes(node.cluster.served_slots).count(1) == node.cluster.myself.slot_count


def test_meeting_in_a_chain_and_both_ways_at_once() -> None:
    world = CheckedWorld(11)
    nodes = world.start_new_nodes(5)
    for one, other in pairwise(nodes):
        one.apply_effects(one.cluster.operations.meet(other.ip, PORT, BUS_PORT, world.now_ms))
        other.apply_effects(other.cluster.operations.meet(one.ip, PORT, BUS_PORT, world.now_ms))
    world.run_until(lambda: world.are_fully_meshed(nodes), 10_000)


def test_a_meet_that_nobody_answers_is_given_up() -> None:
    world = CheckedWorld(12)
    (node,) = world.start_new_nodes(1)
    node.apply_effects(node.cluster.operations.meet("10.9.9.9", PORT, BUS_PORT, world.now_ms))
    assert len(node.cluster.members) == 2
    node.apply_effects(node.cluster.operations.meet("10.9.9.9", PORT, BUS_PORT, world.now_ms))
    assert len(node.cluster.members) == 2, "a second MEET while the first goes on adds nobody"
    world.run(world.timeout_ms + 300)
    assert list(node.cluster.members) == [node.id]


@pytest.mark.parametrize("whose", ["both", "who was told to meet", "who was met"])
def test_a_node_that_answers_meet_late_is_met_all_the_same(whose: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is busy for longer than the node timeout. Either side mends that alone, for the other may be a real server."""
    if whose == "who was told to meet":
        monkeypatch.setattr(cron, "_resend_meet_if_needed", lambda *_: None)
    if whose == "who was met":
        monkeypatch.setattr(handshake, "on_ping_from_unknown", lambda *_: None)
    world = CheckedWorld(5)
    one, busy = world.start_new_nodes(2)
    world.run(500)
    busy.pause()
    one.apply_effects(one.cluster.operations.meet(busy.ip, PORT, BUS_PORT, world.now_ms))
    world.run(2 * world.timeout_ms)
    assert len(one.cluster.members) == 1, "it was given up"
    busy.resume()
    world.run_until(lambda: world.are_fully_meshed([one, busy]), 3 * world.timeout_ms)


def test_a_node_that_meets_itself_stays_alone() -> None:
    world = CheckedWorld(13)
    (node,) = world.start_new_nodes(1)
    node.apply_effects(node.cluster.operations.meet(node.ip, PORT, BUS_PORT, world.now_ms))
    world.run(5000)
    assert list(node.cluster.members) == [node.id]
    assert node.cluster.myself.address.ip == node.ip


def test_two_clusters_become_one_by_one_meet() -> None:
    world = CheckedWorld(14, checks_owners=False)
    left, right = world.create_cluster_by_meet(3), world.start_new_nodes(3)
    world.meet(right)
    world.run(3000)
    left[2].apply_effects(left[2].cluster.operations.meet(right[1].ip, PORT, BUS_PORT, world.now_ms))
    world.run_until(lambda: world.are_fully_meshed(left + right), 10_000)


def test_a_stranger_is_answered_and_changes_nothing() -> None:
    """A node that was forgotten still pings: it is no member by that."""
    world = CheckedWorld(15)
    nodes = world.create_cluster_by_meet(3)
    world.run_until(lambda: world.are_fully_meshed(nodes) and world.has_converged(), 8000)
    outcast = nodes[2]
    for node in nodes[:2]:
        node.apply_effects(node.cluster.operations.forget(outcast.id, world.now_ms))
    world.run(20_000)
    assert all(outcast.id not in node.cluster.members for node in nodes[:2])
    assert outcast.cluster.members.keys() == {node.id for node in nodes}, "it has not been told"


def test_names_shards_and_abilities_travel() -> None:
    world = CheckedWorld(16, on_the_wire=True)
    nodes = [
        world.add_node(
            announce_hostname=f"h{index}.example",
            announce_human_nodename=f"node-{index}",
            announce_client_ipv4=f"192.0.2.{index}",
            announce_client_port=8000 + index,
        )
        for index in range(3)
    ]
    for node in nodes:
        node.start()
    world.meet(nodes)

    def told() -> bool:
        return world.are_fully_meshed(nodes) and all(
            (seen.hostname, seen.human_nodename, seen.shard_id, seen.client_address)
            == (
                f"h{index}.example",
                f"node-{index}",
                other.cluster.myself.shard_id,
                ClientAddress(f"192.0.2.{index}", port=8000 + index),
            )
            and seen.flags & EXTENSIONS
            and seen.flags & LIGHT_HEADER
            for node in nodes
            for index, other in enumerate(nodes)
            if other is not node
            for seen in [node.cluster.members[other.id]]
        )

    world.run_until(told, 10_000)
    one = nodes[0].cluster
    nodes[0].apply_effects(one.reconfigure(replace(one.settings, announce_client_port=9000), world.now_ms))
    world.run_until(
        lambda: all(node.cluster.members[nodes[0].id].client_address.port == 9000 for node in nodes), 100
    )  # Others ask at once for what is new, and not at the next ping.


def test_forgetting_spreads_and_lasts() -> None:
    world = CheckedWorld(17)
    nodes = world.create_cluster_by_meet(4)
    world.run_until(lambda: world.are_fully_meshed(nodes) and world.has_converged(), 8000)
    gone, *rest = reversed(nodes)
    gone.kill()
    rest[0].apply_effects(rest[0].cluster.operations.forget(gone.id, world.now_ms))
    world.run_until(
        lambda: all(world.get_perceived_state(node, gone) == "unknown" for node in rest), 5000, "all have forgotten it"
    )
    world.run(10_000)
    assert all(world.get_perceived_state(node, gone) == "unknown" for node in rest)
    again = rest[1].cluster.operations.forget(gone.id, world.now_ms)
    assert again == [], "forgotten by gossip is forgotten: Redis 7.2 says OK"
    with pytest.raises(ClusterError, match="^ERR Unknown node " + "0" * 40):
        rest[1].cluster.operations.forget("0" * 40, world.now_ms)
    gone.start()
    world.run(30_000)
    assert all(world.get_perceived_state(node, gone) == "unknown" for node in rest), "the blacklist holds for a minute"


def test_who_comes_back_elsewhere_is_found_again() -> None:
    world = CheckedWorld(18)
    nodes = world.start_planned_cluster(6, 1)
    world.run_until(world.has_converged, 3000)
    world.run(2000)
    primary = nodes[0]
    replica = next(
        node for node in nodes if node.cluster.myself.primary is not None and node.cluster.myself.primary.id == primary.id
    )
    primary.kill()
    primary.ip = "10.0.7.7"
    world.run(500)
    primary.start()
    world.run_until(
        lambda: all(node.cluster.members[primary.id].address.ip == "10.0.7.7" for node in nodes), 10_000, "the new address"
    )
    assert replica.following == (primary.id, "10.0.7.7"), "replication has followed it"
    world.run_until(lambda: world.is_seen_by_all_as(primary, "ok") and world.has_converged(), 10_000)


def test_all_addresses_change_at_once() -> None:
    """Pods of a set that is rolled: each finds at least one that has not moved yet."""
    world = CheckedWorld(19)
    nodes = world.start_planned_cluster(5, 0)
    world.run(3000)
    for index, node in enumerate(nodes):
        node.kill()
        node.ip = f"10.0.8.{index}"
        world.run(300)
        node.start()
        world.run(6000)
    world.run_until(
        lambda: all(node.cluster.members[other.id].address.ip == other.ip for node in nodes for other in nodes), 10_000
    )


def test_another_node_at_a_members_address_is_not_taken_for_it() -> None:
    world = CheckedWorld(20)
    nodes = world.create_cluster_by_meet(4)
    world.run_until(lambda: world.are_fully_meshed(nodes) and world.has_converged(), 8000)
    gone = nodes[3]
    gone.kill()
    usurper = world.add_node()
    usurper.ip, gone.ip = gone.ip, "10.0.9.9"
    usurper.start()
    world.run_until(lambda: all(node.cluster.members[gone.id].flags & NOADDR for node in nodes[:3]), 5000)
    assert all(usurper.id not in node.cluster.members for node in nodes[:3])
    world.run(1000)
    gone.start()
    world.run_until(
        lambda: (
            world.is_seen_by_all_as(gone, "ok")
            or all(node.cluster.members[gone.id].address.ip == "10.0.9.9" for node in nodes[:3])
        ),
        10_000,
    )


@pytest.mark.parametrize("seed", range(6))
def test_a_mesh_over_a_network_that_breaks_every_rule(seed: int) -> None:
    world = CheckedWorld(300 + seed, timeout_ms=5000)
    world.set_network_faults(NetworkFaults(loss=0.1, duplication=0.1, reorder=0.3, delay_ms=(0, 80)))
    nodes = world.create_cluster_by_meet(8)
    world.run(20_000)
    world.network.heal()
    world.run_until(lambda: {len(node.cluster.members) for node in nodes} == {8} or _meets_again(world), 40_000)
    world.run_until(world.has_converged, 20_000)


def _meets_again(world: CheckedWorld) -> bool:
    """Handshakes have a short life: those that were lost are asked for again, as redis-cli's user would."""
    alone = [node for node in world.nodes if len(node.cluster.members) == 1]
    for node in alone:
        node.apply_effects(node.cluster.operations.meet(world.nodes[0].ip, PORT, BUS_PORT, world.now_ms))
    return False
