"""Nodes that start with an empty directory or shortened files (`startup/inquiry.py`, `failover/restarts.py`)."""

from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import ClusterError
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.failover.restarts import MUTE_AFTER_MS, max_wait_ms
from hashslot.cluster.outage_advice import Reason
from hashslot.cluster.outages import find_outage
from hashslot.cluster.ownership.setslot import SlotAction
from hashslot.cluster.synchronous.sync_state import PARTIAL_STORAGE, UNKNOWN_STORAGE
from hashslot.cluster.synchronous.sync_waits import list_awaited_nodes
from hashslot.cluster.topology import PlannedNode, build_saved_state, plan_topology
from hashslot.gossip.ids import Address, NodeId, ShardId
from hashslot.simulation.world import BUS_PORT, PORT, World
from tests.support.fakes.setslot import run_setslot
from tests.support.simulated.worlds import revive_nodes, start_new_nodes

TIMEOUT_MS = 2000
LONG_MS = 8 * TIMEOUT_MS
"""Longer than every bounded wait of a restart."""
WRITES = [1, 2, 3]
MODES = pytest.mark.parametrize("is_synchronous", [False, True])


class Containers:
    """Nodes that start from the plan of their cluster whenever their directory is empty."""

    def __init__(self, is_synchronous: bool = False, shards: int = 3, replicas: int = 1, timeout_ms=TIMEOUT_MS) -> None:
        self.world = World(1, timeout_ms=timeout_ms)
        self.world.settings["sync_eligible"] = is_synchronous
        self.world.on_the_wire = True
        self.replicas = replicas
        self.nodes = [self.world.add_node() for _ in range(shards * (1 + replicas))]
        self.primary, self.replica = self.nodes[0], self.nodes[shards]

    def start_empty(self, *nodes) -> None:
        layout = plan_topology([Address(each.ip, PORT, BUS_PORT) for each in self.nodes], self.replicas, Random(1))
        for node in nodes:
            node.kill()
            node.durable = True
            node.writes = []
            node.start(replace(build_saved_state(layout, layout[self.nodes.index(node)].id), storage=UNKNOWN_STORAGE))

    def found(self) -> Containers:
        """Start the cluster, and give the first shard some data."""
        self.start_empty(*self.nodes)
        self.world.run(TIMEOUT_MS)
        assert all(self.primary.write(0, value) for value in WRITES)
        self.world.run(500)
        return self

    def fail_over(self, node, mode=FailoverMode.DEFAULT) -> None:
        node.apply_effects(node.cluster.operations.failover(mode, node.now_ms))
        self.world.run(500)

    def run(self, duration_ms: int) -> None:
        """Let time pass, and check that no node answers for the first shard without its data."""
        for _ in range(duration_ms // 20):
            self.world.run(20)
            for node in self.world.list_running_nodes():
                assert node.writes == WRITES or not (node.cluster.served_slots[0] or node.cluster.readable_slots[0])

    def assert_recovers(self, *shard) -> None:
        self.run(4 * TIMEOUT_MS)
        assert [node.writes for node in shard] == [WRITES] * len(shard)
        assert sum(node.cluster.served_slots[0] for node in shard) == 1


def describe_outage(node):
    outage = find_outage(node.cluster, node.now_ms)
    return outage and (outage.reason, [member.id for member in outage.awaited])


def restart_shortened(node, length: int) -> None:
    node.kill()
    del node.writes[length:]
    node.start(replace(node.saved, storage=PARTIAL_STORAGE))


@MODES
def test_new_cluster_serves_as_soon_as_its_last_member_has_started(is_synchronous):
    containers = Containers(is_synchronous)
    *early, late = containers.nodes
    containers.start_empty(*early)
    containers.world.run(2 * TIMEOUT_MS)
    outages = [describe_outage(node) for node in early]
    containers.start_empty(late)
    assert outages == [(Reason.INQUIRING, [late.id])] * len(early)
    containers.world.run(1000)
    assert all(node.cluster.ok and node.cluster.inquiry.founders for node in containers.nodes)


@MODES
@pytest.mark.parametrize(("shards", "has_failed_over"), [(3, True), (3, False), (1, True)])
def test_primary_with_an_empty_directory_is_replaced_by_its_replica(is_synchronous, shards, has_failed_over):
    containers = Containers(is_synchronous, shards).found()
    if has_failed_over:
        containers.fail_over(containers.replica)
    containers.start_empty(containers.replica if has_failed_over else containers.primary)
    containers.assert_recovers(containers.primary, containers.replica)


@MODES
def test_empty_primary_waits_for_a_late_replica_that_its_plan_does_not_name(is_synchronous):
    """Safety rule: A node without its own nodes.conf takes its role from a majority. The cluster is new only if no member
    has state (`inquiry.py`, `rebuilding.py`). Otherwise a new volume erases its shard, or leaves it without a primary.
    """
    containers = Containers(is_synchronous).found()
    world, primary, departed = containers.world, containers.primary, containers.replica
    (added,) = start_new_nodes(world, 1)
    added.durable = True
    world.meet([primary, added])
    world.run(TIMEOUT_MS)
    added.apply_effects(added.cluster.operations.replicate(primary.id, False, added.now_ms))
    departed.kill()
    primary.apply_effects(primary.cluster.operations.forget(departed.id, primary.now_ms))
    world.run(TIMEOUT_MS)
    added.kill()
    containers.start_empty(primary)
    containers.run(LONG_MS)
    assert describe_outage(primary) == (Reason.LACKS_DATA, [added.id])
    assert departed.id not in primary.cluster.members
    added.start()
    containers.assert_recovers(primary, added)


@MODES
@pytest.mark.parametrize("has_failed_over", [False, True])
def test_empty_node_asks_a_later_member_if_all_planned_ones_have_left(is_synchronous, has_failed_over):
    """Liveness rule: A node without its own nodes.conf also asks the unknown nodes that ping it, but waits for each of
    them for at most `T`. Otherwise if all planned members have left, it waits for ever.
    """
    containers = Containers(is_synchronous, shards=1).found()
    world, primary, departed = containers.world, containers.primary, containers.replica
    (added,) = start_new_nodes(world, 1)
    world.meet([primary, added])
    world.run(TIMEOUT_MS)
    added.apply_effects(added.cluster.operations.replicate(primary.id, False, added.now_ms))
    departed.kill()
    for node in (primary, added):
        node.apply_effects(node.cluster.operations.forget(departed.id, node.now_ms))
    world.run(TIMEOUT_MS)
    if has_failed_over:
        containers.fail_over(added)
    containers.start_empty(primary)
    containers.assert_recovers(primary, added)


@MODES
def test_cluster_that_is_founded_again_does_not_overwrite_a_replica_outside_its_plan(is_synchronous):
    """Safety rule: A node gives no full sync to a non-member that has data of another history (`restarts.py`). Otherwise
    a cluster that is founded again erases a replica that was added later.
    """
    containers = Containers(is_synchronous, shards=1).found()
    world, primary = containers.world, containers.primary
    (added,) = start_new_nodes(world, 1)
    world.meet([primary, added])
    world.run(TIMEOUT_MS)
    added.apply_effects(added.cluster.operations.replicate(primary.id, False, added.now_ms))
    world.run(TIMEOUT_MS)
    added.durable = True
    added.kill()
    containers.start_empty(*containers.nodes)
    world.run(TIMEOUT_MS)
    added.start()
    world.run(2 * LONG_MS)
    assert added.writes == WRITES
    containers.fail_over(added, FailoverMode.TAKEOVER)
    world.meet([primary, added])
    world.run(LONG_MS)
    assert added.cluster.served_slots[0] and primary.writes == WRITES


def add_shard(containers):
    """Add a primary and its replica, move slot 0 to them, and write to it. Return both."""
    world, source = containers.world, containers.primary
    primary, replica = start_new_nodes(world, 2)
    primary.durable = replica.durable = True
    world.meet([source, primary, replica])
    world.run(TIMEOUT_MS)
    replica.apply_effects(replica.cluster.operations.replicate(primary.id, False, replica.now_ms))
    world.run(TIMEOUT_MS)
    run_setslot(primary, 0, SlotAction.IMPORTING, source)
    run_setslot(source, 0, SlotAction.MIGRATING, primary)
    for node in (primary, source):
        run_setslot(node, 0, SlotAction.NODE, primary)
    world.run(2 * TIMEOUT_MS)
    assert all(primary.write(0, value) for value in WRITES)
    world.run(500)
    return primary, replica


@MODES
@pytest.mark.parametrize("calls_all", [True, False])
def test_added_shard_keeps_its_slots_if_all_planned_members_lose_their_files(is_synchronous, calls_all):
    """Safety rule: If all planned members are blank, a caller that lists one of them and whose shard has slots shows that
    the cluster exists. Otherwise the new cluster answers nil for the keys of an added shard.
    """
    containers = Containers(is_synchronous).found()
    added = add_shard(containers)
    *early, late = containers.nodes
    late.kill()
    if calls_all:
        containers.start_empty(*containers.nodes)
    else:
        containers.start_empty(*early)
        containers.run(500)
        for node in added:
            node.kill()
        containers.start_empty(late)
        containers.run(2 * TIMEOUT_MS)
        for node in added:
            node.start()
    containers.run(2 * TIMEOUT_MS)
    assert not any(node.cluster.is_inquiring or node.cluster.inquiry.founders for node in containers.nodes)
    if is_synchronous:
        for node in containers.nodes[:3]:
            assert describe_outage(node)[0] is Reason.LACKS_DATA
            containers.fail_over(node, FailoverMode.TAKEOVER)
    containers.assert_recovers(*added)
    assert all(node.cluster.ok for node in containers.world.nodes)


@MODES
def test_added_replica_takes_over_if_all_planned_members_lose_their_files(is_synchronous):
    """Safety rule: see `test_added_shard_keeps_its_slots_if_all_planned_members_lose_their_files`."""
    containers = Containers(is_synchronous, shards=1).found()
    world, primary = containers.world, containers.primary
    (added,) = start_new_nodes(world, 1)
    world.meet([primary, added])
    world.run(TIMEOUT_MS)
    added.apply_effects(added.cluster.operations.replicate(primary.id, False, added.now_ms))
    world.run(TIMEOUT_MS)
    containers.start_empty(*containers.nodes)
    containers.assert_recovers(*containers.nodes, added)


@pytest.mark.parametrize("delay_ms", range(0, 400, 50))
def test_planned_members_reach_one_verdict_whenever_a_survivor_calls(delay_ms):
    """Safety rule: A node acts on a caller's evidence that the cluster exists only when no other planned member may still
    found the cluster. Otherwise some members found a cluster, and the others rejoin the old one.
    """
    containers = Containers(shards=1, replicas=2).found()
    survivor, replica = add_shard(containers)
    survivor.kill()
    replica.kill()
    containers.world.network.partition([survivor.name], [node.name for node in containers.nodes[1:]])
    containers.start_empty(*containers.nodes)
    containers.world.run(delay_ms)
    survivor.start()
    containers.world.run(2 * TIMEOUT_MS)
    assert not any(node.cluster.is_inquiring for node in containers.nodes)
    assert len({bool(node.cluster.inquiry.founders) for node in containers.nodes}) == 1
    assert survivor.writes == WRITES


@pytest.mark.parametrize("answers", [True, False])
def test_cluster_is_founded_although_a_stranger_calls(answers):
    """Liveness rule: see `test_empty_node_asks_a_later_member_if_all_planned_ones_have_left`."""
    containers = Containers(shards=1)
    world = containers.world
    (stranger,) = start_new_nodes(world, 1)
    stranger.apply_effects(stranger.cluster.operations.add_slots([0], stranger.now_ms))
    if not answers:
        stranger.kill()
    containers.start_empty(*containers.nodes)
    for node in containers.nodes:
        node.cluster.on_pinged_during_inquiry(stranger.id, Address(stranger.ip, PORT, BUS_PORT), node.now_ms)
    world.run(1000 if answers else 2 * TIMEOUT_MS)
    assert all(node.cluster.ok and stranger.id not in node.cluster.members for node in containers.nodes)


def test_cluster_is_founded_although_a_survivor_of_an_earlier_one_calls():
    """Liveness rule: see `test_empty_node_asks_a_later_member_if_all_planned_ones_have_left`."""
    containers = Containers().found()
    (survivor,) = start_new_nodes(containers.world, 1)
    containers.world.meet([containers.primary, survivor])
    containers.world.run(TIMEOUT_MS)
    *early, late = containers.nodes
    late.kill()
    containers.start_empty(*early)
    containers.world.run(3 * TIMEOUT_MS)
    assert all(survivor.id in node.cluster.inquiry.answers for node in early)
    assert len(early[0].cluster.saved_state().nodes) == len(containers.nodes)
    containers.start_empty(late)
    containers.world.run(1000)
    assert all(node.cluster.ok and node.cluster.inquiry.founders for node in containers.nodes)


def test_empty_node_does_not_take_its_role_from_one_outdated_member():
    """Safety rule: see `test_empty_primary_waits_for_a_late_replica_that_its_plan_does_not_name`."""
    containers = Containers().found()
    outdated, promoted = containers.nodes[4], containers.replica
    outdated.kill()
    containers.fail_over(promoted)
    late = [node for node in containers.nodes if node not in (outdated, promoted)]
    for node in late:
        node.kill()
    outdated.start()
    containers.start_empty(promoted)
    containers.run(2 * TIMEOUT_MS)
    for node in late:
        node.start()
    containers.assert_recovers(containers.primary, promoted)


def test_node_without_a_planned_role_stays_outside_a_new_cluster():
    containers = Containers()
    world, added = containers.world, containers.world.add_node()
    layout = plan_topology([Address(each.ip, PORT, BUS_PORT) for each in containers.nodes], 1, Random(1))
    own = PlannedNode(NodeId("a" * 40), Address(added.ip, PORT, BUS_PORT), ShardId("a" * 40), None, None, 0)
    added.start(replace(build_saved_state([*layout, own], own.id), storage=UNKNOWN_STORAGE))
    for node in containers.nodes:  # Each answers while it is still waiting for the others.
        containers.start_empty(node)
        world.run(1000)
        node.kill()
    assert not added.cluster.is_inquiring
    assert list(added.cluster.members) == [own.id]


def test_node_that_is_appended_to_the_plan_stays_outside_until_it_is_added():
    containers = Containers().found()
    added = [containers.world.add_node() for _ in range(2)]
    containers.nodes += added
    containers.start_empty(*added)
    containers.run(TIMEOUT_MS)
    assert all(len(node.cluster.members) == 1 and not node.cluster.ok and not node.writes for node in added)
    containers.world.meet([containers.primary, *added])
    containers.run(TIMEOUT_MS)
    assert all(len(node.cluster.members) == 8 and node.cluster.ok for node in containers.nodes)


def test_only_takeover_ends_an_unanswered_inquiry():
    containers = Containers(shards=1)
    node = containers.primary
    containers.start_empty(node)
    containers.run(LONG_MS)
    with pytest.raises(ClusterError, match="waits for the other members"):
        node.cluster.operations.reset(False, False, node.now_ms)
    for reason in (Reason.INQUIRING, Reason.LACKS_DATA):
        assert describe_outage(node)[0] is reason
        containers.fail_over(node, FailoverMode.TAKEOVER)
    containers.world.run_until(lambda: node.cluster.ok, 2 * TIMEOUT_MS)


@MODES
def test_primary_with_shortened_files_waits_for_its_late_replica_even_after_another_restart(is_synchronous):
    """Safety rule: see `test_primary_with_incomplete_files_waits_for_its_shard`."""
    containers = Containers(is_synchronous).found()
    containers.replica.kill()
    restart_shortened(containers.primary, 1)
    containers.run(TIMEOUT_MS)
    containers.primary.kill()
    containers.primary.start()
    containers.run(LONG_MS)
    containers.replica.start()
    containers.assert_recovers(containers.primary, containers.replica)


def test_replica_of_a_waiting_primary_is_elected_however_late_the_voters_start():
    containers = Containers().found()
    late = [node for node in containers.nodes if node not in (containers.primary, containers.replica)]
    for node in late:
        node.kill()
    restart_shortened(containers.primary, 1)
    containers.run(LONG_MS)
    for node in late:
        node.start()
    containers.run(LONG_MS)
    containers.assert_recovers(containers.primary, containers.replica)


def test_replica_with_shortened_files_leaves_the_election_to_a_late_sibling():
    containers = Containers(replicas=2).found()
    sibling = containers.nodes[6]
    sibling.kill()
    containers.primary.kill()
    del containers.primary.writes[1:]  # As with an old snapshot, of which the node cannot know.
    containers.primary.start()
    restart_shortened(containers.replica, 2)
    containers.run(2 * TIMEOUT_MS)
    sibling.start()
    containers.world.run(2 * TIMEOUT_MS)
    containers.assert_recovers(containers.primary, containers.replica, sibling)


@pytest.mark.parametrize("delay_ms", [0, 300, 600])
def test_outdated_replica_does_not_replace_an_empty_primary_before_its_sibling_has_answered(delay_ms):
    containers = Containers(replicas=2).found()
    outdated, sibling = containers.replica, containers.nodes[6]
    outdated.kill()
    outdated.writes.pop()
    sibling.kill()
    containers.start_empty(containers.primary)
    outdated.start()
    containers.world.run(LONG_MS + delay_ms)
    sibling.start()
    containers.world.run(2 * TIMEOUT_MS)
    containers.assert_recovers(containers.primary, outdated, sibling)


@pytest.mark.parametrize("has_lost_files", [True, False])
@pytest.mark.parametrize("outdated_index", [1, 2])
def test_outdated_replica_does_not_replace_a_restarted_primary_while_its_sibling_is_loading(has_lost_files, outdated_index):
    """Safety rule: A restarted primary names one successor: the node with the best copy that answers now. That node
    stands, however old its data is. Otherwise an outdated replica wins, or none stands.
    """
    containers = Containers(shards=1, replicas=2).found()
    primary, outdated, sibling = containers.primary, containers.nodes[outdated_index], containers.nodes[3 - outdated_index]
    for node in containers.nodes:
        node.kill()
    outdated.writes.pop()
    sibling.load_ms = LONG_MS
    outdated.start()
    sibling.start()
    if has_lost_files:
        containers.start_empty(primary)
    else:
        del primary.writes[1:]
        primary.start()
    containers.world.run(LONG_MS + 2 * TIMEOUT_MS)
    containers.assert_recovers(primary, outdated, sibling)


def restart_shard_with_unequal_files(load_ms: int):
    """Return the cluster and its first shard: the primary has the oldest file, and the last replica loads the newest."""
    containers = Containers(replicas=2).found()
    shard = primary, outdated, sibling = containers.primary, containers.replica, containers.nodes[6]
    for node in shard:
        node.kill()
    del primary.writes[1:]
    outdated.writes.pop()
    sibling.load_ms = load_ms
    for node in shard:
        node.start()
    return containers, shard


@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.parametrize("load_ms", [700, LONG_MS])
def test_loading_replica_waits_for_its_restarted_primary_if_that_fails_again(load_ms, fault):
    containers, (primary, outdated, sibling) = restart_shard_with_unequal_files(load_ms)
    containers.world.run(500)
    getattr(primary, fault)()
    containers.world.run(load_ms + 2 * TIMEOUT_MS)
    assert describe_outage(outdated) == describe_outage(sibling) == (Reason.LACKS_DATA, [primary.id])
    primary.resume()
    revive_nodes(containers.world, [primary])
    containers.world.run(TIMEOUT_MS)
    containers.assert_recovers(primary, outdated, sibling)


@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.parametrize("downtime_ms", [0, LONG_MS])
def test_outdated_replica_waits_for_its_primary_if_the_better_one_was_not_asked_to_take_over(downtime_ms, fault):
    containers, (primary, outdated, sibling) = restart_shard_with_unequal_files(LONG_MS)
    containers.world.run(500)
    getattr(primary, fault)()
    sibling.kill()
    containers.world.run(downtime_ms)
    sibling.load_ms = 0
    sibling.start()
    containers.world.run(LONG_MS)
    assert describe_outage(outdated) == describe_outage(sibling) == (Reason.LACKS_DATA, [primary.id])
    primary.kill()
    primary.load_ms = 3 * TIMEOUT_MS
    primary.start()
    containers.world.run(primary.load_ms + 2 * TIMEOUT_MS)
    containers.assert_recovers(primary, outdated, sibling)


def test_outdated_replica_replaces_an_older_primary_if_the_better_one_stays_down():
    containers, (primary, outdated, sibling) = restart_shard_with_unequal_files(LONG_MS)
    containers.world.run(500)
    sibling.kill()
    containers.world.run(4 * TIMEOUT_MS)
    assert describe_outage(primary) == (Reason.LACKS_DATA, [sibling.id])
    containers.world.run(max_wait_ms(TIMEOUT_MS) - 3 * TIMEOUT_MS)
    assert outdated.cluster.served_slots[0] and primary.writes == WRITES[:2]


def test_newest_file_wins_after_a_limited_wait_if_a_third_replica_stays_down():
    containers = Containers(replicas=3).found()
    primary, outdated, sibling, absent = containers.nodes[::3]
    for node in (primary, outdated, sibling, absent):
        node.kill()
    del primary.writes[1:]
    outdated.writes.pop()
    for node in (primary, outdated, sibling):
        node.start()
    containers.world.run(max_wait_ms(TIMEOUT_MS) + TIMEOUT_MS)
    assert sibling.cluster.served_slots[0] and sibling.writes == WRITES


@pytest.mark.parametrize("delay_ms", [0, 1000])
def test_copy_of_an_older_primary_does_not_replace_it_while_the_newest_file_is_loading(delay_ms):
    """Safety rule: see `test_best_replica_replaces_a_primary_that_restarts_empty`."""
    containers, (primary, outdated, sibling) = restart_shard_with_unequal_files(LONG_MS)
    outdated.kill()
    sibling.kill()
    outdated.writes = list(primary.writes)
    outdated.start()
    containers.world.run(delay_ms)
    sibling.start()
    containers.world.run(TIMEOUT_MS)
    primary.kill()
    containers.world.run(LONG_MS + 2 * TIMEOUT_MS)
    primary.start()
    containers.world.run(TIMEOUT_MS)
    containers.assert_recovers(primary, outdated, sibling)


@pytest.mark.parametrize("fault", ["pause", "partition"])
def test_older_primary_still_waits_for_its_successor_after_a_long_absence(fault):
    containers, (primary, outdated, sibling) = restart_shard_with_unequal_files(TIMEOUT_MS)
    world = containers.world
    outdated.kill()  # Its file may be the newest, so the primary names no successor at first.
    world.run(500)
    if fault == "pause":
        primary.pause()
    else:
        world.network.partition([primary.name], [node.name for node in containers.nodes[1:]])
    world.run(2 * LONG_MS)
    primary.resume()
    world.network.heal()
    world.run(200)
    assert not primary.cluster.is_confirmed
    world.run(max_wait_ms(TIMEOUT_MS) + TIMEOUT_MS)
    containers.assert_recovers(primary, sibling)


@pytest.mark.parametrize("fault", ["pause", "partition"])
@pytest.mark.parametrize("has_primary_failed", [False, True])
def test_replica_that_was_absent_while_loading_does_not_act_on_an_expired_request(fault, has_primary_failed):
    containers = Containers().found()
    world, primary, replica = containers.world, containers.primary, containers.replica
    primary.kill()
    replica.kill()
    del primary.writes[1:]
    replica.load_ms = 2 * LONG_MS
    primary.start()
    replica.start()
    world.run(500)
    if fault == "pause":
        replica.pause()
    else:
        world.network.partition([replica.name], [node.name for node in containers.nodes if node is not replica])
    world.run(replica.load_ms - 1000)
    assert all(primary.write(0, value) for value in (4, 5, 6))
    if has_primary_failed:
        primary.kill()
    world.run(1000)
    replica.resume()
    world.network.heal()
    world.run(2 * TIMEOUT_MS)
    revive_nodes(world, [primary])
    world.run(2 * TIMEOUT_MS)
    assert primary.writes == replica.writes == [1, 4, 5, 6]


def separate(containers, node, others) -> None:
    """Replace all partitions by one between `node` and `others`."""
    containers.world.network.heal()
    containers.world.network.partition([node.name], [other.name for other in others if other is not node])


def isolate_standing_replica(has_only_file=False, has_lost_data=False, shards=3):
    """Return a cluster whose first primary waits for a replica that was partitioned before it could get a vote."""
    containers = Containers(shards=shards).found()
    primary, replica = containers.primary, containers.replica
    separate(containers, replica, containers.nodes[1:])
    primary.kill()
    del primary.writes[1:]
    if has_only_file:
        replica.kill()
        replica.start()
    primary.start(replace(primary.saved, storage=PARTIAL_STORAGE) if has_lost_data else primary.saved)
    for _ in range(TIMEOUT_MS):
        containers.world.run(1)
        if replica.cluster.election.is_named:
            break
    assert replica.cluster.election.is_named
    separate(containers, replica, containers.nodes)
    return containers


def write_when_serving(containers) -> None:
    containers.world.run_until(lambda: containers.primary.cluster.served_slots[0], 2 * LONG_MS)
    assert containers.primary.write(0, 4)


@pytest.mark.parametrize("has_only_file", [False, True])
@pytest.mark.parametrize("is_overridden", [False, True])
def test_standing_replica_does_not_replace_a_primary_that_has_given_up_waiting(has_only_file, is_overridden):
    """Safety rule: A restarted primary does not serve until `T` has passed since it last named a successor. Otherwise a
    replica that still stands after a partition overwrites the primary's new writes.
    """
    containers = isolate_standing_replica(has_only_file, has_lost_data=is_overridden)
    world, primary, replica = containers.world, containers.primary, containers.replica
    if is_overridden:
        containers.fail_over(primary, FailoverMode.TAKEOVER)
    write_when_serving(containers)
    separate(containers, replica, [primary])
    world.run(LONG_MS)
    assert primary.write(0, 5)
    world.network.heal()
    world.run(2 * TIMEOUT_MS)
    assert primary.writes == replica.writes == [1, 4, 5]


def test_primary_that_loses_its_majority_just_before_its_limit_does_not_give_up():
    containers = isolate_standing_replica(has_only_file=True)
    world, primary = containers.world, containers.primary
    world.run(max_wait_ms(TIMEOUT_MS) - 200)
    separate(containers, primary, containers.nodes)
    containers.run(2 * TIMEOUT_MS)
    assert not primary.cluster.is_confirmed
    world.network.heal()
    containers.assert_recovers(primary, containers.replica)


@pytest.mark.parametrize("timeout_ms", [1000, 5000])
def test_primary_serves_although_its_successor_keeps_asking_for_votes_that_do_not_reach_it(timeout_ms):
    containers = Containers(timeout_ms=timeout_ms).found()
    world, primary, replica = containers.world, containers.primary, containers.replica
    connect = world.connect
    world.connect = lambda source, effect: (source is not replica or effect.ip == primary.ip) and connect(source, effect)
    for member in replica.cluster.gossip.members.others():
        replica.cluster.gossip.drop_link(member.link)
    primary.kill()
    del primary.writes[1:]
    primary.start()
    world.run_until(lambda: primary.cluster.served_slots[0], 3 * max_wait_ms(timeout_ms))
    assert any("Failover auth granted" in line for line in containers.nodes[1].logs)


def assert_replica_takes_over(containers):
    shard = (containers.primary, containers.replica)
    containers.world.run_until(lambda: any(node.cluster.served_slots[0] for node in shard), LONG_MS)
    assert containers.replica.cluster.served_slots[0]
    containers.world.run_until(lambda: all(node.writes == WRITES for node in shard), LONG_MS)


@pytest.mark.parametrize("has_only_file", [False, True])
def test_older_primary_waits_for_its_replica_however_long_the_voters_are_absent(has_only_file):
    """Safety rule: Only the restarted primary times the wait for its successor. The wait starts again while the primary
    loads, is suspended or lacks a majority. Otherwise the primary gives up on a replica that had no chance to take over.
    """
    containers = Containers().found()
    primary, replica = containers.primary, containers.replica
    others = [node for node in containers.nodes if node not in (primary, replica)]
    for node in (*others, primary):
        node.kill()
    del primary.writes[1:]
    if has_only_file:
        replica.kill()
        replica.start()
    primary.start()
    containers.run(4 * max_wait_ms(TIMEOUT_MS))
    for node in others:
        node.start()
    assert_replica_takes_over(containers)


@pytest.mark.parametrize("can_win", [True, False])
@pytest.mark.parametrize("voters_stop_after_ms", [0, 2 * MUTE_AFTER_MS])
def test_time_without_a_majority_does_not_count_against_a_redis_replica(voters_stop_after_ms, can_win):
    containers = Containers(timeout_ms=2 * TIMEOUT_MS).found()
    world, primary, replica = containers.world, containers.primary, containers.replica
    others = [node for node in containers.nodes if node not in (primary, replica)]
    limit_ms = max_wait_ms(2 * TIMEOUT_MS)
    replica.behaves_like_redis = True
    replica.reports_stale_data = not can_win
    primary.kill()
    del primary.writes[1:]
    primary.start()
    world.run(voters_stop_after_ms)
    for node in others:
        node.kill()
    world.run(2 * limit_ms)
    revive_nodes(world, others)
    winner = replica if can_win else primary
    world.run_until(lambda: winner.cluster.served_slots[0] == 1, limit_ms + 2 * TIMEOUT_MS)
    assert winner.writes == (WRITES if can_win else WRITES[:1])


def test_replica_replaces_an_older_primary_that_returns_after_the_limit_of_data_age():
    """Safety rule: see `test_outdated_replica_does_not_replace_a_restarted_primary_while_its_sibling_is_loading`."""
    containers = Containers(shards=2).found()  # The other primary is no majority, so there is no failover meanwhile.
    primary = containers.primary
    primary.kill()
    primary.writes.clear()
    containers.run(4 * max_wait_ms(TIMEOUT_MS))
    primary.start()
    assert_replica_takes_over(containers)


@pytest.mark.parametrize("absence", ["suspended", "partitioned", "partitioned at offset 0"])
@pytest.mark.parametrize(("is_too_old", "lag"), [(False, 1), (True, 0), (True, 1)])
def test_replica_whose_data_was_too_old_is_elected_only_once_it_has_caught_up(absence, is_too_old, lag):
    """Safety rule: see `test_replica_that_was_paused_for_longer_than_its_validity_does_not_take_over`.

    Its primary has stopped waiting for it, so the write that it lacks may be a whole imported slot.
    """
    containers = Containers()
    if absence == "partitioned at offset 0":
        containers.start_empty(*containers.nodes)
        containers.world.run(2 * TIMEOUT_MS)
    else:
        containers.found()
    world, primary, replica = containers.world, containers.primary, containers.replica
    if absence == "suspended":
        replica.pause()
    else:
        separate(containers, replica, containers.nodes)
    world.run(3 * LONG_MS if is_too_old else LONG_MS)
    assert primary.write(0, 4)
    assert primary.write(0, 5)
    replica.lag = lag
    replica.resume()
    world.network.heal()
    world.run(2 * TIMEOUT_MS)
    primary.kill()
    world.run(LONG_MS)
    assert replica.cluster.myself.is_primary is not (is_too_old and lag > 0)


@pytest.mark.parametrize("lag", [0, 1])
def test_restarted_replica_is_elected_only_once_it_has_caught_up(lag):
    """Safety rule: see `test_replica_that_was_paused_for_longer_than_its_validity_does_not_take_over`.

    It cannot know for how long its primary has not waited for it.
    """
    containers = Containers().found()
    world, primary, replica = containers.world, containers.primary, containers.replica
    replica.kill()
    world.run(3 * LONG_MS)
    assert primary.write(0, 4)
    replica.lag = lag
    replica.start()
    world.run(2 * TIMEOUT_MS)
    primary.kill()
    world.run(LONG_MS)
    assert replica.cluster.myself.is_primary is (lag == 0)


@pytest.mark.parametrize("does_sibling_return", [False, True])
def test_replica_beyond_the_limit_of_data_age_lets_an_absent_sibling_go_first(does_sibling_return):
    """Safety rule: A restarted primary waits for absent nodes for longer if more is at stake. A node is absent only if it
    does not answer a new connection. Otherwise it overwrites a node that was briefly absent.
    """
    containers = Containers(shards=1, replicas=2).found()
    world = containers.world
    primary, outdated, sibling = containers.nodes
    world.network.partition([outdated.name], [primary.name, sibling.name])
    world.run(4 * max_wait_ms(TIMEOUT_MS))
    assert primary.write(0, 4)
    world.run(500)
    primary.kill()
    primary.writes.clear()
    world.network.heal()
    world.network.partition([sibling.name], [primary.name, outdated.name])
    primary.start()
    world.run(2 * TIMEOUT_MS)
    if does_sibling_return:
        world.network.heal()
    world.run(LONG_MS)
    assert primary.writes == outdated.writes == ([*WRITES, 4] if does_sibling_return else WRITES)


def restart_without_best_replica(has_outdated_sibling, timeout_ms):
    """Restart a shard while its best replica is partitioned away. Return the world, and the shard with that replica last."""
    containers = Containers(shards=1, replicas=2, timeout_ms=timeout_ms).found()
    primary, sibling, best = containers.nodes
    separate(containers, best, containers.nodes)
    for node in containers.nodes:
        node.kill()
    del primary.writes[1:]
    del sibling.writes[2 if has_outdated_sibling else 1 :]
    for node in containers.nodes:
        node.start()
    return containers.world, containers.nodes


@pytest.mark.parametrize("has_outdated_sibling", [False, True])
@pytest.mark.parametrize("timeout_ms", range(2000, 3000, 200))  # The wait ends at different stages of a connection attempt.
def test_best_copy_wins_if_its_partition_ends_just_before_the_wait(has_outdated_sibling, timeout_ms):
    """Safety rule: see `test_replica_beyond_the_limit_of_data_age_lets_an_absent_sibling_go_first`."""
    world, (primary, _, _) = restart_without_best_replica(has_outdated_sibling, timeout_ms)
    started_ms = world.now_ms
    while not primary.cluster.served_slots[0] and primary.cluster.recovery.successor is None:
        world.run(1)
        assert world.now_ms - started_ms < 2 * max_wait_ms(timeout_ms)
    wait_ms = world.now_ms - started_ms

    world, shard = restart_without_best_replica(has_outdated_sibling, timeout_ms)
    world.run(wait_ms - 400)
    world.network.heal()
    world.run(LONG_MS)
    assert [node.writes for node in shard] == [WRITES] * 3
    assert shard[-1].cluster.served_slots[0]


@pytest.mark.parametrize("has_returned", [False, True])
def test_primary_that_keeps_stalling_completes_its_last_connection_attempt(has_returned):
    world, (primary, _, best) = restart_without_best_replica(has_outdated_sibling=False, timeout_ms=TIMEOUT_MS)
    while primary.cluster.recovery.retry_tick is None:
        world.run(1)
    if has_returned:
        world.network.heal()
    for _ in range(10):
        primary.pause()
        world.run(900)
        primary.resume()
        world.run(200)
    assert (best if has_returned else primary).cluster.served_slots[0]
    assert best.writes == WRITES


@pytest.mark.parametrize("delay", ["loading", "no majority"])
def test_replica_beyond_the_limit_of_data_age_waits_for_a_sibling_that_had_no_chance_to_take_over(delay):
    containers = Containers(shards=2, replicas=2).found()
    world, voter = containers.world, containers.nodes[1]
    primary, outdated, sibling = containers.nodes[::2]
    separate(containers, outdated, containers.nodes)
    world.run(3 * max_wait_ms(TIMEOUT_MS))
    assert primary.write(0, 4)
    world.run(500)
    primary.kill()
    primary.writes.clear()
    world.network.heal()
    if delay == "loading":
        sibling.kill()
        sibling.load_ms = LONG_MS
        revive_nodes(world, [primary, sibling])
        world.run(LONG_MS)
    else:
        voter.kill()
        primary.start()
        world.run(LONG_MS)
        sibling.pause()
        voter.start()
        world.run(2 * TIMEOUT_MS)
        sibling.resume()
    world.run(LONG_MS)
    assert primary.writes == outdated.writes == sibling.writes == [*WRITES, 4]


@pytest.mark.parametrize(("timeout_ms", "partition_after_ms"), [(TIMEOUT_MS, TIMEOUT_MS), (3 * TIMEOUT_MS, 0)])
def test_outdated_replica_takes_over_if_its_primary_cannot_reach_a_loading_sibling(timeout_ms, partition_after_ms):
    containers = Containers(shards=2, replicas=2, timeout_ms=timeout_ms).found()
    world, limit_ms = containers.world, max_wait_ms(timeout_ms)
    primary, outdated, sibling = containers.nodes[::2]
    separate(containers, outdated, containers.nodes)
    world.run(3 * limit_ms)
    primary.kill()
    primary.writes.clear()
    sibling.kill()
    sibling.load_ms = 4 * limit_ms
    world.network.heal()
    revive_nodes(world, [primary, sibling])
    world.run(partition_after_ms)
    separate(containers, sibling, [primary])
    world.run(limit_ms + 2 * timeout_ms)
    assert outdated.cluster.served_slots[0] and outdated.writes == WRITES


def test_older_primary_without_a_majority_reports_that_it_needs_a_successor():
    containers = Containers(shards=2).found()
    primary, voter, replica, _ = containers.nodes
    voter.kill()
    primary.kill()
    primary.writes.clear()
    primary.start()
    containers.run(LONG_MS)
    assert describe_outage(primary) == (Reason.LACKS_DATA, [voter.id])
    containers.fail_over(replica, FailoverMode.TAKEOVER)
    containers.run(LONG_MS)
    assert describe_outage(replica) == (Reason.NO_MAJORITY, [voter.id])
    assert primary.writes == WRITES


def test_replica_still_replaces_a_primary_that_has_given_up_waiting_but_cannot_serve():
    containers = isolate_standing_replica(shards=4)
    other_shard = containers.nodes[1::4]
    for node in other_shard:
        node.kill()
    containers.run(LONG_MS)
    assert containers.primary.cluster.recovery.successor is None
    containers.world.network.heal()
    containers.run(LONG_MS)
    for node in other_shard:
        node.start()
    containers.assert_recovers(containers.primary, containers.replica)


@pytest.mark.parametrize("cause", ["failure", "restart", "isolation", "operator"])
def test_primary_that_has_given_up_waiting_can_be_replaced_for_another_cause(cause):
    containers = isolate_standing_replica(shards=4)
    world, primary, replica = containers.world, containers.primary, containers.replica
    write_when_serving(containers)
    world.network.heal()
    world.run_until(lambda: replica.writes == [1, 4] and world.has_converged(), LONG_MS)
    if cause == "failure":
        primary.kill()
    elif cause == "restart":
        restart_shortened(primary, 1)
    elif cause == "isolation":
        separate(containers, primary, containers.nodes[2:4])
    else:
        containers.fail_over(replica)
    world.run_until(lambda: replica.cluster.served_slots[0], 4 * TIMEOUT_MS)
    assert replica.writes == [1, 4]


def test_replica_with_the_newest_file_does_not_migrate_to_an_orphaned_primary():
    """Safety rule: A replica does not migrate while it has only its file, or its primary does not serve
    (`replica_migration.py`). Otherwise the shard's newest copy is replaced by another shard's data.
    """
    containers = Containers(replicas=2).found()
    primary, *replicas = shard = containers.nodes[::3]
    newest, outdated = sorted(replicas, key=lambda node: node.id)  # The lowest ID migrates.
    for node in (primary, *containers.nodes[3:]):
        node.kill()
    del primary.writes[1:]
    outdated.writes.pop()
    newest.load_ms = LONG_MS
    for node in shard:
        node.start()
    containers.world.run(LONG_MS + 2 * TIMEOUT_MS)
    containers.assert_recovers(newest)


def test_empty_primary_asks_for_no_successor_while_a_replica_is_loading():
    containers = Containers(shards=1, replicas=2).found()
    world = containers.world
    primary, outdated, sibling = containers.nodes
    outdated.kill()
    outdated.writes.pop()
    sibling.kill()
    containers.start_empty(primary)
    outdated.start()
    world.run(3 * TIMEOUT_MS)
    world.network.partition([outdated.name], [sibling.name])
    sibling.load_ms = 4 * TIMEOUT_MS
    sibling.start()
    world.run(2 * TIMEOUT_MS)
    world.network.heal()
    world.run(4 * TIMEOUT_MS)
    containers.assert_recovers(primary, outdated, sibling)


def test_shard_serves_the_longest_of_its_shortened_files():
    containers = Containers().found()
    restart_shortened(containers.primary, 2)
    restart_shortened(containers.replica, 1)
    containers.world.run(2 * TIMEOUT_MS)
    assert containers.primary.cluster.served_slots[0] and containers.replica.writes == WRITES[:2]


def test_no_replica_migrates_to_a_primary_that_waits_for_its_data():
    containers = Containers(replicas=2).found()
    containers.replica.kill()
    containers.nodes[6].kill()
    containers.start_empty(containers.primary)
    containers.run(LONG_MS)
    assert all(node.following[0] != containers.primary.id for node in containers.world.list_running_nodes())


def test_replica_that_has_left_the_in_sync_set_stops_standing_for_its_empty_primary():
    containers = Containers(is_synchronous=True).found()
    replica = containers.replica
    replica.kill()
    assert containers.primary.write(0, 4)
    containers.world.run(TIMEOUT_MS)
    containers.start_empty(containers.primary)
    containers.run(3 * TIMEOUT_MS)
    replica.start()
    containers.run(2 * TIMEOUT_MS)
    epoch = replica.cluster.current_epoch
    containers.run(LONG_MS)
    assert replica.cluster.current_epoch == epoch
    containers.fail_over(replica, FailoverMode.TAKEOVER)
    containers.assert_recovers(containers.primary, replica)


def test_replica_that_stops_just_before_its_idle_primary_still_replaces_it():
    containers = Containers(is_synchronous=True).found()
    containers.replica.kill()
    containers.run(300)
    containers.start_empty(containers.primary)
    containers.replica.start()
    containers.assert_recovers(containers.primary, containers.replica)


def test_replica_does_not_wait_for_a_primary_whose_slots_were_given_up():
    containers = Containers(is_synchronous=True).found()
    world = containers.world
    heir = containers.nodes[1]
    slots = [slot for slot, is_served in enumerate(containers.primary.cluster.served_slots) if is_served]
    containers.primary.kill()
    containers.replica.kill()
    world.run(2 * TIMEOUT_MS)
    heir.apply_effects(heir.cluster.operations.del_slots(slots, heir.now_ms))
    heir.apply_effects(heir.cluster.operations.add_slots(slots, heir.now_ms))
    world.run(3 * TIMEOUT_MS)
    containers.start_empty(containers.replica)
    world.run(4 * TIMEOUT_MS)
    assert containers.replica.cluster.myself.primary.is_failed
    assert not list_awaited_nodes(containers.replica.cluster)
