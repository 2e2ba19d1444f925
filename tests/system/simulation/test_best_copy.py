"""Which copy a shard keeps after restarts (`cluster/failover/copies.py` and `restarts.py`)."""

import pytest

from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.failover.restarts import max_wait_ms
from hashslot.cluster.outage_advice import Reason
from hashslot.cluster.outages import find_outage
from tests.support.checked_world import CheckedWorld
from tests.support.simulated.worlds import revive_nodes

T = 2000
LIMIT_MS = max_wait_ms(T)


class Restarts:
    """Three shards of durable nodes. The first has `replicas` replicas, and the writes 1 to 3."""

    def __init__(self, replicas=1):
        self.world = world = CheckedWorld(1, timeout_ms=T)
        world.on_the_wire = True
        world.settings["allow_replica_migration"] = False
        self.nodes = world.start_planned_cluster(3 * (1 + replicas), replicas)
        for node in self.nodes:
            node.durable = True
        world.run(1000)
        self.primary = self.nodes[0]
        self.replicas = [node for node in self.nodes if node.following[0] == self.primary.id]
        self.write(self.primary, 1, 2, 3)

    def write(self, node, *values):
        self.world.run_until(lambda: node.cluster.served_slots[0], 2 * LIMIT_MS)
        assert all(node.write(0, value) for value in values)
        self.world.run(300)

    def separate(self, node, *others):
        self.world.network.partition([node.name], [other.name for other in others])

    def assert_keeps(self, writes, *nodes):
        """Check that one of `nodes` serves in the end, and that all of them have `writes`."""
        self.world.run_until(lambda: any(node.cluster.served_slots[0] for node in nodes), 2 * LIMIT_MS)
        self.world.run(1000 + max(node.load_ms for node in nodes))
        assert [node.writes for node in nodes] == [writes] * len(nodes)


@pytest.mark.parametrize("load_ms", [0, 2 * T])
def test_longer_file_of_an_abandoned_history_does_not_replace_later_writes(load_ms):
    """Safety rule: Copies are ranked by history, and then by offset (`copies.py`). Otherwise the longer copy of an
    abandoned history replaces later writes.
    """
    shard = Restarts()
    primary, (replica,) = shard.primary, shard.replicas
    shard.separate(primary, replica)
    shard.write(primary, 4, 5, 6)
    primary.kill()
    shard.world.network.heal()
    shard.write(replica, 7)
    replica.kill()
    primary.start()
    shard.world.run_until(lambda: primary.cluster.myself.is_replica, T)
    primary.kill()
    primary.load_ms = load_ms
    revive_nodes(shard.world, [primary, replica])
    shard.assert_keeps([1, 2, 3, 7], primary, replica)


@pytest.mark.parametrize("has_stepped_down", [True, False])
def test_former_primary_with_the_newest_file_replaces_its_successor(has_stepped_down):
    """Safety rule: see `test_best_replica_replaces_a_primary_that_restarts_empty`."""
    shard = Restarts()
    primary, (replica,) = shard.primary, shard.replicas
    primary.kill()
    shard.write(replica)
    replica.kill()
    del replica.writes[2:]
    if not has_stepped_down:
        shard.separate(primary, *(node for node in shard.nodes if node not in (primary, replica)))
    primary.start()
    shard.world.run(500)
    replica.start()
    shard.world.run(200)
    shard.world.network.heal()
    shard.assert_keeps([1, 2, 3], primary, replica)


def test_replica_with_an_abandoned_history_is_not_elected_instead_of_one_with_later_writes():
    """Safety rule: see `test_longer_file_of_an_abandoned_history_does_not_replace_later_writes`."""
    shard = Restarts(replicas=2)
    primary, (absent, sibling) = shard.primary, shard.replicas
    shard.separate(primary, sibling)
    shard.write(primary, 4, 5, 6)
    shard.world.network.heal()
    shard.separate(absent, *(node for node in shard.nodes if node is not absent))
    primary.kill()
    del primary.writes[3:]
    primary.start()
    shard.write(primary, 7)
    primary.kill()
    shard.world.network.heal()
    shard.assert_keeps([1, 2, 3, 7], absent, sibling)


