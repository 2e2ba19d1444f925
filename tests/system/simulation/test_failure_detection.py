"""Failure detection: FAIL spreads quickly, needs a majority, and is cleared when the node recovers."""

import pytest
from msgspec.structs import replace

from hashslot.cluster.health import rejoin_delay_ms
from hashslot.gossip.cron import ping_period_ms
from hashslot.gossip.members import PFAIL
from hashslot.simulation.network import NetworkFaults
from hashslot.simulation.nodes import SimNode
from tests.support.checked_world import CheckedWorld
from tests.support.simulated.worlds import are_fully_meshed, get_perceived_state, is_seen_by_all_as, start_new_nodes

SLACK_MS = 1100
"""Allowance for ticks, gossip propagation and delays, on top of the bounds given in node timeouts."""


def start_cluster(
    seed: int, count: int = 6, replicas: int = 1, timeout_ms: int = 2000
) -> tuple[CheckedWorld, list[SimNode]]:
    world = CheckedWorld(seed, timeout_ms=timeout_ms)
    nodes = world.start_planned_cluster(count, replicas)
    world.run_until(world.has_converged, 1000, "agreement from the plan")
    world.run(3 * timeout_ms // 2)
    return world, nodes


@pytest.mark.parametrize(("count", "seed"), [(3, 1), (6, 2), (6, 3), (12, 4), (50, 5)])
def test_a_killed_node_is_failed_everywhere_within_two_timeouts(count: int, seed: int) -> None:
    world, nodes = start_cluster(seed, count, replicas=1 if count > 3 else 0)
    victim = nodes[seed % count]
    victim.kill()
    took_ms = world.run_until(lambda: is_seen_by_all_as(world, victim, "fail"), 2 * world.timeout_ms + SLACK_MS)
    assert took_ms >= world.timeout_ms, "not before the node timeout"


@pytest.mark.parametrize("seed", range(4))
def test_paused_node_is_marked_failed_and_cleared_when_it_resumes(seed: int) -> None:
    world, nodes = start_cluster(20 + seed)
    victim = nodes[-1]
    assert victim.cluster.myself.is_replica
    victim.pause()
    world.run_until(lambda: is_seen_by_all_as(world, victim, "fail"), 2 * world.timeout_ms + SLACK_MS)
    victim.resume()
    world.run_until(lambda: is_seen_by_all_as(world, victim, "ok"), 3000, "a replica is well at once")


def test_a_primary_with_slots_stays_failed_for_two_timeouts() -> None:
    world, nodes = start_cluster(30, count=5, replicas=0)
    victim, *others = nodes
    victim.kill()
    world.run_until(lambda: is_seen_by_all_as(world, victim, "fail"), 2 * world.timeout_ms + SLACK_MS)
    failed_ms = max(node.cluster.members[victim.id].fail_since_ms for node in others)
    assert not any(node.cluster.ok for node in others), "the failed node's slots have no working owner"
    victim.start()
    while world.now_ms < failed_ms + 2 * world.timeout_ms - 200:
        world.run(100)
        assert any(get_perceived_state(node, victim) == "fail" for node in others)
    world.run_until(
        lambda: is_seen_by_all_as(world, victim, "ok") and world.has_converged(), 2 * world.timeout_ms + SLACK_MS
    )


def test_minority_partition_stops_serving_and_recovers_after_healing() -> None:
    world, nodes = start_cluster(40, count=5, replicas=0)
    few, many = nodes[:2], nodes[2:]
    world.network.partition([node.name for node in few], [node.name for node in many])
    cut_ms = world.now_ms
    world.run_until(lambda: not any(node.cluster.ok for node in few), 2 * world.timeout_ms, "the minority stops")
    for node in few:
        assert not any(node.cluster.served_slots), "a partitioned node serves nothing"
    assert world.now_ms - cut_ms <= world.timeout_ms + 150, "a lease lasts one timeout, and the simulation polls every 50 ms"
    world.run_until(
        lambda: all(get_perceived_state(observer, lost) == "fail" for observer in many for lost in few),
        2 * world.timeout_ms,
    )
    world.run(300)
    assert all(get_perceived_state(observer, lost) == "pfail" for observer in few for lost in many), (
        "two of five nodes cannot mark a node as failed"
    )
    world.network.heal()
    healed_ms = world.now_ms
    world.run_until(world.has_converged, 4 * world.timeout_ms)
    assert world.now_ms - healed_ms >= rejoin_delay_ms(world.timeout_ms) - 200, "not before updates could have reached it"


def test_broken_link_causes_no_fail_while_a_majority_reaches_both_nodes() -> None:
    world, nodes = start_cluster(50, count=5, replicas=0)
    world.network.partitioned_pairs.add(frozenset((nodes[0].name, nodes[1].name)))
    world.run_until(lambda: get_perceived_state(nodes[0], nodes[1]) == "pfail", 2 * world.timeout_ms)
    world.run(4 * world.timeout_ms)
    for node in nodes:
        for other in nodes:
            assert get_perceived_state(node, other) != "fail"
    assert all(node.cluster.ok for node in nodes)
    world.network.heal()
    world.run_until(lambda: all(is_seen_by_all_as(world, node, "ok") for node in nodes), 3 * world.timeout_ms)


def test_reports_of_primaries_without_slots_do_not_count() -> None:
    world, voters = start_cluster(55, count=3, replicas=0)
    empty = start_new_nodes(world, 2)
    world.meet([voters[0], *empty])
    world.run_until(lambda: are_fully_meshed(world.nodes), 5 * world.timeout_ms)
    accused, accuser, observer = voters
    for node in (accuser, *empty):
        world.network.partitioned_pairs.add(frozenset((node.name, accused.name)))
    world.run(4 * world.timeout_ms)
    assert [get_perceived_state(node, accused) for node in (accuser, *empty)] == ["pfail"] * 3
    assert observer.cluster.count_failure_reports(accused.id, world.now_ms) == 1


def test_failure_reports_expire() -> None:
    """Two of five nodes report a third as unreachable. Once they are partitioned themselves, their reports expire."""
    world, nodes = start_cluster(60, count=5, replicas=0)
    accused, accusers, observer = nodes[0], nodes[1:3], nodes[3]
    for accuser in accusers:
        world.network.partitioned_pairs.add(frozenset((accuser.name, accused.name)))

    def reported() -> int:
        return observer.cluster.count_failure_reports(accused.id, world.now_ms)

    world.run_until(lambda: reported() == 2, 3 * world.timeout_ms)
    world.network.partition([node.name for node in accusers], [node.name for node in nodes if node not in accusers])
    world.run(2 * world.timeout_ms + 500)
    assert reported() == 0


def test_slow_network_marks_no_node_as_failed() -> None:
    world, nodes = start_cluster(70, timeout_ms=2000)
    world.set_network_faults(NetworkFaults(loss=0.02, duplication=0.1, reorder=0.5, delay_ms=(20, 300)))
    for _ in range(100):
        world.run(200)
        assert all(get_perceived_state(node, other) != "fail" for node in nodes for other in nodes)


def test_ping_rate_stays_within_its_bounds() -> None:
    """A small cluster pings each member eight times per node timeout. A larger one pings less, but at least twice."""
    world, nodes = start_cluster(75, count=10, replicas=0, timeout_ms=4000)
    carried = world.network.messages_sent
    for _ in range(100):
        world.run(100)
        for node in nodes:
            ages = [
                world.now_ms - member.pong_received_ms for member in node.cluster.members.values() if member.id != node.id
            ]
            assert max(ages) <= 500 + 300
    per_node_second = (world.network.messages_sent - carried) / 10 / len(nodes)
    assert 2 * 9 <= per_node_second <= 2 * (1 + 9 * 8 / 4), "one ping per second plus those that are due, each with its pong"
    assert ping_period_ms(nodes[0].cluster.gossip) == 500
    nodes[0].cluster.gossip.timeout_ms = 400
    assert ping_period_ms(nodes[0].cluster.gossip) == 50


def test_single_primary_is_a_quorum_for_failing_its_replicas() -> None:
    world, nodes = start_cluster(80, count=3, replicas=2)
    nodes[2].kill()
    world.run_until(lambda: is_seen_by_all_as(world, nodes[2], "fail"), 2 * world.timeout_ms + SLACK_MS)
    assert nodes[0].cluster.ok


def test_pfail_nodes_are_gossiped_in_addition_to_the_random_sample() -> None:
    world, nodes = start_cluster(90, count=30, replicas=0)
    for node in nodes[:8]:
        node.kill()
    world.run_until(
        lambda: all(is_seen_by_all_as(world, node, "fail") for node in nodes[:8]), 2 * world.timeout_ms + SLACK_MS
    )
    assert not any(member.flags & PFAIL for node in nodes[8:] for member in node.cluster.members.values())


@pytest.mark.parametrize("seed", range(3))
def test_reports_from_a_partition_are_withdrawn_with_the_next_answers(seed: int) -> None:
    """Liveness rule: A node gossips about each member that it has just stopped suspecting (`gossip/cron.py`). Otherwise its
    reports outlive a partition, and one other voter's suspicion is then enough to flag a healthy primary as failed.
    """
    world, nodes = start_cluster(seed, count=12, replicas=3)
    isolated, *others = nodes
    voters = [node for node in others if node.cluster.myself.is_voter]
    for node in others:
        node.settings = replace(node.settings, replica_no_failover=True)
        node.apply_effects(node.cluster.reconfigure(node.settings, node.now_ms))
    world.network.tcp = True
    world.network.partition([isolated.name], [node.name for node in others[1:]])

    def count_reports() -> int:
        return sum(isolated.id in member.failure_reports for member in voters[0].cluster.members.values())

    world.run_until(lambda: count_reports() == len(others) - 1, 3 * world.timeout_ms)
    world.network.heal()
    world.run_until(lambda: not any(member.is_down for member in isolated.cluster.members.values()), world.timeout_ms)
    world.run(2 * ping_period_ms(isolated.cluster.gossip))
    assert count_reports() == 0
