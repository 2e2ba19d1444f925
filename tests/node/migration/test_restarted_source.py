"""A primary that may lack its data gives no slot away, because its replica's keys in that slot would be lost."""

import pytest

from hashslot.cluster.failover import restarts
from hashslot.cluster.synchronous.sync_state import SyncStage
from tests.support.engines.socketless import OTHER, two_node_cluster
from tests.support.fakes.machines import ME, D
from tests.support.harness import Harness
from tests.support.simulated.shards import PORTS, Shards


@pytest.mark.parametrize("command", ["MIGRATESLOTS SLOTSRANGE 1 1 NODE", "SETSLOT 1 MIGRATING", "SETSLOT 1 NODE"])
@pytest.mark.parametrize("is_synchronous", [False, True])
def test_slots_stay_with_a_primary_that_may_lack_data(command, is_synchronous):
    cluster = two_node_cluster()
    source = Harness(cluster=cluster)
    if is_synchronous:
        cluster.sync.stage = SyncStage.FENCED
    else:
        cluster.recovery.lacks_data = True
    cluster.is_confirmed = restarts.is_confirmed(cluster)
    assert "may lack data" in source.error("CLUSTER", *command.split(), OTHER)


@pytest.mark.parametrize("query", ["GETKEYSINSLOT {} 10", "COUNTKEYSINSLOT {}"])
@pytest.mark.parametrize(("state", "slot"), [("migrating", 1), ("importing", 16000)])
def test_open_slot_is_not_reported_as_empty_while_a_replica_may_have_its_keys(query, state, slot):
    cluster = two_node_cluster()
    node = Harness(cluster=cluster)
    getattr(cluster.slotmap, state)[slot] = OTHER
    cluster.is_confirmed = False
    assert "may lack data" in node.error("CLUSTER", *query.format(slot).split())
    assert not node.run("CLUSTER", *query.format(2).split())


def test_primary_that_has_restarted_empty_keeps_its_slots_until_its_replica_takes_over():
    world = Shards()
    world.advance(3000)
    world.query(ME, "SET", "b", 1)
    world.settle()
    world.query(D, "SAVE")
    world.query(ME, "CLUSTER", "SAVECONFIG")
    for node_id in (D, ME):
        world.nodes[node_id] = world.node(PORTS[node_id], **world.nodes[node_id].settings)
    primary = world.nodes[ME]
    for command in ("RESET", "RESET HARD", "FLUSHSLOTS", "DELSLOTS 1"):
        assert "may lack data" in primary.error("CLUSTER", *command.split())
    assert world.query(ME, "CLUSTER", "BUMPEPOCH").startswith(b"STILL")
    world.until(primary.content, 20_000)
    world.query(ME, "CLUSTER", "RESET")
    assert world.nodes[D].content()


def test_restarted_primary_may_be_reset_once_its_replica_has_reported_no_more_data():
    world = Shards()
    world.advance(500)
    cluster = world.nodes[ME].node.cluster
    cluster.ok, cluster.rejoining = False, True
    assert world.query(ME, "CLUSTER", "RESET") == b"OK"