def test_copy_that_returns_after_the_shard_has_served_does_not_take_it_back():
    shard = Restarts()
    primary, (replica,) = shard.primary, shard.replicas
    replica.pause()
    primary.kill()
    primary.writes.clear()
    primary.start()
    shard.world.run(T // 2)
    assert [node.id for node in find_outage(primary.cluster, primary.now_ms).awaited] == [replica.id]
    shard.write(primary, 4)
    replica.resume()
    shard.assert_keeps([4], primary, replica)
    assert any("Serving this node's data without" in line for line in primary.logs)


def restart_without(shard, absent):
    """Kill all nodes, and start all but `absent`. The first primary loses its last two writes."""
    for node in shard.nodes:
        node.kill()
    del shard.primary.writes[1:]
    revive_nodes(shard.world, [node for node in shard.nodes if node not in absent])
    shard.world.run(LIMIT_MS + 2 * T)


@pytest.mark.parametrize("missing_shards", [1, 2])
@pytest.mark.parametrize("replica_delay_ms", [0, 700])
def test_primary_gives_up_on_no_replica_while_it_cannot_serve_anyway(missing_shards, replica_delay_ms):
    """Safety rule: A restarted primary gives up on another copy only by starting to serve. Otherwise it overwrites a
    replica that has returned while no node could serve.
    """
    shard = Restarts()
    absent = [*shard.replicas, *shard.nodes[1 : 1 + missing_shards]]
    restart_without(shard, absent)
    revive_nodes(shard.world, shard.nodes[1 : 1 + missing_shards])
    shard.world.run(replica_delay_ms)
    revive_nodes(shard.world, shard.replicas)
    shard.assert_keeps([1, 2, 3], shard.primary, *shard.replicas)


def test_primary_names_its_wait_and_an_operator_can_end_it():
    shard = Restarts()
    primary, (replica,) = shard.primary, shard.replicas
    restart_without(shard, [replica, shard.nodes[1]])
    outage = find_outage(primary.cluster, primary.now_ms)
    assert (outage.reason, [node.id for node in outage.awaited]) == (Reason.LACKS_DATA, [replica.id])
    primary.apply_effects(primary.cluster.operations.failover(FailoverMode.TAKEOVER, primary.now_ms))
    assert primary.cluster.is_confirmed
    assert find_outage(primary.cluster, primary.now_ms).reason is Reason.UNCOVERED


def test_replica_that_has_lost_its_data_since_its_report_is_not_named():
    """Safety rule: see `test_outdated_replica_does_not_replace_a_restarted_primary_while_its_sibling_is_loading`."""
    shard = Restarts(replicas=2)
    primary, (replica, late) = shard.primary, shard.replicas
    late.kill()
    primary.kill()
    del primary.writes[2:], late.writes[1:]
    primary.start()
    shard.world.run(300)
    replica.kill()
    replica.writes.clear()
    late.start()
    shard.world.run(500)
    assert primary.cluster.recovery.successor is None
    replica.start()
    shard.assert_keeps([1, 2], primary, late)


def test_primary_serves_at_once_if_a_loading_replica_has_overestimated_its_file():
    shard = Restarts()
    primary, (replica,) = shard.primary, shard.replicas
    primary.kill()
    replica.kill()
    replica.writes.append(4)
    replica.load_ms = T
    revive_nodes(shard.world, [primary, replica])
    shard.world.run(T - 100)
    replica.writes.pop()
    shard.world.run_until(lambda: primary.cluster.served_slots[0], T // 2)


def test_replica_that_crashes_after_a_long_load_is_still_awaited():
    shard = Restarts()
    primary, (replica,) = shard.primary, shard.replicas
    primary.kill()
    replica.kill()
    primary.writes.pop()
    replica.load_ms = 2 * LIMIT_MS
    revive_nodes(shard.world, [primary, replica])
    shard.world.run(LIMIT_MS + T)
    replica.kill()
    shard.world.run(2 * T)
    replica.load_ms = 0
    replica.start()
    shard.assert_keeps([1, 2, 3], primary, replica)


@pytest.mark.parametrize("kept_writes", [2, 3])
def test_primary_serves_without_a_replica_that_keeps_crashing_while_it_loads(kept_writes):
    shard = Restarts()
    primary, (replica,) = shard.primary, shard.replicas
    primary.kill()
    replica.kill()
    del primary.writes[kept_writes:]
    replica.load_ms = LIMIT_MS
    revive_nodes(shard.world, [primary])
    for _ in range(3):
        assert not primary.cluster.served_slots[0]
        replica.kill()
        revive_nodes(shard.world, [replica])
        shard.world.run(T)
    assert primary.cluster.served_slots[0]
    assert sum(f"without {replica.id}" in line for line in primary.logs) == 1


def test_history_number_grows_although_the_clock_is_set_back():
    shard = Restarts()
    primary = shard.primary
    before = primary.cluster.history.own_number
    primary.kill()
    primary.wall_offset_ms = -3_600_000
    primary.start()
    shard.write(primary, 4)
    assert primary.cluster.history.own_number > before > 0


def test_node_names_only_a_member_that_is_too_old_for_a_rolling_upgrade():
    shard = Restarts()
    old, (new,) = shard.primary, shard.replicas
    old.cluster.build_copy_status = lambda receiver: None
    new.kill()
    revive_nodes(shard.world, [new])
    shard.world.run(T)
    (warning,) = [line for line in new.logs if "0.6 or earlier" in line]
    assert old.id in warning
